"""A leader of three members: when it may rely on its role, and how it treats the proposals of its followers."""

from __future__ import annotations

import pytest

from balsad.errors import NotLeaderError
from balsad.server.core.log.propose import Pending
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.raft.messages import ConfChange, ConfChangeType, Entry, Message, MessageType
from tests.kit.clusters.server_kit import in_loop, request_bytes
from tests.unit.server.core.test_server_driver import WAITING_BYTES_MAX, Links, World


class Leader(World):
    def __init__(self, voters: tuple[int, ...] = (1, 2, 3)) -> None:
        self.links = Links()
        self.links.connected = {2, 3}
        super().__init__(voters, self.links)
        self.node.raft.become_candidate()
        self.node.raft.become_leader()
        self.driver.drain()
        self.acknowledge_entries()
        self.leadership = self.driver.leadership
        self.results: list[object] = []

    def receive(self, kind: int, **fields) -> None:
        self.driver.step([Message(kind, 1, 2, **{"term": self.node.term, **fields})])
        self.driver.drain()

    def acknowledge_entries(self) -> None:
        self.receive(MessageType.APP_RESP, index=self.log.last_index())

    def ask(self) -> None:
        self.leadership.confirm(self.results.append)
        self.driver.drain()

    def acknowledge_heartbeat(self) -> None:
        self.receive(MessageType.HEARTBEAT_RESP, context=self.node.raft.read_only.heartbeat_context())

    def tick(self, count: int) -> None:
        for _ in range(count):
            self.clock.now += 0.1
            self.driver.tick()
            self.driver.drain()

    def forward(self, data: bytes) -> None:
        self.receive(MessageType.PROP, term=0, entries=[Entry(0, 0, 0, data)])

    def logged(self) -> list[bytes]:
        return [entry.data for entry in self.log.entries(3, self.log.last_index() + 1)]

    def stall(self) -> None:
        self.wal.slow = True
        self.propose(1)
        self.driver.drain()


DOUBTS = {
    "stalled disk": lambda leader: (leader.stall(), leader.tick(6)),
    "newer term during a save": lambda leader: (leader.stall(), leader.receive(MessageType.HEARTBEAT, term=9)),
    "silent followers": lambda leader: leader.tick(6),
    "paused process": lambda leader: setattr(leader.clock, "now", leader.clock.now + 0.6),
    "lost connections": lambda leader: leader.links.connected.clear(),
    "transfer": lambda leader: leader.node.transfer_leader(2),
}


@pytest.mark.parametrize("doubt", DOUBTS)
def test_leadership_is_certain_only_shortly_after_a_quorum_confirmed_it(doubt: str) -> None:
    async def scenario() -> None:
        leader = Leader()
        leader.ask()
        assert (leader.results, leader.leadership.is_certain()) == ([], False)
        leader.acknowledge_heartbeat()
        assert (leader.results, leader.leadership.is_certain()) == ([None], True)

        DOUBTS[doubt](leader)

        assert leader.driver.is_leader
        assert not leader.leadership.is_certain()

    in_loop(scenario())


def test_a_former_leader_does_not_wait_for_a_read_index() -> None:
    """Source: etcd 3.7.5, ensureLeadership."""

    async def scenario() -> None:
        leader = Leader()
        leader.receive(MessageType.HEARTBEAT, term=9)

        leader.ask()

        assert (leader.results, leader.driver.is_leader, leader.leadership.is_certain()) == ([None], False, False)

    in_loop(scenario())


def test_a_confirmation_that_took_very_long_is_repeated() -> None:
    async def scenario() -> None:
        leader = Leader()
        leader.ask()
        leader.clock.now += 5
        leader.acknowledge_heartbeat()
        assert leader.results == []

        leader.acknowledge_heartbeat()

        assert leader.results == [None]

    in_loop(scenario())


@pytest.mark.parametrize(
    ("field", "message", "expected"),
    [("put", rpc.PutRequest(key=b"k"), [None]), ("lease_revoke", rpc.LeaseRevokeRequest(ID=1), [])],
)
def test_a_confirmation_waits_for_the_backend_only_after_a_revocation(field: str, message, expected: list) -> None:
    async def scenario() -> None:
        leader = Leader()
        leader.driver.on_backend_full(True)
        leader.forward(request_bytes(field, message, 1))
        leader.acknowledge_entries()

        leader.ask()
        leader.acknowledge_heartbeat()

        assert leader.results == expected
        assert leader.applier.applied_index < leader.node.committed
        leader.driver.on_backend_full(False)
        leader.driver.drain()
        assert leader.results == [None]

    in_loop(scenario())


def test_an_expiry_is_not_kept_for_a_later_term() -> None:
    async def scenario() -> None:
        leader = Leader()
        leader.driver.on_backend_full(True)
        leader.driver.propose(b"revoke", Pending(1, None, leader.results.append), only_as_leader=True)

        leader.tick(25)

        assert [type(result) for result in leader.results] == [NotLeaderError]

    in_loop(scenario())


@pytest.mark.parametrize("change", [ConfChangeType.REMOVE_NODE, ConfChangeType.ADD_LEARNER_NODE])
def test_a_former_voter_that_still_leads_asks_the_only_voter_before_a_read(change: int) -> None:
    async def scenario() -> None:
        leader = Leader((1, 2))
        leader.node.apply_conf_change(ConfChange(type=change, node_id=1))
        leader.driver.read_index.read(leader.results.append, leader.clock.now)
        leader.driver.drain()
        assert leader.results == []

        leader.acknowledge_heartbeat()

        assert leader.results == [None]

    in_loop(scenario())


def test_a_busy_leader_queues_a_large_forwarded_proposal_and_takes_a_small_one() -> None:
    async def scenario() -> None:
        leader = Leader()
        leader.forward(bytes(2 * WAITING_BYTES_MAX))
        leader.tick(2)
        leader.forward(bytes(100_000))
        leader.forward(b"small")
        assert leader.logged()[1:] == [b"small"]

        leader.acknowledge_entries()
        leader.tick(2)

        assert leader.logged()[1:] == [b"small", bytes(100_000)]

    in_loop(scenario())


def test_a_proposal_forwarded_during_a_transfer_reaches_the_new_leader_once() -> None:
    async def scenario() -> None:
        leader = Leader()
        leader.node.transfer_leader(2)
        leader.forward(b"put")

        leader.receive(MessageType.HEARTBEAT, term=9)
        leader.tick(3)

        proposals = [message for message in leader.links.sent if message.type == MessageType.PROP]
        assert [(message.to, message.entries[0].data) for message in proposals] == [(2, b"put")]

    in_loop(scenario())
