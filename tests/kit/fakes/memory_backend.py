"""A backend made of dicts, for tests that need no file."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator

from balsad.server.storage.bolt.runs import LeafRun as Run
from balsad.server.storage.bolt.tree import ItemBatch


class MemoryBackend:
    """The part of storage.Backend's interface that the store and the leases use."""

    path = "memory"

    def __init__(self) -> None:
        self.buckets: dict[bytes, dict[bytes, bytes | None]] = {}

    def create_bucket(self, bucket: bytes) -> None:
        self.buckets.setdefault(bucket, {})

    def lend_pending(self, bucket: bytes, take: Callable[[dict[bytes, bytes | None]], None]) -> None:
        take(self.buckets[bucket])

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        self.buckets[bucket][key] = value

    def delete(self, bucket: bytes, key: bytes) -> None:
        self.buckets[bucket].pop(key, None)

    def get(self, bucket: bytes, key: bytes) -> bytes | None:
        return self.buckets[bucket].get(key)

    def scan(self, bucket: bytes, start: bytes, end: bytes | None, limit: int = 0) -> list[tuple[bytes, bytes]]:
        content = self.buckets[bucket]
        rows: list[tuple[bytes, bytes]] = []
        keys = sorted(content)
        for at in range(bisect_left(keys, start), len(keys) if end is None else bisect_left(keys, end)):
            key = keys[at]
            value = content[key]
            if value is not None:
                rows.append((key, value))
                if len(rows) == limit:
                    break
        return rows

    def batches(self, bucket: bytes) -> Iterator[ItemBatch]:
        for key, value in self.scan(bucket, b"", None):
            yield key + value, 0, (len(key),), (len(value),)

    def runs(self, bucket: bytes, key_size: int) -> Iterator[Run] | None:
        return None

    def batches_between(
        self, bucket: bytes, start: bytes, end: bytes, page_bytes: int
    ) -> tuple[list[ItemBatch], bytes | None]:
        limit = 3  # rows stand for pages
        rows = self.scan(bucket, start, end, limit)
        batches: list[ItemBatch] = [(key + value, 0, (len(key),), (len(value),)) for key, value in rows]
        return batches, rows[-1][0] + b"\0" if len(rows) == limit else None

    def copy(self) -> MemoryBackend:
        """The state that a crash would leave now."""
        other = MemoryBackend()
        other.buckets = {bucket: dict(content) for bucket, content in self.buckets.items()}
        return other
