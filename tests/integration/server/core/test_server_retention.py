"""Log retention on a leader whose follower lags by more than the raft log budget."""

from __future__ import annotations

from pathlib import Path

from balsad.server.core.log.propose import Pending
from balsad.server.core.peer_links import NoPeers
from balsad.server.core.snapshots import retention
from balsad.server.membership.member import Member, encode_member
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.raft.messages import ConfChange, ConfChangeType, Message, MessageType
from balsad.server.storage.bolt.snapshot import BackendSnapshot
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running

LEARNER = 7
BUDGET = 50_000


class SlowLearner(NoPeers):
    """Links to a learner that responds only when the test says so."""

    def __init__(self) -> None:
        self.snapshots: list[int] = []
        self.appends: list[Message] = []

    def send(self, messages: list[Message]) -> None:
        self.appends += [message for message in messages if message.type == MessageType.APP]

    def send_snapshot(self, message: Message, db: BackendSnapshot) -> None:
        assert message.snapshot is not None
        self.snapshots.append(message.snapshot.index)
        db.close()

    def active_since(self, member_id: int) -> float:
        return 1.0


async def write(harness: Running, count: int) -> None:
    """Put values, and wait until the log in memory is within its budget again."""
    for number in range(count):
        call = new_call()
        server_kit.put(harness.member, call, rpc.PutRequest(key=b"k%d" % number, value=bytes(5000)))
        await harness.answer(call)
    storage = harness.member.booted.log_storage
    await harness.until(lambda: storage.bytes_between(0, storage.last_index()) <= BUDGET, "the compaction")


def respond(harness: Running, kind: int, index: int = 0) -> None:
    driver = harness.member.driver
    driver.step([Message(kind, driver.member_id, from_=LEARNER, term=driver.node.term, index=index)])


def test_a_follower_gets_one_snapshot_and_then_entries_from_the_wal(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, raft_log_budget_bytes=BUDGET, max_wals=1) as harness:
            driver, links = harness.member.driver, SlowLearner()
            driver.links = links
            await write(harness, 20)
            added: list[object] = []
            learner = encode_member(Member(id=LEARNER, peer_urls=("http://127.0.0.1:2",), is_learner=True))
            change = ConfChange(ConfChangeType.ADD_LEARNER_NODE, LEARNER, learner, 99)
            driver.propose_conf_change(change, Pending(99, None, added.append))
            await harness.until(lambda: added)
            await write(harness, 20)
            while not links.snapshots:
                respond(harness, MessageType.HEARTBEAT_RESP)
                await write(harness, 1)

            await write(harness, 50)  # during the transfer: five times the budget
            harness.member.snapshots.purge()
            links.appends.clear()
            driver.report_snapshot(LEARNER, True)
            match = links.snapshots[0]
            while match < harness.member.booted.log_storage.last_index():
                respond(harness, MessageType.APP_RESP, match)
                respond(harness, MessageType.HEARTBEAT_RESP)
                await harness.until(lambda: links.appends or len(links.snapshots) > 1)
                assert len(links.snapshots) == 1
                for message in links.appends:
                    if message.index == match:
                        match += len(message.entries)
                links.appends.clear()

    in_loop(scenario())


def test_entries_leave_memory_before_a_snapshot_and_still_reach_a_new_follower(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(retention, "KEPT_ENTRIES", 5)
    monkeypatch.setattr(retention, "EVICTED_MIN", 1)

    async def put(harness: Running, count: int) -> None:
        for _ in range(count):
            call = new_call()
            server_kit.put(harness.member, call, rpc.PutRequest(key=b"k", value=b"v"))
            await harness.answer(call)

    async def scenario() -> None:
        async with running(tmp_path, snapshot_count=100, snapshot_catchup_entries=2) as harness:
            driver, storage, links = harness.member.driver, harness.member.booted.log_storage, SlowLearner()
            driver.links = links
            await put(harness, 40)
            assert storage.first_index() == 1
            assert storage.last_index() - storage.first_in_memory() < 10

            added: list[object] = []
            learner = encode_member(Member(id=LEARNER, peer_urls=("http://127.0.0.1:2",), is_learner=True))
            change = ConfChange(ConfChangeType.ADD_LEARNER_NODE, LEARNER, learner, 99)
            driver.propose_conf_change(change, Pending(99, None, added.append))
            await harness.until(lambda: added)
            kept_from = storage.first_in_memory()
            await put(harness, 20)
            assert storage.first_in_memory() == kept_from, "the learner lacks these entries"

            match = 0
            while match < storage.last_index():
                respond(harness, MessageType.HEARTBEAT_RESP)
                await harness.until(lambda: links.appends or links.snapshots)
                assert not links.snapshots
                message, links.appends = links.appends[0], []
                if message.index <= match:
                    match = max(match, message.index + len(message.entries))
                    respond(harness, MessageType.APP_RESP, match)
                else:
                    refusal = Message(MessageType.APP_RESP, driver.member_id, from_=LEARNER, term=driver.node.term)
                    refusal.index, refusal.reject, refusal.reject_hint = message.index, True, match
                    driver.step([refusal])

    in_loop(scenario())


def test_a_snapshot_compacts_the_log_although_its_entry_has_left_memory(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(retention, "KEPT_ENTRIES", 0)
    monkeypatch.setattr(retention, "EVICTED_MIN", 1)

    async def scenario() -> None:
        async with running(tmp_path, snapshot_count=20, snapshot_catchup_entries=1) as harness:
            for _ in range(30):
                call = new_call()
                server_kit.put(harness.member, call, rpc.PutRequest(key=b"k", value=b"v"))
                await harness.answer(call)
            await harness.until(lambda: harness.member.booted.log_storage.first_index() > 10, "the compaction")

    in_loop(scenario())
