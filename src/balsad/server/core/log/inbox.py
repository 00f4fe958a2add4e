"""The inbox: requests that wait to be proposed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.errors import NotLeaderError
from balsad.server.raft.sizes import limit_size, payloads_size

if TYPE_CHECKING:
    from balsad.server.core.log.propose import Pending
    from balsad.server.raft.messages import Entry

BATCH_BYTES_MAX: Final = 8 << 20
"""More requests than this are proposed in several batches, so that the backend's budget is checked in between."""


class Inbox:
    """The `context` of each entry is its Pending. Code that appends to `entries` must update `size`."""

    __slots__ = ("_batch_bytes_max", "entries", "is_overdue", "only_as_leader", "size")

    def __init__(self, backend_budget_bytes: int) -> None:
        self.entries: list[Entry] = []
        self.size = 0
        self.is_overdue = False
        """Whether entries have waited since the last tick."""
        self.only_as_leader: dict[int, Pending] = {}
        """The requests that must not be forwarded to another leader, by id."""
        self._batch_bytes_max = min(BATCH_BYTES_MAX, backend_budget_bytes)

    def next_batch(self) -> list[Entry]:
        """The oldest entries; they stay in the inbox until `remove_batch`."""
        return self.entries if self.size <= self._batch_bytes_max else limit_size(self.entries, self._batch_bytes_max)

    def remove_batch(self, batch: list[Entry]) -> None:
        """Remove a batch that was proposed. Raft now owns its list."""
        if len(batch) == len(self.entries):
            self.is_overdue = False
            self.entries = []
            self.size = 0
            if self.only_as_leader:
                self.only_as_leader.clear()
            return
        self.entries = self.entries[len(batch) :]
        self.size -= payloads_size(batch)
        for entry in batch:
            self.only_as_leader.pop(entry.context.id, None)

    def retain(self, waiting: dict[int, Pending]) -> None:
        """Drop the entries whose requests no longer wait."""
        self.entries = [entry for entry in self.entries if entry.context.id in waiting]
        self.size = payloads_size(self.entries)
        self.only_as_leader = {key: pending for key, pending in self.only_as_leader.items() if key in waiting}

    def reject_leader_only(self, waiting: dict[int, Pending]) -> None:
        """Reject the requests that only a leader may propose, because this member no longer leads."""
        rejected = [waiting.pop(key) for key in self.only_as_leader if key in waiting]
        self.retain(waiting)
        for pending in rejected:
            pending.resolve(NotLeaderError())
