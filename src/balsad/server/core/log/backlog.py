"""The backlog: entries in the log that are not applied yet. While it is large, no more are added.

    in budgets for waiting requests
    above 1     a follower ignores appends, which the leader sends again
    above 1.5   a leader queues large proposals of its followers, whose own budgets then delay their clients
    above 3     a leader queues all proposals

Raft has no response to a forwarded proposal. So one stays queued, also during an election or a transfer of leadership,
until its member has reported a timeout to the client.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from balsad.server.config.budgets import budgets_of
from balsad.server.raft.errors import ProposalDroppedError
from balsad.server.raft.kinds import MSG_APP, MSG_PROP
from balsad.server.raft.messages import Message
from balsad.server.raft.sizes import payloads_size

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.core.apply.dispatch import Applier
    from balsad.server.raft.log_storage import MemoryLog
    from balsad.server.raft.node import RawNode

SMALL_ENTRY_BYTES: Final = 2048


class Backlog:
    def __init__(self, node: RawNode, storage: MemoryLog, applier: Applier, config: ServerConfig) -> None:
        self.is_full = False
        """Whether this member leads, and must propose nothing until the next tick."""
        self._is_large = False
        self._ignores_appends = False
        self._node = node
        self._storage = storage
        self._applier = applier
        self._budget_bytes = budgets_of(config).waiting_requests
        self._timeout_ticks = int(config.request_timeout_s / config.tick_s)
        self._ticks = 0
        self._last_index_at_tick = 0
        # Forwarded proposals with the tick of their arrival: those that wait for space, and those that raft refused.
        self._queued: deque[tuple[int, Message]] = deque()
        self._refused: list[tuple[int, Message]] = []

    def step(self, message: Message) -> None:
        """Pass a message of another member to raft, now or later. Raises what `RawNode.step` raises for a bad one."""
        if message.type == MSG_PROP and message.entries:
            if self.is_full:
                self._queued.append((self._ticks, message))
            elif self._is_large:
                self._queue_large_entries(message)
            else:
                self._propose(self._ticks, message)
        elif not (self._ignores_appends and message.type == MSG_APP and message.entries):
            try:
                self._node.step(message)
            except ProposalDroppedError:
                return  # it has no entries

    def _queue_large_entries(self, message: Message) -> None:
        """Propose only the small entries now: a revocation or a compaction may have come with a burst of puts."""
        for entry in message.entries:
            single = Message(MSG_PROP, message.to, message.from_, entries=[entry])
            if len(entry.data) > SMALL_ENTRY_BYTES:
                self._queued.append((self._ticks, single))
            else:
                self._propose(self._ticks, single)

    def tick(self) -> None:
        """Measure the backlog, and try the waiting proposals again."""
        self._ticks += 1
        applied_index, leads = self._applier.applied_index, self._node.leads
        is_behind = applied_index < self._last_index_at_tick
        self._last_index_at_tick = self._storage.last_index()
        # Only committed entries count on a follower: the others may need a further append to be committed.
        self._ignores_appends = (
            is_behind
            and not leads
            and self._storage.bytes_between(applied_index, self._node.committed) > self._budget_bytes
        )
        self._queued.extendleft(reversed(self._refused))
        self._refused = []
        while self._queued and self._ticks - self._queued[0][0] > self._timeout_ticks:
            self._queued.popleft()
        self.propose_forwarded()
        size = self._leader_bytes()
        self.is_full = size > 3 * self._budget_bytes
        self._is_large = size > 3 * self._budget_bytes // 2

    def propose_forwarded(self) -> None:
        """Propose the queued proposals for which there is space."""
        if not self._queued:
            return
        space = 3 * self._budget_bytes // 2 - self._leader_bytes()
        while self._queued and space >= 0:
            arrived_at, message = self._queued.popleft()
            space -= payloads_size(message.entries)
            self._propose(arrived_at, message)

    def _propose(self, arrived_at: int, message: Message) -> None:
        try:
            self._node.step(message)
        except ProposalDroppedError:
            self._refused.append((arrived_at, message))

    def _leader_bytes(self) -> int:
        if not self._node.leads:
            return 0
        stable_bytes = self._storage.bytes_between(self._applier.applied_index, self._storage.last_index())
        return stable_bytes + self._node.unstable_bytes()
