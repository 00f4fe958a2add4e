"""Runs of consecutive leaf pages, which are read in one piece to speed up startup.

    branch -> 7 8 9 10 | 15 16 | 4      three runs: one copy out of the map and one pass over all headers for each

A file that was filled at once has long runs. Otherwise a run may be a single leaf.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from itertools import accumulate, islice, pairwise, repeat
from operator import add
from typing import Final

from balsad.server.storage.bolt.page import (
    BRANCH,
    BUCKET_FLAG,
    ELEMENT_SIZE,
    HEADER,
    HEADER_SIZE,
    LEAF,
    may_hold_buckets,
    packed_items,
)
from balsad.server.storage.bolt.tree import Stretch, View

RUN_PAGES_MAX: Final = 128
_LARGE_LEAF_PAGES_MAX: Final = 16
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
    """

    __slots__ = ("_page_size", "_view", "data", "starts")

    def __init__(self, view: View, data: bytes, page_size: int, starts: list[int]) -> None:
        self._view = view
        self._page_size = page_size
        self.data = data
        self.starts = starts

    def stretches(self) -> Iterator[Stretch]:
        """The items, a leaf at a time. Raises: CorruptDatabaseError."""
        data = self.data
        for base in range(0, len(data), self._page_size):
            yield self._view.stretch(data[base : base + self._page_size])


def leaf_runs(view: View, name: bytes, key_size: int, read: Callable[[int, int], bytes]) -> Iterator[LeafRun]:
    """All leaves of a bucket in key order. `key_size` is the usual size of keys; with 0 there are no `starts`.

    `read(count, offset)` reads bytes of the file; unlike pages of the map they need not stay in memory.
    `view.plain_leaves`, if there is such a table, gets the length of each leaf without buckets.
    Raises: CorruptDatabaseError, and what `read` raises.
    """
    bucket = view.bucket(name)
    if not bucket.root:
        yield LeafRun(view, bucket.inline, len(bucket.inline), [])
        return
    page_size = view.page_size
    high_water = view.high_water
    plain_leaves = view.plain_leaves
    places = _Offsets(page_size, key_size)
    # Pages still to read, by levels of the tree, the next one last.
    levels = [[bucket.root]]
    are_leaves = [False]
    left = high_water
    while levels:
        ids = levels[-1]
        if not ids:
            levels.pop()
            are_leaves.pop()
            continue
        page_id = ids.pop()
        count = 1
        if are_leaves[-1]:
            while count < RUN_PAGES_MAX and ids and ids[-1] == page_id + count:
                ids.pop()
                count += 1
        data = b""
        if page_id not in view.branches and page_id >= 2 and page_id + count <= high_water:
            data = read(count * page_size, page_id * page_size)
        length = _leading_leaves(data, page_id, count, page_size)
        # The other pages come later.
        ids.extend(range(page_id + count - 1, page_id + max(length, 1) - 1, -1))
        left -= max(length, 1)
        if left < 0:
            raise view.broken(page_id, "every page once in a tree", "a page that leads back to itself")
        if length:
            are_leaves[-1] = True
            data = data[: length * page_size]
            starts = places.find(data)
            if places.are_plain and plain_leaves is not None:
                plain_leaves[page_id : page_id + length] = b"\1" * length
            yield LeafRun(view, data, page_size, starts)
            continue
        page = view.page(page_id)
        if page[8] == BRANCH:
            levels.append(view.branch(page_id).pages[::-1])
            are_leaves.append(False)
        else:
            are_leaves[-1] = True
            following = _following_leaves(view, ids, read) if len(page) > page_size else []
            left -= len(following)
            for leaf in [page, *following]:
                if plain_leaves is not None and len(leaf) < 256 * page_size and not may_hold_buckets(leaf):
                    plain_leaves[int.from_bytes(leaf[:8], "little")] = len(leaf) // page_size
                yield LeafRun(view, leaf, len(leaf), [])
    view.buckets_read.add(name)


def _following_leaves(view: View, ids: list[int], read: Callable[[int, int], bytes]) -> list[bytes]:
    """Take from the end of `ids` the leaves of several pages that lie close together, and read them in one piece."""
    starts = ids[-1:]
    for page_id in ids[-2:-RUN_PAGES_MAX:-1]:
        if not starts[-1] + 1 < page_id <= min(starts[-1] + _LARGE_LEAF_PAGES_MAX, view.high_water):
            break
        starts.append(page_id)
    leaves: list[bytes] = []
    if len(starts) < 2 or starts[0] < 2:
        return leaves
    page_size = view.page_size
    size = (starts[-1] - starts[0]) * page_size
    data = read(size, starts[0] * page_size)
    if len(data) < size:
        return leaves
    for page_id, following in pairwise(starts):
        base = (page_id - starts[0]) * page_size
        number, kind, items, overflow = HEADER.unpack_from(data, base)
        size = (overflow + 1) * page_size
        if number != page_id or kind != LEAF or page_id + overflow >= following:
            break
        if HEADER_SIZE + ELEMENT_SIZE * items > size:
            break
        leaves.append(data[base : base + size])
        ids.pop()
    return leaves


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
    """Places of the items of leaves. Leaves with items of the same sizes have the same table, which is cached."""

    __slots__ = ("_key_size", "_page_size", "_places", "_table", "are_plain")

    def __init__(self, page_size: int, key_size: int) -> None:
        self._page_size = page_size
        self._key_size = key_size
        self._table = b""
        self._places: list[int] = []
        # Whether the last leaves have no bucket.
        self.are_plain = True

    def find(self, data: bytes) -> list[int]:
        """The offset of each key; empty if one has another size, or an item is not on its page."""
        self.are_plain = True
        if not self._key_size:
            self._find_buckets(data)
            return []
        starts: list[int] = []
        is_usual = True
        for base in range(0, len(data), self._page_size):
            count = data[base + 10] | data[base + 11] << 8
            table = data[base + HEADER_SIZE : base + HEADER_SIZE + ELEMENT_SIZE * count]
            if table != self._table:
                self._read(data[base : base + self._page_size], table, count)
            if not self._places:
                is_usual = False
            elif is_usual:
                starts += map(add, self._places, repeat(base))
        return starts if is_usual else []

    def _find_buckets(self, data: bytes) -> None:
        for base in range(0, len(data), self._page_size):
            first = base + HEADER_SIZE
            end = first + ELEMENT_SIZE * (data[base + 10] | data[base + 11] << 8)
            if BUCKET_FLAG in data[first:end:ELEMENT_SIZE]:
                self.are_plain = False

    def _read(self, page: bytes, table: bytes, count: int) -> None:
        """Cache a leaf's table with its places; not for a leaf with buckets."""
        self._table = b""
        self._places = []
        if not count or BUCKET_FLAG in table[::ELEMENT_SIZE]:
            self.are_plain = False
            return
        start, key_sizes, value_sizes = packed_items(page)
        if start > 0 and key_sizes.count(self._key_size) == count:
            self._table = table
            places = accumulate(map(add, key_sizes, value_sizes), initial=start)
            self._places = list(islice(places, count))
