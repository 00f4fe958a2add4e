"""View: a committed state of a bbolt file, to read its buckets, keys and pages.

It is the file's state after transaction `txid`. It stays readable while the next transaction is built and written,
because that one never changes a page of the view; `Database.pin` keeps it readable for longer.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Final

from balsad.server.env.file_reads import FileReads
from balsad.server.env.protocols import Mapping
from balsad.server.storage.bolt.errors import BucketNotFoundError, CorruptDatabaseError
from balsad.server.storage.bolt.meta import Meta
from balsad.server.storage.bolt.page import (
    BRANCH,
    BUCKET_FLAG,
    BUCKET_HEADER,
    BUCKET_HEADER_SIZE,
    COUNT_AT,
    COUNT_HIGH_AT,
    ELEMENT_SIZE,
    FLAGS_AT,
    HEADER,
    HEADER_SIZE,
    LEAF,
    LEAF_ELEMENT,
    Branch,
    decode_branch,
    decode_leaf,
    key_at,
    leaf_flags,
    packed_items,
    page_span,
    type_name,
)

ItemBatch = tuple[bytes, int, tuple[int, ...], tuple[int, ...]]
"""Items in order: bytes, the offset of their data (key, value, key, value, ...), sizes of keys, sizes of values."""

LARGE_ITEMS_MAX: Final = 8
"""A leaf with more items has small values, and is always read whole."""
DEPTH_MAX: Final = 64
"""Maximum depth of a tree. Even the largest tree needs only a fraction; a deeper one has a loop."""


class BucketRoot:
    """A bucket's root page, or for a small one the leaf page itself (`inline`, root 0). Immutable."""

    __slots__ = ("inline", "root", "sequence")

    def __init__(self, root: int, sequence: int, inline: bytes) -> None:
        self.root = root
        self.sequence = sequence
        self.inline = inline


def decode_bucket(value: bytes) -> BucketRoot:
    """Decode the value of a leaf's bucket element."""
    root, sequence = BUCKET_HEADER.unpack_from(value)
    return BucketRoot(root, sequence, b"" if root else value[BUCKET_HEADER_SIZE:])


class View:
    """One committed state of the file."""

    __slots__ = (
        "_decoded_leaf",
        "_leaf_id",
        "_leaf_reads",
        "branches",
        "buckets",
        "buckets_read",
        "high_water",
        "mapping",
        "meta",
        "page_size",
        "path",
        "plain_leaves",
        "txid",
    )

    def __init__(self, path: str, meta: Meta, mapping: Mapping) -> None:
        self.path = path
        self.meta = meta
        self.mapping = mapping
        self.page_size = meta.page_size
        self.high_water = meta.high_water
        """The number of allocated pages. Every valid page ID is below it."""
        self.txid = meta.txid
        self.branches: dict[int, Branch] = {}
        """The cache of decoded branch pages, by page ID."""
        self.buckets: dict[bytes, BucketRoot] = {}
        # For pages already read: the length in pages of a leaf without buckets. Kept until the free pages are known.
        self.plain_leaves: array[int] | None = None
        self.buckets_read: set[bytes] = set()
        """The buckets that `leaf_runs` has read completely."""
        # The leaf that `get` has read last, and how often in a row.
        self._leaf_id = 0
        self._leaf_reads = 0
        # The bucket and the items of the last leaf that was read repeatedly.
        self._decoded_leaf: tuple[bytes, dict[bytes, bytes]] = (b"", {})

    def load_buckets(self) -> None:
        """Read the names and roots of the top-level buckets. Call this before any other method."""
        for page in self.leaves(self.meta.root):
            page_id = int.from_bytes(page[:8], "little")
            keys, values = decode_leaf(page)
            for key, value, flag in zip(keys, values, leaf_flags(page), strict=True):
                if flag != BUCKET_FLAG or len(value) < BUCKET_HEADER_SIZE:
                    raise self.broken(page_id, "a bucket", f"a value of {len(value)} bytes with flags {flag}")
                bucket = decode_bucket(value)
                inline = bucket.inline
                if bucket.root == 0 and (
                    len(inline) < HEADER_SIZE
                    or inline[FLAGS_AT] != LEAF
                    or HEADER_SIZE + ELEMENT_SIZE * (inline[COUNT_AT] | inline[COUNT_HIGH_AT] << 8) > len(inline)
                ):
                    raise self.broken(page_id, "an inline bucket to be a leaf", f"{inline[:HEADER_SIZE].hex()}")
                self.buckets[key] = bucket

    def broken(self, page_id: int, expected: str, found: str) -> CorruptDatabaseError:
        """The error for a broken page."""
        return CorruptDatabaseError(self.path, page_id, self.page_size, expected, found)

    # ---- pages

    def page(self, page_id: int) -> bytes:
        """A branch or leaf page, with its overflow.

        Raises: CorruptDatabaseError if it is outside the file, has another id or another type.
        """
        return self._with_overflow(page_id, self.first_page(page_id))

    def first_page(self, page_id: int) -> bytes:
        """Like `page`, with the same checks, but without copying the overflow."""
        size = self.page_size
        offset = page_id * size
        page = self.mapping[offset : offset + size]
        if page_id < 2 or page_id >= self.high_water:
            raise self.broken(page_id, f"a page from 2 to {self.high_water - 1}", f"a reference to page {page_id}")
        if len(page) < size:
            raise self.broken(page_id, "a whole page", "the end of a truncated file")
        header: tuple[int, int, int, int] = HEADER.unpack_from(page)
        stored_id, flags, count, overflow = header
        if stored_id != page_id or (flags != LEAF and flags != BRANCH):
            raise self.broken(page_id, f"branch or leaf page {page_id}", f"{type_name(flags)} page {stored_id}")
        if page_id + overflow >= self.high_water:
            raise self.broken(page_id, f"an end before page {self.high_water}", f"{overflow} overflow pages")
        if HEADER_SIZE + ELEMENT_SIZE * count > (overflow + 1) * size:
            raise self.broken(page_id, f"elements on {(overflow + 1) * size} bytes", f"a count of {count}")
        return page

    def _with_overflow(self, page_id: int, first: bytes) -> bytes:
        length = page_span(first)
        return first if length == 1 else self.mapping[page_id * self.page_size : (page_id + length) * self.page_size]

    def branch(self, page_id: int) -> Branch:
        """A decoded branch page; it is cached."""
        branch = self.branches.get(page_id)
        if branch is None:
            page = self.page(page_id)
            if page[FLAGS_AT] != BRANCH:
                raise self.broken(page_id, "a branch page", "a leaf page")
            branch = decode_branch(page)
            if not branch.pages:
                raise self.broken(page_id, "a branch page with children", "none")
            self.branches[page_id] = branch
        return branch

    def leaves(self, root: int) -> Iterator[bytes]:
        """The leaf pages of a tree, in key order."""
        stack = [root]
        left = self.high_water
        while stack:
            page_id = stack.pop()
            left -= 1
            if left < 0:
                raise self.broken(page_id, "every page once in a tree", "a page that leads back to itself")
            if page_id not in self.branches:
                page = self.page(page_id)
                if page[FLAGS_AT] == LEAF:
                    yield page
                    continue
            stack.extend(reversed(self.branch(page_id).pages))

    # ---- keys

    def bucket(self, name: bytes) -> BucketRoot:
        """The root of a bucket. Raises: BucketNotFoundError."""
        try:
            return self.buckets[name]
        except KeyError:
            raise BucketNotFoundError(self.path, name) from None

    def get(self, name: bytes, key: bytes) -> bytes | None:
        """The value of a key, or None."""
        decoded_name, items = self._decoded_leaf
        if key in items and name == decoded_name:
            return items[key]
        bucket = self.bucket(name)
        page_id = bucket.root
        if page_id == 0:
            return find_in_leaf(bucket.inline, key)
        branches = self.branches
        for _ in range(DEPTH_MAX):
            branch = branches.get(page_id)
            if branch is None:
                page = self.first_page(page_id)
                if page[FLAGS_AT] == LEAF:
                    if page_span(page) > 1:
                        return self._find_large(page_id, page, key)
                    if page_id == self._leaf_id:
                        self._note_repeated_read(name, page)
                    else:
                        self._leaf_id, self._leaf_reads = page_id, 1
                    return find_in_leaf(page, key)
                branch = self.branch(page_id)
            at = bisect_right(branch.keys, key) - 1
            page_id = branch.pages[at if at > 0 else 0]
        raise self._too_deep(page_id)

    def _note_repeated_read(self, name: bytes, leaf: bytes) -> None:
        """Decode a leaf at its second read in a row: a listing of keys that were written in order needs all of it."""
        self._leaf_reads += 1
        if self._leaf_reads == 2:
            keys, values = decode_leaf(leaf)
            self._decoded_leaf = name, dict(zip(keys, values, strict=True))

    def _find_large(self, page_id: int, first: bytes, key: bytes) -> bytes | None:
        """`find_in_leaf` for a leaf with overflow, without copying its other values."""
        count = first[COUNT_AT] | first[COUNT_HIGH_AT] << 8
        if count > LARGE_ITEMS_MAX or isinstance(self.mapping, FileReads):  # one read takes less time than several
            return find_in_leaf(self._with_overflow(page_id, first), key)
        base = page_id * self.page_size
        size = page_span(first) * self.page_size
        for index in range(count):
            element = HEADER_SIZE + ELEMENT_SIZE * index
            fields: tuple[int, int, int, int] = LEAF_ELEMENT.unpack_from(first, element)
            _, position, key_size, value_size = fields
            value_at = base + element + position + key_size
            if value_at + value_size > base + size:
                raise self.broken(page_id, f"items on {size} bytes", "some beyond them")
            if self.mapping[value_at - key_size : value_at] == key:
                return self.mapping[value_at : value_at + value_size]
        return None

    def prefetch(self, name: bytes, keys: list[bytes]) -> None:
        """In a file too large for the page cache, begin to read the leaves of these keys, all at the same time."""
        mapping = self.mapping
        bucket = self.buckets.get(name)
        if not isinstance(mapping, FileReads) or bucket is None or bucket.root == 0:
            return
        for key in keys:
            page_id = bucket.root
            for _ in range(DEPTH_MAX):
                branch = self.branches.get(page_id)
                if branch is None:
                    mapping.prefetch(page_id * self.page_size)
                    break
                page_id = branch.pages[max(bisect_right(branch.keys, key) - 1, 0)]

    def _too_deep(self, page_id: int) -> CorruptDatabaseError:
        return self.broken(page_id, f"a tree of at most {DEPTH_MAX} levels", "a page that leads back to itself")

    def scan(self, name: bytes, start: bytes, end: bytes | None, limit: int = 0) -> tuple[list[bytes], list[bytes]]:
        """Keys and values with `start` <= key < `end` (None: no end), at most `limit` of them (0: all)."""
        bucket = self.bucket(name)
        keys: list[bytes] = []
        values: list[bytes] = []
        if bucket.root == 0:
            collect_from_leaf(bucket.inline, start, end, keys, values)
        else:
            self._collect(bucket.root, start, end, limit, keys, values, 0)
        if limit and len(keys) > limit:
            del keys[limit:]
            del values[limit:]
        return keys, values

    def _collect(
        self,
        page_id: int,
        start: bytes,
        end: bytes | None,
        limit: int,
        keys: list[bytes],
        values: list[bytes],
        depth: int,
    ) -> None:
        """Append the items of a subtree that are in the range to `keys` and `values`; the last leaf may exceed
        `limit`.
        """
        if depth > DEPTH_MAX:
            raise self._too_deep(page_id)
        branch = self.branches.get(page_id)
        if branch is None:
            page = self.page(page_id)
            if page[FLAGS_AT] == LEAF:
                collect_from_leaf(page, start, end, keys, values)
                return
            branch = self.branch(page_id)
        children = branch.pages
        first = bisect_right(branch.keys, start) - 1
        if first < 0:
            first = 0
        last = len(children) if end is None else bisect_left(branch.keys, end)
        for at in range(first, last):
            self._collect(children[at], start, end, limit, keys, values, depth + 1)
            if limit and len(keys) >= limit:
                return

    def batches(self, name: bytes) -> Iterator[ItemBatch]:
        """All items of a bucket, leaf by leaf, undecoded. Raises: CorruptDatabaseError."""
        bucket = self.bucket(name)
        pages = self.leaves(bucket.root) if bucket.root else iter((bucket.inline,))
        for page in pages:
            yield self.batch(page)

    def batch(self, page: bytes) -> ItemBatch:
        """The items of a leaf, undecoded. Raises: CorruptDatabaseError."""
        start, key_sizes, value_sizes = packed_items(page)
        if start > 0:
            return page, start, key_sizes, value_sizes
        if start < 0:
            raise self.broken(int.from_bytes(page[:8], "little"), f"items on {len(page)} bytes", "some beyond them")
        return batch_of(*decode_leaf(page))

    def batches_between(
        self, name: bytes, start: bytes, end: bytes, page_bytes: int
    ) -> tuple[list[ItemBatch], bytes | None]:
        """The items with `start` <= key < `end`, and the start of the next piece: None at the end.

        A piece ends with the leaf that completes `page_bytes`. Raises: CorruptDatabaseError.
        """
        bucket = self.bucket(name)
        pages: list[bytes] = []
        left = page_bytes
        if bucket.root:
            left = self._leaves_between(bucket.root, start, end, left, pages, 0)
        else:
            pages.append(bucket.inline)
        batches: list[ItemBatch] = []
        following: bytes | None = None
        for page in pages:
            count = page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
            if not count:
                continue  # an inline bucket without items
            place, key_sizes, value_sizes = packed_items(page)
            if place < 0:
                raise self.broken(int.from_bytes(page[:8], "little"), f"items on {len(page)} bytes", "some beyond them")
            last = key_at(page, count - 1)
            if place > 0 and key_at(page, 0) >= start and last < end:
                batches.append((page, place, key_sizes, value_sizes))
            else:
                keys: list[bytes] = []
                values: list[bytes] = []
                collect_from_leaf(page, start, end, keys, values)
                batches.append(batch_of(keys, values))
            following = last + b"\0"
        has_more = left <= 0 and following is not None and following < end
        return batches, following if has_more else None

    def _leaves_between(
        self, page_id: int, start: bytes, end: bytes, left: int, leaves: list[bytes], depth: int
    ) -> int:
        """Add the leaves that may have the keys, until `left` bytes are read; returns the remaining number."""
        if depth > DEPTH_MAX:
            raise self._too_deep(page_id)
        branch = self.branches.get(page_id)
        if branch is None:
            page = self.page(page_id)
            if page[FLAGS_AT] == LEAF:
                count = page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
                # The last leaf of the previous piece does not count again.
                if not count or key_at(page, count - 1) < start:
                    return left
                leaves.append(page)
                return left - len(page)
            branch = self.branch(page_id)
        first = bisect_right(branch.keys, start) - 1
        if first < 0:
            first = 0
        for at in range(first, bisect_left(branch.keys, end)):
            left = self._leaves_between(branch.pages[at], start, end, left, leaves, depth + 1)
            if left <= 0:
                break
        return left


def batch_of(keys: list[bytes], values: list[bytes]) -> ItemBatch:
    """A batch of these items."""
    parts: list[bytes] = []
    for i in range(len(keys)):
        parts.append(keys[i])
        parts.append(values[i])
    return b"".join(parts), 0, tuple(map(len, keys)), tuple(map(len, values))


def find_in_leaf(page: bytes, key: bytes) -> bytes | None:
    """The value of a key on a leaf page, or None."""
    unpack = LEAF_ELEMENT.unpack_from
    high = page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
    if high == 0:
        return None
    _, position, key_size, value_size = unpack(page, HEADER_SIZE)
    at = HEADER_SIZE + position
    actual = page[at : at + key_size]
    if actual == key:
        at += key_size
        return page[at : at + value_size]
    low = 1
    middle = high >> 1
    if len(key) >= 17 and key_size >= 17:  # the size of a revision: 8 bytes main, "_", 8 bytes sub
        # Revisions on a leaf are mostly consecutive, by main or by sub: calculate the probable place.
        middle = int.from_bytes(key[:8], "big") - int.from_bytes(actual[:8], "big")
        if middle == 0:
            middle = int.from_bytes(key[9:17], "big") - int.from_bytes(actual[9:17], "big")
    if middle >= high:
        middle = high - 1
    if middle < low:
        middle = low
    while low < high:
        element = HEADER_SIZE + ELEMENT_SIZE * middle
        _, position, key_size, value_size = unpack(page, element)
        at = element + position
        actual = page[at : at + key_size]
        if actual == key:
            at += key_size
            return page[at : at + value_size]
        if actual < key:
            low = middle + 1
        else:
            high = middle
        middle = (low + high) >> 1
    return None


def collect_from_leaf(page: bytes, start: bytes, end: bytes | None, keys: list[bytes], values: list[bytes]) -> None:
    """Append the items of a leaf page with `start` <= key < `end`."""
    leaf_keys, leaf_values = decode_leaf(page)
    if not leaf_keys:
        return
    first = 0 if start <= leaf_keys[0] else bisect_left(leaf_keys, start)
    last = len(leaf_keys) if end is None or leaf_keys[-1] < end else bisect_left(leaf_keys, end)
    if first or last < len(leaf_keys):
        keys.extend(leaf_keys[first:last])
        values.extend(leaf_values[first:last])
    else:
        keys.extend(leaf_keys)
        values.extend(leaf_values)
