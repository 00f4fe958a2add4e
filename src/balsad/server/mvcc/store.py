"""The multi-version key space: every write makes a revision, and every revision can be read until it is compacted.

The index, in memory, has the revisions of all keys. KeyValues are in the cache (current
revisions) or in the backend, which also returns uncommitted changes.

Writes cannot fail half-way, and there is no undo: callers check a request before.

Source: etcd server/mvcc kvstore.go and kvstore_txn.go.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from balsad.base.wire import LAST, MORE, uvarint, varint
from balsad.errors import CompactedError, FutureRevError
from balsad.server.mvcc.compaction import CompactionJob
from balsad.server.mvcc.event import Event
from balsad.server.mvcc.hash import HashJob, HashResult, StoredHashes
from balsad.server.mvcc.history import pack_change
from balsad.server.mvcc.key_index import KeyIndex
from balsad.server.mvcc.key_value import without_value
from balsad.server.mvcc.listing_counts import ListingCounts
from balsad.server.mvcc.protocols import LeaseAttacher, StoreBackend
from balsad.server.mvcc.range_job import RangeJob
from balsad.server.mvcc.restore import RestoreJob, restore
from balsad.server.mvcc.revision import (
    KEY_BUCKET,
    META_BUCKET,
    SCHEDULED_COMPACT_KEY,
    UNDERSCORE,
    KeyMeta,
    pack_revision,
    revision_key,
)
from balsad.server.mvcc.value_cache import CACHE_BYTES_MAX, ENTRY_OVERHEAD, ValueCache
from balsad.server.mvcc.watch import WatchHub
from balsad.server.mvcc.write_txn import WriteTxn
from balsad.server.storage.errors import StorageError

COMPACTION_BATCH = 1000
NO_READ_LIMIT: Final = -1
_SLICE_KEYS_MAX: Final = 2000


class ReadLimitError(Exception):
    """A read has exceeded `Store.read_bytes_left` or `Store.scan_keys_left`."""


class RangeResult:
    """The result of a range: `kvs` (KeyValue bytes) with their `metas`, and `count`, which ignores the limit.

    `revision` is the store's current revision, not the requested one.
    """

    __slots__ = ("count", "kvs", "metas", "revision")

    def __init__(self, kvs: list[bytes], metas: list[KeyMeta], count: int, revision: int) -> None:
        self.kvs = kvs
        self.metas = metas
        self.count = count
        self.revision = revision


class Store:
    """The store. Ranges have the API's form: `end` b"" means only the key, b"\\0" every key from `key` on."""

    # Call `restore` first: before, the store does not know the content of the backend.

    def __init__(
        self,
        backend: StoreBackend,
        *,
        leases: LeaseAttacher,
        cache_bytes_max: int = CACHE_BYTES_MAX,
        compaction_batch: int = COMPACTION_BATCH,
        hash_compactions: bool = False,
    ) -> None:
        self.backend = backend
        self.leases = leases
        self.compaction_batch = compaction_batch
        self.hash_compactions = hash_compactions
        self.current_revision = 1
        self.compact_revision = -1
        # Unfinished compactions, oldest first; `step` of any of them works on the first.
        self.compactions: deque[CompactionJob] = deque()
        self.hashes = StoredHashes()
        # Ranges that are being read in slices.
        self.range_jobs: list[RangeJob] = []
        # Each is called with a revision before the rows that only older revisions need are discarded.
        self.before_discard: list[Callable[[int], None]] = []
        # Set for the duration of a read that has to give up instead of loading more KeyValues.
        self.read_bytes_left = NO_READ_LIMIT
        # During such a read: the keys that pages at old revisions may still scan beyond their limits.
        self.scan_keys_left = 0
        self.index = KeyIndex()
        self.listings = ListingCounts()
        self.cache = ValueCache(cache_bytes_max)
        self.watchers = WatchHub(self)
        # The newest main revision in the index: one more than the current one while a write txn is in progress.
        self.head = 1
        # Pending changes of the `key` bucket: the backend's own dict, into which puts write. Restore sets it.
        self.rows: dict[bytes, bytes | None] = {}
        # Rows of a write txn that is open over several iterations; they join `rows` at its end.
        self.apart: dict[bytes, bytes | None] = {}
        self.is_apart = False
        # Shortcuts into the parts above, which save `put` and `get` an attribute lookup.
        self._synced = self.watchers.synced
        self._retention = self.watchers.retention
        self._live = self.index.live
        self._kvs = self.cache.kvs
        self._lease_by_key = leases.lease_by_key
        # While `put` sends its event: the key, and its cached KeyValue before the put, for watchers with prev_kv.
        self._replaced_key = b""
        self._replaced_kv: bytes | None = None

    def restore(self) -> None:
        """Read the content of the backend: index, leases of keys, an unfinished compaction.

        After it `compactions` is not empty if one is to be resumed.
        """
        self._take_over(self.backend, restore(self.backend, self.leases))

    def replace_backend(self, backend: StoreBackend, restored: RestoreJob | None = None) -> tuple[KeyIndex, ValueCache]:
        """Switch to another backend, with newer content; watchers catch up from it.

        `restored` is its content; without it, it is read now, which may raise a StorageError. Returns the old index and
        cache, to free them in slices: freeing a million keys takes as long as making them.
        """
        if restored is None:
            restored = restore(backend, self.leases)
        self.watchers.restart()
        return self._take_over(backend, restored)

    def _take_over(self, backend: StoreBackend, restored: RestoreJob) -> tuple[KeyIndex, ValueCache]:
        """Use a backend and its restored index, and resume its compaction. Returns the old index and cache."""
        before = self.index, self.cache
        self.end_apart()
        self.backend = backend
        backend.lend_pending(KEY_BUCKET, self._take_rows)
        self.index = restored.index
        self.listings = ListingCounts()
        self.cache = ValueCache(self.cache.size_max)
        self._live = self.index.live
        self._kvs = self.cache.kvs
        self._lease_by_key = self.leases.lease_by_key
        self.hashes.clear()
        self.compactions.clear()
        self.compact_revision = restored.compact_revision
        self.current_revision = self.head = restored.current_revision
        if restored.scheduled > restored.compact_revision:
            self.begin_compaction(restored.scheduled, with_hash=False)
        # A resumed compaction may already have deleted rows.
        self._retention.oldest_revision = self.compact_revision
        return before

    def _take_rows(self, rows: dict[bytes, bytes | None]) -> None:
        self.rows = rows

    @property
    def key_count(self) -> int:
        """The number of live keys."""
        return len(self._live)

    def put(self, key: bytes, key_field: bytes, value_field: bytes, lease: int) -> int:
        """Put a key, as a write txn of its own; returns the new revision.

        `key_field` is the key with tag and length (0a, length, key), `value_field` the value
        with its length but no tag, or b"" when it is empty.
        """
        # Every put passes here, so this inlines KeyIndex.put, ValueCache.put and the encoding (see `key_value`).
        # `MORE` and `LAST` are tables of varint bytes for 14 bits each, so they cover numbers from 2**14 to 2**28.
        main = self.current_revision + 1
        if 16384 <= main < 268435456:
            number = MORE[main & 16383] + LAST[main >> 14]
        else:
            number = uvarint(main)
        live = self._live
        previous = live.get(key)
        if previous is None:
            self.index.live_sorted.add(key)
            live[key] = (main, 0, main, 1)
            create = number
            version = b"\x01"
        else:
            mod, sub, created, counted = previous
            change = pack_change(mod, sub, created, counted)
            history = self.index.history
            older = history.get(key)
            if older is None:
                history[key] = bytearray(change)
            else:
                older += change
            counted += 1
            live[key] = (main, 0, created, counted)
            if 16384 <= created < 268435456:
                create = MORE[created & 16383] + LAST[created >> 14]
            else:
                create = uvarint(created)
            version = LAST[counted] if counted < 16384 else uvarint(counted)
        if value_field:
            kv = b"".join((key_field, b"\x10", create, b"\x18", number, b"\x20", version, b"\x2a", value_field))
        else:
            kv = b"%b\x10%b\x18%b\x20%b" % (key_field, create, number, version)
        if lease:
            kv += b"\x30" + varint(lease)
        self.rows[pack_revision(main, UNDERSCORE, 0)] = kv
        kvs = self._kvs
        cache = self.cache
        old = kvs.get(key)
        kvs[key] = kv
        cache.size = size = cache.size + len(kv) + (ENTRY_OVERHEAD if old is None else -len(old))
        if size > cache.size_max:
            cache.evict()
        if lease or key in self._lease_by_key:
            self.move_lease(key, lease)
        self.current_revision = self.head = main
        if self._synced.size:
            self._replaced_key, self._replaced_kv = key, old
            try:
                self.watchers.notify([Event(False, key, kv, main)], main)
            finally:
                self._replaced_kv = None
        return main

    def write(self) -> WriteTxn:
        """Begin a txn of several writes with one revision. There must be no other write until its end."""
        assert self.head == self.current_revision, "a write txn is under way already"
        return WriteTxn(self, self.rows)

    def write_apart(self) -> WriteTxn:
        """Like `write`, for a txn that stays open over several event-loop iterations; see `write_txn`."""
        assert self.head == self.current_revision, "a write txn is under way already"
        self.apart = {}
        self.is_apart = True
        return WriteTxn(self, self.apart)

    def end_apart(self) -> None:
        """Called by WriteTxn after it has moved its rows to `rows`."""
        self.is_apart = False
        self.apart = {}

    def range(
        self,
        key: bytes,
        end: bytes = b"",
        *,
        revision: int = 0,
        limit: int = 0,
        count_only: bool = False,
        keys_only: bool = False,
    ) -> RangeResult:
        """The keys of a range in order, at a revision (0 or less: the current one); at most `limit` unless it is 0.

        Raises: CompactedError, FutureRevError.
        """
        return self.range_from(self.current_revision, key, end, revision, limit, count_only, keys_only)

    def range_from(
        self, current: int, key: bytes, end: bytes, revision: int, limit: int, count_only: bool, keys_only: bool
    ) -> RangeResult:
        """`range` for a reader that sees `current` as the newest revision."""
        if revision > current:
            raise FutureRevError
        if revision <= 0:
            revision = current
        if revision < self.compact_revision:
            raise CompactedError
        index = self.index
        if revision >= self.head:
            count = index.count(key, end)
            if count_only or not count:
                return RangeResult([], [], count, current)
            keys = index.keys(key, end, limit)
            # The revision of an open write txn may still change.
            if count > len(keys) and revision == self.current_revision:
                self.listings.mark_newest(revision, end, keys, count)
            kvs, metas = self._newest(keys)
        else:
            if (limit or count_only) and end:
                keys, metas, count = self._old_page(key, end, revision, 1 if count_only else limit)
            else:
                keys, metas, count = index.select(key, end, revision, limit)
            if count_only or not count:
                return RangeResult([], [], count, current)
            kvs = self.values(keys, metas)
        if keys_only:
            kvs = [without_value(kv) for kv in kvs]
        return RangeResult(kvs, metas, count, current)

    def _old_page(self, key: bytes, end: bytes, revision: int, limit: int) -> tuple[list[bytes], list[KeyMeta], int]:
        """Like KeyIndex.select with a limit, but without looking at all keys. Raises: ReadLimitError.

        It scans slices until the page has `limit` keys. `listings` then supplies the count of the whole range.
        """
        index = self.index
        keys: list[bytes] = []
        metas: list[KeyMeta] = []
        slice_keys = limit
        extra_keys = 1
        while True:
            stop, is_last = index.slice_end(key, end, slice_keys)
            found_keys, found_metas, number = index.select(key, stop, revision, limit - len(keys))
            count = len(keys) + number
            keys += found_keys
            metas += found_metas
            if is_last:
                return keys, metas, count
            if len(keys) == limit:
                break
            # Some keys did not exist at the revision, and any number of such keys may follow.
            key = stop
            extra_keys = min(4 * extra_keys, _SLICE_KEYS_MAX)
            slice_keys = limit - len(keys) + extra_keys
            self._count_scan(slice_keys)
        rest = self.listings.rest(index, revision, keys[0], end)
        self._count_scan(rest.gap_keys)
        while not rest.step(_SLICE_KEYS_MAX):
            pass
        self.listings.mark_old(revision, end, keys, rest)
        return keys, metas, rest.count

    def _count_scan(self, keys: int) -> None:
        """Subtract from `scan_keys_left`. Raises: ReadLimitError."""
        if self.read_bytes_left != NO_READ_LIMIT:
            if keys > self.scan_keys_left:
                raise ReadLimitError
            self.scan_keys_left -= keys

    def values(self, keys: list[bytes], metas: list[KeyMeta]) -> list[bytes]:
        """The KeyValues of these changes, none of which is compacted."""
        kvs: list[bytes] = []
        live = self._live
        get = self.backend.get
        size = 0
        size_max = self.read_bytes_left
        for place, key in enumerate(keys):
            meta = metas[place]
            # A listing at an old revision spends most of its time here, so an old row is read without further calls.
            kv = None if live.get(key) == meta else get(KEY_BUCKET, pack_revision(meta[0], UNDERSCORE, meta[1]))
            if kv is None:
                kv = self._value(key, meta)
            kvs.append(kv)
            size += len(kv)
            if size > size_max and size_max != NO_READ_LIMIT:
                raise ReadLimitError
        self.count_read(size)
        return kvs

    def count_read(self, size: int) -> None:
        """Subtract from `read_bytes_left`. Raises: ReadLimitError."""
        if self.read_bytes_left != NO_READ_LIMIT:
            if size > self.read_bytes_left:
                raise ReadLimitError
            self.read_bytes_left -= size

    def prepare_replacement(self) -> None:
        """Let reads in progress keep what they need, before the backend's file is replaced."""
        for job in tuple(self.range_jobs):
            job.finish()
        for callback in self.before_discard:
            callback(self.current_revision + 1)

    def look_up(self, key: bytes, meta: KeyMeta) -> bytes:
        """The KeyValue of one change, without caching it: long streams must not evict frequently used values."""
        if self._live.get(key) == meta:
            kv = self._kvs.get(key)
            if kv is not None:
                return kv
        return self.load(revision_key(meta[0], meta[1]))

    def cached(self, keys: list[bytes], metas: list[KeyMeta]) -> list[bytes | None]:
        """The KeyValues of these changes, as far as the cache has them. All are None if one change is not current."""
        if list(map(self._live.get, keys)) != metas:
            return [None] * len(keys)
        return list(map(self._kvs.get, keys))

    def size_of(self, key: bytes, end: bytes, revision: int) -> int:
        """An upper limit of the number of keys to scan for a whole range."""
        index = self.index
        if revision <= 0:
            revision = self.current_revision
        return index.count_ever(key, end) if revision < self.head and end else index.count(key, end)

    def get(self, key: bytes) -> bytes | None:
        """The KeyValue of a live key."""
        if self.head != self.current_revision:
            return self.get_at(key, self.current_revision)
        kv = self._kvs.get(key)
        if kv is None:
            meta = self._live.get(key)
            if meta is not None:
                kv = self._fetch(key, meta)
        return kv

    def meta(self, key: bytes) -> KeyMeta | None:
        """(mod, sub, create, version) of a live key."""
        if self.head != self.current_revision:
            return self.index.at(key, self.current_revision)
        return self._live.get(key)

    def metas(self, key: bytes, end: bytes) -> list[KeyMeta]:
        """As `meta`, of all live keys of a range."""
        if self.head != self.current_revision:
            return self.range(key, end).metas
        return list(map(self._live.__getitem__, self.index.keys(key, end, 0)))

    def get_at(self, key: bytes, revision: int) -> bytes | None:
        """The KeyValue of a key at a revision; None if there is none, or the revision is no longer retained."""
        if revision < self._retention.oldest_revision:
            return None
        if self._replaced_kv is not None and revision == self.current_revision - 1 and key == self._replaced_key:
            return self._replaced_kv
        meta = self.index.at(key, revision)
        return None if meta is None else self._value(key, meta)

    def newest(self, key: bytes) -> bytes | None:
        """The KeyValue of a key, including changes of an open write txn."""
        meta = self._live.get(key)
        return None if meta is None else self._value(key, meta)

    def compact(self, revision: int) -> CompactionJob:
        """Refuse reads below `revision` from now on; the returned job deletes the obsolete revisions.

        Raises: CompactedError, FutureRevError.
        """
        if revision <= self.compact_revision:
            raise CompactedError
        if revision > self.current_revision:
            raise FutureRevError
        # The hash is only comparable if the previous compaction is finished.
        return self.begin_compaction(revision, self.hash_compactions and not self.compactions)

    def begin_compaction(self, revision: int, with_hash: bool) -> CompactionJob:
        """Record the compaction as scheduled and queue its job, after letting reads in progress save what they need."""
        for callback in self.before_discard:
            callback(revision)
        for range_job in tuple(self.range_jobs):
            if range_job.read_at < revision and range_job.loads_values:
                # The compaction removes what this job still has to read.
                range_job.finish()
        self.backend.put(META_BUCKET, SCHEDULED_COMPACT_KEY, revision_key(revision, 0))
        hash_job = HashJob(self, revision, self.compact_revision) if with_hash else None
        job = CompactionJob(self, revision, hash_job)
        self.compact_revision = revision
        self.listings.forget_before(revision)
        self.compactions.append(job)
        self._retention.try_release(revision, job.began_tick)
        return job

    def hash_job(self, revision: int) -> HashJob:
        """`hash_by_revision` in slices. Writes are possible meanwhile; a compaction makes it start again.

        Raises: CompactedError, FutureRevError.
        """
        if revision <= 0:
            # Never a stored hash: that has the compact revision from before its compaction, and a corruption check
            # would take a member that has restarted, and so reports the present one, for being ahead.
            return HashJob(self, self.current_revision)
        stored = self.hashes.get(revision)
        if stored is None:
            self.check_readable(revision)
        return HashJob(self, revision, stored=stored)

    def check_readable(self, revision: int) -> None:
        """Refuse a revision that cannot be read. Raises: CompactedError, FutureRevError."""
        if revision < self.compact_revision:
            raise CompactedError
        if revision > self.current_revision:
            raise FutureRevError

    def hash_by_revision(self, revision: int) -> HashResult:
        """The hash of all that is visible at `revision` (0: the current one) or later, the same on every member.

        Raises: CompactedError, FutureRevError.
        """
        job = self.hash_job(revision)
        while not job.step():
            pass
        return job.result

    def move_lease(self, key: bytes, lease: int) -> None:
        """Attach a key to a lease (0: none), and detach it from its previous one."""
        before = self._lease_by_key.get(key, 0)
        if before == lease:
            return
        if before:
            self.leases.detach(before, key)
        if lease:
            self.leases.attach(lease, key)

    def load(self, row_key: bytes) -> bytes:
        """The value of a row of the `key` bucket that is in the index. Raises: StorageError if the row is missing."""
        kv = self.backend.get(KEY_BUCKET, row_key)
        if kv is None and self.apart:
            kv = self.apart.get(row_key)
        if kv is None:
            # Its key was malformed when it was indexed, for example without the underscore.
            raise StorageError(self.backend.path, f"bucket key has no row {row_key.hex()}, which the index names")
        return kv

    def _newest(self, keys: list[bytes]) -> tuple[list[bytes], list[KeyMeta]]:
        """Return the newest KeyValues and metas of live keys, from the cache if it has all of them."""
        metas = list(map(self._live.__getitem__, keys))
        cached = self._kvs
        try:
            kvs = list(map(cached.__getitem__, keys))
        except KeyError:
            return self.values(keys, metas), metas
        size = 0
        for kv in kvs:
            size += len(kv)
        self.count_read(size)
        return kvs, metas

    def _fetch(self, key: bytes, meta: KeyMeta) -> bytes:
        """Read a current KeyValue into the cache."""
        kv = self.load(revision_key(meta[0], meta[1]))
        self.cache.put(key, kv)
        return kv

    def _value(self, key: bytes, meta: KeyMeta) -> bytes:
        """Return the KeyValue of one change. Unlike `look_up`, it adds a key's newest value to the cache."""
        if self._live.get(key) == meta:
            kv = self._kvs.get(key)
            return self._fetch(key, meta) if kv is None else kv
        return self.load(revision_key(meta[0], meta[1]))
