"""Bootstrap and restart: a member starts after a power failure at any point."""

from __future__ import annotations

import os
import random
from typing import Any

import pytest

from balsad.server.config.server_config import StartError
from balsad.server.core.bootstrap import Booted, ExistingCluster, boot, needs_existing
from balsad.server.env.protocols import Env
from balsad.server.membership.member import Member as ClusterMember
from balsad.server.membership.versions import Version
from balsad.server.offline.seed import seed_empty
from balsad.server.raft.messages import ConfState, Entry, EntryType, HardState, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError
from balsad.server.storage.snap import Snapshotter
from balsad.server.storage.wal.options import INLINE, WalOptions
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.writer import Wal
from balsad.server.v2store.saved import save as save_tree
from balsad.server.v2store.store import Store as V2Store
from tests.kit.clusters.server_kit import Clock, NoChance, config_of
from tests.kit.fakes.bolt_disks import MappingDisk
from tests.kit.fakes.memory_disk import PowerCut

OPTIONS = WalOptions(sync=INLINE, segment_bytes=1 << 14)
DATA = "/d/data"


def new_disk() -> MappingDisk:
    disk = MappingDisk()
    disk.makedirs("/d")
    disk.sync_dir("/")
    disk.operations = 0
    return disk


def boot_on(disk: MappingDisk, *, existing: ExistingCluster | None = None, **fields: Any) -> Booted:
    env = Env(clock=Clock(), random=NoChance(), disk=disk)
    return boot(config_of("/d", **fields), env, OPTIONS, existing)


def close(booted: Booted) -> None:
    booted.backend.close()
    booted.wal.close()


def identity(booted: Booted) -> tuple[int, int]:
    return booted.member_id, booted.cluster.cluster_id


def entries_of(booted: Booted) -> list[Entry]:
    log = booted.log_storage
    first, last = log.first_index(), log.last_index()
    return log.entries(first, last + 1) if last >= first else []


# Founding


def test_bootstrap_writes_one_committed_entry_per_member() -> None:
    booted = boot_on(new_disk())

    assert booted.is_new
    assert [entry.type for entry in entries_of(booted)] == [EntryType.CONF_CHANGE]
    assert booted.hard_state == HardState(1, 0, 1)
    assert booted.cluster.members() == []  # they come in when the entries are applied


def test_a_seeded_member_with_a_founders_id_does_not_found_the_cluster_again() -> None:
    disk = new_disk()
    seed_empty(disk, DataDir(DATA), *identity(boot_on(new_disk())), Version.parse("3.5.0"))

    assert entries_of(boot_on(disk)) == []


def test_bootstrap_recovers_from_a_power_cut_at_any_point() -> None:
    """Each write in turn is the last one; what was not synced is kept in part."""
    whole = new_disk()
    expected = boot_on(whole)
    steps = whole.operations
    assert steps > 10
    for cut_at in range(steps):
        for seed in range(4):
            disk = new_disk()
            disk.cut_at = cut_at
            with pytest.raises(PowerCut):
                boot_on(disk)
            again = disk.restart(random.Random(cut_at * 100 + seed))
            again.makedirs("/d")

            booted = boot_on(again)

            assert identity(booted) == identity(expected), cut_at
            assert entries_of(booted) == entries_of(expected), cut_at
            assert booted.hard_state == HardState(1, 0, 1), cut_at
            close(booted)
            third = boot_on(again)
            assert not third.is_new
            assert entries_of(third) == entries_of(expected), cut_at


def test_a_wal_without_entries_keeps_its_identity_and_is_not_bootstrapped() -> None:
    """It may be that of a member that joined others: they say what is in it."""
    disk = new_disk()
    existing = ExistingCluster(77, [ClusterMember(id=5, name="default", peer_urls=("http://127.0.0.1:1",))])
    booted = boot_on(disk, existing=existing, initial_cluster_state="existing")
    assert (booted.member_id, booted.cluster.cluster_id) == (5, 77)
    close(booted)

    again = boot_on(disk)

    assert identity(again) == (5, 77)
    assert entries_of(again) == []
    assert again.hard_state.is_empty()


def test_a_joining_member_queries_peers_only_if_it_has_no_wal() -> None:
    disk = new_disk()
    config = config_of("/d", initial_cluster_state="existing")
    env = Env(clock=Clock(), random=NoChance(), disk=disk)
    assert needs_existing(config, env)
    assert not needs_existing(config_of("/d"), env)
    close(boot_on(disk))
    assert not needs_existing(config, env)


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"name": "stranger"}, 'couldn\'t find local name "stranger"'),
        ({"initial_cluster": "default=http://127.0.0.1:1,other=http://127.0.0.1:1"}, "identical ID"),
    ],
)
def test_invalid_bootstrap_is_refused_before_anything_is_written(fields: dict[str, Any], words: str) -> None:
    disk = new_disk()
    with pytest.raises(StartError, match=words):
        boot_on(disk, **fields)
    assert disk.listdir("/d") == []


# Restarting


def grown(disk: MappingDisk, *, commit: int, applied: int, last: int) -> None:
    """A member whose log ends with `last`, calls `commit` committed, and whose db has `applied`."""
    booted = boot_on(disk)
    backend = booted.backend
    schema.write_consistent_index(backend, applied, 2)
    backend.close()
    entries = [Entry(EntryType.NORMAL, 2, index, b"") for index in range(2, last + 1)]
    booted.wal.save(HardState(2, 1, commit), entries)
    booted.wal.close()


def test_a_restart_restores_the_state_from_the_wal() -> None:
    disk = new_disk()
    grown(disk, commit=4, applied=3, last=6)

    booted = boot_on(disk)

    assert not booted.is_new
    assert booted.hard_state == HardState(2, 1, 4)
    assert [entry.index for entry in entries_of(booted)] == [1, 2, 3, 4, 5, 6]
    assert booted.snapshot_index == 0


def test_the_commit_index_is_raised_to_the_applied_index_of_the_db() -> None:
    """The commit index is not synced by itself: a power cut takes it back, but not the entries."""
    disk = new_disk()
    grown(disk, commit=2, applied=5, last=6)

    assert boot_on(disk).hard_state == HardState(2, 1, 5)


@pytest.mark.parametrize(("commit", "applied"), [(4, 7), (7, 4)])
def test_a_truncated_wal_is_refused(commit: int, applied: int, caplog: pytest.LogCaptureFixture) -> None:
    """With etcd's own line before it, which runbooks name."""
    disk = new_disk()
    grown(disk, commit=commit, applied=applied, last=6)

    with pytest.raises(StorageError, match=r"the log ends with entry 6, but .* entry 7") as broken:
        boot_on(disk)

    assert "adjusted commit index is ahead of the last WAL entry" in caplog.messages
    assert broken.value.path == f"{DATA}/member/wal"
    assert all(inode is None or inode.locked_by is None for inode in disk.names.values())


def test_an_existing_db_without_its_wal_is_refused() -> None:
    disk = new_disk()
    grown(disk, commit=4, applied=3, last=6)
    for name in disk.listdir(f"{DATA}/member/wal"):
        disk.unlink(f"{DATA}/member/wal/{name}")

    with pytest.raises(StorageError, match=r"member/snap/db: it contains entries up to 3, but .*wal"):
        boot_on(disk)


def test_a_wal_without_a_db_is_replayed_from_the_start() -> None:
    disk = new_disk()
    grown(disk, commit=4, applied=3, last=6)
    disk.unlink(f"{DATA}/member/snap/db")

    booted = boot_on(disk)

    assert schema.read_consistent_index(booted.backend) == (0, 0)
    assert len(entries_of(booted)) == 6


# With snapshots


def snapped(disk: MappingDisk, *, applied: int, index: int = 4) -> None:
    """A member with a snapshot at `index`, whose db has `applied`."""
    grown(disk, commit=6, applied=applied, last=6)
    wal, _ = Wal.open_and_read(disk, f"{DATA}/member/wal", WalSnapshot(), OPTIONS)
    conf_state = ConfState((boot_identity(disk),))
    Snapshotter(disk, f"{DATA}/member/snap").save(Snapshot(index, 2, conf_state, save_tree(V2Store())))
    wal.save(HardState(2, 1, max(index, 6)), [])
    wal.save_snapshot(WalSnapshot(index, 2, conf_state))
    wal.close()


def boot_identity(disk: MappingDisk) -> int:
    return identity(boot_on(new_disk()))[0]


def test_a_restart_from_a_snapshot() -> None:
    disk = new_disk()
    snapped(disk, applied=5)

    booted = boot_on(disk)

    assert booted.snapshot_index == 4
    assert [entry.index for entry in entries_of(booted)] == [5, 6]
    assert booted.log_storage.snapshot().conf_state.voters == (booted.member_id,)


def test_a_db_older_than_the_snapshot_is_refused(caplog: pytest.LogCaptureFixture) -> None:
    disk = new_disk()
    snapped(disk, applied=3)

    with pytest.raises(StorageError, match=r"snap/db: database file index 3 does not match with snapshot \(index 4\)"):
        boot_on(disk)
    assert "failed to recover v3 backend from snapshot" in caplog.messages


def test_a_db_received_with_the_snapshot_is_adopted() -> None:
    """The power went after the log knew of the snapshot, and before its db was put in place."""
    disk = new_disk()
    snapped(disk, applied=3)
    received = f"{DATA}/member/snap/{4:016x}.snap.db"
    backend = Backend.open(disk, received)
    schema.create_all_buckets(backend)
    backend.put(schema.KEY, b"from", b"the leader")
    schema.write_consistent_index(backend, 4, 2)
    backend.close()

    booted = boot_on(disk)

    assert booted.backend.get(schema.KEY, b"from") == b"the leader"
    assert schema.read_consistent_index(booted.backend) == (4, 2)
    assert not disk.exists(received)
    assert booted.snapshot_index == 4


def test_the_db_of_a_leaders_snapshot_may_be_ahead_of_the_log() -> None:
    """Real etcd sends the db as it is then. The member was killed before it had the entries between."""
    disk = new_disk()
    snapped(disk, index=100, applied=103)

    booted = boot_on(disk)

    assert booted.snapshot_index == 100
    assert booted.hard_state.commit == 100
    assert schema.read_consistent_index(booted.backend) == (103, 2)


def test_the_db_of_a_local_snapshot_may_not_be_ahead_of_the_log() -> None:
    disk = new_disk()
    snapped(disk, index=6, applied=7)

    with pytest.raises(StorageError, match=r"the log ends with entry 6, but .*snap/db holds entry 7"):
        boot_on(disk)


def test_a_missing_db_is_refused_when_there_is_a_snapshot() -> None:
    disk = new_disk()
    snapped(disk, applied=5)
    disk.unlink(f"{DATA}/member/snap/db")

    with pytest.raises(StartError, match=r"database file .*snap/db.* of the backend is missing"):
        boot_on(disk)
    assert not disk.exists(f"{DATA}/member/snap/db")


def test_an_orphaned_snapshot_is_ignored() -> None:
    """The file was written and the power went before the log knew: the one before it counts."""
    disk = new_disk()
    snapped(disk, applied=6)
    Snapshotter(disk, f"{DATA}/member/snap").save(Snapshot(6, 2, ConfState((1,)), save_tree(V2Store())))

    assert boot_on(disk).snapshot_index == 4


def write_segments(disk: MappingDisk) -> list[str]:
    """A log with one entry in each segment, and snapshots at entries 3 and 6. Returns the segments' paths."""
    booted = boot_on(disk)
    voters = ConfState((booted.member_id,))
    for index in range(2, 9):
        booted.wal.save(HardState(2, 0, index), [Entry(EntryType.NORMAL, 2, index, b"\x22" * OPTIONS.segment_bytes)])
        if index % 3 == 0:
            booted.snapshotter.save(Snapshot(index, 2, voters, save_tree(V2Store())))
            booted.wal.save_snapshot(WalSnapshot(index, 2, voters))
    schema.write_consistent_index(booted.backend, 8, 2)
    close(booted)
    return booted.wal.segment_paths


def overwrite(disk: MappingDisk, path: str, offset: int) -> None:
    fd = disk.open(path, os.O_RDWR)
    disk.pwrite(fd, b"damage", offset)
    disk.close(fd)


def test_only_the_segments_from_the_newest_snapshot_on_are_read() -> None:
    disk = new_disk()
    segments = write_segments(disk)
    overwrite(disk, segments[0], 5000)

    booted = boot_on(disk)
    assert [entry.index for entry in entries_of(booted)] == [7, 8]
    close(booted)

    overwrite(disk, segments[-2], 5000)
    with pytest.raises(StorageError, match="crc mismatch"):
        boot_on(disk)


def test_older_segments_are_read_if_the_newest_snapshot_is_damaged() -> None:
    disk = new_disk()
    write_segments(disk)
    overwrite(disk, f"{DATA}/member/snap/{2:016x}-{6:016x}.snap", 30)

    assert boot_on(disk).snapshot_index == 3


def test_older_segments_are_read_if_the_newest_snapshot_is_orphaned() -> None:
    disk = new_disk()
    write_segments(disk)
    Snapshotter(disk, f"{DATA}/member/snap").save(Snapshot(8, 2, ConfState((1,)), save_tree(V2Store())))

    assert boot_on(disk).snapshot_index == 6


def break_tree(disk: MappingDisk) -> str:
    path = f"{DATA}/member/snap/{2:016x}-{4:016x}.snap"
    disk.unlink(path)
    Snapshotter(disk, f"{DATA}/member/snap").save(Snapshot(4, 2, ConfState((1,)), b"no JSON"))
    return path


def break_consistent_index(disk: MappingDisk) -> str:
    path = f"{DATA}/member/snap/db"
    backend = Backend.open(disk, path)
    backend.put(schema.META, schema.CONSISTENT_INDEX, b"short")
    backend.close()
    return path


def break_members(disk: MappingDisk) -> str:
    path = f"{DATA}/member/snap/db"
    backend = Backend.open(disk, path)
    backend.put(schema.CLUSTER, schema.DOWNGRADE, b"{no JSON")
    backend.close()
    return path


@pytest.mark.parametrize("damage", [break_tree, break_consistent_index, break_members])
def test_unreadable_files_are_named_in_the_error(damage: Any) -> None:
    disk = new_disk()
    snapped(disk, applied=5)
    path = damage(disk)

    with pytest.raises(StorageError) as broken:
        boot_on(disk)

    assert broken.value.path == path
    assert all(inode is None or inode.locked_by is None for inode in disk.names.values())


# Forced alone


def test_force_new_cluster_discards_uncommitted_entries() -> None:
    disk = new_disk()
    grown(disk, commit=4, applied=4, last=6)

    booted = boot_on(disk, force_new_cluster=True)

    assert [entry.index for entry in entries_of(booted)] == [1, 2, 3, 4]
    assert booted.hard_state.commit == 4


def test_force_new_cluster_keeps_entries_applied_to_the_db() -> None:
    """Were those entries dropped, others would take their numbers and be held for applied."""
    disk = new_disk()
    grown(disk, commit=2, applied=5, last=6)

    booted = boot_on(disk, force_new_cluster=True)

    assert [entry.index for entry in entries_of(booted)] == [1, 2, 3, 4, 5]
    assert booted.hard_state.commit == 5


@pytest.mark.parametrize(("level", "start"), [("3.5", "0800100018"), ("3.6", "0800100018"), ("3.7", "100018")])
def test_the_first_entries_have_an_id_only_where_those_of_etcd_do(level: str, start: str) -> None:
    (entry,) = entries_of(boot_on(new_disk(), etcd_level=level))

    assert entry.data.hex().startswith(start)
