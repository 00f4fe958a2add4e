"""A leader's snapshot is installed incrementally: requests are served meanwhile, and interruptions are survived."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, cast

import pytest

from balsad.server.core.peer_links import NoPeers
from balsad.server.core.snapshots.disposal import AT_ONCE, Disposal
from balsad.server.core.snapshots.preparation import Preparation
from balsad.server.env.real import RealDisk
from balsad.server.mvcc.event import WatchBatch
from balsad.server.observe.logs import _fields
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.raft.messages import ConfState, Entry, Message, MessageType, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.snapshot import BackendSnapshot
from balsad.server.storage.snap import Snapshotter
from balsad.server.v2store.recovery import recover
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import Store
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running

KEYS = 400
SLICE = 20
LEADER = 77
LEASE = 7


class Brought:
    """What a leader sends: the state of a member with many keys, as if it were far ahead."""

    def __init__(self, harness: Running) -> None:
        backend = harness.member.booted.backend
        backend.commit()
        pinned = backend.committed_snapshot()
        self.db = pinned.read(0, pinned.size)
        pinned.close()
        self.tree = save(harness.member.booted.tree)
        self.member_id = harness.member.service.member_id
        self.store = store = harness.member.store
        self.kvs = {
            revision: store.range(b"", b"\0", revision=revision).kvs
            for revision in (KEYS // 2, store.current_revision - 1, store.current_revision)
        }

    def message(self, index: int = 1000, *, term: int = 9) -> Message:
        state = ConfState(voters=(self.member_id,))
        snapshot = Snapshot(index, term, state, self.tree)
        return Message(MessageType.SNAP, self.member_id, LEADER, term=term, snapshot=snapshot)


async def ask(harness: Running, what: str, request: Any) -> Any:
    call = new_call()
    server_kit.serve(harness.member, what, call, request)
    return await harness.answer(call)


async def leader_state(directory: Path, **fields: Any) -> Brought:
    async with running(directory, backend_batch_interval_s=3600.0, **fields) as harness:
        await ask(harness, "lease_grant", rpc.LeaseGrantRequest(ID=LEASE, TTL=1000))
        for number in range(KEYS):
            lease = LEASE if number % 3 == 0 else 0
            await ask(harness, "put", rpc.PutRequest(key=b"k%03d" % (number * 7 % KEYS), value=b"new", lease=lease))
        await ask(harness, "delete_range", rpc.DeleteRangeRequest(key=b"k010", range_end=b"k020"))
        await ask(harness, "put", rpc.PutRequest(key=b"k015", value=b"again"))
        for number in range(KEYS // 4):
            harness.member.booted.tree.set(f"/1/directory{number % 5}/{number}", value="v")
        return Brought(harness)


@asynccontextmanager
async def follower(tmp_path: Path, **fields: Any) -> AsyncIterator[tuple[Running, Brought]]:
    brought = await leader_state(tmp_path / "leader")
    async with running(tmp_path / "follower", **fields) as harness:
        harness.member.exchange.at_once = SLICE
        await ask(harness, "put", rpc.PutRequest(key=b"old", value=b"old"))
        yield harness, brought


def receive(harness: Running, brought: Brought, message: Message, db: bytes | None = None) -> list[str]:
    assert message.snapshot is not None
    snapshotter: Snapshotter = harness.member.booted.snapshotter
    Path(snapshotter.db_path(message.snapshot.index)).write_bytes(brought.db if db is None else db)
    results: list[str] = []
    harness.member.exchange.receive(message, results.append)
    return results


def has_old(harness: Running) -> bool:
    return harness.member.store.range(b"old").count == 1


def check_installed(harness: Running, brought: Brought) -> None:
    store, before = harness.member.store, brought.store
    assert store.current_revision == before.current_revision
    for revision, kvs in brought.kvs.items():
        assert store.range(b"", b"\0", revision=revision).kvs == kvs
    assert store.index.live == before.index.live
    assert store.index.history == before.index.history
    assert store.index.dead == before.index.dead
    mine, theirs = harness.member.lessor, cast(Any, before.leases)
    assert mine.lease_by_key == theirs.lease_by_key
    assert {lease.id: lease.keys for lease in mine.leases()} == {lease.id: lease.keys for lease in theirs.leases()}
    assert save(harness.member.booted.tree).startswith(brought.tree[: brought.tree.index(b'"WatcherHub"')])
    assert harness.member.applier.applied_index >= 1000
    assert harness.failures == []


def test_a_snapshot_is_installed_in_slices_while_the_old_state_serves_reads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        async with follower(tmp_path) as (harness, brought):
            steps: list[tuple[int, int, int]] = []
            step = Preparation.step

            def counted(prepared: Preparation, count: int) -> bool:
                def size() -> int:
                    index = prepared.store.index
                    return sum(map(len, (index.live, index.history, index.dead, prepared.leases.lease_by_key)))

                before = size()
                ended = step(prepared, count)
                steps.append((turns, count, size() - before))
                return ended

            monkeypatch.setattr(Preparation, "step", counted)
            progress = harness.member.metrics.snapshot_apply_in_progress
            revisions: list[int] = []

            def tell(_watch_id: int, batch: WatchBatch) -> bool:
                revisions.append(batch.revision)
                return True

            stream = harness.member.store.watchers.open(tell)
            stream.watch(b"k", b"l", 0)
            turns = 0
            results = receive(harness, brought, brought.message())
            while harness.member.applier.applied_index < 1000:
                assert has_old(harness)
                assert progress.value == 1
                if not results:
                    # Raft knows of nothing yet: it is still the leader.
                    assert harness.member.driver.node.incoming_snapshot is None
                turns += 1
                await asyncio.sleep(0)
            assert results == [""]
            assert progress.value == 0
            assert not has_old(harness)
            check_installed(harness, brought)
            assert len({turn for turn, _, _ in steps}) == len(steps), "two slices in one turn of the loop"
            # Rows go by the page, keys with a lease and nodes one by one.
            assert len(steps) >= KEYS // 100 + (KEYS // 3 + KEYS // 4) // SLICE
            # Of keys, and then of rows of one more page; a row may make an entry in three places.
            assert max(grown for _, _, grown in steps) <= 3 * (SLICE + 4096 // 40)
            await harness.until(
                lambda: revisions and revisions[-1] == brought.store.current_revision, "the watcher's events"
            )
            await harness.until(lambda: harness.member.driver.is_leader, "to lead again")
            assert (await ask(harness, "put", rpc.PutRequest(key=b"after", value=b"1"))).status == (0, "")
            # The lease that came with it takes its keys along.
            await ask(harness, "lease_revoke", rpc.LeaseRevokeRequest(ID=LEASE))
            assert harness.member.store.range(b"k000").count == 0

        async with running(tmp_path / "follower") as again:
            assert again.member.store.range(b"after").count == 1

    in_loop(scenario())


def test_the_later_of_two_snapshots_wins(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with follower(tmp_path) as (harness, brought):
            first = receive(harness, brought, brought.message(1000))
            await asyncio.sleep(0)
            second = receive(harness, brought, brought.message(1001))
            assert first == ["a later snapshot came"]
            third = receive(harness, brought, brought.message(1000))
            assert third == ["a later snapshot is being applied"]
            # The very one again, from a leader whose connection broke.
            await asyncio.sleep(0)
            fourth = receive(harness, brought, brought.message(1001))
            assert second == ["a later snapshot came"]
            await harness.until(lambda: fourth, "the answer")
            assert fourth == [""]
            # What is behind is told so by raft, without any preparation.
            assert receive(harness, brought, brought.message(999)) == [""]
            await harness.until(lambda: harness.member.applier.applied_index >= 1001, "the installation")
            check_installed(harness, brought)

    in_loop(scenario())


def test_a_cluster_version_from_a_snapshot_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A member that joins from a snapshot has no entry that sets the version. Source: etcd applySnapshot."""

    async def scenario() -> None:
        async with follower(tmp_path) as (harness, brought):
            cluster = harness.member.booted.cluster
            versions: list[list[Any]] = []
            # Of one that has joined, nothing is known before; then the same comes once more.
            cluster.version = None
            for index in (1000, 1001):
                caplog.clear()
                receive(harness, brought, brought.message(index))
                await harness.until(lambda index=index: harness.member.applier.applied_index >= index, "it")  # type: ignore[misc]
                assert cluster.version is not None
                lines = [record for record in caplog.records if record.message == "enabled capabilities for version"]
                versions.append([_fields(line)["cluster-version"] for line in lines])
            assert versions == [["3.5"], []]

    with caplog.at_level(logging.INFO):
        in_loop(scenario())


def test_a_snapshot_from_a_divergent_history_is_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """It undoes acknowledged writes. A later snapshot that continues it is not reported."""

    async def scenario() -> None:
        async with follower(tmp_path) as (harness, brought):
            named = []
            for index in (1000, 1001):
                caplog.clear()
                receive(harness, brought, brought.message(index))
                await harness.until(lambda index=index: harness.member.applier.applied_index >= index, "it")  # type: ignore[misc]
                named.append(any("has another history than this member" in record.message for record in caplog.records))
            assert named == [True, False]

    in_loop(scenario())


def test_a_snapshot_without_a_v2_tree_takes_its_members_from_the_db(tmp_path: Path) -> None:
    """As etcd sends them from 3.8 on."""

    async def scenario() -> None:
        async with follower(tmp_path) as (harness, brought):
            cluster = harness.member.booted.cluster
            members, version = cluster.members(), cluster.version
            assert len(members) == 1
            brought.tree = b""
            receive(harness, brought, brought.message())
            await harness.until(lambda: harness.member.applier.applied_index >= 1000, "the installation")
            assert (cluster.members(), cluster.version) == (members, version)
            assert harness.member.booted.tree.holds_only_cluster()

    in_loop(scenario())


class Asked(NoPeers):
    """Links that keep what is asked of the leader."""

    def __init__(self) -> None:
        self.contexts: list[bytes] = []

    def send(self, messages: list[Message]) -> None:
        self.contexts += [message.entries[0].data for message in messages if message.type == MessageType.READ_INDEX]


def test_reads_continue_after_a_snapshot_without_another_write(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with follower(tmp_path) as (harness, brought):
            member = harness.member
            member.timers.stop()  # it would look for another leader
            member.driver.links = links = Asked()
            message = brought.message()
            assert message.snapshot is not None
            message.snapshot.conf_state = ConfState(voters=(brought.member_id, LEADER, LEADER + 1))
            receive(harness, brought, message)
            await harness.until(lambda: member.applier.applied_index >= 1000, "the installation")
            results: list[Any] = []
            member.proposals.linearize(results.append)
            assert (len(links.contexts), results) == (0, [])
            await harness.until(lambda: links.contexts, "the question")
            entry = Entry(0, 0, 0, links.contexts[0])
            response = Message(MessageType.READ_INDEX_RESP, brought.member_id, LEADER, 9, index=1000, entries=[entry])

            member.driver.step([response])
            for _ in range(10):
                await asyncio.sleep(0)

            assert results == [None]

    in_loop(scenario())


class Sent(NoPeers):
    """Links to one member of this release."""

    def __init__(self, version: str) -> None:
        self.version = version
        self.messages: list[Message] = []
        self.dbs: list[bytes] = []

    def server_versions(self) -> dict[int, str]:
        return {LEADER: self.version}

    def send_snapshot(self, message: Message, db: BackendSnapshot) -> None:
        self.dbs.append(db.read(0, db.size))
        db.close()
        self.messages.append(message)


@pytest.mark.parametrize("version", ["3.5.37", "3.6.18"])
def test_v2_keys_are_sent_to_every_member(tmp_path: Path, version: str) -> None:
    """Without them a member of 3.6 would join, and they would be lost with the last older member."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            harness.member.booted.tree.set("/1/key", value="v")
            links = Sent(version)
            harness.member.exchange.send(Message(MessageType.SNAP, LEADER, 1, term=1), links)
            await harness.until(lambda: links.messages, "the snapshot")
            assert links.messages[0].snapshot is not None
            tree = Store()
            recover(tree, links.messages[0].snapshot.data)
            assert tree.read_file("/1/key") == "v"
            assert tree.read_file("/0/version") == "3.5.0"

    in_loop(scenario())


def test_the_db_is_sent_as_of_the_snapshots_index(tmp_path: Path) -> None:
    """Else a follower that is killed before it has the entries between would find its log too short."""

    async def scenario() -> None:
        async with running(tmp_path / "leader") as harness:
            for number in range(20):
                harness.member.booted.tree.set(f"/1/{number}", value="v")
            harness.member.tree_saves.at_once = 1
            links = Sent("3.5.37")
            harness.member.exchange.send(Message(MessageType.SNAP, LEADER, 1, term=1), links)
            while not links.messages:
                await ask(harness, "put", rpc.PutRequest(key=b"meanwhile"))
            snapshot = links.messages[0].snapshot
            assert snapshot is not None
            assert snapshot.index < harness.member.applier.applied_index
        (tmp_path / "db").write_bytes(links.dbs[0])
        backend = Backend.open(RealDisk(), str(tmp_path / "db"))
        try:
            assert schema.read_consistent_index(backend) == (snapshot.index, snapshot.term)
        finally:
            backend.close()

    in_loop(scenario())


def test_a_cluster_version_downgrade_triggers_a_snapshot(tmp_path: Path) -> None:
    """An older etcd is to start from there, and must not find what it cannot read. Source: etcd ForceSnapshot."""

    async def scenario() -> None:
        async with running(tmp_path, etcd_level="3.6") as harness:
            snap = Path(harness.member.booted.data_dir.snap)
            await harness.until(lambda: harness.member.service.cluster_version == "3.6.0", "the version")
            await ask(harness, "put", rpc.PutRequest(key=b"a", value=b"1"))
            assert not list(snap.glob("*.snap"))
            harness.member.service.downgrades.enable("3.5", lambda error: None)
            await harness.until(lambda: harness.member.booted.cluster.downgrade.enabled, "the downgrade")
            harness.member.versions.check()
            await harness.until(lambda: list(snap.glob("*.snap")), "the snapshot")
            assert harness.member.service.cluster_version == "3.5.0"

    in_loop(scenario())


def test_a_snapshot_that_raft_rejects_is_discarded(tmp_path: Path) -> None:
    """A leader with an older term sent it."""

    async def scenario() -> None:
        async with follower(tmp_path) as (harness, brought):
            results = receive(harness, brought, brought.message(1000, term=1))
            await harness.until(lambda: results, "the answer")
            assert results == [""]
            assert has_old(harness)
            assert harness.member.metrics.snapshot_apply_in_progress.value == 0
            # And its file is free for the next.
            results = receive(harness, brought, brought.message(1000))
            await harness.until(lambda: harness.member.applier.applied_index >= 1000, "the installation")
            check_installed(harness, brought)

    in_loop(scenario())


@pytest.mark.parametrize("what", ["page", "tree", "empty"])
def test_a_corrupt_snapshot_is_refused_and_the_next_one_installed(tmp_path: Path, what: str) -> None:
    async def scenario() -> None:
        async with follower(tmp_path) as (harness, brought):
            message = brought.message()
            db = brought.db
            if what == "tree":
                assert message.snapshot is not None
                message.snapshot.data = brought.tree[:-100]
            elif what == "page":
                # All but the metas and what they lead to first is gone.
                db = db[: 4 * 4096] + bytes(len(db) - 4 * 4096)
            else:
                db = bytes(4096)
            results = receive(harness, brought, message, db)
            await harness.until(lambda: results, "the answer")
            assert results[0]
            assert has_old(harness)
            assert harness.failures == []
            assert harness.member.metrics.snapshot_apply_in_progress.value == 0
            assert (await ask(harness, "put", rpc.PutRequest(key=b"x", value=b"1"))).status == (0, "")

            results = receive(harness, brought, brought.message())
            await harness.until(lambda: harness.member.applier.applied_index >= 1000, "the installation")
            check_installed(harness, brought)

    in_loop(scenario())


@pytest.mark.parametrize("how", ["stop", "power cut"])
def test_a_member_stopped_during_a_snapshot_install_restarts_with_its_old_state(tmp_path: Path, how: str) -> None:
    async def scenario() -> None:
        brought = await leader_state(tmp_path / "leader")
        async with running(tmp_path / "follower") as harness:
            harness.member.exchange.at_once = SLICE
            await ask(harness, "put", rpc.PutRequest(key=b"old", value=b"old"))
            results = receive(harness, brought, brought.message())
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            if how == "power cut":
                harness.vanish()
        assert results == ["etcdserver: server stopped"]
        async with running(tmp_path / "follower") as again:
            assert has_old(again)
            again.member.exchange.at_once = SLICE
            results = receive(again, brought, brought.message())
            await again.until(lambda: again.member.applier.applied_index >= 1000, "the installation")
            check_installed(again, brought)

    in_loop(scenario())


def test_the_replaced_state_is_freed_in_slices(tmp_path: Path) -> None:
    async def scenario() -> None:
        brought = await leader_state(tmp_path / "leader")
        index, cache = brought.store.index, brought.store.cache
        held = len(index.live) + len(cache.kvs)
        disposal = Disposal()
        sizes: list[int] = []

        class Counted:
            def __init__(self, thing: Any) -> None:
                self.thing = thing

            def shed(self, count: int) -> int:
                assert count == AT_ONCE
                shed: int = self.thing.shed(SLICE)
                sizes.append(shed)
                return shed

        disposal.take(Counted(index), Counted(cache))
        while sizes[-1:] != [0] or sizes.count(0) < 2:
            await asyncio.sleep(0)
        assert not (index.live or index.history or index.dead or cache.kvs)
        assert not (len(index.live_sorted) or len(index.dead_sorted))
        # The lists of keys are cut in a thousand each, and only let go of references.
        assert sorted(sizes)[-3] <= SLICE
        assert sum(sizes) >= held

    in_loop(scenario())
