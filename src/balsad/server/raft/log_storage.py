"""Log storage: the stable log that raft reads, as a protocol and in memory.

Indexes of a MemoryLog after snapshot 5 and four more entries, compacted to 7:

    snapshot 5        | not kept 6, 7 | entries 8, 9 |
    first_index() = 8   term(7) still known   last_index() = 9

Applied entries can also be evicted instead: they stay part of the log, but only their terms stay in memory.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from balsad.server.raft.errors import CompactedError, RaftPanic, SnapshotOutOfDateError, UnavailableError
from balsad.server.raft.kinds import NO_LIMIT
from balsad.server.raft.messages import ConfState, Entry, HardState, Snapshot
from balsad.server.raft.sizes import limit_size

ENTRY_OVERHEAD: Final = 160
"""Bytes of memory that an entry takes besides its payload."""


class LogStorage(Protocol):
    """The stable log. Returned lists belong to the caller; the entries in them are shared."""

    def initial_state(self) -> tuple[HardState, ConfState]:
        """The saved state and the configuration of the newest snapshot."""
        ...

    def entries(self, low: int, high: int, size_max: int) -> list[Entry]:
        """Entries low <= index < high, as many as fit `size_max` bytes but at least one.

        Applied entries may be on disk only; then the list is empty while they are not available yet.
        Raises: CompactedError; UnavailableError.
        """
        ...

    def term(self, index: int) -> int:
        """The term at first_index() - 1 <= index <= last_index().

        Raises: CompactedError; UnavailableError.
        """
        ...

    def first_index(self) -> int: ...

    def last_index(self) -> int: ...

    def snapshot(self) -> Snapshot:
        """The newest snapshot.

        Raises: SnapshotTemporarilyUnavailableError when one must be made first: raft asks again later.
        """
        ...


class MemoryLog:
    """A LogStorage in memory, beside the WAL. It has the same Entry objects as raft, and is compacted from the front.

    Source: raft's MemoryStorage.
    """

    __slots__ = (
        "_base",
        "_entries",
        "_evicted_terms",
        "_hard_state",
        "_offset",
        "_offset_term",
        "_snapshot",
        "read_evicted",
    )

    def __init__(self) -> None:
        self._hard_state = HardState()
        self._snapshot = Snapshot()
        # The entry before the first one kept: its term is still needed to match logs.
        self._offset = 0
        self._offset_term = 0
        self._entries: list[Entry] = []
        # Entries _base < index <= _offset are evicted. Their terms: (first index, term) of each run, from _base on.
        self._base = 0
        self._evicted_terms: list[tuple[int, int]] = []
        self.read_evicted: Callable[[int, int, int], list[Entry]] | None = None
        """Like `entries`, for evicted ones."""

    def initial_state(self) -> tuple[HardState, ConfState]:
        return self._hard_state, self._snapshot.conf_state

    def set_hard_state(self, state: HardState) -> None:
        self._hard_state = state

    def entries(self, low: int, high: int, size_max: int = NO_LIMIT) -> list[Entry]:
        offset = self._offset
        if low <= offset:
            if low <= self._base or self.read_evicted is None:
                raise CompactedError
            return self.read_evicted(low, min(high, offset + 1), size_max)
        count = len(self._entries)
        if high > offset + count + 1:
            raise RaftPanic(f"entries' hi({high}) is out of bound lastindex({offset + count})")
        if not count:
            raise UnavailableError
        entries = self._entries[low - offset - 1 : high - offset - 1]
        if size_max >= NO_LIMIT:
            return entries
        return limit_size(entries, size_max)

    def term(self, index: int) -> int:
        place = index - self._offset
        if place > 0:
            if place > len(self._entries):
                raise UnavailableError
            return self._entries[place - 1].term
        if place == 0:
            return self._offset_term
        if index >= self._base:
            for first, term in reversed(self._evicted_terms):
                if first <= index:
                    return term
        raise CompactedError

    def first_index(self) -> int:
        return self._base + 1

    def first_in_memory(self) -> int:
        return self._offset + 1

    def bytes_between(self, after: int, last: int) -> int:
        """The memory of the entries after < index <= last."""
        size = 0
        for entry in self._entries[max(0, after - self._offset) : max(0, last - self._offset)]:
            size += len(entry.data) + ENTRY_OVERHEAD
        return size

    def start_within(self, after: int, last: int, bytes_max: int) -> int:
        """The lowest index from `after` on such that the entries above it, up to `last`, fit into `bytes_max`."""
        index = last
        while index > max(after, self._offset):
            bytes_max -= len(self._entries[index - self._offset - 1].data) + ENTRY_OVERHEAD
            if bytes_max < 0:
                break
            index -= 1
        return index

    def last_index(self) -> int:
        return self._offset + len(self._entries)

    def snapshot(self) -> Snapshot:
        return self._snapshot

    def apply_snapshot(self, snapshot: Snapshot) -> None:
        """Replace the log by this snapshot.

        Raises: SnapshotOutOfDateError when it is not newer than the one we have.
        """
        # A first snapshot may carry nothing but the configuration: both indexes are 0 then.
        if self._snapshot.index != 0 and self._snapshot.index >= snapshot.index:
            raise SnapshotOutOfDateError
        self._snapshot = snapshot
        self._base = self._offset = snapshot.index
        self._evicted_terms = []
        self._offset_term = snapshot.term
        self._entries = []

    def create_snapshot(self, index: int, conf_state: ConfState | None, data: bytes) -> Snapshot:
        """Make a snapshot at `index`, and return it. Without `conf_state` it keeps the configuration of the last one.

        Raises: SnapshotOutOfDateError.
        """
        if index <= self._snapshot.index:
            raise SnapshotOutOfDateError
        if index > self.last_index():
            raise RaftPanic(f"snapshot {index} is out of bound lastindex({self.last_index()})")
        if conf_state is None:
            conf_state = self._snapshot.conf_state
        self._snapshot = Snapshot(index, self.term(index), conf_state, data)
        return self._snapshot

    def compact(self, index: int) -> None:
        """Remove all entries up to and including `index`, which must be applied. Raises: CompactedError."""
        if index <= self._base:
            raise CompactedError
        if index > self._offset:
            self._drop_from_memory(index)
        self._base = index
        if index == self._offset:
            self._evicted_terms = []
        while len(self._evicted_terms) > 1 and self._evicted_terms[1][0] <= index:
            del self._evicted_terms[0]

    def evict(self, index: int) -> None:
        """Remove the entries up to and including `index`, which must be applied, from memory only."""
        if index <= self._offset:
            return
        terms = self._evicted_terms
        if not terms:
            terms.append((self._offset, self._offset_term))
        for entry in self._entries[: index - self._offset]:
            if entry.term != terms[-1][1]:
                terms.append((entry.index, entry.term))
        self._drop_from_memory(index)

    def _drop_from_memory(self, index: int) -> None:
        count = index - self._offset
        if count > len(self._entries):
            raise RaftPanic(f"compact {index} is out of bound lastindex({self.last_index()})")
        self._offset_term = self._entries[count - 1].term
        self._offset = index
        del self._entries[:count]

    def append(self, entries: list[Entry]) -> None:
        """Append stable entries. They replace those at the same and higher indexes."""
        if not entries:
            return
        at = entries[0].index - self._offset - 1
        have = len(self._entries)
        if at == have:
            self._entries.extend(entries)
            return
        if at < 0:
            # Some of them are compacted away already, perhaps all.
            if at + len(entries) <= 0:
                return
            entries = entries[-at:]
            at = 0
        if at > have:
            raise RaftPanic(f"missing log entry [last: {self.last_index()}, append at: {entries[0].index}]")
        del self._entries[at:]
        self._entries.extend(entries)
