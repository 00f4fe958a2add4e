"""Preparation of a received snapshot: its state is built while the old one is still in use.

    received db ──> leases ──> index of keys, with their leases ──> v2 tree ──> free pages ──> ready
                    (a slice of each in an event-loop iteration)

None of it is used before it is ready. Then all of it replaces the old state in one iteration.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from balsad.server.lease.lessor import LeaseRecoveryJob
from balsad.server.membership.member_stores import copy_buckets_to_tree
from balsad.server.mvcc.restore import RestoreJob
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.errors import StorageError
from balsad.server.v2store.recovery import RecoveryJob
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import Store

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk
    from balsad.server.raft.messages import Snapshot

AT_ONCE: Final = 4000
"""Number of rows, keys, leases or nodes in a slice, which takes a few milliseconds."""


class Preparation:
    """The state of a received snapshot, while it is built. Close it unless its backend is taken over."""

    def __init__(self, disk: Disk, path: str, snapshot: Snapshot, *, min_lease_ttl_s: int, sync: bool) -> None:
        """Raises: StorageError."""
        self.snapshot = snapshot
        if not disk.exists(path):
            raise StorageError(path, "the database of the received snapshot is missing")
        self.backend = Backend.open(disk, path, sync=sync, free_pages_later=True)
        try:
            schema.create_all_buckets(self.backend)
            self.leases = LeaseRecoveryJob(self.backend, min_lease_ttl_s)
            self.store = RestoreJob(self.backend, self.leases)
            self.tree = RecoveryJob(snapshot.data or _members_in(self.backend))
        except BaseException:
            self.close()
            raise
        self._left = deque((self.leases.step, self.store.step, self.tree.step, self._find_free_pages))

    def step(self, count: int) -> bool:
        """Process one slice; True when all is ready. Raises: StorageError; SavedStoreError for the tree."""
        if self._left and self._left[0](count):
            self._left.popleft()
        return not self._left

    def _find_free_pages(self, count: int) -> bool:
        """One step is enough: the leaves with keys are known from building the index."""
        self.backend.find_free_pages()
        return True

    def close(self) -> None:
        """Close the db without writing to it."""
        self.backend.abandon()


def _members_in(backend: Backend) -> bytes:
    """The v2 tree for a snapshot without one, as etcd 3.8 and later send it: its members are those in the db."""
    tree = Store()
    copy_buckets_to_tree(backend, tree)
    return save(tree)
