"""The owner and the directories of new data."""

import os
import shutil
import tarfile
from dataclasses import replace

import pytest

from balsad.balsadm.base.disk_space import RESERVE_BYTES
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts import data_transfer, placement
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.owner_records import recorded_owner
from balsad.balsadm.hosts.transport.interface import HostFailed
from tests.kit.programs.fake_etcd import running
from tests.kit.samples import FORMAT_SAMPLES

STAMP = "20260102-000000"
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files to another user")


@pytest.fixture
def host(tmp_path, monkeypatch):
    """A member whose data dir is gone."""
    (tmp_path / "sync").symlink_to(shutil.which("true"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    for name in ("snap", "wal"):
        (tmp_path / "made" / name).mkdir(parents=True)
    with tarfile.open(tmp_path / "archive", "w:gz") as archive:
        archive.add(tmp_path / "made", ".")
    return MemberHost(name="m1", data_dir=f"{tmp_path}/data", stop="true", start="supervisorctl start etcd")


def refusal(host):
    try:
        supervisor_of(host).require_placeable_data(Installation(host=host))
    except Problem as problem:
        assert problem.code == 3
        return problem.id
    return None


def place(host, tmp_path):
    assert refusal(host) is None
    placement.place(host, f"{tmp_path}/archive", STAMP)


@as_root
@pytest.mark.parametrize(
    ("script", "is_known"),
    [
        ("# no sudo here\nnohup etcd --data-dir=/data &", True),
        ("setpriv --reuid etcd etcd --data-dir=/data &", False),
        ("/bin/su etcd -c 'etcd --data-dir=/data' &", False),
        ("touch /run/start-etcd", False),
    ],
)
def test_root_owns_new_data_only_if_the_start_command_itself_runs_the_server(script, is_known, host, tmp_path):
    (tmp_path / "start").write_text(script)

    assert refusal(replace(host, start=f"sh {tmp_path}/start")) == (None if is_known else "data-owner-unknown")


@as_root
@pytest.mark.parametrize("evidence", ["data/member/snap", "data/member.20260101-000000/snap", "data", "cluster file"])
def test_the_owner_comes_from_the_old_data_or_the_cluster_file(evidence, host, tmp_path):
    assert refusal(host) == "data-owner-unknown"
    if evidence == "cluster file":
        host = replace(host, user="4711:4712")
    else:
        (tmp_path / evidence).mkdir(parents=True)
        os.chown(tmp_path / evidence, 4711, 4712)

    place(host, tmp_path)

    status = (tmp_path / "data/member/snap").stat()
    assert (status.st_uid, status.st_gid) == (4711, 4712)


def test_a_user_that_the_host_lacks_is_refused(host):
    assert refusal(replace(host, user="no-such-user")) == "host-lacks-user"


@pytest.mark.parametrize("link", ["", "data", "wal"])
def test_the_directories_of_a_new_disk_are_created(link, host, tmp_path):
    (tmp_path / "disk").mkdir()
    if link:
        (tmp_path / link).symlink_to(f"disk/etcd/{link}/")
    wal_dir = tmp_path / ("wal" if link == "wal" else "disk/logs/etcd/wal")

    place(replace(host, wal_dir=str(wal_dir), user=f"{os.geteuid()}:{os.getegid()}"), tmp_path)

    assert (tmp_path / "data/member/snap").is_dir()
    assert wal_dir.resolve().is_dir()
    assert wal_dir.resolve().is_relative_to(tmp_path / "disk")
    assert not link or (tmp_path / link).is_symlink()


@pytest.mark.parametrize("field", ["data_dir", "wal_dir"])
@pytest.mark.parametrize("parent", ["archive", "loop"])
def test_a_directory_that_cannot_be_created_is_refused(field, parent, host, tmp_path):
    (tmp_path / "loop").symlink_to("loop")

    assert refusal(replace(host, **{field: f"{tmp_path}/{parent}/etcd/new"})) == "directory-unwritable"


def test_a_start_command_that_fails_is_quoted(host):
    with pytest.raises(HostFailed, match=r"spawn error.*exit code 7"):
        supervisor_of(replace(host, start="echo 'etcd: ERROR (spawn error)'; exit 7")).start()


@pytest.mark.slow
def test_the_user_of_a_running_member_is_remembered_for_its_start_command(tmp_path):
    urls = ["http://127.0.0.1:1"]
    with running(tmp_path, "m1", f"http://{tmp_path.name}.invalid:1") as data:
        settings = {"ssh": "", "data-dir": str(data), "stop": "true", "start": "supervisorctl start etcd"}
        find_host("m1", urls, settings)
    shutil.rmtree(data)

    host = find_host("m1", urls, settings)

    assert (host.user, refusal(host)) == (f"{os.geteuid()}:{os.getegid()}", None)
    assert find_host("m1", urls, settings | {"start": "supervisorctl start other"}).user == ""


def test_a_stored_record_of_a_user_is_read():
    shutil.copytree(FORMAT_SAMPLES / "hosts", os.environ["BALSAD_STATE_DIR"], dirs_exist_ok=True)
    host = MemberHost(name="m2", ssh="10.0.0.32", data_dir="/data/etcd", start="supervisorctl start etcd")

    assert recorded_owner(host) == "998:997"


@pytest.mark.parametrize(("db_bytes", "problem_id"), [(500_000, "old-data-takes-space"), (5_000_000, "disk-space")])
def test_a_member_whose_old_data_takes_the_space_is_told_to_move_it(db_bytes, problem_id, host, tmp_path, monkeypatch):
    (tmp_path / "data/member").mkdir(parents=True)
    with open(tmp_path / "data/member/db", "wb") as file:
        file.write(os.urandom(1_000_000))
        os.fsync(file.fileno())
    monkeypatch.setattr(data_transfer, "free_bytes", lambda *_: RESERVE_BYTES)

    with pytest.raises(Problem) as raised:
        HostWork(host, STAMP).require_space_to_replace(db_bytes)

    assert (raised.value.id, raised.value.code) == (problem_id, 3)
