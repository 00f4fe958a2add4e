"""Hashes of a state's content (bucket names, keys and values), the same as etcd's."""

from __future__ import annotations

from collections.abc import Iterator, Set
from typing import Final

from balsad.base.checksum import crc32c
from balsad.server.storage.bolt.db import Database
from balsad.server.storage.bolt.page import (
    BUCKET_FLAG,
    BUCKET_HEADER,
    COUNT_AT,
    COUNT_HIGH_AT,
    decode_leaf,
    leaf_flags,
    may_hold_buckets,
    packed_items,
)
from balsad.server.storage.bolt.tree import View

STEP_PAGES: Final = 500
"""Pages of one step, which takes about three milliseconds."""


class ContentHash:
    """A hash as `value`, with the number of items in all buckets."""

    __slots__ = ("item_count", "value")

    def __init__(self, value: int, item_count: int) -> None:
        self.value = value
        self.item_count = item_count


class ContentHasher:
    """Computes a ContentHash page by page: call `step` until it returns True."""

    __slots__ = ("_by_items", "_ignored", "_name", "_names", "_pages", "_view", "item_count", "value")

    def __init__(self, view: View, ignored: Set[tuple[bytes, bytes]] = frozenset()) -> None:
        """`view` must stay readable until the last step."""
        self.value = 0
        self.item_count = 0
        self._view = view
        self._ignored = ignored
        self._names = sorted(view.buckets, reverse=True)
        """The buckets that are still to be hashed. The next one is last."""
        self._name = b""
        self._by_items = False
        """Whether the current bucket has ignored keys, so that its leaves must be hashed item by item."""
        self._pages: Iterator[bytes] = iter(())

    def step(self, page_count: int) -> bool:
        """Hash the next pages; returns whether all are done. Raises: CorruptDatabaseError."""
        for _ in range(page_count):
            page = next(self._pages, None)
            if page is not None:
                self._add(page)
            elif not self._names:
                return True
            else:
                self._begin_bucket(self._names.pop())
        return False

    def _begin_bucket(self, name: bytes) -> None:
        self._name = name
        self._by_items = any(bucket == name for bucket, _ in self._ignored)
        self.value = crc32c(name, self.value)
        bucket = self._view.buckets[name]
        if bucket.root:
            self._pages = self._view.leaves(bucket.root)
        else:
            self._add(bucket.inline)

    def _add(self, page: bytes) -> None:
        self.item_count += page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
        if self._by_items or may_hold_buckets(page):
            self.value = _hash_items(page, self._name, self._ignored, self.value)
        else:
            self.value = _hash_page(page, self.value)


def hash_contents(view: View, ignored: Set[tuple[bytes, bytes]] = frozenset()) -> ContentHash:
    """The crc32c of all buckets' names, keys and values, without the ignored (bucket, key) pairs.

    Source: etcd backend.Hash (which ignores some of `meta`) and etcdutl snapshot status (which ignores nothing).
    """
    hasher = ContentHasher(view, ignored)
    while not hasher.step(1 << 30):
        pass
    return ContentHash(hasher.value, hasher.item_count)


class ContentHashJob:
    """Hashes the state of the last commit in slices, while commits continue.

    Call `step` until it returns True; then there is a `value`. Always call `close`: until then the state is pinned.
    """

    __slots__ = ("_closed", "_database", "_hasher", "_view")

    def __init__(self, database: Database, ignored: Set[tuple[bytes, bytes]]) -> None:
        self._database = database
        self._view: View = database.pin()
        self._hasher = ContentHasher(self._view, ignored)
        self._closed = False

    @property
    def value(self) -> int:
        return self._hasher.value

    def step(self) -> bool:
        """Hash the next pages; returns whether all are done. Raises: CorruptDatabaseError."""
        assert not self._closed
        return self._hasher.step(STEP_PAGES)

    def close(self) -> None:
        """Release the pinned state."""
        if not self._closed:
            self._closed = True
            self._database.unpin(self._view)


def _hash_page(page: bytes, value: int) -> int:
    """Hash a leaf. Its data is key, value, key, value, ..., in one piece if there are no holes."""
    start, key_sizes, value_sizes = packed_items(page)
    if start > 0:
        return crc32c(page[start : start + sum(key_sizes) + sum(value_sizes)], value)
    return _hash_items(page, b"", frozenset(), value)


def _hash_items(page: bytes, name: bytes, ignored: Set[tuple[bytes, bytes]], value: int) -> int:
    """Continue the CRC `value` over the items of a leaf of bucket `name`, except the ignored ones."""
    keys, values = decode_leaf(page)
    for key, item, flag in zip(keys, values, leaf_flags(page), strict=True):
        if (name, key) not in ignored:
            value = crc32c(key, value)
            if flag != BUCKET_FLAG or len(item) < BUCKET_HEADER.size:  # a bucket inside has no value
                value = crc32c(item, value)
    return value
