"""Read views: the values of one long read, which stay readable until its client has received them.

A view normally reads the live store, and costs nothing. When a compaction or a snapshot is about to discard its rows,
it pins the database as it is then. Neither waits for the reader, and a defragmentation leaves it the old file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.server.mvcc.revision import KEY_BUCKET, revision_key
from balsad.server.storage.pinned_bucket import PinnedBucket

if TYPE_CHECKING:
    from balsad.server.mvcc.revision import KeyMeta
    from balsad.server.mvcc.store import Store
    from balsad.server.storage.backend import Backend


class ReadView:
    def __init__(self, store: Store, oldest_revision: int) -> None:
        self.oldest_revision = oldest_revision
        self.pinned: PinnedBucket | None = None
        self._store = store

    def load(self, key: bytes, meta: KeyMeta) -> bytes:
        """The KeyValue of a change."""
        if self.pinned is None:
            return self._store.look_up(key, meta)
        kv = self.pinned.get(revision_key(meta[0], meta[1]))
        assert kv is not None, "a row was discarded before it was pinned"
        return kv


class ReadViews:
    """The open views of a store. Those that are pinned at the same moment share the pin."""

    def __init__(self, store: Store, backend: Backend) -> None:
        self._store = store
        self._backend = backend
        self._unpinned: set[ReadView] = set()
        self._users: dict[PinnedBucket, int] = {}
        store.before_discard.append(self._pin)

    def open(self, oldest_revision: int) -> ReadView:
        view = ReadView(self._store, oldest_revision)
        self._unpinned.add(view)
        return view

    def close(self, view: ReadView) -> None:
        self._unpinned.discard(view)
        pinned, view.pinned = view.pinned, None
        if pinned is not None:
            self._users[pinned] -= 1
            if not self._users[pinned]:
                del self._users[pinned]
                pinned.close()

    def _pin(self, revision: int) -> None:
        views = {view for view in self._unpinned if view.oldest_revision < revision}
        if views:
            pinned = PinnedBucket(self._backend, KEY_BUCKET)
            self._users[pinned] = len(views)
            self._unpinned -= views
            for view in views:
                view.pinned = pinned
