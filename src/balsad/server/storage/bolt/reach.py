"""Search of reachable pages, and so of the free ones in a file without a freelist, such as etcd's."""

from __future__ import annotations

from typing import Final

from balsad.server.storage.bolt.meta import NO_FREELIST
from balsad.server.storage.bolt.page import (
    BUCKET_FLAG,
    BUCKET_HEADER_SIZE,
    COUNT_AT,
    COUNT_HIGH_AT,
    ELEMENT_SIZE,
    FLAGS_AT,
    HEADER_SIZE,
    LEAF,
    decode_leaf,
    leaf_flags,
    may_hold_buckets,
)
from balsad.server.storage.bolt.tree import View, decode_bucket

_NO_OVERFLOW: Final = bytes(4)


def unreachable_pages(view: View) -> list[int]:
    """The pages below the high-water mark that the state does not use, ascending.

    Reads every page's header and the flags of every item, as that may be a bucket. Only leaves in `view.plain_leaves`
    are skipped. Other pages are read through the map, and so stay in memory.
    Raises: CorruptDatabaseError, also where a page is used twice.
    """
    mapping = view.mapping
    page_size = view.page_size
    high_water = view.high_water
    plain_leaves = view.plain_leaves
    used = bytearray(high_water)
    used[0:2] = b"\1\1"
    freelist = view.meta.freelist
    if freelist != NO_FREELIST:
        offset = freelist * page_size
        overflow = int.from_bytes(mapping[offset + 12 : offset + HEADER_SIZE], "little")
        if freelist + overflow >= high_water:
            raise view.broken(freelist, f"an end before page {high_water}", f"{overflow} overflow pages")
        used[freelist : freelist + overflow + 1] = b"\1" * (overflow + 1)
    stack = [view.meta.root]
    while stack:
        page_id = stack.pop()
        offset = page_id * page_size
        head = mapping[offset : offset + HEADER_SIZE]
        # Most pages are leaves without overflow or buckets, for which the header and the items' flags are enough.
        is_ordinary = (
            2 <= page_id < high_water
            and len(head) == HEADER_SIZE
            and int.from_bytes(head[:8], "little") == page_id
            and head[FLAGS_AT] == LEAF
            and head[9] == 0
            and head[12:16] == _NO_OVERFLOW
            and not used[page_id]
        )
        if is_ordinary:
            elements = offset + HEADER_SIZE
            end = elements + ELEMENT_SIZE * (head[COUNT_AT] | head[COUNT_HIGH_AT] << 8)
            if end <= offset + page_size and BUCKET_FLAG not in mapping[elements:end:ELEMENT_SIZE]:
                used[page_id] = 1
                continue
        page = view.page(page_id)
        length = len(page) // page_size
        if used[page_id]:
            # It may be part of a loop, which would never end.
            raise view.broken(page_id, "pages that are used once", "a second reference")
        used[page_id : page_id + length] = b"\1" * length
        if page[FLAGS_AT] != LEAF:
            children = view.branch(page_id).pages
            if plain_leaves is None:
                stack.extend(children)
                continue
            for child in children:
                length = plain_leaves[child] if 2 <= child < high_water and not used[child] else 0
                if length == 1:
                    used[child] = 1
                elif length:
                    used[child : child + length] = b"\1" * length
                else:
                    stack.append(child)
            continue
        if not may_hold_buckets(page):
            continue
        for value, flag in zip(decode_leaf(page)[1], leaf_flags(page), strict=True):
            if flag == BUCKET_FLAG:
                if len(value) < BUCKET_HEADER_SIZE:
                    raise view.broken(page_id, "a bucket", f"a value of {len(value)} bytes")
                root = decode_bucket(value).root
                if root:
                    stack.append(root)
    return _unused_pages(used)


def _unused_pages(used: bytearray) -> list[int]:
    """The positions of the zeros in `used`, which has one byte for each page."""
    free: list[int] = []
    page_id = used.find(b"\0")
    while page_id >= 0:
        end = used.find(b"\1", page_id)
        if end < 0:
            end = len(used)
        free.extend(range(page_id, end))
        page_id = used.find(b"\0", end)
    return free
