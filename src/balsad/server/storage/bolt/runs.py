"""Runs of consecutive leaf pages, which are read in one piece to speed up startup.

    branch -> 7 8 9 10 | 15 16 | 4      three runs: one copy out of the map and one pass over all headers for each

A file that was filled at once has long runs. Otherwise a run may be a single leaf.

Leaves with large values are not copied. Only their headers and element tables are read: see `LargeLeaves`.

    page      id u64, flags u16, count u16, overflow u32; then `count` elements; then the keys and values
    element   flags, distance from the element to its key, key size, value size: each u32

`leaf_runs` is the entry point. A `View` is one state of the file, and its `high_water` is its number of pages. A leaf
is *plain* if none of its items is a nested bucket. `view.plain_leaves` is an optional table with the length in pages of
each plain leaf that was read here, by page ID, and 0 elsewhere. With it, the search for free pages (reach.py) need not
read those leaves again.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Callable, Iterator
from itertools import accumulate, islice, repeat
from operator import add
from typing import Final

from balsad.server.env.file_reads import prefetch
from balsad.server.storage.bolt.page import (
    BRANCH,
    BUCKET_FLAG,
    COUNT_AT,
    COUNT_HIGH_AT,
    ELEMENT_SIZE,
    FLAGS_AT,
    HEADER,
    HEADER_SIZE,
    LEAF,
    packed_items,
    u32_table,
)
from balsad.server.storage.bolt.tree import LARGE_ITEMS_MAX, ItemBatch, View

RUN_PAGES_MAX: Final = 128
SPARSE_BYTES: Final = 32 << 10
"""Skipping this many bytes on the disk takes less time than reading them with the kernel's read-ahead."""
_FIRST_DATA_PAGE: Final = 2
"""Pages 0 and 1 are the meta pages."""
_TABLE_END_MAX: Final = HEADER_SIZE + ELEMENT_SIZE * LARGE_ITEMS_MAX
_headers: Final[dict[int, struct.Struct]] = {}


def _header_struct(page_size: int) -> struct.Struct:
    """A struct that unpacks a page's id, flags, count and overflow, and skips the rest of the page."""
    header = _headers.get(page_size)
    if header is None:
        header = _headers[page_size] = struct.Struct(f"<QHHI{page_size - HEADER_SIZE}x")
    return header


class LeafRun:
    """Consecutive leaves in `data`.

    `starts` has the offset of each item's key in `data`, if all keys have the requested size; otherwise it is empty.
    `value_sizes` has the size of each of those items' values.
    """

    __slots__ = ("_page_size", "_view", "data", "starts", "value_sizes")

    def __init__(self, view: View, data: bytes, page_size: int, starts: list[int]) -> None:
        self._view = view
        self._page_size = page_size
        self.data = data
        self.starts = starts
        self.value_sizes: list[int] = []

    def batches(self) -> Iterator[ItemBatch]:
        """The items, a leaf at a time. Raises: CorruptDatabaseError."""
        data = self.data
        for base in range(0, len(data), self._page_size):
            yield self._view.batch(data[base : base + self._page_size])


class LargeLeaves(LeafRun):
    """Leaves with few, large items, which the caller can read in part from `mapping`. `data` is empty.

    For each item, `offsets` has the position of its key in the file. The value follows the key.
    """

    __slots__ = ("key_sizes", "mapping", "offsets", "page_ids")

    def __init__(self, view: View) -> None:
        super().__init__(view, b"", view.page_size, [])
        self.mapping = view.mapping
        self.page_ids: list[int] = []
        self.offsets: list[int] = []
        self.key_sizes: list[int] = []

    def batches(self) -> Iterator[ItemBatch]:
        return map(self._view.batch, map(self._view.page, self.page_ids))

    def take(self, ids: list[int]) -> None:
        """Move leaves from the end of `ids` into this run, until a page is of another kind or damaged."""
        plain_leaves = self._view.plain_leaves
        end_page = min(self._view.high_water, len(self.mapping) // self._page_size)
        is_sparse = False
        while ids and (length := self._add(ids[-1], end_page)):
            page_id = ids.pop()
            self.page_ids.append(page_id)
            if plain_leaves is not None:
                plain_leaves[page_id] = length
            if not is_sparse and self.value_sizes[-1] >= SPARSE_BYTES:
                # The values are so large that read-ahead would be wasted, so request only the starts of the next pages.
                is_sparse = True
                for following in reversed(ids):
                    prefetch(self.mapping, following * self._page_size)

    def _add(self, page_id: int, end_page: int) -> int:
        """Add the items of a leaf; returns its length in pages, or 0 if it has to be read and checked whole."""
        if not _FIRST_DATA_PAGE <= page_id < end_page:
            return 0
        base = page_id * self._page_size
        head = self.mapping[base : base + _TABLE_END_MAX]
        header: tuple[int, int, int, int] = HEADER.unpack_from(head)
        stored_id, kind, count, overflow = header
        if stored_id != page_id or kind != LEAF or page_id + overflow >= end_page or not 0 < count <= LARGE_ITEMS_MAX:
            return 0
        # `table` has four numbers for each item: flags, distance to the key, key size, value size. `at` is the index of
        # an item's first number, so its element is `4 * at` bytes after the page's header. The first loop checks that
        # each key begins at `end`, where the previous item has ended. The second records the items.
        table: tuple[int, ...] = u32_table(4 * count).unpack_from(head, HEADER_SIZE)
        start = end = HEADER_SIZE + ELEMENT_SIZE * count
        for at in range(0, 4 * count, 4):
            flags, key_distance = table[at], table[at + 1]
            if flags or HEADER_SIZE + 4 * at + key_distance != end:
                return 0  # a bucket, or a hole between items
            end += table[at + 2] + table[at + 3]
        if end > (overflow + 1) * self._page_size:
            return 0
        offset = base + start
        for at in range(0, 4 * count, 4):
            key_size, value_size = table[at + 2], table[at + 3]
            self.offsets.append(offset)
            self.key_sizes.append(key_size)
            self.value_sizes.append(value_size)
            offset += key_size + value_size
            if value_size >= SPARSE_BYTES:
                prefetch(self.mapping, offset - ELEMENT_SIZE)  # the value's last bytes, and the next item
        return overflow + 1


def leaf_runs(view: View, name: bytes, key_size: int, read: Callable[[int, int], bytes]) -> Iterator[LeafRun]:
    """All leaves of a bucket in key order. `key_size` is the usual size of keys; with 0 there are no `starts`.

    `read(count, offset)` reads bytes of the file; unlike pages of the map they need not stay in memory.
    `view.plain_leaves`, if there is such a table, gets the length of each leaf without buckets.
    Raises: CorruptDatabaseError, and what `read` raises.
    """
    bucket = view.bucket(name)
    if not bucket.root:  # a small bucket has no pages: its only leaf is stored inline
        yield LeafRun(view, bucket.inline, len(bucket.inline), [])
        return
    page_size = view.page_size
    high_water = view.high_water
    plain_leaves = view.plain_leaves
    key_offsets = _Offsets(page_size, key_size)
    # Pages still to read, by levels of the tree, the next one last.
    levels = [[bucket.root]]
    # For each of these levels, whether a leaf was found on it. Only then are consecutive pages read together.
    are_leaves = [False]
    pages_left = high_water  # a sound tree has no more pages than the file, so this detects a cycle
    while levels:
        ids = levels[-1]
        if not ids:
            levels.pop()
            are_leaves.pop()
            continue
        # First try a run of ordinary leaves, then large leaves, and last a single page of any kind.
        page_id = ids.pop()
        count = 1
        if are_leaves[-1]:
            while count < RUN_PAGES_MAX and ids and ids[-1] == page_id + count:
                ids.pop()
                count += 1
        data = b""
        if page_id not in view.branches and page_id >= _FIRST_DATA_PAGE and page_id + count <= high_water:
            data = read(count * page_size, page_id * page_size)
        # Of the `count` pages that were requested, the first `length` are ordinary leaves.
        length = _leading_leaves(data, page_id, count, page_size)
        # Put back the pages after the run, the next one last. Without a run, `page_id` itself is handled below.
        ids.extend(range(page_id + count - 1, page_id + max(length, 1) - 1, -1))
        pages_left -= max(length, 1)
        if pages_left < 0:
            raise view.broken(page_id, "every page once in a tree", "a page that leads back to itself")
        if length:
            are_leaves[-1] = True
            data = data[: length * page_size]
            run = LeafRun(view, data, page_size, [])
            run.starts, run.value_sizes = key_offsets.find(data)
            if key_offsets.are_plain and plain_leaves is not None:
                plain_leaves[page_id : page_id + length] = array("I", [1]) * length
            yield run
            continue
        # The page is no ordinary leaf. Put it back, and try it as the first of some large leaves.
        ids.append(page_id)
        large = LargeLeaves(view)
        large.take(ids)
        if large.page_ids:
            are_leaves[-1] = True
            pages_left -= len(large.page_ids) - 1
            yield large
            continue
        # Read and check the page as a whole. A branch opens a new level with its children.
        page = view.page(ids.pop())
        if page[FLAGS_AT] == BRANCH:
            levels.append(view.branch(page_id).pages[::-1])
            are_leaves.append(False)
        else:
            are_leaves[-1] = True
            yield LeafRun(view, page, len(page), [])
    view.buckets_read.add(name)


def read_all_leaves(view: View, read: Callable[[int, int], bytes]) -> None:
    """Complete `view.plain_leaves` with the buckets that were not read yet. Raises: see `leaf_runs`."""
    for name in view.buckets:
        if name not in view.buckets_read:
            for _ in leaf_runs(view, name, 0, read):
                pass


def _leading_leaves(data: bytes, page_id: int, count: int, page_size: int) -> int:
    """The number of consecutive pages from `page_id` on that are leaves without overflow."""
    if len(data) != count * page_size or not data:
        return 0
    headers = list(_header_struct(page_size).iter_unpack(data))
    ids, flags, counts, overflows = zip(*headers, strict=True)
    # Usually all pages qualify, which is tested without a loop. Otherwise the loop finds the first that does not.
    if (
        ids == tuple(range(page_id, page_id + count))
        and flags.count(LEAF) == count
        and HEADER_SIZE + ELEMENT_SIZE * max(counts) <= page_size
        and not any(overflows)
    ):
        return count
    for at, (number, kind, items, overflow) in enumerate(headers):
        if number != page_id + at or kind != LEAF or overflow or HEADER_SIZE + ELEMENT_SIZE * items > page_size:
            return at
    return count


class _Offsets:
    """Finds the offsets of the keys in leaves.

    Leaves whose items have the same sizes have the same element table. So the last table is kept in `_table`, with
    the offsets of its keys within the page in `_places`, and the sizes of its values in `_value_sizes`.
    """

    __slots__ = ("_key_size", "_page_size", "_places", "_table", "_value_sizes", "are_plain")

    def __init__(self, page_size: int, key_size: int) -> None:
        self._page_size = page_size
        self._key_size = key_size
        self._table = b""
        self._places: list[int] = []
        self._value_sizes: list[int] = []
        # Whether all leaves in the last call of `find` were plain.
        self.are_plain = True

    def find(self, data: bytes) -> tuple[list[int], list[int]]:
        """The keys' offsets and the values' sizes; empty if a key has another size, or an item is not on its page."""
        self.are_plain = True
        if not self._key_size:
            self._find_buckets(data)
            return [], []
        starts: list[int] = []
        value_sizes: list[int] = []
        is_usual = True  # whether the offsets of all leaves so far are known
        for base in range(0, len(data), self._page_size):
            count = data[base + COUNT_AT] | data[base + COUNT_HIGH_AT] << 8
            table = data[base + HEADER_SIZE : base + HEADER_SIZE + ELEMENT_SIZE * count]
            if table != self._table:
                self._read(data[base : base + self._page_size], table, count)
            if not self._places:
                is_usual = False
            elif is_usual:
                starts += map(add, self._places, repeat(base))
                value_sizes += self._value_sizes
        return (starts, value_sizes) if is_usual else ([], [])

    def _find_buckets(self, data: bytes) -> None:
        """Clear `are_plain` if one of the leaves in `data` contains a bucket."""
        for base in range(0, len(data), self._page_size):
            first = base + HEADER_SIZE
            end = first + ELEMENT_SIZE * (data[base + COUNT_AT] | data[base + COUNT_HIGH_AT] << 8)
            if BUCKET_FLAG in data[first:end:ELEMENT_SIZE]:
                self.are_plain = False

    def _read(self, page: bytes, table: bytes, count: int) -> None:
        """Cache a leaf's element table, with the offsets of its keys and the sizes of its values.

        The cache stays empty unless the leaf is plain, its items follow each other without holes, and all its keys have
        the expected size.
        """
        self._table = b""
        self._places = []
        if not count or BUCKET_FLAG in table[::ELEMENT_SIZE]:
            self.are_plain = False
            return
        start, key_sizes, value_sizes = packed_items(page)  # `start` is 0 or less for holes or damage
        if start > 0 and key_sizes.count(self._key_size) == count:
            self._table = table
            places = accumulate(map(add, key_sizes, value_sizes), initial=start)
            self._places = list(islice(places, count))
            self._value_sizes = list(value_sizes)
