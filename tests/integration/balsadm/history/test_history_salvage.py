"""Salvage of damaged data dirs: what is saved, and what is reported as lost."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.opening.data_dir import readable_part
from balsad.balsadm.history.opening.verifier import verify_source
from balsad.balsadm.history.wal_replay.salvage import BaseKind, Salvaged, salvage, salvage_all
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.member_data.db_metadata import members_and_zombies
from balsad.balsadm.survey.member_files.local_positions import read_rebuilt
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_files.stored_keys import (
    read_applied_keys,
    read_member_keys,
    read_served_keys,
    remembering_keys,
)
from balsad.server.embed import open_member
from balsad.server.env.real import RealDisk
from balsad.server.offline.db_file import open_view
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.raft.messages import Entry, EntryType, HardState
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.wal.options import NO_SYNC, WalOptions
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.writer import Wal
from tests.kit.balsadm.damage import PAGE_BYTES, flip_byte, zero_pages

KEYS = [b"/k/%03d" % number for number in range(40)]
DB = "member/snap/db"


def write(data_dir: Path, keys: list[bytes]) -> None:
    async def put_all() -> None:
        async with open_member(str(data_dir)) as client:
            for key in keys:
                await client.kv.put(key, b"v" * 900)

    asyncio.run(put_all())


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A data dir with all keys, and `old.db` with the first half."""
    root = tmp_path_factory.mktemp("salvage")
    write(root / "data", KEYS[:20])
    shutil.copyfile(root / "data" / DB, root / "old.db")
    write(root / "data", KEYS[20:])
    return root


@pytest.fixture
def data(original: Path, tmp_path: Path) -> Path:
    subprocess.run(["cp", "-a", "--sparse=always", original / "data", tmp_path / "data"], check=True)
    return tmp_path / "data"


@pytest.fixture
def restored(original: Path, tmp_path: Path) -> Path:
    """A data dir whose keys are in no log entry."""
    snapshot, data_dir = str(original / "data" / DB), str(tmp_path / "restored")
    snapshot_restore(RestoreOptions(snapshot_path=snapshot, data_dir=data_dir, skip_hash_check=True))
    write(tmp_path / "restored", [])
    return tmp_path / "restored"


def wal_of(data: Path) -> Path:
    return next(data.glob("member/wal/*.wal"))


def salvaged(data: Path) -> tuple[Salvaged, list[bytes]]:
    result = salvage(str(data), str(data.parent / "work"), str(data.parent / "out.db"))
    state = FileState(str(data.parent / "out.db"))
    try:
        return result, list(asyncio.run(state.keys(b"")))
    finally:
        state.close()


def test_the_log_is_replayed_on_an_old_db(original: Path, data: Path) -> None:
    shutil.copyfile(original / "old.db", data / DB)
    result, keys = salvaged(data)
    assert (result.base, bool(result.loss), keys) == (BaseKind.DB, False, KEYS)


@pytest.mark.long
def test_writes_that_a_member_has_skipped_are_salvaged_but_not_served(original: Path, data: Path) -> None:
    shutil.copyfile(original / "old.db", data / DB)
    with closing(Backend.open(RealDisk(), str(data / DB))) as backend:
        index, _ = schema.read_consistent_index(backend)
        backend.put(schema.META, schema.CONSISTENT_INDEX, (index + 10).to_bytes(8, "big"))
    write(data, [])
    host = MemberHost(name="default", data_dir=str(data))

    assert set(read_served_keys(host).entries) < set(read_member_keys(host).entries) == set(KEYS)


def test_a_run_reads_the_keys_of_a_stopped_member_again_only_after_a_change(original: Path, data: Path) -> None:
    host = MemberHost(name="default", data_dir=str(data))
    with remembering_keys():
        first = read_applied_keys(host, *read_positions([host]))
        assert read_applied_keys(host, *read_positions([host])) is first
        shutil.copyfile(original / "old.db", data / DB)
        assert set(read_applied_keys(host, *read_positions([host])).entries) < set(first.entries)


def test_entries_after_the_last_index_are_left_out_and_are_no_damage(original: Path, data: Path) -> None:
    shutil.copyfile(original / "old.db", data / DB)
    host = MemberHost(name="default", data_dir=str(data))
    (position,) = read_positions([host])

    assert set(read_member_keys(host, position, position.writes[-1] - 1).entries) == set(KEYS[:-1])


def test_damage_that_the_db_covers_loses_nothing(original: Path, data: Path) -> None:
    shutil.copyfile(original / "old.db", data / DB)
    flip_byte(wal_of(data), KEYS[5])
    result, keys = salvaged(data)
    assert (len(result.damage), bool(result.loss), keys) == (1, False, KEYS)


def test_the_scan_continues_after_lost_sectors(original: Path, data: Path) -> None:
    shutil.copyfile(original / "old.db", data / DB)
    with wal_of(data).open("r+b") as file:
        file.seek(PAGE_BYTES)
        file.write(bytes(PAGE_BYTES))
    result, keys = salvaged(data)
    assert (bool(result.loss), keys) == (False, KEYS)


def test_entries_after_a_gap_are_reported_and_not_applied(original: Path, data: Path) -> None:
    shutil.copyfile(original / "old.db", data / DB)
    flip_byte(wal_of(data), KEYS[30])
    result, keys = salvaged(data)
    assert keys == KEYS[:30]
    assert result.loss.entries == ((result.index + 1, result.index + 1),)
    assert len(result.loss.unapplied) == 9
    with pytest.raises(Problem):
        salvage_all(str(data), str(data.parent / "work"), str(data.parent / "all.db"))


def test_a_truncated_log_is_not_mistaken_for_an_interrupted_write(original: Path, data: Path) -> None:
    shutil.copyfile(original / "old.db", data / DB)
    os.truncate(wal_of(data), wal_of(data).read_bytes().index(KEYS[30]))
    result, keys = salvaged(data)
    assert (result.loss.is_end_unknown, keys) == (True, KEYS[:30])


def test_the_log_is_not_replayed_on_the_db_of_another_cluster(data: Path, tmp_path: Path) -> None:
    write(tmp_path / "other", [b"/another/%d" % number for number in range(5)])
    with closing(Backend.open(RealDisk(), str(tmp_path / "other" / DB))) as backend:
        for member_id, _ in backend.scan(schema.MEMBERS, b"", None):
            backend.delete(schema.MEMBERS, member_id)
    shutil.copyfile(tmp_path / "other" / DB, data / DB)
    with pytest.raises(Problem) as caught:
        salvaged(data)
    assert caught.value.id == "does-not-restore"


def test_a_missing_db_is_rebuilt_with_its_members(data: Path) -> None:
    (data / DB).unlink()
    result, keys = salvaged(data)
    assert (result.base, bool(result.loss), keys) == (BaseKind.EMPTY, False, KEYS)
    assert members_and_zombies(str(data.parent / "out.db"))[0].names == ["default"]


def test_a_missing_log_is_a_possible_loss(data: Path) -> None:
    shutil.rmtree(data / "member/wal")
    result, keys = salvaged(data)
    assert (result.loss.is_end_unknown, keys) == (True, KEYS)


def test_the_log_of_a_restored_cluster_does_not_replace_its_db(restored: Path) -> None:
    (restored / DB).unlink()
    with pytest.raises(Problem) as caught:
        salvaged(restored)
    assert caught.value.id == "does-not-restore"


def test_a_broken_leaf_loses_only_the_reported_revisions(restored: Path) -> None:
    zero_pages(restored / DB, KEYS[20])
    result, keys = salvaged(restored)
    ((first, last),) = result.loss.revisions
    assert result.base is BaseKind.PARTIAL
    # Freed pages may still hold some rows of the broken one, depending on when the member committed.
    assert KEYS[20] in set(KEYS) - set(keys) <= set(KEYS[first - 2 : last - 1])
    assert last - first < 10


def test_a_merge_gets_no_salvage_with_holes(restored: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_STATE_DIR", str(restored.parent / "state"))
    zero_pages(restored / DB, KEYS[20])
    with readable_part(str(restored)) as db, pytest.raises(Problem):
        verify_source(db, "copy")


def test_uncommitted_writes_of_a_rebuilt_db_count_as_unapplied(data: Path) -> None:
    wal_dir, put = str(data / "member/wal"), InternalRaftRequest(put={"key": b"/late"}).SerializeToString()
    wal, replay = Wal.open_and_read(RealDisk(), wal_dir, WalSnapshot(), WalOptions(sync=NO_SYNC))
    last = replay.entries[-1]
    with closing(wal):
        wal.save(HardState(last.term, 0, last.index), [Entry(EntryType.NORMAL, last.term, last.index + 1, put)])
    (data / DB).unlink()
    salvaged(data)

    position = read_rebuilt("m1", str(data.parent / "out.db"), wal_dir, "missing")

    assert position.unapplied_indexes == [last.index + 1]
    assert (position.db_revision, position.revision) == (len(KEYS) + 1, len(KEYS) + 2)


def test_leaves_below_a_broken_branch_are_found(restored: Path) -> None:
    with open_view(str(restored / DB)) as view:
        root = view.buckets[schema.KEY].root
    with (restored / DB).open("r+b") as file:
        os.pwrite(file.fileno(), bytes(PAGE_BYTES), root * PAGE_BYTES)
    result, keys = salvaged(restored)
    assert (result.stray_rows, bool(result.loss), keys) == (len(KEYS), True, KEYS)


def test_a_broken_last_transaction_falls_back_to_the_previous_one(restored: Path) -> None:
    write(restored, [b"/last"])
    with open_view(str(restored / DB)) as view:
        root = view.meta.root
    with (restored / DB).open("r+b") as file:
        os.pwrite(file.fileno(), bytes(PAGE_BYTES), root * PAGE_BYTES)
    result, keys = salvaged(restored)
    assert (result.base, bool(result.loss), keys) == (BaseKind.PREVIOUS, False, [*KEYS, b"/last"])


def lose_rows(data: Path, keys: list[bytes]) -> None:
    """As a stale page does: the rows are gone from both states of the db, and all pages are valid."""
    for key in keys:
        with closing(Backend.open(RealDisk(), str(data / DB))) as backend:
            for row, value in backend.scan(schema.KEY, b"", None):
                if key in value:
                    backend.delete(schema.KEY, row)


def test_a_db_counts_as_checked_only_if_the_whole_log_reproduces_it(data: Path, restored: Path) -> None:
    assert [salvaged(data_dir)[0].is_checked for data_dir in (data, restored)] == [True, False]


@pytest.mark.parametrize("lost", [KEYS[10:13], KEYS[-3:]], ids=["middle", "end"])
def test_rows_that_a_valid_db_lacks_come_from_the_log(data: Path, lost: list[bytes]) -> None:
    lose_rows(data, lost)
    result, keys = salvaged(data)
    assert (result.base, bool(result.loss), result.is_checked, keys) == (BaseKind.EMPTY, False, True, KEYS)


@pytest.mark.parametrize("lost", [KEYS[10:13], [b"/last/2", b"/last/1"]], ids=["middle", "end"])
def test_rows_that_a_valid_db_lacks_are_a_loss_without_the_whole_log(restored: Path, lost: list[bytes]) -> None:
    write(restored, [b"/last/1", b"/last/2"])
    lose_rows(restored, lost)
    assert salvaged(restored)[0].loss


@pytest.mark.parametrize("count", [1, 20])
def test_a_db_with_other_keys_of_equal_size_is_not_replaced_by_the_log(data: Path, count: int) -> None:
    own_keys = [key.replace(b"/k/", b"/x/") for key in KEYS[-count:]]
    content = (data / DB).read_bytes()
    for logged, own in zip(KEYS[-count:], own_keys, strict=True):
        content = content.replace(logged, own)
    (data / DB).write_bytes(content)
    result, keys = salvaged(data)
    assert (keys, len(result.loss.unapplied)) == (KEYS[:-count] + own_keys, count)


def test_a_damaged_row_comes_from_the_log_and_is_named(data: Path) -> None:
    (data / DB).write_bytes((data / DB).read_bytes().replace(KEYS[10], b"/k/\xb010"))
    result, keys = salvaged(data)
    assert (bool(result.loss), keys) == (False, KEYS)
    assert "revision 12" in result.damage[-1]
