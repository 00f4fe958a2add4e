"""Range jobs: ranges of very many keys, read in slices between event-loop iterations, at one revision.

Writes meanwhile do not change the result. A compaction of that revision first lets the job finish, unless it
may expire and is far from its end. If a snapshot replaces the whole store, the job starts again.

    keys a b c d e f g, two at a time: | a b | c d | e f | g |     each slice begins after the last key of the previous
    one
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.errors import CompactedError

if TYPE_CHECKING:
    from balsad.server.mvcc.key_index import KeyIndex
    from balsad.server.mvcc.revision import KeyMeta
    from balsad.server.mvcc.store import Store

_AT_ONCE_MIN: Final = 64
_COUNTED_AT_ONCE_MIN: Final = 2000
"""Keys after the limit are only counted, which reads no values."""
_FINISHING_STEPS_MAX: Final = 5


def slice_end(index: KeyIndex, start: bytes, end: bytes, count: int) -> tuple[bytes, bool]:
    """The end of a slice with up to `count` live keys and as many deleted ones, and whether it is the last.

    `end` as in the API, but never b"".
    """
    is_last = True
    for keys in (index.live_sorted, index.dead_sorted):
        next_keys = keys.between(start, end, count)
        if len(next_keys) == count:
            end = next_keys[-1] + b"\0"
            is_last = False
    return end, is_last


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
        self._limit = limit
        self._count_only = count_only
        self._index = store.index
        self._next = key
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
        # Keys of the newest revision are counted without looking at each.
        is_newest = self.read_at == self.current == store.head
        self.count = store.index.count(self._key, self._end) if is_newest else 0
        self._counts = not is_newest

    def close(self) -> None:
        """End the job, finished or not."""
        self._ended = True
        if self in self._store.range_jobs:
            self._store.range_jobs.remove(self)

    def finish(self) -> None:
        """Read the rest at once, unless the store was replaced."""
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
        index = self._index
        was_full = 0 < self._limit <= len(self.metas)
        count = max(count, _COUNTED_AT_ONCE_MIN if was_full else _AT_ONCE_MIN)
        stop, is_last = slice_end(index, self._next, self._end, count)
        keys_there, metas, number = index.select(self._next, stop, self.read_at, 0)
        if self._counts:
            self.count += number
        if not self._count_only:
            limit = self._limit
            if limit and len(self.metas) + number > limit:
                del keys_there[limit - len(self.metas) :]
                del metas[len(keys_there) :]
            if self.loads_values:
                self.kvs += store.values(keys_there, metas)
            else:
                self.keys += keys_there
            self.metas += metas
            if limit and len(self.metas) >= limit and not is_last:
                rest = store.count_of_listing(stop, self._end, self.read_at, not was_full) if self._counts else 0
                if rest is not None:
                    self.count += rest
                    is_last = True
        if is_last:
            self.close()
        self._next = stop
        return is_last
