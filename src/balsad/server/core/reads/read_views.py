"""Read views: the values of one long read, which stay readable until its client has received them.

A view normally reads the live store, and costs nothing. When a compaction or a snapshot is about to discard its rows,
it pins the database as it is then. Neither waits for the reader, and a defragmentation leaves it the old file.

To *pin* is to keep one state of the database readable, whatever is committed later. A *change* is one version of a key,
given by the key and its `KeyMeta`, whose first two numbers are the main and the sub revision.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.server.mvcc.revision import KEY_BUCKET, revision_key
from balsad.server.storage.pinned_bucket import PinnedBucket

if TYPE_CHECKING:
    from balsad.server.mvcc.revision import KeyMeta
    from balsad.server.mvcc.store import Store
    from balsad.server.storage.backend import Backend

_BATCH_ROWS: Final = 64
"""Rows that are looked up in the cache together. With large values, the first of them already fill a piece."""


class ReadView:
    """Loads the values of one read. `oldest_revision` is the oldest revision at which it reads."""

    def __init__(self, store: Store, oldest_revision: int) -> None:
        self.oldest_revision = oldest_revision
        self.pinned: PinnedBucket | None = None  # None while it reads the live store
        self._store = store

    def load(self, key: bytes, meta: KeyMeta) -> bytes:
        """The KeyValue of a change."""
        if self.pinned is None:
            return self._store.look_up(key, meta)
        kv = self.pinned.get(revision_key(meta[0], meta[1]))
        assert kv is not None, "a row was discarded before it was pinned"
        return kv

    def load_from(self, keys: list[bytes], metas: list[KeyMeta], start: int, stop: int, bytes_max: int) -> list[bytes]:
        """Return the KeyValues for the list positions in `range(start, stop)`.

        It stops early after the KeyValue with which their total size reaches `bytes_max`.
        """
        kvs: list[bytes] = []
        for first in range(start, stop, _BATCH_ROWS):
            end = min(first + _BATCH_ROWS, stop)
            for at, kv in enumerate(self._store.cached(keys[first:end], metas[first:end])):
                # `cached` gives None for a value that is not in memory. A pinned view does not rely on the cache.
                if kv is None or self.pinned is not None:
                    kv = self.load(keys[first + at], metas[first + at])
                kvs.append(kv)
                bytes_max -= len(kv)
                if bytes_max <= 0:
                    return kvs
        return kvs


class ReadViews:
    """The open views of a store. Those that are pinned at the same moment share the pin."""

    def __init__(self, store: Store, backend: Backend) -> None:
        self._store = store
        self._backend = backend
        self._unpinned: set[ReadView] = set()
        self._users: dict[PinnedBucket, int] = {}  # the number of open views that use each pin
        store.before_discard.append(self._pin)

    def open(self, oldest_revision: int) -> ReadView:
        """Return a new view. The caller must pass it to `close`."""
        view = ReadView(self._store, oldest_revision)
        self._unpinned.add(view)
        return view

    def close(self, view: ReadView) -> None:
        """Forget a view, and release its pin if no other view uses that."""
        self._unpinned.discard(view)
        pinned, view.pinned = view.pinned, None
        if pinned is not None:
            self._users[pinned] -= 1
            if not self._users[pinned]:
                del self._users[pinned]
                pinned.close()

    def _pin(self, revision: int) -> None:
        """Pin the views that read below `revision`. The store calls this before it discards the rows that they need."""
        views = {view for view in self._unpinned if view.oldest_revision < revision}
        if views:
            pinned = PinnedBucket(self._backend, KEY_BUCKET)
            self._users[pinned] = len(views)
            self._unpinned -= views
            for view in views:
                view.pinned = pinned
