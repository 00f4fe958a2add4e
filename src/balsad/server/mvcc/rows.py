"""Rows of the `key` bucket, read in order, in bounded pieces."""

from __future__ import annotations

from typing import Final

from balsad.server.mvcc.protocols import StoreBackend
from balsad.server.mvcc.revision import KEY_BUCKET, revision_key, unpack_revision

# Main revisions in one read of the backend.
_WINDOW_MAX: Final = 1 << 40


class RowReader:
    """Rows of the main revisions `start` to `stop`, both included.

    Each read of the backend has a limit of revisions besides the limit of rows. Otherwise reads of old
    revisions would collect all uncommitted changes again and again.
    """

    __slots__ = ("_backend", "_limit", "_next", "_stop", "_window", "done")

    def __init__(self, backend: StoreBackend, start: int, stop: int, limit: int) -> None:
        self._backend = backend
        self._stop = stop
        self._limit = limit
        self._window = limit
        self._next = revision_key(start, 0)
        self.done = start > stop

    def set_limit(self, limit: int) -> None:
        """Change the number of rows in each later read."""
        self._limit = limit
        self._window = max(self._window, limit)

    def rows(self) -> list[tuple[bytes, bytes]]:
        """The next rows, at most `limit`. There may be none before the end; see `done`."""
        first: int = unpack_revision(self._next)[0]
        last = min(first + self._window - 1, self._stop)
        rows = self._backend.scan(KEY_BUCKET, self._next, revision_key(last + 1, 0), self._limit)
        if len(rows) == self._limit:
            self._next = rows[-1][0] + b"\0"
            return rows
        self._next = revision_key(last + 1, 0)
        self.done = last == self._stop
        # Few rows: these revisions are compacted. Take larger steps.
        self._window = min(self._window * 2, _WINDOW_MAX) if 2 * len(rows) < self._limit else self._limit
        return rows
