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

    __slots__ = ("_backend", "_limit", "_next", "_stop", "_window", "done", "read_to")

    def __init__(self, backend: StoreBackend, start: int, stop: int, limit: int) -> None:
        self._backend = backend
        self._stop = stop
        self._limit = limit
        self._window = limit
        self._next = revision_key(start, 0)
        self.done = start > stop
        # The newest main revision of which all rows were returned.
        self.read_to = start - 1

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
            last_key = rows[-1][0]
            self._next = last_key + b"\0"
            self.read_to = unpack_revision(last_key)[0] - 1
            return rows
        self._next = revision_key(last + 1, 0)
        self.read_to = last
        self.done = last == self._stop
        # Few rows: these revisions are compacted. Take larger steps.
        self._window = min(self._window * 2, _WINDOW_MAX) if 2 * len(rows) < self._limit else self._limit
        return rows

    def whole_rows(self, extra_max: int) -> list[tuple[bytes, bytes]]:
        """Like `rows`, with the rest of the last main revision.

        Rows beyond `extra_max` more are skipped, so the caller must not use a revision with more rows than that.
        """
        rows = self.rows()
        if rows and self._next == rows[-1][0] + b"\0":
            last: int = unpack_revision(rows[-1][0])[0]
            rows.extend(self._backend.scan(KEY_BUCKET, self._next, revision_key(last + 1, 0), extra_max))
            self._next = revision_key(last + 1, 0)
            self.read_to = last
            self.done = last == self._stop
        return rows
