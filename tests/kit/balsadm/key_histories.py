"""Histories of the real MVCC store, without a member, as input for the comparison of keys."""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.history.comparing.comparison import KeySet, Past, pack_entry
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from tests.kit.fakes.memory_backend import MemoryBackend


class History:
    """The methods that write return the history, so that calls can be chained."""

    def __init__(self, backend: MemoryBackend | None = None) -> None:
        self.backend = backend or MemoryBackend()
        for bucket in (schema.KEY, schema.META):
            self.backend.create_bucket(bucket)
        self.store = Store(self.backend, leases=NoLeases())
        self.store.restore()
        self.touched: set[bytes] = set()
        """The keys that were written or deleted since the fork."""

    def write(self, changes: dict[bytes, bytes | None], lease: int = 0) -> History:
        """One transaction. None deletes a key."""
        txn = self.store.write()
        for key, value in changes.items():
            if value is None:
                txn.delete_range(key)
            else:
                txn.put(key, value, lease)
        txn.end()
        self.touched.update(changes)
        return self

    def create(self, prefix: str, count: int, value: bytes = b"value", lease: int = 0) -> History:
        for number in range(count):
            self.write({f"{prefix}{number}".encode(): value}, lease)
        return self

    def beat(self, count: int) -> History:
        for _ in range(count):
            self.write({b"/leases/node": b"%d" % self.store.current_revision})
        return self

    def compact(self) -> History:
        if self.store.current_revision > self.store.compact_revision:
            job = self.store.compact(self.store.current_revision)
            while not job.step():
                pass
        return self

    def fork(self, bump: int = 0) -> History:
        """A restore of the present state."""
        backend = MemoryBackend()
        backend.buckets = {name: dict(rows) for name, rows in self.backend.buckets.items()}
        if bump:
            backend.put(schema.KEY, schema.encode_revision(self.store.current_revision + bump, 0), b"")
        return History(backend)

    def values(self) -> dict[bytes, KeyValue]:
        kvs = map(KeyValue.FromString, self.store.range(b"\0", b"\0").kvs)
        return {kv.key: kv for kv in kvs}

    def keys(self) -> KeySet:
        entries = {
            key: pack_entry(kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value)
            for key, kv in self.values().items()
        }
        return KeySet(self.store.current_revision, entries)

    def file_keys(self) -> KeySet:
        """With the versions that are not compacted, as they are read from a db file."""
        past = Past(self.store.compact_revision)
        for row, value in self.backend.buckets[schema.KEY].items():
            if value:
                kv, (revision, _, is_deletion) = KeyValue.FromString(value), schema.decode_revision(row)
                packed = pack_entry(kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value)
                past.add([revision], [(kv.key, None if is_deletion else packed)])
        return replace(self.keys(), past=past)
