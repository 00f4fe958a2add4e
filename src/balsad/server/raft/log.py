"""Raft's log: its stable and unstable entries, and how far it is committed and applied.

    first_index           applied   applying   committed   unstable.offset    last_index
        |                    |          |          |             |                |
        [------- stable (LogStorage) ---------------------------)[--- unstable ---]

Stable entries are on disk, and unstable ones are not yet. `allow_unstable` says whether committed entries may be
applied before they are stable. It is false with asynchronous writes.

applied <= applying <= committed. Source: raft's raftLog.
"""

from __future__ import annotations

from typing import Final

from balsad.server.raft.errors import CompactedError, RaftPanic, UnavailableError
from balsad.server.raft.kinds import NO_LIMIT
from balsad.server.raft.log_storage import LogStorage
from balsad.server.raft.messages import Entry, Snapshot
from balsad.server.raft.sizes import entries_size, limit_size
from balsad.server.raft.unstable import Unstable

# Result of `term` for an index that is compacted or not in the log yet.
UNKNOWN: Final = -1


class RaftLog:
    __slots__ = (
        "applied",
        "applying",
        "applying_held",
        "applying_paused",
        "applying_size",
        "applying_size_max",
        "committed",
        "storage",
        "unstable",
    )

    def __init__(self, storage: LogStorage, applying_size_max: int = NO_LIMIT) -> None:
        before_first = storage.first_index() - 1
        self.storage = storage
        self.unstable = Unstable(storage.last_index() + 1)
        self.committed = before_first
        # Indices up to which entries were given to the application, and are known to be applied.
        self.applying = before_first
        self.applied = before_first
        # Bytes of entries given to the application but not applied yet. At the limit it gets no more.
        self.applying_size = 0
        self.applying_size_max = applying_size_max
        self.applying_paused = False
        # Set by the application while it cannot take more entries.
        self.applying_held = False

    # Lookups

    def first_index(self) -> int:
        snapshot = self.unstable.snapshot
        if snapshot is not None:
            return snapshot.index + 1
        return self.storage.first_index()

    def last_index(self) -> int:
        # Also without unstable entries: the stable log ends just before `offset`.
        return self.unstable.offset + len(self.unstable.entries) - 1

    def last_term(self) -> int:
        last = self.last_index()
        term = self.term(last)
        if term < 0:
            raise RaftPanic(f"unexpected error when getting the last term at {last}")
        return term

    def term(self, index: int) -> int:
        """The term at `index`, or UNKNOWN."""
        term = self.unstable.term(index)
        if term >= 0:
            return term
        # The entry before the first is compacted away, but its term still serves to match logs.
        if index + 1 < self.first_index() or index > self.last_index():
            return UNKNOWN
        try:
            return self.storage.term(index)
        except (CompactedError, UnavailableError):
            return UNKNOWN

    def match_term(self, index: int, term: int) -> bool:
        return self.term(index) == term

    def is_up_to_date(self, index: int, term: int) -> bool:
        """Whether a log with this last entry is at least as new as ours. Raft paper 5.4.1."""
        own_term = self.last_term()
        return term > own_term or (term == own_term and index >= self.last_index())

    def snapshot(self) -> Snapshot:
        """The newest snapshot. Raises: SnapshotTemporarilyUnavailableError."""
        snapshot = self.unstable.snapshot
        return snapshot if snapshot is not None else self.storage.snapshot()

    def entries(self, low: int, size_max: int) -> list[Entry]:
        """Entries from `low` on, as many as fit but at least one. Raises: CompactedError."""
        last = self.last_index()
        if low > last:
            return []
        return self.slice(low, last + 1, size_max)

    def slice(self, low: int, high: int, size_max: int) -> list[Entry]:
        """Entries low <= index < high, as many as fit but at least one. Raises: CompactedError."""
        if low > high:
            raise RaftPanic(f"invalid slice {low} > {high}")
        first = self.first_index()
        if low < first:
            raise CompactedError
        last = self.last_index()
        if high > last + 1:
            raise RaftPanic(f"slice[{low},{high}) out of bound [{first},{last}]")
        if low == high:
            return []
        offset = self.unstable.offset
        if low >= offset:
            return limit_size(self.unstable.slice(low, high), size_max)
        cut = high if high < offset else offset
        try:
            entries = self.storage.entries(low, cut, size_max)
        except UnavailableError:
            raise RaftPanic(f"entries[{low}:{cut}) is unavailable from storage") from None
        if high <= offset or len(entries) < cut - low:
            return entries
        rest = self.unstable.slice(offset, high)
        if size_max >= NO_LIMIT:
            return entries + rest
        size = entries_size(entries)
        if size >= size_max:
            return entries
        rest = limit_size(rest, size_max - size)
        # limit_size returns one entry even if that alone is too large.
        if len(rest) == 1 and size + entries_size(rest) > size_max:
            return entries
        return entries + rest

    # Appending

    def append(self, entries: list[Entry]) -> None:
        """Append entries. They replace uncommitted ones at the same and higher indexes."""
        if not entries:
            return
        after = entries[0].index - 1
        if after < self.committed:
            raise RaftPanic(f"after({after}) is out of range [committed({self.committed})]")
        self.unstable.truncate_and_append(entries)

    def maybe_append(self, index: int, term: int, entries: list[Entry], committed: int) -> int:
        """Append what a leader sent after its entry (index, term).

        Returns the index up to which the logs agree now, or -1 if ours has no such entry. Raft paper 5.3.
        """
        if self.term(index) != term:
            return -1
        last_new = index + len(entries)
        conflict = self.find_conflict(entries)
        if conflict:
            if conflict <= self.committed:
                raise RaftPanic(f"entry {conflict} conflict with committed entry [committed({self.committed})]")
            self.append(entries[conflict - index - 1 :])
        self.commit_to(committed if committed < last_new else last_new)
        return last_new

    def find_conflict(self, entries: list[Entry]) -> int:
        """The first index where `entries` disagree with the log or go beyond it; 0 if all are in the log."""
        for entry in entries:
            if self.term(entry.index) != entry.term:
                return entry.index
        return 0

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """The largest index up to `index` where our term is at most `term`, and that term (0 if unknown).

        Another log that has `term` at `index` cannot match ours in between.
        """
        while index > 0:
            own_term = self.term(index)
            if own_term < 0:
                return index, 0
            if own_term <= term:
                return index, own_term
            index -= 1
        return 0, 0

    # Committing and applying

    def maybe_commit(self, index: int, term: int) -> bool:
        """Commit up to `index` if it is above the commit index and its entry has `term`. Raft paper 5.4.2."""
        if index <= self.committed or term == 0:
            return False
        # The entry is mostly still unstable: acks are handled before it is removed there.
        unstable_term = self.unstable.term(index)
        if (unstable_term if unstable_term >= 0 else self.term(index)) != term:
            return False
        self.committed = index
        return True

    def commit_to(self, index: int) -> None:
        if index > self.committed:
            last = self.last_index()
            if last < index:
                raise RaftPanic(
                    f"tocommit({index}) is out of range [lastIndex({last})]. "
                    "Was the raft log corrupted, truncated, or lost? "
                    "Acknowledged entries are missing: remove this member and add it again"
                )
            self.committed = index

    def appliable_index(self, allow_unstable: bool) -> int:
        """The index up to which committed entries may be applied; with asynchronous writes only those on disk here."""
        committed = self.committed
        if not allow_unstable and committed >= self.unstable.offset:
            return self.unstable.offset - 1
        return committed

    def has_next_committed(self, allow_unstable: bool) -> bool:
        if self.applying_paused or self.applying_held or self.unstable.snapshot is not None:
            return False
        return self.applying < self.appliable_index(allow_unstable)

    def next_committed(self, allow_unstable: bool) -> list[Entry]:
        """The next committed entries for the application, within the limit of bytes that are not applied yet."""
        # A snapshot has to be applied before anything that comes after it.
        if self.committed == self.applying or self.applying_paused or self.unstable.snapshot is not None:
            return []
        if self.applying_held:
            return []
        low = self.applying + 1
        high = self.appliable_index(allow_unstable) + 1
        if low >= high:
            return []
        remaining = NO_LIMIT
        if self.applying_size_max < NO_LIMIT:
            remaining = self.applying_size_max - self.applying_size
            if remaining <= 0:
                raise RaftPanic(
                    f"applying entry size ({self.applying_size_max}-{self.applying_size})={remaining} not positive"
                )
        try:
            # A short cut: mostly they are all stable.
            if high <= self.unstable.offset:
                return self.storage.entries(low, high, remaining)
            return self.slice(low, high, remaining)
        except (CompactedError, UnavailableError) as error:
            raise RaftPanic(f"unexpected error when getting unapplied entries ({error})") from None

    def accept_applying(self, index: int, size: int, allow_unstable: bool) -> None:
        """Record that the application got entries up to `index`, of `size` bytes."""
        if self.committed < index:
            raise RaftPanic(
                f"applying({index}) is out of range [prevApplying({self.applying}), committed({self.committed})]"
            )
        self.applying = index
        self.applying_size += size
        # If it did not get all that are committed, the limit was reached.
        self.applying_paused = self.applying_size >= self.applying_size_max or (
            index < self.committed and index < self.appliable_index(allow_unstable)
        )

    def applied_to(self, index: int, size: int) -> None:
        """Record that entries up to `index` are applied; the new ones have `size` bytes."""
        if self.committed < index or index < self.applied:
            raise RaftPanic(
                f"applied({index}) is out of range [prevApplied({self.applied}), committed({self.committed})]"
            )
        self.applied = index
        if self.applying < index:
            self.applying = index
        self.applying_size = self.applying_size - size if self.applying_size > size else 0
        self.applying_paused = self.applying_size >= self.applying_size_max

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the whole log by a leader's snapshot."""
        self.committed = snapshot.index
        self.unstable.restore(snapshot)
