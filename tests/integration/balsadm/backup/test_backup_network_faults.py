"""A target repeats a write after a network fault without replacing another writer's file, and says when it is full."""

import errno
import os

import pytest

from balsad.balsadm.backup.targets import open_target, put_exclusive, retries
from balsad.balsadm.base.problem import Problem, TargetFull
from tests.kit.fakes.object_store import Habits, object_store

pytest.importorskip("obstore")
sftp_server = pytest.importorskip("tests.kit.fakes.sftp_server").sftp_server


@pytest.fixture
def habits():
    return Habits()


@pytest.fixture
def bucket(habits):
    with object_store(habits) as (url, settings):
        target = open_target(url, settings, {})
        target.check()
        yield target


@pytest.mark.parametrize("resets", [["before"], ["after"], ["before", "after", "before"]], ids="-".join)
def test_an_upload_is_repeated_after_a_reset(bucket, habits, resets):
    habits.resets = list(resets)

    assert bucket.put_new("file", b"own")
    assert (bucket.get("file"), habits.resets) == (b"own", [])


def test_an_upload_is_repeated_after_a_transient_bad_request_only(bucket, habits):
    habits.bad_requests = ["RequestTimeout", "IncompleteBody", "BadDigest"]
    assert bucket.put_new("file", b"own")

    habits.bad_requests = ["InvalidArgument"]
    with pytest.raises(Problem):
        bucket.put_new("other", b"own")


def test_a_repeated_upload_leaves_another_writers_object(bucket, habits):
    habits.objects["etcd/prod/file"], habits.resets = b"other", ["before"]

    assert not bucket.put_new("file", b"own")
    assert bucket.get("file") == b"other"


def test_a_reset_during_the_test_of_conditional_writes_does_not_turn_them_off(bucket, habits):
    habits.resets = ["", "before"]

    assert put_exclusive(bucket, "claim", b"own")
    assert bucket.is_exclusive


def test_a_lasting_fault_is_reported(bucket, habits, monkeypatch):
    monkeypatch.setattr(retries, "FAULT_S", 0.0)
    habits.resets = ["before"] * 100

    with pytest.raises(Problem) as raised:
        bucket.put_new("file", b"own")
    assert raised.value.id == "target"


def test_an_exceeded_quota_is_a_full_target(bucket, habits):
    habits.exceeds_quota = True

    with pytest.raises(TargetFull):
        bucket.put_new("file", b"own")


def test_an_sftp_write_whose_response_was_lost_has_succeeded(tmp_path):
    with sftp_server(tmp_path, cuts_after_link=1) as (url, settings):
        target = open_target(url, settings, {})
        target.check(is_new=True)

        assert target.put_new("file", b"own")
        assert not target.put_new("file", b"other")
        assert target.get("file") == b"own"


@pytest.mark.parametrize(("free_blocks", "problem_id"), [(0, "target-full"), (1 << 19, "target")])
def test_a_failed_sftp_write_is_called_full_only_if_the_disk_is(tmp_path, free_blocks, problem_id):
    with sftp_server(tmp_path, free_blocks=free_blocks) as (url, settings):
        target = open_target(url, settings, {})
        target.check(is_new=True)

        with pytest.raises(Problem) as raised:
            target.put_new("file", b"own")
    assert raised.value.id == problem_id


def test_a_write_to_a_mounted_file_server_is_repeated(tmp_path, monkeypatch):
    def link_then_fail(*paths):
        monkeypatch.undo()
        os.link(*paths)
        raise OSError(errno.ESTALE, os.strerror(errno.ESTALE))

    target = open_target(str(tmp_path), {}, {})
    monkeypatch.setattr(os, "link", link_then_fail)

    assert target.put_new("file", b"own")
    assert [item.name for item in target.list()] == ["file"]
