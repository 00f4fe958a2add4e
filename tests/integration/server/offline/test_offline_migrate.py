"""`etcdutl migrate` sets a stopped member's storage version with the real tool's result and messages."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from balsad.server.env.real import real_env
from balsad.server.offline.errors import OpsError
from balsad.server.offline.migrate import migrate
from balsad.server.proto import raft_internal_pb2, rpc_pb2
from balsad.server.raft.messages import Entry, EntryType, HardState
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.wal.options import INLINE, WalOptions
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.writer import Wal
from tests.kit.judges import judge
from tests.kit.processes.servers import finish, our_etcdutl


def data_dir(directory: Path, *, storage: str = "", needs: str = "") -> Path:
    """A member's data dir at a storage version; its log has an entry that needs an etcd of version `needs`."""
    disk = real_env().disk
    (directory / "member" / "snap").mkdir(parents=True)
    backend = Backend.open(disk, str(directory / "member" / "snap" / "db"))
    schema.create_all_buckets(backend)
    schema.write_consistent_index(backend, 2, 2)
    schema.write_storage_version(backend, storage)
    backend.close()
    wal = Wal.create(disk, str(directory / "member" / "wal"), b"\x08\x01\x10\x02", WalOptions(sync=INLINE))
    data = b""
    if needs:
        test = rpc_pb2.DowngradeVersionTestRequest(ver=needs)
        data = raft_internal_pb2.InternalRaftRequest(downgrade_version_test=test).SerializeToString()
    wal.save(HardState(2, 1, 2), [Entry(EntryType.NORMAL, 2, 1, b""), Entry(EntryType.NORMAL, 2, 2, data)])
    wal.close()
    return directory


def storage_of(directory: Path) -> str:
    backend = Backend.open(real_env().disk, str(directory / "member" / "snap" / "db"))
    try:
        return schema.read_storage_version(backend)
    finally:
        backend.close()


@pytest.mark.parametrize(
    ("before", "target", "after"),
    [
        ("", "3.6", "3.6.0"),
        ("", "3.7", "3.7.0"),
        ("", "3.5", ""),
        ("3.6.0", "3.5", ""),
        ("3.7.0", "3.5", ""),
        ("3.7.0", "3.6", "3.6.0"),
    ],
)
def test_the_db_is_of_the_target_version(tmp_path: Path, before: str, target: str, after: str) -> None:
    directory = data_dir(tmp_path / "d", storage=before)

    migrate(str(directory), target)

    assert storage_of(directory) == after


def test_newer_entries_block_a_downgrade_unless_forced(tmp_path: Path) -> None:
    directory = data_dir(tmp_path / "d", storage="3.7.0", needs="3.6.0")
    migrate(str(directory), "3.6")

    with pytest.raises(OpsError, match="WAL contains newer entries"):
        migrate(str(directory), "3.5")
    assert storage_of(directory) == "3.6.0"
    migrate(str(directory), "3.5", force=True)
    assert storage_of(directory) == ""


def test_a_forced_migration_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    directory = data_dir(tmp_path / "d", storage="3.7.0")

    migrate(str(directory), "3.8", force=True)

    assert storage_of(directory) == "3.8.0"
    assert caplog.messages[-1] == "forcefully set storage version"


@pytest.mark.real
@pytest.mark.parametrize("target", ["3.5", "3.6", "3.7", "3.8", "4.0", "3.4", "3", "3.6.1", "x.y", "3.", ""])
@pytest.mark.parametrize("storage", ["", "3.7.0"])
def test_migrate_output_matches_etcdutl(tmp_path: Path, storage: str, target: str) -> None:
    directory = data_dir(tmp_path / "ours", storage=storage, needs="3.6.0")
    shutil.copytree(directory, tmp_path / "theirs")
    arguments = ("migrate", f"--target-version={target}", "--data-dir")

    status, theirs = finish(judge("3.7", "etcdutl"), *arguments, str(tmp_path / "theirs"))
    ours = our_etcdutl(*arguments, str(directory), check=False)

    assert storage_of(directory) == storage_of(tmp_path / "theirs")
    assert re.findall("^Error: .*", ours, re.M) == re.findall("^Error: .*", theirs, re.M)
    assert bool(status) == ("Error: " in ours)


def test_a_directory_that_is_not_a_data_dir_is_unchanged(tmp_path: Path) -> None:
    with pytest.raises(OpsError, match="no such file or directory"):
        migrate(str(tmp_path / "none"), "3.6")
    assert list(tmp_path.iterdir()) == []


def test_the_log_stays_readable(tmp_path: Path) -> None:
    directory = data_dir(tmp_path / "d", storage="3.6.0")

    migrate(str(directory), "3.5")

    wal, replay = Wal.open_and_read(
        real_env().disk, str(directory / "member" / "wal"), WalSnapshot(), WalOptions(sync=INLINE)
    )
    wal.close()
    assert len(replay.entries) == 2
