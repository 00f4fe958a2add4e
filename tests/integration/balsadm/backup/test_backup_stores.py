"""Backups work with object stores that differ from S3, and only data in the target is reported as verified."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.coordination.claims import probe_target
from balsad.balsadm.backup.restore_points.retention import Keep
from balsad.balsadm.backup.targets import open_target
from balsad.balsadm.backup.targets.objects import s3_options
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.testing import Member
from tests.kit.balsadm.backup_kit import Clock, back_up, fill
from tests.kit.fakes.object_store import Habits, object_store
from tests.kit.waiting import wait_until

pytest.importorskip("obstore")


@pytest.fixture(scope="module")
def etcd() -> Iterator[Member]:
    with Member() as member:
        fill(member, 2)
        yield member


@pytest.mark.parametrize(
    "habits",
    [
        Habits(conflicts=2),
        Habits(conditions="ignored"),
        Habits(conditions="refused"),
        Habits(wants_checksum=True),
        Habits(has_bulk_delete=False),
    ],
    ids=["409", "conditions ignored", "conditions refused", "checksum", "no bulk delete"],
)
def test_a_backup_is_verified_and_old_ones_are_pruned(habits: Habits, etcd: Member, tmp_path: Path) -> None:
    clock = Clock()
    with object_store(habits) as (url, settings):
        target = open_target(url, settings, {})
        names = []
        for _ in range(2):
            outcome = back_up([etcd.endpoint], target, tmp_path / "spool", clock, keep=Keep(hourly=1))
            assert outcome.manifest is not None
            assert (outcome.failures, outcome.not_removed) == ([], None)
            names.append(outcome.manifest.name)
            clock.forward(hours=1)
        (backup,) = Archive(target).backups()

    assert (backup.name, backup.state, outcome.removed) == (names[1], "proven", names[:1])


def test_missing_delete_permission_is_reported_and_backups_continue(etcd: Member, tmp_path: Path) -> None:
    clock = Clock()
    with object_store(Habits(may_delete=False)) as (url, settings):
        target = open_target(url, settings, {})
        for _ in range(2):
            outcome = back_up([etcd.endpoint], target, tmp_path / "spool", clock, keep=Keep(hourly=1))
            clock.forward(hours=1)
        states = [backup.state for backup in Archive(target).backups()]

    assert (outcome.failures, outcome.removed, outcome.kept, states) == ([], [], 2, ["proven", "proven"])
    assert outcome.not_removed is not None and "Access Denied" in str(outcome.not_removed.facts["reason"])


@pytest.mark.long
def test_archived_backups_expire_and_a_read_of_one_names_the_cause(etcd: Member, tmp_path: Path) -> None:
    clock, habits = Clock(), Habits(is_versioned=True)
    with object_store(habits) as (url, settings):
        archive = Archive(open_target(url, settings, {}))
        for _ in range(3):
            habits.archived = {name for name in habits.objects if "/part-" in name}
            outcome = back_up([etcd.endpoint], archive.target, tmp_path / "spool", clock, keep=Keep(hourly=2))
            clock.forward(hours=1)

        assert (len(outcome.removed), outcome.unreadable) == (1, {})
        with pytest.raises(Problem, match="target-archived"):
            archive.read(archive.backups()[-1], (), None)
        assert probe_target(archive.target, clock()).is_versioned


def test_a_backup_fails_if_the_store_drops_its_manifest(etcd: Member, tmp_path: Path) -> None:
    with object_store(Habits(loses="manifest")) as (url, settings), pytest.raises(Problem) as caught:
        back_up([etcd.endpoint], open_target(url, settings, {}), tmp_path / "spool")

    assert (caught.value.id, caught.value.facts["file"]) == ("target-altered", "20261218T150004Z/manifest.json")


def test_a_backup_missing_at_the_end_of_the_run_is_reported(etcd: Member, tmp_path: Path) -> None:
    habits = Habits()
    with object_store(habits) as (url, settings):
        target = open_target(url, settings, {})

        class Emptied(Archive):
            def remove_incomplete(self, *_: object) -> int:
                habits.objects.clear()
                return 0

        outcome = back_up([etcd.endpoint], target, tmp_path / "spool", archive=Emptied(target))

    assert [failure for failure, _ in outcome.failures] == ["backup-gone"]


@pytest.mark.parametrize("conditions", ["ignored", "refused"])
def test_runners_at_once_make_one_backup_without_conditional_writes(
    conditions: str, etcd: Member, tmp_path: Path
) -> None:
    both, results = threading.Barrier(3), []
    with object_store(Habits(conditions=conditions)) as (url, settings):

        def work(name: str) -> None:
            target = open_target(url, settings, {})
            both.wait()
            results.append(back_up([etcd.endpoint], target, tmp_path / name, prove=False, once_per_s=3600))

        runners = [threading.Thread(target=work, args=(name,)) for name in ("one", "two", "three")]
        for runner in runners:
            runner.start()
        for runner in runners:
            runner.join()
        listed = Archive(open_target(url, settings, {})).backups()

    assert len(listed) == 1
    assert sorted(result.manifest is None for result in results) == [False, True, True]


def test_a_store_that_requires_virtual_host_addressing_gets_an_error_naming_the_setting() -> None:
    with object_store(Habits(wants_virtual_host=True)) as (url, settings), pytest.raises(Problem) as caught:
        open_target(url, settings, {}).check()
    assert (caught.value.id, caught.value.code) == ("target-addressing", USAGE)


def test_virtual_host_addressing_is_used_when_configured(monkeypatch: pytest.MonkeyPatch) -> None:
    """As a proxy sees it: no such host is known here."""
    habits = Habits(wants_virtual_host=True)
    with object_store(habits) as (url, settings):
        monkeypatch.setenv("HTTP_PROXY", settings["endpoint"])
        monkeypatch.delenv("NO_PROXY", raising=False)
        monkeypatch.delenv("no_proxy", raising=False)
        target = open_target(url, {**settings, "endpoint": "http://store.invalid", "addressing": "virtual"}, {})
        assert target.put_new("a", b"1")
    assert (habits.hosts, habits.objects) == ({"backups.store.invalid"}, {"etcd/prod/a": b"1"})


def test_the_endpoint_from_the_cluster_file_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    environ = {"AWS_ENDPOINT_URL_S3": "http://127.0.0.1:1"}
    monkeypatch.setenv(*next(iter(environ.items())))
    with object_store(Habits()) as (url, settings):
        assert open_target(url, settings, environ).put_new("a", b"1")
    keys = {"access-key-id": "a", "secret-access-key": "b"}
    assert s3_options("s3://x", keys, environ)["endpoint"] == environ["AWS_ENDPOINT_URL_S3"]


def test_an_sftp_server_without_hard_links_that_cuts_the_connection(etcd: Member, tmp_path: Path) -> None:
    pytest.importorskip("asyncssh")
    from tests.kit.fakes.sftp_server import sftp_server

    with sftp_server(tmp_path, has_links=False, calls_max=5) as (url, settings):
        target = open_target(url, settings, {})
        outcome = back_up([etcd.endpoint], target, tmp_path / "spool")
        assert not target.put_new(f"{Archive(target).backups()[0].name}/manifest.json", b"another")
        states = [backup.state for backup in Archive(target).backups()]

    assert (outcome.failures, states) == ([], ["proven"])


def test_sftp_uses_the_system_known_hosts_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("asyncssh")
    from balsad.balsadm.backup.targets import sftp
    from tests.kit.fakes.sftp_server import sftp_server

    monkeypatch.setenv("HOME", str(tmp_path))
    with sftp_server(tmp_path) as (url, settings):
        monkeypatch.setattr(sftp, "SYSTEM_KNOWN_HOSTS", settings.pop("known-hosts"))
        target = open_target(url, settings, {})
        target.check(is_new=True)
        assert target.put_new("a", b"1")


def test_sftp_targets_that_are_no_longer_used_leave_no_connection(tmp_path: Path) -> None:
    """`backup run --every` and the pages open their target again and again."""
    pytest.importorskip("asyncssh")
    from tests.kit.fakes.sftp_server import sftp_server

    with sftp_server(tmp_path) as (url, settings):
        open_target(url, settings, {}).check(is_new=True)
        before = len(os.listdir("/proc/self/fd"))
        for _ in range(3):
            open_target(url, settings, {}).list()
        wait_until(lambda: len(os.listdir("/proc/self/fd")) <= before, "the connections are closed")


@pytest.mark.parametrize("name", ["addressing", "checksum"])
def test_an_unknown_store_setting_is_refused(name: str) -> None:
    with pytest.raises(Problem) as caught:
        open_target("s3://x", {"access-key-id": "a", "secret-access-key": "b", name: "odd"}, {})
    assert (caught.value.id, caught.value.code, caught.value.facts["name"]) == ("setting-choice", USAGE, name)


def test_a_delete_leaves_the_same_name_outside_the_targets_prefix() -> None:
    habits = Habits(objects={"file": b"of another target", "etcd/prod/file": b"own"})
    with object_store(habits) as (url, settings):
        open_target(url, settings, {}).delete(["file"])

    assert habits.objects == {"file": b"of another target"}
