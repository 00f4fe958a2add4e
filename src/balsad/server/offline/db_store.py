"""A db file that no member has open, read as a member would read it: its key space, or its buckets.

with open_store("snap.db") as store:
    store.get(b"key")
with open_buckets("snap.db") as buckets:
    buckets.get(schema.META, schema.STORAGE_VERSION)
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from balsad.errors import RequestError
from balsad.server.env.protocols import Disk
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.restore import temporary_store
from balsad.server.mvcc.store import Store
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError
from balsad.server.storage import schema
from balsad.server.storage.bolt.runs import LeafRun, leaf_runs
from balsad.server.storage.bolt.tree import ItemBatch, View


@contextmanager
def open_store(path: str, disk: Disk | None = None) -> Iterator[Store]:
    """The store in a file, which is not changed. Errors while it is in use are raised as OpsError."""
    try:
        with open_view(path, disk) as view, temporary_store():
            yield store_of(path, view)
    except RequestError as refusal:
        raise OpsError(refusal.text.removeprefix("etcdserver: ")) from refusal


@contextmanager
def open_buckets(path: str, disk: Disk | None = None) -> Iterator[FileBuckets]:
    """The buckets of a file, which is not changed. Raises: OpsError, also for corruption found later."""
    with open_view(path, disk) as view:
        yield FileBuckets(path, view)


def storage_version(path: str, disk: Disk | None = None) -> str:
    """`3.7.0`: the release that wrote the file; empty if that was 3.5. Raises: OpsError."""
    with open_buckets(path, disk) as buckets:
        return schema.read_storage_version(buckets)


def store_of(path: str, view: View) -> Store:
    """The store in a database that is open already."""
    store = Store(FileBuckets(path, view), leases=NoLeases())
    store.restore()
    return store


class FileBuckets:
    """A view of a file as the store's backend: a missing bucket is empty, and writes are discarded."""

    def __init__(self, path: str, view: View) -> None:
        self.path = path
        self._view = view

    def create_bucket(self, bucket: bytes) -> None:
        pass

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        pass

    def delete(self, bucket: bytes, key: bytes) -> None:
        pass

    def lend_pending(self, bucket: bytes, take: Callable[[dict[bytes, bytes | None]], None]) -> None:
        take({})

    def get(self, bucket: bytes, key: bytes) -> bytes | None:
        return self._view.get(bucket, key) if bucket in self._view.buckets else None

    def scan(self, bucket: bytes, start: bytes, end: bytes | None, limit: int = 0) -> list[tuple[bytes, bytes]]:
        if bucket not in self._view.buckets:
            return []
        keys, values = self._view.scan(bucket, start, end, limit)
        return list(zip(keys, values, strict=True))

    def runs(self, bucket: bytes, key_size: int) -> Iterator[LeafRun] | None:
        mapping = self._view.mapping
        if bucket not in self._view.buckets:
            return None
        return leaf_runs(self._view, bucket, key_size, lambda count, offset: mapping[offset : offset + count])

    def batches(self, bucket: bytes) -> Iterator[ItemBatch]:
        return self._view.batches(bucket) if bucket in self._view.buckets else iter(())

    def batches_between(
        self, bucket: bytes, start: bytes, end: bytes, page_bytes: int
    ) -> tuple[list[ItemBatch], bytes | None]:
        if bucket not in self._view.buckets:
            return [], None
        return self._view.batches_between(bucket, start, end, page_bytes)
