"""Long operations of a large member run in slices or in a thread, so that other requests are served meanwhile."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.maintenance import MaintenanceApi
from balsad.server.config.load import load
from balsad.server.core.snapshots import taking as snapshots
from balsad.server.core.snapshots.tree_saves import TreeSaves
from balsad.server.env.real import RealDisk
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.storage import defrag
from balsad.server.storage.bolt import digest
from balsad.server.storage.defrag import DefragJob
from balsad.server.storage.wal.sync_choice import SyncChoice
from balsad.server.v2store.saved import SaveJob, save
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running

KEYS = 300


async def filled(harness: Running) -> None:
    for number in range(KEYS):
        with_value = rpc.PutRequest(key=b"k%03d" % number, value=bytes(1000))
        call = new_call()
        server_kit.put(harness.member, call, with_value)
        await harness.answer(call)


def test_hashing_the_db_does_not_block_the_event_loop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with running(tmp_path, backend_batch_interval_s=3600.0) as harness:
            backend = harness.member.booted.backend
            pages = 5 * digest.STEP_PAGES
            for number in range(4 * pages):
                backend.put(b"key", b"%08d" % number, bytes(1000))
            steps: list[int] = []
            wanted = backend.hash()
            step = digest.ContentHashJob.step

            def counted(job: digest.ContentHashJob) -> bool:
                steps.append(turns)
                return step(job)

            monkeypatch.setattr(digest.ContentHashJob, "step", counted)
            call = new_call()
            turns = 0
            MaintenanceApi(harness.member.service, Interceptor(harness.member.service)).hash(
                call.given, rpc.HashRequest()
            )
            while call.status is None:
                turns += 1
                await asyncio.sleep(0)
            assert rpc.HashResponse.FromString(call.messages[0]).hash == wanted
            # Five items of a thousand bytes are never on one page of four thousand.
            assert len(steps) >= 4
            assert len(set(steps)) == len(steps), "two slices in one turn of the loop"
            assert backend.open_readers == 0

    in_loop(scenario())


def test_a_snapshot_starts_from_the_last_commit_without_flushing_new_writes(tmp_path: Path) -> None:
    """Nothing is written in the turn in which it begins, however much came in during the commit."""

    async def scenario() -> None:
        async with running(tmp_path, backend_batch_interval_s=3600.0) as harness:
            backend = harness.member.booted.backend
            call = new_call()
            stream = MaintenanceApi(harness.member.service, Interceptor(harness.member.service)).snapshot(call.given)
            stream.on_message(b"")
            backend.put(b"key", b"meanwhile", b"1")
            await harness.until(lambda: call.status, "the snapshot")
            assert b"".join(rpc.SnapshotResponse.FromString(part).blob for part in call.messages[:-1])
            assert backend.pending_ops == 1

    in_loop(scenario())


@pytest.mark.parametrize("what", ["defragmentation", "backup"])
def test_the_event_loop_does_not_block_on_the_wal_under_heavy_writes(tmp_path: Path, what: str) -> None:
    """An fdatasync of the WAL waits for other writes to the same disk, by this member or by a backup."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            wal, service = harness.member.booted.wal, harness.member.service
            # The disk is as quick as can be, so far.
            wal._syncer.choice = choice = SyncChoice(by_helper=False)
            choice.note(0.0001, 0.0)
            done: list[bool] = []
            call = new_call()
            if what == "defragmentation":
                service.defrags.start(lambda: done.append(True), lambda text: done.append(False))
            else:
                MaintenanceApi(service, Interceptor(service)).snapshot(call.given).on_message(b"")
            await harness.until(lambda: not wal.is_inline, "the helper")

            put = new_call()
            server_kit.put(harness.member, put, rpc.PutRequest(key=b"k", value=b"v"))
            service.driver.drain()
            assert put.status is None
            await harness.answer(put)
            await harness.until(lambda: done or call.status, what)
            assert done in ([], [True])
            assert harness.failures == []

    in_loop(scenario())


def test_the_log_is_compacted_in_slices(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A hundred thousand entries take as long to free as many puts to make."""

    async def scenario() -> None:
        monkeypatch.setattr(snapshots, "ENTRIES_AT_ONCE", 10)
        async with running(tmp_path, snapshot_count=KEYS - 50, snapshot_catchup_entries=5) as harness:
            log_storage = harness.member.booted.log_storage
            began = log_storage.first_index()
            pieces: list[tuple[int, int]] = []
            turns = 0

            def turn() -> None:
                nonlocal turns
                turns += 1
                asyncio.get_running_loop().call_soon(turn)

            turn()

            class Counting:
                """The log, as it is asked to forget."""

                def compact(self, index: int) -> None:
                    pieces.append((turns, index))
                    log_storage.compact(index)

                def __getattr__(self, name: str) -> Any:
                    return getattr(log_storage, name)

            monkeypatch.setattr(harness.member.snapshots, "_log_storage", Counting())
            await filled(harness)
            await harness.until(lambda: len(log_storage._entries) < 70, "the cut of the log")

            assert len(pieces) >= (KEYS - 70) // 10
            assert len({turn for turn, _ in pieces}) == len(pieces), "two slices in one turn of the loop"
            assert [index for _, index in pieces] == sorted(index for _, index in pieces)
            assert log_storage.first_index() - began == pieces[-1][1] - began + 1

    in_loop(scenario())


def test_puts_and_reads_continue_during_a_defragmentation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """And what was put meanwhile, committed or not, is there afterwards and after a restart."""

    async def scenario() -> None:
        monkeypatch.setattr(defrag, "STEP_LEAVES", 1)
        async with running(tmp_path, backend_batch_interval_s=0.002) as harness:
            await filled(harness)
            member = harness.member
            backend = member.booted.backend
            done: list[int] = []
            puts = 0
            pieces: list[int] = []  # the puts that were made when each was done
            step = DefragJob.step

            def counted(job: DefragJob) -> defrag.Next:
                pieces.append(puts)
                return step(job)

            monkeypatch.setattr(DefragJob, "step", counted)
            for _ in range(2):
                member.service.defrags.start(lambda: done.append(puts), lambda text: done.append(-1))
            while len(done) < 2:
                before = backend.database
                call = new_call()
                puts += 1
                server_kit.put(member, call, rpc.PutRequest(key=b"during %d" % puts, value=bytes(500)))
                await harness.answer(call)
                assert backend.database is before or not before._open
                assert member.store.get(b"during %d" % puts) is not None
            assert -1 not in done
            # Half a hundred pages, each in a piece of its own, twice; puts come between.
            assert len(pieces) > 100
            assert len(set(pieces)) > 3
            await harness.until(lambda: not backend.pending_ops, "a commit after it")
        async with running(tmp_path) as harness:
            for number in range(1, puts + 1):
                assert harness.member.store.get(b"during %d" % number) is not None
            assert harness.member.store.key_count == KEYS + puts

    in_loop(scenario())


def test_no_commit_starts_until_the_defragmented_file_switch_is_durable(tmp_path: Path) -> None:
    """Until the directory is synced, a power cut may bring back the old file without the new commits."""

    async def scenario() -> None:
        async with running(tmp_path, backend_batch_interval_s=0.001, backend_batch_limit=1) as harness:
            await filled(harness)
            backend = harness.member.booted.backend
            settled = threading.Event()
            settle = DefragJob._settle

            def late(job: DefragJob) -> None:
                assert settled.wait(120)
                settle(job)

            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(DefragJob, "_settle", late)
                old = backend.database
                done: list[bool] = []
                harness.member.service.defrags.start(lambda: done.append(True), lambda text: done.append(False))
                await harness.until(lambda: backend.database is not old, "the switch")
                commits = backend.commit_count
                commit_counts: list[int] = []
                harness.member.commits.commit_then(lambda: commit_counts.append(backend.commit_count))
                for number in range(20):
                    call = new_call()
                    server_kit.put(harness.member, call, rpc.PutRequest(key=b"%d" % number))
                    await harness.answer(call)
                    await asyncio.sleep(0.001)
                assert (backend.commit_count, commit_counts, done) == (commits, [], [])
                settled.set()
                await harness.until(lambda: done == [True] and commit_counts, "the end")
                assert backend.commit_count > commits

    in_loop(scenario())


def test_stop_aborts_a_defragmentation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        monkeypatch.setattr(defrag, "STEP_LEAVES", 1)
        for turns in (0, 3, 10, 30):
            async with running(tmp_path) as harness:
                await filled(harness)
                harness.member.service.defrags.start(lambda: None, lambda text: None)
                for _ in range(turns):
                    await asyncio.sleep(0)
            assert not list((tmp_path / "data/member/snap").glob("db.tmp*"))
            async with running(tmp_path) as harness:
                assert harness.member.store.key_count == KEYS

    in_loop(scenario())


class _NotingDisk(RealDisk):
    """Knows which threads wrote, synced and removed what."""

    def __init__(self) -> None:
        self.threads: dict[str, set[int]] = {}

    def rename(self, old: str, new: str) -> None:  # type: ignore[override]
        self.threads.setdefault(Path(new).suffix, set()).add(threading.get_ident())
        RealDisk.rename(old, new)

    def unlink(self, path: str) -> None:  # type: ignore[override]
        self.threads.setdefault("purge" + Path(path).suffix, set()).add(threading.get_ident())
        RealDisk.unlink(path)


def test_snapshot_files_are_written_and_removed_in_a_thread(tmp_path: Path) -> None:
    async def scenario() -> None:
        disk = _NotingDisk()
        fields: dict[str, Any] = {
            "snapshot_count": 20,
            "snapshot_catchup_entries": 5,
            "max_snapshots": 2,
            "max_wals": 2,
        }
        async with running(tmp_path, disk=disk, **fields) as harness:
            await filled(harness)
            snap, wal = tmp_path / "data/member/snap", tmp_path / "data/member/wal"
            await harness.until(lambda: len(list(snap.glob("*.snap"))) >= 5, "snapshots")

            def is_purged() -> bool:
                harness.member.snapshots.begin_purge()
                return len(list(snap.glob("*.snap"))) <= 2 and len(list(wal.glob("*.wal"))) <= 4

            await harness.until(is_purged, "the purge")
        assert {".snap", "purge.snap", "purge.wal"} <= disk.threads.keys()
        for what in (".snap", "purge.snap", "purge.wal"):
            assert threading.get_ident() not in disk.threads[what], what

    in_loop(scenario())


def test_the_value_cache_has_the_configured_size(tmp_path: Path) -> None:
    loaded = load(["--experimental-value-cache-bytes=5000"], {}, lambda: "host").config
    assert loaded is not None and loaded.value_cache_bytes == 5000

    async def scenario() -> None:
        async with running(tmp_path, value_cache_bytes=loaded.value_cache_bytes) as harness:
            await filled(harness)
            cache = harness.member.store.cache
            assert 0 < cache.size <= cache.size_max == 5000
            assert sum(map(len, cache.kvs.values())) <= 5000
        async with running(tmp_path, value_cache_bytes=0) as harness:
            call = new_call()
            server_kit.put(harness.member, call, rpc.PutRequest(key=b"a", value=bytes(10)))
            await harness.answer(call)
            assert not harness.member.store.cache.kvs
            assert harness.member.store.get(b"k007") is not None
            assert not harness.member.store.cache.kvs

    in_loop(scenario())


def test_the_v2_tree_is_saved_across_loop_iterations(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """And what is saved is the tree at the index of the snapshot, whatever is written meanwhile."""

    async def scenario() -> None:
        async with running(tmp_path, snapshot_count=KEYS - 10, backend_batch_interval_s=3600.0) as harness:
            tree = harness.member.booted.tree
            for number in range(2000):
                tree.set(f"/1/directory{number % 3}/{number}", value="before")
            wanted: list[bytes] = []
            steps: list[int] = []
            begin, step = TreeSaves.save, SaveJob.step

            def begun(saves: TreeSaves, done: Callable[[bytes], None]) -> None:
                wanted.append(save(tree))
                steps.clear()
                begin(saves, done)

            def counted(job: SaveJob, count: int) -> bool:
                steps.append(turns)
                return step(job, count)

            def beat() -> None:
                nonlocal turns
                turns += 1
                if wanted:
                    tree.set(f"/1/directory{turns % 3}/{turns}", value="after")
                beats.append(loop.call_soon(beat))
                del beats[:-1]

            loop = asyncio.get_running_loop()
            beats: list[asyncio.Handle] = []
            turns = 0
            monkeypatch.setattr(TreeSaves, "save", begun)
            monkeypatch.setattr(SaveJob, "step", counted)
            harness.member.tree_saves.at_once = 100
            beat()
            await filled(harness)
            # It may have been written before anybody looks whether it is being written.
            await harness.until(harness.member.booted.snapshotter.load_newest, "the snapshot")
            beats[0].cancel()
            newest = harness.member.booted.snapshotter.load_newest()
            assert newest is not None
            assert [newest.data] == wanted
            assert len(steps) >= 2000 // 100
            assert len(set(steps)) == len(steps), "two slices in one turn of the loop"

    in_loop(scenario())
