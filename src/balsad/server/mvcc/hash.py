"""Hashes by which members compare their keys.

The hash is the crc32c of the word `key` and then every row's key and value, in order, up to a
revision. Of rows at or below the compact revision only those count that a reader at that revision
sees, whether the others are deleted yet or not. So it does not depend on the progress of a member's
compaction.

Source: etcd server/mvcc hash.go and kvstore.go hashByRev.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from balsad.base.checksum import crc32c
from balsad.server.mvcc.key_value import key_of
from balsad.server.mvcc.revision import KEY_BUCKET, ROW_KEY_SIZE, is_tombstone, revision_key, unpack_revision

if TYPE_CHECKING:
    from balsad.server.mvcc.store import Store

# Limits of a step: bytes of pages that are hashed whole, and rows that are checked one by one. Either takes about four
# milliseconds; each step takes an event-loop iteration.
STEP_BYTES_MIN: Final = 128 << 10
STEP_BYTES_MAX: Final = 4 << 20
STEP_ROWS: Final = 6000
STORED_MAX: Final = 10
EMPTY_HASH: Final = crc32c(KEY_BUCKET, 0)


class HashResult:
    """A hash, with its revision and the compact revision on which it depends.

    `current_revision` is the store's when the result is read: writes may have advanced it beyond `revision`.
    """

    __slots__ = ("compact_revision", "current_revision", "hash", "needs_compaction", "revision")

    def __init__(self, hash: int, revision: int, current_revision: int, compact_revision: int) -> None:
        self.hash = hash
        self.revision = revision
        self.current_revision = current_revision
        self.compact_revision = compact_revision
        # Whether a member that has not begun this compaction yet has another hash of the same data.
        self.needs_compaction = False


class StoredHashes:
    """Hashes that compactions have computed, the newest ten by revision."""

    __slots__ = ("_results",)

    def __init__(self) -> None:
        self._results: list[HashResult] = []

    def __len__(self) -> int:
        return len(self._results)

    def get(self, revision: int) -> HashResult | None:
        for result in self._results:
            if result.revision == revision:
                return result
        return None

    def all(self) -> list[HashResult]:
        return list(self._results)

    def add(self, result: HashResult) -> None:
        self._results.append(result)
        self._results.sort(key=attrgetter("revision"))
        del self._results[:-STORED_MAX]

    def clear(self) -> None:
        self._results.clear()


class HashJob:
    """Computes a hash in slices. Call `step` until it returns True; then there is a `result`."""

    __slots__ = (
        "_compact",
        "_crc",
        "_next",
        "_of_compaction",
        "_result",
        "_revision",
        "_sees_any",
        "_step_bytes",
        "_store",
        "needs_compaction",
    )

    def __init__(
        self, store: Store, revision: int, of_compaction_after: int | None = None, stored: HashResult | None = None
    ) -> None:
        """`of_compaction_after`: for the hash of a compaction to `revision`, the compact revision before it.

        `stored`: the result, if a compaction has computed it.
        """
        self._store = store
        self._revision = revision
        self._of_compaction = of_compaction_after is not None
        self._compact = -1 if of_compaction_after is None else of_compaction_after
        self._crc = 0
        self._step_bytes = STEP_BYTES_MIN
        self._next: bytes | None = None  # key of the next slice, None before the first and after the last
        self._sees_any: bool | None = None  # whether any key is visible at the revision; None until needed
        self.needs_compaction = False
        self._result = stored

    @property
    def result(self) -> HashResult:
        result = self._result
        assert result is not None, "the hash is not finished"
        current = HashResult(result.hash, result.revision, self._store.current_revision, result.compact_revision)
        current.needs_compaction = self.needs_compaction
        return current

    def step(self) -> bool:
        """Hash a slice; returns whether it was the last. Raises: CompactedError if a compaction passed the revision."""
        if self._result is not None:
            return True
        store = self._store
        # Begin, or begin again if a compaction since the last slice has changed which rows count.
        if self._next is None or (not self._of_compaction and self._compact != store.compact_revision):
            self._begin()
        start = self._next
        assert start is not None
        # All sub revisions, tombstones too, come before the next main revision.
        end = revision_key(self._revision + 1, 0)
        batches, following = store.backend.batches_between(KEY_BUCKET, start, end, self._step_bytes)
        scanned = 0
        for rows, at, key_sizes, value_sizes in batches:
            scanned += self._add(rows, at, key_sizes, value_sizes)
        # Adapt the size of the next slice, so that it checks about STEP_ROWS rows.
        if scanned > STEP_ROWS:
            self._step_bytes = max(self._step_bytes // 2, STEP_BYTES_MIN)
        elif 2 * scanned < STEP_ROWS:
            self._step_bytes = min(self._step_bytes * 2, STEP_BYTES_MAX)
        self._next = following
        if following is None:
            self._result = HashResult(self._crc, self._revision, store.current_revision, self._compact)
        return self._result is not None

    def _begin(self) -> None:
        if not self._of_compaction:
            self._store.check_readable(self._revision)
            self._compact = self._store.compact_revision
        self._crc = EMPTY_HASH
        self._sees_any = None
        self._next = revision_key(0, 0)

    def _add(self, rows: bytes, start: int, key_sizes: tuple[int, ...], value_sizes: tuple[int, ...]) -> int:
        """Hash the rows that count, in as few pieces as possible; returns how many rows were checked.

        From `start` on, `rows` holds each row's key and value back to back, with the given sizes. Below, `start` is the
        first byte that is not hashed yet: a row that does not count ends the piece before it.
        """
        compact = self._compact
        live: dict[bytes, Any] = self._store.index.live
        end = start + sum(key_sizes) + sum(value_sizes)
        pieces = memoryview(rows)
        row = start
        scanned = 0
        # Rows come in order: those above the compact revision all count.
        for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
            main, sub = unpack_revision(rows, row)
            if main > compact:
                break
            scanned += 1
            at = row + key_size
            stop = at + value_size
            counts = False
            if key_size == ROW_KEY_SIZE and value_size > 1 and rows[at + 1] < 128:
                # Most remaining rows are the newest of their key. A KeyValue begins with a tag, the key's size and
                # the key; a meta with its main and sub revision.
                meta = live.get(rows[at + 2 : at + 2 + rows[at + 1]])
                counts = meta is not None and meta[0] == main and meta[1] == sub
            if not counts and not self._counts(rows[row:at], rows[at:stop]):
                self._crc = crc32c(pieces[start:row], self._crc)
                start = stop
            row = stop
        self._crc = crc32c(pieces[start:end], self._crc)
        return scanned

    def _counts(self, row_key: bytes, kv: bytes) -> bool:
        """Whether a row at or below the compact revision is part of the hash."""
        main, sub = unpack_revision(row_key)
        if is_tombstone(row_key):
            # Some releases of etcd keep a tombstone at the compact revision, some do not: it never counts.
            return False
        index = self._store.index
        if self._sees_any is None:
            self._sees_any = index.any_undeleted_at(self._revision)
            if not self._sees_any and self._of_compaction and index.any_tombstone_at(self._revision):
                # A compaction sees the tombstones of its revision, which no other hash does.
                self._sees_any = self.needs_compaction = True
        # If no row would count, etcd counts all that are in its file: those that a finished compaction leaves.
        meta = index.at(key_of(kv), self._revision if self._sees_any else self._compact)
        return meta is not None and meta[0] == main and meta[1] == sub
