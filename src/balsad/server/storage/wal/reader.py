"""Reader of old entries from the log of a running member, for followers that need entries no longer in memory.

The files may also contain entries that a later leader replaced. Index and term identify an entry (Raft's log matching
property), so a record is used only if it has the term that the member's log has at its index.

Segments have no index of their records. A cursor reads from the start of a segment, a limited amount in each call, and
is kept for the follower's next request.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from balsad.server.env.protocols import Disk
from balsad.server.raft.messages import Entry
from balsad.server.storage.wal.record import ENTRY
from balsad.server.storage.wal.replay import END, Decoder, WalGapError
from balsad.server.storage.wal.segments import segments_from

CURSORS_MAX: Final = 8
SKIPPED_BYTES_MAX: Final = 4 << 20
_RECORD_COST: Final = 512
"""Reading a record takes as long as reading this many bytes."""


class _Cursor:
    def __init__(self, disk: Disk, path: str, low: int, written_end: int) -> None:
        segments = segments_from(disk, path, low)
        self.decoder = Decoder(disk, segments)
        self.written_end = written_end
        """The entries before this index were in the files when the cursor was opened."""
        self.wanted = low
        """The index that its follower is expected to need next."""


class EntryReader:
    """Reads entries whose segments the writer keeps locked."""

    def __init__(self, disk: Disk, path: str, term_at: Callable[[int], int]) -> None:
        self._disk = disk
        self._path = path
        self._term_at = term_at
        self._cursors: list[_Cursor] = []  # least recently used first

    def read(self, low: int, high: int, size_max: int) -> list[Entry]:
        """The first of the entries low <= index < high, until `size_max` bytes are reached.

        The list is empty if `low` was not reached yet: call again later. Raises: StorageError.
        """
        cursor = self._cursor_for(low, high)
        decoder = cursor.decoder
        entries: list[Entry] = []
        size = skipped = 0
        while cursor.wanted < high and (size < size_max or not entries) and skipped < SKIPPED_BYTES_MAX:
            kind = decoder.next()
            if kind == END:
                self._close(cursor)
                if cursor.wanted < cursor.written_end:
                    raise WalGapError(self._path, f"wal: entry {cursor.wanted} is missing")
                break
            record_bytes = decoder.offset - decoder.start
            entry = decoder.entry() if kind == ENTRY else None
            if entry is not None and entry.index == cursor.wanted and entry.term == self._term_at(entry.index):
                entries.append(entry)
                size += record_bytes
                cursor.wanted = entry.index + 1
            else:
                skipped += record_bytes + _RECORD_COST
        return entries

    def _cursor_for(self, low: int, high: int) -> _Cursor:
        # A cursor has passed no valid entry from `wanted` on, so it can continue for that index and no earlier one.
        for cursor in self._cursors:
            if cursor.wanted == low:
                self._cursors.remove(cursor)
                break
        else:
            if len(self._cursors) == CURSORS_MAX:
                self._close(self._cursors[0])
            cursor = _Cursor(self._disk, self._path, low, high)
        self._cursors.append(cursor)
        return cursor

    def _close(self, cursor: _Cursor) -> None:
        cursor.decoder.close()
        self._cursors.remove(cursor)

    def close(self) -> None:
        """Close all cursors. The reader can still be used."""
        while self._cursors:
            self._close(self._cursors[0])
