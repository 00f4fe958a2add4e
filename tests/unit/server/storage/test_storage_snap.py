""".snap files and the dbs that come with a leader's snapshot."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from balsad.server.env.protocols import Disk
from balsad.server.env.real import RealDisk
from balsad.server.proto import snap_pb2
from balsad.server.raft.codec import encode_snapshot
from balsad.server.raft.messages import ConfState, Snapshot
from balsad.server.storage.errors import StorageError
from balsad.server.storage.snap import SnapError, Snapshotter, decode_snap_file, encode_snap_file, snap_name
from balsad.server.storage.wal.record import WalSnapshot

DISK: Disk = RealDisk()


def snapshot(index: int, term: int = 1) -> Snapshot:
    return Snapshot(index, term, ConfState(voters=(1, 2, 3)), b'{"Root":%d}' % index)


@pytest.fixture
def snapshotter(tmp_path: Path) -> Snapshotter:
    return Snapshotter(DISK, str(tmp_path))


def names(snapshotter: Snapshotter) -> list[str]:
    return sorted(os.listdir(snapshotter.path))


def test_saved_and_loaded(snapshotter: Snapshotter) -> None:
    snapshotter.save(snapshot(10))
    snapshotter.save(snapshot(20, 2))

    assert names(snapshotter) == [
        "0000000000000001-000000000000000a.snap",
        "0000000000000002-0000000000000014.snap",
    ]
    assert snapshotter.load_newest() == snapshot(20, 2)
    assert os.stat(os.path.join(snapshotter.path, snap_name(1, 10))).st_mode & 0o777 == 0o600


def test_snap_file_bytes_match_etcd(snapshotter: Snapshotter) -> None:
    snapshotter.save(snapshot(10))

    content = Path(snapshotter.path, snap_name(1, 10)).read_bytes()
    decoded = snap_pb2.snapshot.FromString(content)
    assert decoded.data == encode_snapshot(snapshot(10))
    assert decoded.SerializeToString() == content


def test_an_empty_snapshot_is_not_written(snapshotter: Snapshotter) -> None:
    snapshotter.save(Snapshot())

    assert names(snapshotter) == []
    assert snapshotter.load_newest() is None


def test_only_snapshots_recorded_in_the_wal_are_loaded(snapshotter: Snapshotter) -> None:
    """The file is written before its WAL record: a crash between them leaves an orphaned file."""
    for index in (10, 20, 30):
        snapshotter.save(snapshot(index))
    known = [WalSnapshot(0, 0), WalSnapshot(10, 1), WalSnapshot(20, 1), WalSnapshot(30, 2)]

    assert snapshotter.load_newest(known) == snapshot(20)
    assert snapshotter.load_newest([]) is None
    assert len(names(snapshotter)) == 3


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"", "snap: empty snapshot"),
        (b"\x08\x05", "snap: empty snapshot"),
        (b"\x08\x00\x12\x01x", "snap: empty snapshot"),
        (b"\x08\x05\x12\x01x", "snap: crc mismatch: expected 00000005, found"),
        (b"\x08\x05\x12\x7fx", "snap: no snapshot: 127 bytes of data expected, 1 found"),
        (encode_snap_file(snapshot(40))[:-1], "snap: no snapshot"),
    ],
)
def test_an_unreadable_file_is_set_aside(snapshotter: Snapshotter, content: bytes, reason: str) -> None:
    snapshotter.save(snapshot(10))
    broken = Path(snapshotter.path, snap_name(1, 40))
    broken.write_bytes(content)

    with pytest.raises(SnapError, match=reason) as caught:
        snapshotter.read(str(broken))
    assert caught.value.path == str(broken)
    assert snapshotter.load_newest() == snapshot(10)
    assert names(snapshotter) == [snap_name(1, 10), snap_name(1, 40) + ".broken"]


def test_garbage_with_a_valid_checksum(snapshotter: Snapshotter) -> None:
    """Data that is no raftpb.Snapshot, with a right checksum."""
    from crc32c import crc32c

    content = snap_pb2.snapshot(crc=crc32c(b"\xff"), data=b"\xff").SerializeToString()

    with pytest.raises(SnapError, match="snap: no snapshot"):
        decode_snap_file("x.snap", content)


def test_a_missing_file(snapshotter: Snapshotter) -> None:
    with pytest.raises(StorageError, match="no such file or directory"):
        snapshotter.read(os.path.join(snapshotter.path, "none.snap"))
    with pytest.raises(StorageError, match="no such file or directory"):
        Snapshotter(DISK, os.path.join(snapshotter.path, "nowhere")).load_newest()


def test_clean_up(snapshotter: Snapshotter) -> None:
    for name in ("db", "db.tmp.123", "tmp-5", "tmp0816", snap_name(1, 10), "000000000000002a.snap.db"):
        Path(snapshotter.path, name).write_bytes(b"")

    removed = snapshotter.clean_up()

    assert [os.path.basename(each) for each in removed] == ["db.tmp.123", "tmp-5", "tmp0816"]
    assert names(snapshotter) == ["0000000000000001-000000000000000a.snap", "000000000000002a.snap.db", "db"]


def test_dbs_older_than_the_snapshot_are_removed(snapshotter: Snapshotter) -> None:
    for index in (5, 10, 11):
        Path(snapshotter.db_path(index)).write_bytes(b"x")
    Path(snapshotter.path, "other.snap.db").write_bytes(b"")

    snapshotter.release_dbs(10)

    assert names(snapshotter) == ["000000000000000a.snap.db", "000000000000000b.snap.db", "other.snap.db"]


def test_purge_keeps_the_newest_of_each_kind(snapshotter: Snapshotter) -> None:
    for index in range(1, 8):
        snapshotter.save(snapshot(index, 1 if index < 5 else 2))
        Path(snapshotter.db_path(index)).write_bytes(b"x")

    removed = snapshotter.purge(5)

    assert sorted(os.path.basename(each) for each in removed) == [
        "0000000000000001-0000000000000001.snap",
        "0000000000000001-0000000000000002.snap",
        "0000000000000001.snap.db",
        "0000000000000002.snap.db",
    ]
    assert snapshotter.load_newest() == snapshot(7, 2)
