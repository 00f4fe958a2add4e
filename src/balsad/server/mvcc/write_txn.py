"""Write transactions: several writes with one revision.

A long txn, such as a delete of a hundred thousand keys, may stay open over many event-loop iterations ("apart").
Meanwhile readers see the revision before it, which the index still has. The txn's rows are kept apart until its end, so
that they are neither visible nor committed. There must be no other write.

A *row* is an item of the db's `key` bucket. Its name is a revision: `main` is the txn's revision, and `sub` counts its
changes. Its value is an encoded KeyValue; that of a delete, a *tombstone*, has only the key. Each change updates:

    store.index    the revisions of each key; `live` has the keys that exist now
    _rows          the rows for the next commit: the store's own dict, or a separate one while the txn is apart
    store.cache    the newest KeyValue of a key
    store.head     the highest revision in the index; it is above `current_revision` until the txn ends
    store.leases   the lease to which each key is attached
"""

from __future__ import annotations

from itertools import repeat
from typing import TYPE_CHECKING, Final

from balsad.base.merge_sort import MergeSort
from balsad.base.wire import LAST, uvarint, varint
from balsad.server.mvcc.event import Event, delete_event, put_event
from balsad.server.mvcc.key_value import key_field
from balsad.server.mvcc.revision import TOMBSTONE, UNDERSCORE, KeyMeta, pack_tombstone, revision_key, tombstone_key
from balsad.server.mvcc.sorted_keys import SortedKeys

MANY: Final = 64
"""Number of deleted keys from which removing them together from the index is faster."""

if TYPE_CHECKING:
    from balsad.server.mvcc.store import RangeResult, Store


class WriteTxn:
    """A write transaction. Its own reads see its writes; others see them after `end`.

    It changes the index directly. Other readers stay at the current revision, which the
    index still has. There is no rollback: callers check a request before.
    """

    __slots__ = ("_are_deletes", "_ended", "_keys", "_kvs", "_main", "_main_bytes", "_rows", "_sort", "_store")

    def __init__(self, store: Store, rows: dict[bytes, bytes | None]) -> None:
        self._store = store
        self._rows = rows
        self._main = store.current_revision + 1
        self._main_bytes = uvarint(self._main)
        # The changes in order; the place in the lists is the sub revision.
        self._are_deletes: list[bool] = []
        self._keys: list[bytes] = []
        self._kvs: list[bytes] = []  # the encoded KeyValue or tombstone of each change
        self._ended = False
        self._sort: MergeSort[bytes] | None = None  # sorts the changed keys of a large txn; see `prepare_end`

    @property
    def revision(self) -> int:
        """The revision that the txn's own reads see: the new one after its first write."""
        return self._main if self._keys else self._main - 1

    def put(self, key: bytes, value: bytes, lease: int = 0) -> int:
        """Put a key; returns the txn's revision. The lease, if any, must exist."""
        return self.put_fields(key, key_field(key), uvarint(len(value)) + value if value else b"", lease)

    def put_fields(self, key: bytes, key_bytes: bytes, value_field: bytes, lease: int) -> int:
        """Like `put`, with bytes that are already encoded, as in a request.

        `key_bytes` is the key with its tag and length. `value_field` is the value with its length, or b"" if empty.
        """
        assert not self._ended
        store = self._store
        main = self._main
        sub = len(self._keys)
        _, _, created, version = store.index.put(key, main, sub)
        # Encode the KeyValue by hand. Its tags are 0x10 create_revision, 0x18 mod_revision, 0x20 version, 0x2a value
        # and 0x30 lease. `LAST` is a table of the varints below 16384.
        kv = b"%b\x10%b\x18%b\x20%b" % (
            key_bytes,
            self._main_bytes if created == main else uvarint(created),
            self._main_bytes,
            LAST[version] if version < 16384 else uvarint(version),
        )
        if value_field:
            kv = b"%b\x2a%b" % (kv, value_field)
        if lease:
            kv += b"\x30" + varint(lease)
        self._rows[revision_key(main, sub)] = kv
        store.cache.put(key, kv)
        store.head = main
        self._are_deletes.append(False)
        self._keys.append(key)
        self._kvs.append(kv)
        if lease or key in store.leases.lease_by_key:
            store.move_lease(key, lease)
        return main

    def delete_range(self, key: bytes, end: bytes = b"") -> int:
        """Delete the keys of a range; returns their number."""
        assert not self._ended
        keys = self._store.index.keys(key, end, 0)
        self._delete_between(key, end, keys)
        return len(keys)

    def delete_first(self, key: bytes, end: bytes, count: int) -> list[bytes]:
        """Delete the first `count` keys of a range; returns them. There are fewer only at the end of the range."""
        assert not self._ended
        keys = self._store.index.keys(key, end, count)
        if keys:
            self._delete_between(keys[0], keys[-1] + b"\0", keys)
        return keys

    def _delete_between(self, key: bytes, end: bytes, keys: list[bytes]) -> None:
        """Delete all keys of a range, which are `keys`."""
        if len(keys) >= MANY:
            self._store.index.tombstone_between(key, end, keys, self._main, len(self._keys))
            self._delete_all(keys)
        else:
            for gone in keys:
                self._delete(gone)

    def delete_keys(self, keys: list[bytes]) -> None:
        """Delete these keys, given in order; keys that do not exist are skipped."""
        assert not self._ended
        index = self._store.index
        live = index.live
        keys = [key for key in keys if key in live]
        if len(keys) >= MANY:
            index.tombstone_all(keys, self._main, len(self._keys))
            self._delete_all(keys)
        else:
            for key in keys:
                self._delete(key)

    def _delete(self, key: bytes) -> None:
        """Delete one key, which must exist."""
        store = self._store
        main = self._main
        sub = len(self._keys)
        tombstone = key_field(key)
        store.index.tombstone(key, main, sub)
        self._rows[tombstone_key(main, sub)] = tombstone
        store.cache.drop(key)
        store.head = main
        self._are_deletes.append(True)
        self._keys.append(key)
        self._kvs.append(tombstone)
        store.move_lease(key, 0)  # detaches the key from its lease, if it has one

    def _delete_all(self, keys: list[bytes]) -> None:
        """Delete the keys everywhere but in the index, from which they are removed already."""
        store = self._store
        main = self._main
        sub = len(self._keys)
        store.head = main
        # These lines do what `key_field` and `tombstone_key` do in `_delete`, without a Python call for each key.
        heads = {size: b"\x0a" + uvarint(size) for size in set(map(len, keys))}
        tombstones = [heads[len(key)] + key for key in keys]
        subs = range(sub, sub + len(keys))
        names = map(pack_tombstone, repeat(main), repeat(UNDERSCORE), subs, repeat(TOMBSTONE))
        self._rows.update(zip(names, tombstones, strict=False))
        store.cache.drop_all(keys)
        self._are_deletes.extend(repeat(True, len(keys)))
        self._keys += keys
        self._kvs += tombstones
        if store.leases.lease_by_key:
            store.leases.detach_all(keys)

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
        """Like Store.range, including this txn's writes. Raises: CompactedError, FutureRevError."""
        return self._store.range_from(self.revision, key, end, revision, limit, count_only, keys_only)

    def get(self, key: bytes) -> bytes | None:
        """The newest encoded KeyValue of a key, including this txn's writes; None if the key does not exist."""
        return self._store.newest(key)

    def meta(self, key: bytes) -> KeyMeta | None:
        """A key's (mod, sub, create, version), including this txn's writes; None if the key does not exist."""
        return self._store.index.live.get(key)

    def prepare_end(self, count: int) -> bool:
        """After the last change of a long txn: do the work of `end` for about `count` keys. True if none is left.

        That work is to sort the changed keys, by which `notify_large` finds the watchers of a large revision. It is
        needed only if there are synced watchers and too many events to send at once.
        """
        hub = self._store.watchers
        if not hub.synced.size or len(self._keys) <= hub.events_at_once:
            return True
        if self._sort is None:
            self._sort = MergeSort(self._keys)
        return self._sort.step(count)

    def end(self) -> int:
        """Finish the txn: make its revision visible, and send its events; returns the current revision.

        A txn without changes makes no revision.
        """
        assert not self._ended
        self._ended = True
        store = self._store
        if not self._keys:
            store.end_apart()
            return store.current_revision
        main = self._main
        if store.is_apart:
            store.rows.update(self._rows)
            store.end_apart()
        store.current_revision = main
        # Only synced (up-to-date) watchers are notified. The others read the changes from the store later.
        if not store.watchers.synced.size:
            return main
        # Finish the sort if the caller has not. It exists only if there are too many events to send at once.
        while not self.prepare_end(len(self._keys)):
            pass
        if self._sort is not None:
            changed = SortedKeys()
            changed.take_chunks(self._sort.chunks)
            store.watchers.notify_large(changed, main)
        else:
            events: list[Event] = [
                delete_event(key, kv, main) if is_delete else put_event(key, kv, main)
                for is_delete, key, kv in zip(self._are_deletes, self._keys, self._kvs, strict=True)
            ]
            store.watchers.notify(events, main)
        return main
