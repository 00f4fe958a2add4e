"""A file that cannot be read is reported with the cause, and is not mistaken for a missing or damaged one."""

import os
import shlex
from types import SimpleNamespace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed, LocalTransport
from balsad.balsadm.survey.host_visits.data_check import DataCheck
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_or_fail, read_surviving_puts
from balsad.balsadm.survey.readings.host import DataState
from balsad.balsadm.texts import Texts
from tests.kit.balsadm.surveys import EXAMINED, survey


@pytest.mark.parametrize("content", [b"", bytes(32768)], ids=["empty", "damaged"])
def test_the_failure_names_the_file(content, tmp_path):
    host, db = MemberHost(name="m1"), tmp_path / "db"
    db.write_bytes(content)

    with pytest.raises(Problem) as forward:
        look_up_or_fail(Sample(), host, str(db))
    with pytest.raises(Problem) as reverse:
        read_surviving_puts(5, host, str(db))

    assert forward.value.facts["path"] == reverse.value.facts["path"] == str(db)


@pytest.fixture
def read_member(tmp_path):
    for name in ("snap/db", "wal/0000000000000000-0000000000000000.wal"):
        path = tmp_path / "member" / name
        path.parent.mkdir(parents=True)
        path.write_bytes(bytes(32768))
    return lambda: read_positions([MemberHost(name="m1", data_dir=str(tmp_path))], str(tmp_path / "scratch"))[0]


def wrap_scripts(monkeypatch, wrap):
    prepare = LocalTransport.prepare
    monkeypatch.setattr(LocalTransport, "prepare", lambda self, script, **more: prepare(self, wrap(script), **more))


@pytest.fixture
def unprivileged(monkeypatch):
    if os.geteuid() == 0:
        command = ["setpriv", "--inh-caps=-all", "--bounding-set=-all", "sh", "-c"]
        wrap_scripts(monkeypatch, lambda script: shlex.join([*command, script]))


@pytest.mark.parametrize("pattern", ["member", "member/snap", "member/snap/db", "member/wal", "member/wal/*.wal"])
def test_a_missing_permission_is_no_damage(pattern, read_member, tmp_path, unprivileged):
    (path,) = tmp_path.glob(pattern)
    path.chmod(0)

    with pytest.raises(PermissionMissing) as refusal:
        read_member()

    path.chmod(0o700)
    assert refusal.value.facts["path"] == str(path)


def test_a_disk_error_is_damage_with_its_own_reason(read_member, monkeypatch):
    wrap_scripts(monkeypatch, lambda script: f"dd() {{ echo 'dd: db: Input/output error' >&2; return 1; }}\n{script}")

    assert "Input/output error" in read_member().db_reason


@pytest.mark.parametrize("program", ["dd", "stat", "tar"])
def test_a_missing_program_is_no_damage(program, read_member, monkeypatch):
    wrap_scripts(monkeypatch, lambda script: f"{program}() {{ return 127; }}\n{script}")

    with pytest.raises(HostFailed):
        read_member()


def test_a_db_that_cannot_be_looked_up_is_not_missing(read_member, tmp_path):
    db = tmp_path / "member/snap/db"
    db.unlink()
    assert not read_member().db_reason

    db.symlink_to(db)
    assert read_member().db_reason


def test_lost_and_found_does_not_prevent_the_transfer_of_a_log(read_member, tmp_path, unprivileged):
    directory = tmp_path / "member/wal/lost+found"
    directory.mkdir(mode=0)

    position = read_member()

    directory.rmdir()
    assert position.written is not None


def check_stopped(data_dir, message_id=""):
    check = DataCheck(output=SimpleNamespace(text=Texts("en")), depth=Depth.REPAIR, cluster_id=1, has_quorum=True)
    host = MemberHost(name="m1", data_dir=str(data_dir), user="nobody")
    return check.check_stopped(EXAMINED, survey("up").members[0], host, message_id)


def test_a_member_on_a_host_without_tar_still_has_its_data(read_member, tmp_path, monkeypatch):
    wrap_scripts(monkeypatch, lambda script: f"tar() {{ return 127; }}\n{script}")

    evidence = check_stopped(tmp_path)

    assert evidence.data is DataState.PRESENT
    assert evidence.unread_files is not None


def test_the_examination_continues_if_etcd_lacks_the_permission_too(read_member, tmp_path, unprivileged):
    (tmp_path / "member/snap/db").chmod(0)

    assert check_stopped(tmp_path, "file-not-accessible").data is DataState.PRESENT
    with pytest.raises(PermissionMissing):
        check_stopped(tmp_path)
