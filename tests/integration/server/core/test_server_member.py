"""In-process members: power failures at every point, restarts, quotas, leases and shutdown."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from balsad.base.wire import uvarint
from balsad.errors import InternalError, UnknownError
from balsad.server.core.kv.checks import NESTED_MAX, check_txn
from balsad.server.core.kv.requests import txn_of
from balsad.server.core.peer_links import NoPeers
from balsad.server.core.snapshots.taking import PURGE_INTERVAL_S
from balsad.server.core.timers import Timers
from balsad.server.env.real import RealDisk
from balsad.server.proto import kv_pb2
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.raft.messages import Message, MessageType
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.errors import StorageError
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import WAIT_S, Clock, FakeCall, Running, config_of, in_loop, new_call, running, until
from tests.kit.fakes.bolt_disks import MappingDisk
from tests.kit.fakes.memory_disk import PowerCut


def put(harness: Running, key: bytes, value: bytes) -> FakeCall:
    call: FakeCall = new_call()
    server_kit.put(harness.member, call, rpc.PutRequest(key=key, value=value))
    return call


class Letters(NoPeers):
    """Keeps what a member would have others hear."""

    def __init__(self) -> None:
        self.sent: list[Message] = []

    def send(self, messages: list[Message]) -> None:
        self.sent += messages


def ask(harness: Running, method: str, request: Any) -> FakeCall:
    call: FakeCall = new_call()
    server_kit.serve(harness.member, method, call, request)
    return call


def value_at(harness: Running, key: bytes) -> bytes | None:
    raw = harness.member.store.get(key)
    return None if raw is None else kv_pb2.KeyValue.FromString(raw).value


# Power cuts


class Client:
    """Does this and that, one thing after the other, and knows what was acknowledged."""

    def __init__(self) -> None:
        self.acked: dict[bytes, bytes | None] = {}
        self.open: dict[bytes, bytes | None] = {}
        self.revision = 0
        self.asked: Any = None
        self.is_confirmed = False

    def flush(self) -> None:
        """What the member has answered leaves it now."""
        if self.asked is not None and self.asked.status:
            self.is_confirmed = True

    async def work(self, harness: Running, disk: MappingDisk) -> None:
        service = harness.member.service
        harness.flush = self.flush
        for number in range(40):
            key = b"k%d" % (number % 9)
            value = b"v%d" % number
            if number % 8 == 5:
                self.open = {key: value, b"twin": value}
                ops = [rpc.RequestOp(request_put=rpc.PutRequest(key=open_key, value=value)) for open_key in self.open]
                call = ask(harness, "txn", rpc.TxnRequest(success=ops))
            elif number % 8 == 7:
                self.open = {key: None}
                call = ask(harness, "delete_range", rpc.DeleteRangeRequest(key=key))
            else:
                self.open = {key: value}
                call = put(harness, key, value)
            self.asked, self.is_confirmed = call, False
            if not await self.wait(harness, disk, lambda: self.is_confirmed):
                return
            assert call.status is not None
            assert call.status[0] == 0
            self.revision = rpc.PutResponse.FromString(call.messages[0]).header.revision
            self.acked.update(self.open)
            self.open = {}
            done: list[bool] = []
            if number in (10, 30):
                request = rpc.CompactionRequest(revision=self.revision - 3, physical=True)
                call = ask(harness, "compact", request)
                if not await self.wait(harness, disk, lambda call=call: call.status):
                    return
            elif number == 20:
                service.defrags.start(lambda done=done: done.append(True), lambda text: None)
                if not await self.wait(harness, disk, lambda done=done: done):
                    return
            elif number % 6 == 0:
                service.parts.commits.commit_then(lambda done=done: done.append(True))
                if not await self.wait(harness, disk, lambda done=done: done):
                    return

    async def wait(self, harness: Running, disk: MappingDisk, happened: Callable[[], Any]) -> bool:
        """False when the power went first."""
        loop = asyncio.get_running_loop()
        give_up = loop.time() + WAIT_S
        while not happened():
            if 0 <= disk.cut_at <= disk.operations or harness.failures:
                return False
            assert loop.time() < give_up
            await asyncio.sleep(0)
        return True

    def check(self, harness: Running) -> None:
        actual = {key: value_at(harness, key) for key in {*self.acked, *self.open}}
        wanted = {key: self.acked.get(key) for key in actual}
        if actual != wanted:
            assert self.open
            assert actual == {**wanted, **self.open}
        assert harness.member.store.current_revision >= self.revision


FIELDS: dict[str, Any] = {"snapshot_count": 5, "snapshot_catchup_entries": 2, "backend_batch_interval_s": 3600.0}


def quiet(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    pass


async def live_until(cut_at: int, seed: int) -> int:
    """One life that ends at this write, then another; how many writes the first one made."""
    asyncio.get_running_loop().set_exception_handler(quiet)
    disk = MappingDisk()
    disk.makedirs("/d")
    disk.sync_dir("/")
    client = Client()
    harness = Running(config_of("/d", **FIELDS), disk, None)
    harness.start()
    await harness.until(lambda: harness.ready)
    before = disk.operations
    if cut_at >= 0:
        disk.cut_at = before + cut_at
    with contextlib.suppress(PowerCut):
        await client.work(harness, disk)
    steps = disk.operations - before
    harness.vanish()
    again = disk.restart(random.Random(seed))
    async with running("/d", disk=again, **FIELDS) as harness:
        client.check(harness)
        call = await harness.answer(put(harness, b"after", b"1"))
        assert call.status == (0, "")
    async with running("/d", disk=again, **FIELDS) as harness:
        client.check(harness)
        assert value_at(harness, b"after") == b"1"
    return steps


@pytest.mark.slow
def test_no_acknowledged_write_is_lost_on_a_power_cut_at_any_point() -> None:
    """Puts, txns, deletes, compactions, a defragmentation, snapshots: every third write in turn is the last one."""
    steps: list[int] = []

    async def count() -> None:
        steps.append(await live_until(-1, 0))

    in_loop(count())
    assert steps[0] > 100

    async def cut(cut_at: int) -> None:
        await live_until(cut_at, cut_at)

    for cut_at in range(0, steps[0], 3):
        in_loop(cut(cut_at))


# Lives


def test_a_member_bootstraps_serves_and_restarts(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            service = harness.member.service
            assert (service.driver.leader, service.is_learner) == (service.member_id, False)
            first = (service.member_id, service.cluster_id)
            await harness.until(lambda: service.cluster_version == "3.5.0", "the cluster version")
            assert [member.name for member in service.members()] == ["default"]
            await harness.answer(put(harness, b"a", b"1"))
        async with running(tmp_path, name="renamed", initial_cluster="whatever=http://127.0.0.1:9") as harness:
            service = harness.member.service
            assert (service.member_id, service.cluster_id) == first
            assert value_at(harness, b"a") == b"1"
            assert service.cluster_version == "3.5.0"
            assert [member.name for member in service.members()] == ["renamed"]

    in_loop(scenario())


def test_a_member_does_not_vote_before_it_has_started(tmp_path: Path) -> None:
    """Peer messages can arrive during the initial corruption check, and must not get a vote."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await harness.until(lambda: harness.member.driver.leader, "a leader")
        member = Running(config_of(tmp_path), RealDisk(), None).member
        driver = member.driver
        driver.links = links = Letters()
        term = driver.node.raft.term
        driver.step([Message(MessageType.VOTE, member.service.member_id, 7, term=term + 5, index=99, log_term=term)])
        await asyncio.sleep(0.05)
        assert links.sent == []
        assert driver.hard_state.term == term

        driver.drain()
        assert [(message.type, message.to, message.term) for message in links.sent] == [
            (MessageType.VOTE_RESP, 7, term + 5)
        ]
        assert driver.hard_state.term == term + 5
        await member.stop()

    in_loop(scenario())


def test_ten_thousand_puts_in_one_loop_iteration(tmp_path: Path) -> None:
    """One batch, one save; answered in order, each with its own revision."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            calls = [put(harness, b"k%d" % (number % 100), b"%d" % number) for number in range(10_000)]
            assert all(call.status is None for call in calls)
            await harness.until(lambda: all(call.status for call in calls))
            revisions = [rpc.PutResponse.FromString(call.messages[0]).header.revision for call in calls]
            assert revisions == list(range(2, 10_002))
            assert harness.member.applier.counts.puts == 10_000
        async with running(tmp_path) as harness:
            assert harness.member.store.current_revision == 10_001
            assert value_at(harness, b"k99") == b"9999"

    in_loop(scenario())


def test_a_full_db_raises_the_alarm_through_the_raft_log(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, quota_backend_bytes=100_000) as harness:
            member = harness.member
            for number in range(100):
                call = await harness.answer(put(harness, b"k", bytes(5_000)))
                if call.status != (0, ""):
                    break
                if number % 5 == 0:
                    member.booted.backend.commit()
            assert call.status == (8, "etcdserver: mvcc: database space exceeded")
            assert member.alarms.nospace  # raised before the refusal was told
            refused = await harness.answer(ask(harness, "txn", rpc.TxnRequest(success=[put_op()])))
            assert refused.status == (8, "etcdserver: mvcc: database space exceeded")
        async with running(tmp_path, quota_backend_bytes=100_000) as harness:
            assert harness.member.alarms.nospace
            service = harness.member.service
            revision = harness.member.store.current_revision
            request = rpc.CompactionRequest(revision=revision, physical=True)
            call = await harness.answer(ask(harness, "compact", request))
            assert rpc.CompactionResponse.FromString(call.messages[0]).header.revision == revision
            done: list[bool] = []
            service.defrags.start(lambda: done.append(True), lambda text: None)
            await harness.until(lambda: done)
            assert harness.member.booted.backend.size < 60_000
            off = rpc.AlarmRequest(action=2, memberID=service.member_id, alarm=1)  # type: ignore[arg-type]
            await harness.answer(ask(harness, "alarm", off))
            assert (await harness.answer(put(harness, b"k", b"1"))).status == (0, "")

    in_loop(scenario())


def put_op() -> rpc.RequestOp:
    return rpc.RequestOp(request_put=rpc.PutRequest(key=b"a", value=bytes(100)))


def test_leases_expire_through_the_raft_log(tmp_path: Path) -> None:
    """More expire at once than are revoked per batch; leases renewed in time remain."""

    async def scenario() -> None:
        clock = Clock()
        async with running(tmp_path, clock=clock) as harness:
            service = harness.member.service
            calls = []
            for lease_id in range(1, 101):
                call = new_call()
                service.lease_grant(call.given, rpc.LeaseGrantRequest(ID=lease_id, TTL=10))
                calls.append(call)
            await harness.until(lambda: all(call.status for call in calls))
            for lease_id in range(1, 101):
                request = rpc.PutRequest(key=b"k%03d" % lease_id, value=b"1", lease=lease_id)
                calls.append(ask(harness, "put", request))
            await harness.until(lambda: all(call.status for call in calls))
            clock.now += 5
            service.parts.lessor.renew(7, clock.now)
            clock.now += 6
            await harness.until(lambda: len(service.parts.lessor) == 1, "the end of the leases")
            assert [kv_pb2.KeyValue.FromString(kv).key for kv in service.parts.store.range(b"k", b"l").kvs] == [b"k007"]
            assert harness.member.lease_expiry.expired_total == 99

    in_loop(scenario())


def test_lease_ttls_are_reset_after_a_restart(tmp_path: Path) -> None:
    async def scenario() -> None:
        clock = Clock()
        async with running(tmp_path, clock=clock) as harness:
            call = new_call()
            harness.member.service.lease_grant(call.given, rpc.LeaseGrantRequest(ID=7, TTL=50))
            await harness.answer(call)
            clock.now += 45
        async with running(tmp_path, clock=clock, election_timeout_ms=1000, heartbeat_interval_ms=100) as harness:
            # The whole time again, and an election's time for clients to find the new leader.
            assert harness.member.lessor.remaining(7, clock.now) == 51

    in_loop(scenario())


def test_generated_lease_ids_are_positive_and_distinct(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            lease_ids = set()
            for _ in range(20):
                call = new_call()
                harness.member.service.lease_grant(call.given, rpc.LeaseGrantRequest(TTL=50))
                response = rpc.LeaseGrantResponse.FromString((await harness.answer(call)).messages[0])
                lease_ids.add(response.ID)
            assert len(lease_ids) == 20
            assert min(lease_ids) > 0

    in_loop(scenario())


# What goes into the log


def test_a_field_of_another_type_does_not_reach_the_log(tmp_path: Path) -> None:
    """Here it counts as unknown; etcd would not read the entry at all, and members would differ."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            raw = b"\x0a\x01a\x12\x01b\x1a\x01x"  # lease as bytes
            await harness.answer(ask(harness, "put", rpc.PutRequest.FromString(raw)))
            log = harness.member.booted.log_storage
            entry = log.entries(log.last_index(), log.last_index() + 1)[0]
            assert b"\x22\x06\x0a\x01a\x12\x01b" in entry.data
            assert b"\x1a" not in entry.data

    in_loop(scenario())


def nested(depth: int) -> rpc.TxnRequest:
    """A put within so many txns within a txn. Made of bytes: protobuf copies no deeper than it reads."""
    raw = rpc.TxnRequest(success=[put_op()]).SerializeToString()
    for _ in range(depth):
        operation = b"\x22" + uvarint(len(raw)) + raw
        raw = b"\x12" + uvarint(len(operation)) + operation
    return rpc.TxnRequest.FromString(raw)


def test_the_deepest_accepted_txn_is_replayed_after_a_restart(tmp_path: Path) -> None:
    """One that is not would be in the log, and in the way of every start."""
    with pytest.raises(InternalError):
        check_txn(txn_of(nested(NESTED_MAX + 1)), 128)
    check_txn(txn_of(nested(NESTED_MAX)), 128)

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            call = await harness.answer(ask(harness, "txn", nested(NESTED_MAX)))
            assert call.status == (0, "")
        db = Backend.open(RealDisk(), str(tmp_path / "data/member/snap/db"))
        schema.write_consistent_index(db, 1, 1)  # so that the entry is applied again
        for key, _ in db.scan(schema.KEY, b"", None):
            db.delete(schema.KEY, key)
        db.close()
        async with running(tmp_path) as harness:
            assert value_at(harness, b"a") is not None

    in_loop(scenario())


# Snapshots


def test_the_log_is_compacted_and_old_files_are_purged(tmp_path: Path) -> None:
    async def scenario() -> None:
        fields: dict[str, Any] = {
            "snapshot_count": 20,
            "snapshot_catchup_entries": 5,
            "max_snapshots": 2,
            "max_wals": 2,
        }
        async with running(tmp_path, **fields) as harness:
            member = harness.member
            snap, wal = tmp_path / "data/member/snap", tmp_path / "data/member/wal"
            for number in range(150):
                await harness.answer(put(harness, b"k%d" % number, bytes(2_000)))
            await harness.until(lambda: len(list(snap.glob("*.snap"))) >= 5, "snapshots")
            await harness.until(lambda: member.booted.log_storage.first_index() > 100, "the cut of the log")
            await harness.until(lambda: member.snapshots.is_idle, "the end of the last one")
            assert len(list(wal.glob("*.wal"))) > 3
            member.snapshots.purge()
            assert len(list(snap.glob("*.snap"))) == 2
            # One may still be held, because the snapshot lies in it.
            assert len(list(wal.glob("*.wal"))) <= 3
        newest = sorted(path.name for path in snap.glob("*.snap"))[-1]
        async with running(tmp_path, **fields) as harness:
            assert harness.member.booted.snapshot_index == int(newest[17:33], 16)
            assert harness.member.store.current_revision == 151
            assert value_at(harness, b"k0") == bytes(2_000)

    in_loop(scenario())
    assert PURGE_INTERVAL_S == 30.0


def test_no_limit_keeps_all_files(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, snapshot_count=3, max_snapshots=0, max_wals=0) as harness:
            for number in range(40):
                await harness.answer(put(harness, b"k%d" % number, b"1"))
            snap = tmp_path / "data/member/snap"
            await harness.until(lambda: len(list(snap.glob("*.snap"))) >= 8, "snapshots")
            harness.member.snapshots.purge()
            assert len(list(snap.glob("*.snap"))) >= 8

    in_loop(scenario())


def test_the_db_is_never_behind_the_snapshot(tmp_path: Path) -> None:
    """What a restart would find after each put: the db holds at least what the newest recorded snapshot stands for."""

    async def scenario() -> None:
        disk = MappingDisk()
        disk.makedirs("/d")
        async with running("/d", disk=disk, snapshot_count=4, backend_batch_interval_s=3600.0) as harness:
            for number in range(30):
                await harness.answer(put(harness, b"k%d" % number, b"1"))
                for _ in range(number % 4):
                    await asyncio.sleep(0)
                seen.append(disk.restart(random.Random(number)))

    seen: list[MappingDisk] = []
    in_loop(scenario())

    async def poll(disk: MappingDisk, number: int) -> None:
        async with running("/d", disk=disk) as harness:
            assert all(value_at(harness, b"k%d" % key) == b"1" for key in range(number + 1))

    for number, disk in enumerate(seen):
        in_loop(poll(disk, number))


# The end


def test_stop_answers_all_requests_and_closes_all_files(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            first = await harness.answer(put(harness, b"a", b"1"))
            last = put(harness, b"b", b"1")
            await harness.member.stop()
            assert first.status == (0, "")
            assert last.status == (14, "etcdserver: server stopped")
            await harness.member.stop()
        # The files are free again, in the same process.
        async with running(tmp_path) as harness:
            assert value_at(harness, b"a") == b"1"
            assert value_at(harness, b"b") is None

    in_loop(scenario())


def test_an_abandoned_member_sends_no_responses(tmp_path: Path) -> None:
    async def scenario() -> None:
        harness = Running(config_of(tmp_path), MappingDisk(), None)
        harness.start()
        await harness.until(lambda: harness.ready)
        call = put(harness, b"a", b"1")
        await harness.member.abandon()
        for _ in range(20):
            await asyncio.sleep(0)
        assert call.status is None
        with pytest.raises(Exception, match="server stopped"):
            put(harness, b"b", b"1")

    in_loop(scenario())


def test_a_member_that_fails_to_join_closes_its_files(tmp_path: Path) -> None:
    """Rows that cannot be read are found when the parts read them."""
    db = tmp_path / "data/member/snap/db"

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            harness.member.booted.backend.put(schema.ALARM, b"\xff\xff", b"")
        with pytest.raises(StorageError, match="bucket alarm"):
            Running(config_of(tmp_path), RealDisk(), None)
        backend = Backend.open(RealDisk(), str(db))
        backend.delete(schema.ALARM, b"\xff\xff")
        backend.close()
        async with running(tmp_path) as harness:
            assert harness.ready

    in_loop(scenario())


@pytest.mark.parametrize("fields", [{"action": 9}, {"action": 1, "alarm": 9}])
def test_an_alarm_that_does_not_exist_is_not_proposed(tmp_path: Path, fields: dict[str, int]) -> None:
    """A real etcd ends when it applies one, and again at every start."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            with pytest.raises(UnknownError, match="unknown alarm"):
                harness.member.service.alarm(new_call().given, rpc.AlarmRequest(**fields))  # type: ignore[arg-type]
            assert not harness.member.driver.waiting

    in_loop(scenario())


def test_a_timer_continues_after_an_unexpected_error() -> None:
    """Otherwise a member would serve, but have no ticks, or never expire leases. A broken disk ends it."""

    async def scenario() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        failures: list[BaseException] = []
        raised: list[Exception] = []

        def act() -> None:
            raised.append(KeyError() if len(raised) < 3 else OSError())
            raise raised[-1]

        Timers(failures.append).every("broken", 0.0, act)
        await until(lambda: failures, "the failure")
        assert (len(raised), failures) == (4, raised[3:])

    in_loop(scenario())
