"""The driver persists, then applies, then responds; and its behaviour when a WAL save is slow or fails."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from balsad.errors import (
    Code,
    NotLeaderError,
    RequestError,
    RequestTimedOutError,
    RequestTooLargeError,
    StoppedError,
)
from balsad.server.config.server_config import ServerConfig
from balsad.server.core.apply.dispatch import Applier
from balsad.server.core.bootstrap import Booted
from balsad.server.core.log.busy_poll import CREDIT_WANTED, WINDOW_S, BusyPoll
from balsad.server.core.log.driver import FEW, Driver
from balsad.server.core.log.propose import PLAIN_PUT, PLAIN_TXN, Pending, Result
from balsad.server.core.log.request_ids import RequestIds
from balsad.server.core.peer_links import NoPeers, PeerLinks
from balsad.server.membership.cluster import Cluster
from balsad.server.membership.versions import Version
from balsad.server.raft.config import Config
from balsad.server.raft.log_storage import MemoryLog
from balsad.server.raft.messages import (
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    HardState,
    Message,
    MessageType,
    Snapshot,
)
from balsad.server.raft.node import RawNode
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.writer import Wal
from tests.kit.clusters.server_kit import Clock, NoChance, in_loop

WAITING_BYTES_MAX = 1 << 20


class FakeWal(Wal):
    """A log whose disk takes as long as the test wants."""

    def __init__(self, told: list[tuple[Any, ...]]) -> None:
        # A Wal by its type alone: it has no disk and no files.
        self.told = told
        self.slow = False
        self.is_quick = False
        self.sync_error: StorageError | None = None
        self.error: StorageError | None = None
        self.done: Callable[[], None] | None = None
        self.state: HardState | None = None

    def save(
        self,
        hard_state: HardState | None,
        entries: list[Entry],
        must_sync: bool = True,
        done: Callable[[], None] | None = None,
        meanwhile: Callable[[], None] | None = None,
    ) -> None:
        assert self.done is None, "the save before this one is not done"
        if self.error is not None:
            raise self.error
        if hard_state is not None:
            self.state = HardState(hard_state.term, hard_state.vote, hard_state.commit)
        self.told.append(("save", [entry.data for entry in entries]))
        if done is None:
            return
        if self.is_quick:
            if meanwhile is not None:
                meanwhile()
            self.told.append(("sync",))
            if self.sync_error is not None:
                raise self.sync_error
        if self.slow:
            self.done = done
        else:
            done()

    @property
    def is_inline(self) -> bool:
        return not self.slow

    def finish(self) -> None:
        """The disk is through with the save."""
        done, self.done = self.done, None
        assert done is not None
        done()


class FakeApplier(Applier):
    """Answers every entry with its data."""

    def __init__(self, told: list[tuple[Any, ...]]) -> None:
        self.told = told
        self.applied_index = 1
        self.applied_term = 1
        self.stuck = False
        self.error: Exception | None = None

    @property
    def is_long(self) -> bool:
        return False

    def finish(self, waiting: dict[int, Pending]) -> None:
        pass

    def set_term(self, term: int) -> None:
        pass

    def apply(self, entries: list[Entry], waiting: dict[int, Pending]) -> None:
        if self.error is not None:
            raise self.error
        entries = [entry for entry in entries if entry.index > self.applied_index]
        self.told.append(("apply", [entry.data for entry in entries]))
        if not self.stuck:
            self.applied_index = entries[-1].index
            self.applied_term = entries[-1].term
        for entry in entries:
            if entry.context is not None:
                pending = waiting.pop(entry.context.id, None)
                if pending is not None:
                    pending.resolve(entry.data)


class World:
    """A driver alone, with a leader's election behind it."""

    def __init__(
        self, voters: tuple[int, ...] = (1,), links: PeerLinks | None = None, clock: Clock | None = None
    ) -> None:
        self.told: list[tuple[Any, ...]] = []
        self.failures: list[BaseException] = []
        self.answers: dict[int, list[Result]] = {}
        self.clock = clock or Clock()
        self.wal = FakeWal(self.told)
        self.applier = FakeApplier(self.told)
        log = MemoryLog()
        log.apply_snapshot(Snapshot(1, 1, ConfState(voters), b""))
        self.log = log
        hard_state = HardState(1, 0, 1)
        log.set_hard_state(hard_state)
        self.node = RawNode(
            Config(
                id=1,
                storage=log,
                random=NoChance().randrange,
                election_tick=10,
                heartbeat_tick=1,
                max_size_per_msg=1 << 20,
                max_inflight_msgs=512,
                applied=1,
                pre_vote=len(voters) > 1,
                check_quorum=len(voters) > 1,
            )
        )
        booted = SimpleNamespace(
            config=ServerConfig(
                max_request_bytes=1000,
                client_budget_bytes=4 * WAITING_BYTES_MAX,
                heartbeat_interval_ms=100,
                election_timeout_ms=1000,
            ),
            member_id=1,
            cluster=Cluster(server_version=Version.parse("3.5.0"), local_id=1),
            log_storage=log,
            wal=self.wal,
            snapshotter=None,
            hard_state=hard_state,
        )
        self.driver = Driver(
            cast(Booted, booted),
            self.node,
            self.applier,
            clock=self.clock,
            request_ids=RequestIds(1, unix_ms=0),
            listener=self,
            flush=lambda: self.told.append(("flush",)),
        )
        self.driver.links = links or NoPeers()

    # The member's part in it.

    def on_leader(self) -> None:
        pass

    def on_applied(self) -> None:
        pass

    def on_snapshot_wanted(self, message: Message) -> None:
        pass

    def on_snapshot(self, snapshot: Snapshot) -> None:
        pass

    def on_failure(self, error: Exception) -> None:
        self.failures.append(error)

    def elect(self) -> None:
        self.node.campaign()
        self.driver.drain()
        assert self.driver.is_leader
        self.told.clear()

    def propose(self, number: int, data: bytes = b"", *, field: str = "put") -> None:
        results = self.answers.setdefault(number, [])
        self.driver.propose(data or b"entry %d" % number, Pending(number, None, results.append, field))

    def steps(self, kind: str) -> list[Any]:
        return [step[1] for step in self.told if step[0] == kind]


def in_world(scenario: Callable[[World], Any], *, elected: bool = True) -> None:
    async def run() -> None:
        world = World()
        if elected:
            world.elect()
        await scenario(world)

    in_loop(run())


async def turns(count: int = 5) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


# The order


def test_proposals_of_one_loop_iteration_form_one_batch() -> None:
    async def scenario(world: World) -> None:
        for number in range(3):
            world.propose(number)
        assert world.told == []  # the turn is not over

        await turns()

        batch = [b"entry 0", b"entry 1", b"entry 2"]
        assert world.told[:3] == [("save", batch), ("apply", batch), ("flush",)]
        assert set(world.told[3:]) <= {("flush",)}
        assert world.answers == {number: [b"entry %d" % number] for number in range(3)}
        assert not world.driver.waiting

    in_world(scenario)


def test_simple_writes_are_applied_during_the_wal_sync_and_answered_after_it() -> None:
    async def scenario(world: World) -> None:
        world.wal.is_quick = True
        for number, field in enumerate((PLAIN_PUT, PLAIN_TXN, "put", PLAIN_PUT)):
            world.propose(number, field=field)

        await turns()

        batch = [b"entry %d" % number for number in range(4)]
        steps = [("save", batch), ("apply", batch[:2]), ("sync",), ("flush",), ("apply", batch[2:]), ("flush",)]
        assert world.told[:6] == steps
        assert world.answers == {number: [batch[number]] for number in range(4)}
        assert world.log.last_index() == world.driver.committed_index == world.applier.applied_index

    in_world(scenario)


def test_a_leader_that_is_not_the_only_voter_does_not_apply_before_commit() -> None:
    async def run() -> None:
        world = leader_of_two()
        world.wal.is_quick = True
        world.told.clear()
        world.propose(1, field=PLAIN_PUT)
        await turns()
        assert world.steps("save") == [[b"entry 1"]]
        assert world.steps("apply") == []

    in_loop(run())


def append_of(leader: int, after: int, data: list[bytes], commit: int, *, log_term: int = 2) -> Message:
    entries = [Entry(0, 2, after + 1 + at, payload) for at, payload in enumerate(data)]
    return Message(MessageType.APP, 1, leader, 2, log_term=log_term, index=after, entries=entries, commit=commit)


def test_persisted_entries_are_applied_while_new_entries_are_being_saved() -> None:
    """A follower: what the same append brings is applied when it is saved, though it is committed already."""

    async def run() -> None:
        world = World((1, 2, 3))
        world.driver.step([append_of(2, 1, [b"one", b"two"], 1, log_term=1)])
        world.driver.drain()
        world.wal.slow = True
        world.told.clear()
        world.driver.step([append_of(2, 3, [b"three"], 4)])
        await turns()
        assert world.told == [("save", [b"three"]), ("apply", [b"one", b"two"]), ("flush",)]

        world.wal.finish()

        assert world.steps("apply")[1:] == [[b"three"]]
        assert world.applier.applied_index == 4
        assert not world.failures

    in_loop(run())


def test_a_snapshot_reaches_raft_only_between_saves() -> None:
    """A snapshot's members are raft's at once: a change of members applied after it would count on top of them."""

    async def run() -> None:
        world = World((1, 2, 3))
        driver = world.driver
        snapshot = Snapshot(9, 2, ConfState((1, 2, 4)), b"")
        message = Message(MessageType.SNAP, 1, 2, 2, snapshot=snapshot)
        world.wal.slow = True
        driver.step([append_of(2, 1, [b"a change of members"], 2, log_term=1)])
        driver.drain()
        assert world.applier.applied_index == 1
        applied: list[int] = []

        def take() -> None:
            applied.append(world.applier.applied_index)
            driver.step([message])

        driver.between_saves(take)
        assert (applied, world.node.incoming_snapshot) == ([], None)

        world.wal.finish()

        assert applied == [2]
        assert world.node.incoming_snapshot is snapshot
        driver.abandon()

    in_loop(run())


def test_no_save_starts_after_a_between_saves_callback_stops_the_member() -> None:
    async def run() -> None:
        world = World((1, 2, 3))
        world.wal.slow = True
        world.driver.step([append_of(2, 1, [b"one"], 1, log_term=1)])
        world.driver.drain()
        world.driver.between_saves(world.driver.abandon)
        world.driver.step([append_of(2, 2, [b"two"], 1)])
        world.told.clear()

        world.wal.finish()
        await turns()

        assert world.steps("save") == []

    in_loop(run())


def test_with_a_slow_wal_the_next_save_starts_before_committed_entries_are_applied() -> None:
    """One Ready covers both: the save starts sooner, and waiting clients are answered during it."""

    async def run() -> None:
        world = leader_of_two()
        world.wal.slow = True
        world.propose(1)
        await turns()
        world.wal.finish()
        index = world.log.last_index()
        world.told.clear()
        world.driver.step([Message(MessageType.APP_RESP, 1, 2, world.driver.hard_state.term, index=index)])
        world.propose(2)
        await turns()
        assert world.told == [("save", [b"entry 2"]), ("apply", [b"entry 1"]), ("flush",)]
        assert world.answers == {1: [b"entry 1"], 2: []}

    in_loop(run())


def test_with_a_fast_wal_committed_entries_are_answered_before_the_next_save() -> None:
    async def run() -> None:
        world = leader_of_two()
        world.propose(1)
        await turns()
        index = world.log.last_index()
        world.told.clear()
        world.driver.step([Message(MessageType.APP_RESP, 1, 2, world.driver.hard_state.term, index=index)])
        world.propose(2)
        await turns()
        assert world.told[:3] == [("apply", [b"entry 1"]), ("flush",), ("save", [b"entry 2"])]

    in_loop(run())


def test_an_entry_that_overwrites_a_persisted_one_is_applied_only_after_its_save() -> None:
    async def run() -> None:
        world = World((1, 2, 3))
        world.driver.step([append_of(2, 1, [b"old"], 1, log_term=1)])
        world.driver.drain()
        world.wal.slow = True
        world.told.clear()
        new = Message(MessageType.APP, 1, 3, 3, log_term=1, index=1, entries=[Entry(0, 3, 2, b"new")], commit=2)
        world.driver.step([new])
        await turns()
        assert world.told == [("save", [b"new"])]

        world.wal.finish()

        assert world.steps("apply") == [[b"new"]]

    in_loop(run())


def test_no_response_is_sent_after_a_failed_sync() -> None:
    async def scenario(world: World) -> None:
        world.wal.is_quick = True
        world.wal.sync_error = StorageError("/wal", "fdatasync: input/output error")
        world.propose(1, field=PLAIN_PUT)

        await turns()

        assert world.told == [
            ("save", [b"entry 1"]),
            ("apply", [b"entry 1"]),
            ("sync",),
        ]
        assert world.failures == [world.wal.sync_error]
        with pytest.raises(StoppedError):
            world.propose(2)

    in_world(scenario)


def test_nothing_is_applied_or_answered_before_it_is_saved() -> None:
    """While the disk works on one batch the next one gathers."""

    async def scenario(world: World) -> None:
        world.wal.slow = True
        world.propose(1)
        await turns()
        world.propose(2)
        world.propose(3)
        await turns()
        assert world.told == [("save", [b"entry 1"])]
        assert world.answers[1] == []
        assert world.log.last_index() == world.driver.committed_index  # not stable for raft either

        world.wal.finish()

        assert world.steps("apply") == [[b"entry 1"]]
        assert world.answers == {1: [b"entry 1"], 2: [], 3: []}
        assert world.steps("save") == [[b"entry 1"], [b"entry 2", b"entry 3"]]
        world.wal.finish()
        assert world.steps("apply")[1:] == [[b"entry 2", b"entry 3"]]
        assert world.answers[2] == [b"entry 2"]
        assert world.told[-1] == ("flush",)

    in_world(scenario)


def test_proposals_without_a_leader_wait_for_one() -> None:
    async def scenario(world: World) -> None:
        world.propose(1)
        await turns()
        assert world.answers[1] == []

        world.node.campaign()
        world.driver.wake()
        await turns()

        assert world.answers[1] == [b"entry 1"]
        # The new leader's own empty entry goes first.
        assert [data for batch in world.steps("apply") for data in batch] == [b"", b"entry 1"]

    in_world(scenario, elected=False)


def test_the_only_voters_commit_index_is_written_with_its_entries() -> None:
    """They are answered once they are on disk: killed right then, the log must call them committed."""

    async def scenario(world: World) -> None:
        world.told.clear()
        world.propose(1)
        await turns()

        assert world.wal.state is not None
        assert world.wal.state.commit == world.driver.committed_index
        world.driver.write_hard_state()
        world.driver.tick()
        assert world.steps("save") == [[b"entry 1"]]

    in_world(scenario)


def test_a_commit_index_alone_is_not_written_by_itself() -> None:
    """Among others it goes with the next batch, with the next tick, or when the backend is about to commit."""

    async def scenario() -> None:
        world = leader_of_two()
        world.propose(1)
        await turns()
        other_has_all(world)
        assert world.answers[1] == [b"entry 1"]
        committed = world.driver.committed_index
        assert world.wal.state is None or world.wal.state.commit < committed

        world.driver.write_hard_state()

        assert world.wal.state is not None
        assert world.wal.state.commit == committed
        world.told.clear()
        world.driver.write_hard_state()
        assert world.told == []

    in_loop(scenario())


def leader_of_two() -> World:
    world = World((1, 2))
    world.node.raft.become_follower(1, 0)
    world.node.raft.become_candidate()
    world.node.raft.become_leader()
    world.driver.drain()
    other_has_all(world)
    assert world.driver.is_leader
    return world


def other_has_all(world: World) -> None:
    """The other voter has written all there is, so that it is committed."""
    index = world.log.last_index()
    world.driver.step([Message(MessageType.APP_RESP, 1, 2, world.driver.hard_state.term, index=index)])
    world.driver.drain()
    assert world.driver.committed_index == index


def test_a_tick_writes_the_commit_index_that_is_due() -> None:
    """An offline backup beside the running member reads the log: what was answered must be committed there."""

    async def scenario() -> None:
        world = leader_of_two()
        world.propose(1)
        await turns()
        other_has_all(world)
        assert world.wal.state is None or world.wal.state.commit < world.driver.committed_index

        world.driver.tick()

        assert world.wal.state is not None
        assert world.wal.state.commit == world.driver.committed_index

    in_loop(scenario())


def test_the_hard_state_is_not_written_during_a_save() -> None:
    async def scenario(world: World) -> None:
        world.propose(1)
        await turns()
        world.wal.slow = True
        world.propose(2)
        await turns()
        assert world.wal.done is not None

        world.driver.write_hard_state()  # would be refused: one save at a time

        world.wal.finish()
        assert world.answers[2] == [b"entry 2"]

    in_world(scenario)


# Refusals


def test_an_oversized_proposal_is_rejected() -> None:
    async def scenario(world: World) -> None:
        world.propose(1, bytes(1000))
        with pytest.raises(RequestTooLargeError):
            world.propose(2, bytes(1001))
        world.propose(3, bytes(1001), field="")  # of v2
        await turns()
        assert len(world.answers[1]) == len(world.answers[3]) == 1
        assert world.answers[2] == []

    in_world(scenario)


def words(results: list[Result]) -> list[str]:
    return [result.text for result in results if isinstance(result, RequestError)]


def test_a_timed_out_proposal_fails_exactly_once() -> None:
    """Timeouts fire in request order. The entry may still be applied, without a second response."""

    async def scenario(world: World) -> None:
        world.wal.slow = True
        world.propose(1)
        await turns()
        world.clock.now += 3
        world.propose(2)
        world.clock.now += 4.0
        world.driver.tick()
        assert words(world.answers[1]) == [RequestTimedOutError.message]
        assert world.answers[2] == []
        assert world.driver.proposals_failed == 1
        assert ("flush",) in world.told

        world.wal.finish()
        await turns()

        assert [b"entry 1"] in world.steps("apply")
        assert words(world.answers[1]) == [RequestTimedOutError.message]
        world.wal.finish()
        assert world.answers[2] == [b"entry 2"]

    in_world(scenario)


def test_a_request_that_failed_while_queued_is_not_proposed() -> None:
    """Its code is the one after which Go's clients repeat a write. Source: real etcd 3.5.36 and 3.7.4."""

    async def scenario(world: World) -> None:
        world.propose(1)
        refused: list[Result] = []
        change = ConfChange(ConfChangeType.REMOVE_NODE, 9)
        world.driver.propose_conf_change(change, Pending(9, None, refused.append))
        await turns()
        assert not refused
        world.clock.now += 100
        world.propose(2)
        world.driver.tick()
        for result in (*world.answers[1], *refused):
            assert isinstance(result, RequestError)
            assert (result.code, result.text) == (Code.DEADLINE_EXCEEDED, "context deadline exceeded")
        assert len(world.answers[1]) == len(refused) == 1

        world.node.campaign()
        world.driver.wake()
        await turns()

        assert world.answers[2] == [b"entry 2"]
        assert [b"entry 1"] not in world.steps("apply")
        assert [data for batch in world.steps("save") for data in batch] == [b"", b"entry 2"]

    in_world(scenario, elected=False)


# Failures


def failure() -> StorageError:
    return StorageError("/data/member/wal/0.wal", "fdatasync: input/output error", offset=8)


def test_a_failed_save_stops_the_driver() -> None:
    async def scenario(world: World) -> None:
        error = world.wal.error = failure()
        world.propose(1)
        world.propose(2)
        await turns()

        assert world.failures == [error]
        assert world.told == []
        assert world.answers == {1: [], 2: []}
        with pytest.raises(StoppedError):
            world.propose(3)
        world.wal.error = None
        world.driver.tick()
        world.driver.wake()
        await turns()
        world.driver.write_hard_state()
        assert world.told == []

    in_world(scenario)


def test_a_failed_save_after_a_slow_save() -> None:
    """What was on disk is answered; what was not is not."""

    async def scenario(world: World) -> None:
        world.wal.slow = True
        world.propose(1)
        await turns()
        world.propose(2)
        await turns()
        world.wal.error = failure()

        world.wal.finish()
        await turns()

        assert world.answers == {1: [b"entry 1"], 2: []}
        assert world.failures == [world.wal.error]

    in_world(scenario)


def test_no_later_request_is_answered_after_a_failed_apply() -> None:
    async def scenario(world: World) -> None:
        world.applier.error = AssertionError("broken invariant")
        world.propose(1)
        await turns()
        assert world.failures == [world.applier.error]
        assert world.answers[1] == []
        assert ("flush",) not in world.told
        world.applier.error = None
        world.driver.wake()
        await turns()
        assert world.answers[1] == []

    in_world(scenario)


# The end


def test_stop_fails_waiting_requests_and_persists_the_known_state() -> None:
    async def scenario(world: World) -> None:
        world.propose(1)
        await turns()
        world.propose(2)

        world.driver.stop()
        world.driver.stop()
        await turns()

        assert words(world.answers[2]) == [StoppedError.message]
        assert world.wal.state is not None
        assert world.wal.state.commit == world.driver.committed_index
        with pytest.raises(StoppedError):
            world.propose(3)

    in_world(scenario)


def test_stop_during_a_save() -> None:
    """Its end comes late and moves nothing any more."""

    async def scenario(world: World) -> None:
        world.wal.slow = True
        world.propose(1)
        await turns()

        world.driver.stop()
        assert words(world.answers[1]) == [StoppedError.message]
        world.wal.finish()
        await turns()

        assert world.steps("apply") == []
        assert len(world.answers[1]) == 1

    in_world(scenario)


# Who leads


def test_a_deposed_leader_does_not_forward_leader_only_proposals() -> None:
    """After a pause there is another leader, so its earlier decisions may be stale. Client requests continue."""

    async def scenario(world: World) -> None:
        results: list[Result] = []
        world.driver.propose(b"revoke", Pending(7, None, results.append), only_as_leader=True)
        world.propose(1)
        world.driver.step([Message(MessageType.HEARTBEAT, 1, 2, world.driver.hard_state.term + 1)])
        world.driver.drain()

        assert not world.driver.is_leader
        assert words(results) == [NotLeaderError.message]
        assert list(world.driver.waiting) == [1]
        assert world.steps("apply") == []

    in_world(scenario)


def test_a_leader_accepts_leader_only_proposals() -> None:
    async def scenario(world: World) -> None:
        results: list[Result] = []
        world.driver.propose(b"revoke", Pending(7, None, results.append), only_as_leader=True)
        await turns()

        assert results == [b"revoke"]

    in_world(scenario)


# Others that are gone


class Links(NoPeers):
    """Says who is connected, and keeps what is sent."""

    def __init__(self) -> None:
        self.connected: set[int] = set()
        self.sent: list[Message] = []

    def send(self, messages: list[Message]) -> None:
        self.sent += messages

    def active_since(self, member_id: int) -> float:
        return 1.0 if member_id in self.connected else 0.0


@pytest.mark.parametrize("gone", [2, 3])
def test_only_the_exit_of_the_leader_process_triggers_an_early_election(gone: int) -> None:
    async def scenario() -> None:
        links = Links()
        world = World((1, 2, 3), links)
        world.driver.step([Message(MessageType.HEARTBEAT, 1, 2, term=1)])
        world.driver.drain()
        world.clock.now += 0.1
        world.driver.tick()
        world.driver.drain()
        links.sent.clear()
        assert world.driver.leader == 2

        world.driver.on_gone(gone)
        await turns()

        asked = [message.to for message in links.sent if message.type == MessageType.PRE_VOTE]
        assert (world.driver.leader, asked) == ((0, [2, 3]) if gone == 2 else (2, []))

    in_loop(scenario())


# Awake between requests


class Watch(Clock):
    """Counts who looks at it."""

    looks = 0

    def monotonic(self) -> float:
        self.looks += 1
        return super().monotonic()


def in_polled_world(scenario: Callable[[World, Watch], Any]) -> None:
    """A driver that has learnt that the next request comes at once."""

    async def run() -> None:
        watch = Watch()
        world = World(clock=watch)
        world.elect()
        world.driver.busy_poll = BusyPoll()
        for number in range(CREDIT_WANTED):
            world.propose(1000 + number)
            await turns()
            polls = watch.looks
            await turns()
            assert watch.looks == polls  # it sleeps
        await scenario(world, watch)

    in_loop(run())


def test_the_driver_busy_polls_briefly_between_single_requests() -> None:
    async def scenario(world: World, watch: Watch) -> None:
        world.propose(1)
        await turns()
        polls = watch.looks
        await turns(10)
        assert watch.looks >= polls + 9

        watch.now += WINDOW_S
        await turns()
        polls = watch.looks
        await turns(10)
        assert watch.looks == polls

    in_polled_world(scenario)


def test_a_request_ends_busy_polling() -> None:
    async def scenario(world: World, watch: Watch) -> None:
        world.wal.slow = True
        world.propose(1)
        await turns()
        world.wal.finish()
        await turns()
        world.propose(2)
        await turns()
        polls = watch.looks
        await turns(10)
        assert watch.looks == polls
        world.wal.finish()
        assert world.answers == {**world.answers, 1: [b"entry 1"], 2: [b"entry 2"]}

    in_polled_world(scenario)


def test_the_driver_does_not_busy_poll_under_concurrent_load() -> None:
    async def scenario(world: World, watch: Watch) -> None:
        for number in range(FEW + 1):
            world.propose(number)
        await turns()
        polls = watch.looks
        await turns(10)
        assert watch.looks == polls

    in_polled_world(scenario)


def test_only_requests_trigger_busy_polling() -> None:
    async def scenario(world: World, watch: Watch) -> None:
        world.driver.tick()
        world.driver.wake()
        await turns()
        polls = watch.looks
        await turns(10)
        assert watch.looks == polls

    in_polled_world(scenario)


def test_follower_applies_a_backlog_over_several_event_loop_iterations() -> None:
    async def run() -> None:
        world = World(voters=(1, 2))
        world.driver.step([append_of(2, 1, [bytes(600_000)] * 4, commit=5, log_term=1)])

        applied = []
        for _ in range(4):
            await turns(1)
            applied.append(world.applier.applied_index)

        assert applied == [2, 3, 4, 5]

    in_loop(run())
