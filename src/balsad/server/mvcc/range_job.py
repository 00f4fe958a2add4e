"""Range jobs: ranges of very many keys, read in slices between event-loop iterations, at one revision.

Writes meanwhile do not change the result. A compaction of that revision first lets the job finish, unless it
may expire and is far from its end. If a snapshot replaces the whole store, the job starts again.

    keys a b c d e f g, two at a time: | a b | c d | e f | g |     each slice begins after the last key of the previous
    one

A job has up to two phases. `_read` collects keys until the range ends or the page, the first `limit` keys, is full. The
response also needs the number of all keys in the range. At the newest revision the index knows it. At an older one,
`_count` counts the rest, starting from a mark that an earlier page has left (`listing_counts`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.errors import CompactedError

if TYPE_CHECKING:
    from balsad.server.mvcc.key_index import KeyIndex
    from balsad.server.mvcc.listing_counts import RestCount
    from balsad.server.mvcc.revision import KeyMeta
    from balsad.server.mvcc.store import Store

_AT_ONCE_MIN: Final = 64
_COUNTED_AT_ONCE_MIN: Final = 2000
"""Keys after the limit are only counted, which reads no values."""
_FINISHING_STEPS_MAX: Final = 5


def slice_end(index: KeyIndex, start: bytes, end: bytes, count: int) -> tuple[bytes, bool]:
    """The end of a slice of a range, and whether it is the last; see `KeyIndex.slice_end`."""
    return index.slice_end(start, end, count)


class RangeJob:
    """Store.range in slices, for a range with an end. Close a job that is not stepped to its end."""

    def __init__(self, store: Store, key: bytes, end: bytes, *, revision: int, limit: int, count_only: bool) -> None:
        """Raises: CompactedError, FutureRevError."""
        self.kvs: list[bytes] = []
        self.loads_values = True
        """If not, `keys` is filled in place of `kvs`, and a compaction waits for the job."""
        self.keys: list[bytes] = []
        self.metas: list[KeyMeta] = []
        self.count = 0
        self.read_at = 0
        """The revision at which it reads."""
        self.current = 0
        """The store's revision when the job began."""
        self.may_expire = False
        """Whether the client named the revision, and so expects an error if it is compacted meanwhile."""
        self._is_expired = False
        self._store = store
        self._key = key
        self._end = end
        self._revision = revision
        # A count needs only the first key, from which the rest is counted.
        self._limit = 1 if count_only else limit
        self._count_only = count_only
        self._index = store.index
        self._next = key
        self._page: list[bytes] = []  # with a limit: the keys found so far
        self._rest: RestCount | None = None  # set when the page is full
        self._ended = False
        self._begin()
        store.range_jobs.append(self)

    def _begin(self) -> None:
        store = self._store
        store.check_readable(self._revision if self._revision > 0 else store.current_revision)
        self.current = store.current_revision
        self.read_at = self._revision if self._revision > 0 else self.current
        self.kvs = []
        self.keys = []
        self.metas = []
        self._index = store.index
        self._next = self._key
        self._page = []
        self._rest = None
        # Keys of the newest revision are counted without looking at each.
        is_newest = self.read_at == self.current == store.head
        self.count = store.index.count(self._key, self._end) if is_newest else 0
        self._counts = not is_newest  # whether `count` is still to be added up from the slices

    def close(self) -> None:
        """End the job, finished or not."""
        self._ended = True
        if self in self._store.range_jobs:
            self._store.range_jobs.remove(self)

    def finish(self) -> None:
        """Read the rest at once, unless the store was replaced.

        A job that `may_expire` gets only a few more slices. If they do not complete it, its next `step` raises
        CompactedError.
        """
        if self._store.index is self._index:
            steps = 0
            while not self.step(_COUNTED_AT_ONCE_MIN):
                steps += 1
                if self.may_expire and steps == _FINISHING_STEPS_MAX:
                    self._is_expired = True
                    self.close()
                    return

    def step(self, count: int) -> bool:
        """Read a slice: up to `count` keys, and as many deleted ones. Returns whether it was the last.

        Raises: CompactedError, FutureRevError, but only after the store was replaced or the job has expired.
        """
        if self._is_expired:
            raise CompactedError
        if self._ended:
            return True
        store = self._store
        if store.index is not self._index:
            self._begin()
        rest = self._rest
        if rest is None:
            is_last = self._read(max(count, _AT_ONCE_MIN))
        else:
            is_last = self._count(rest, max(count, _COUNTED_AT_ONCE_MIN))
        if is_last:
            self.close()
        return is_last

    def _read(self, count: int) -> bool:
        """Read a slice of keys; returns whether the job is complete."""
        store, index, limit = self._store, self._index, self._limit
        wanted = limit - len(self._page) if limit else 0
        # The first slice scans no more keys than the page needs, as that is usually enough.
        if wanted and self._next == self._key:
            count = min(count, max(wanted, _AT_ONCE_MIN))
        stop, is_last = index.slice_end(self._next, self._end, count)
        keys, metas, number = index.select(self._next, stop, self.read_at, wanted)
        self._next = stop
        if self._counts:
            self.count += number
        if not self._count_only:
            if self.loads_values:
                self.kvs += store.values(keys, metas)
            else:
                self.keys += keys
            self.metas += metas
        if is_last or not limit:
            return is_last
        self._page += keys
        if len(self._page) < limit:
            return False
        if not self._counts:
            store.listings.mark_newest(self.read_at, self._end, self._page, self.count)
            return True
        rest = self._rest = store.listings.rest(index, self.read_at, self._page[0], self._end)
        # If only a few keys are left to count, finish in this step.
        return rest.gap_keys < _AT_ONCE_MIN and self._count(rest, _AT_ONCE_MIN)

    def _count(self, rest: RestCount, count: int) -> bool:
        """Count a slice of the keys beyond the full page; returns whether the job is complete."""
        if not rest.step(count):
            return False
        self.count = rest.count
        self._store.listings.mark_old(self.read_at, self._end, self._page, rest)
        return True
