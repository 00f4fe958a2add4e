"""Consistency check of a state: every page is used once or free, keys are in order, branches fit their children.

Findings have bbolt's text if its own check has one. The check relies on nothing that normal reading assumes; an
unreadable page is also a finding.
"""

from __future__ import annotations

from operator import ge

from balsad.server.storage.bolt.errors import CorruptDatabaseError
from balsad.server.storage.bolt.freelist import Freelist, read_freelist_page
from balsad.server.storage.bolt.meta import NO_FREELIST
from balsad.server.storage.bolt.page import (
    BRANCH_ELEMENT,
    BUCKET_FLAG,
    BUCKET_HEADER_SIZE,
    COUNT_AT,
    COUNT_HIGH_AT,
    ELEMENT_SIZE,
    FLAGS_AT,
    HEADER_SIZE,
    LEAF,
    LEAF_ELEMENT,
    u32_table,
)
from balsad.server.storage.bolt.tree import View, decode_bucket


class _Checker:
    """Walks the trees of a view, and collects `problems`. `reachable` has one flag for each page.

    In its methods, `is_root` means the root page of a bucket, which may be empty. For `strict`, see `check`.
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.problems: list[str] = []
        self.reachable = bytearray(view.high_water)
        self.reachable[0:2] = b"\1\1"

    def use(self, page_id: int, length: int) -> None:
        """Mark `length` pages from `page_id` on as reachable."""
        if page_id + length > len(self.reachable):
            self.problems.append(f"page {page_id + length - 1}: out of bounds: {len(self.reachable)}")
        for used in range(page_id, min(page_id + length, len(self.reachable))):
            if self.reachable[used]:
                self.problems.append(f"page {used}: multiple references")
            else:
                self.reachable[used] = 1

    def tree(self, page_id: int, low: bytes | None, high: bytes | None, *, is_root: bool, strict: bool) -> bytes | None:
        """Check a subtree, whose keys must be `low` <= key < `high`; returns its first key."""
        try:
            page = self.view.page(page_id)
        except CorruptDatabaseError as error:
            self.problems.append(error.reason)
            return None
        if self.reachable[page_id]:
            # Not read again: it may be part of a loop.
            self.problems.append(f"page {page_id}: multiple references")
            return low
        self.use(page_id, len(page) // self.view.page_size)
        if page[FLAGS_AT] == LEAF:
            return self.leaf(page_id, page, low, high, is_root=is_root, strict=strict)
        keys, children = self.branch_elements(page_id, page)
        if strict and len(children) < 2:
            self.problems.append(f"page {page_id}: a branch with {len(children)} children")
        self.order(page_id, keys, low, high)
        for at, child in enumerate(children):
            after = keys[at + 1] if at + 1 < len(keys) else high
            first = self.tree(child, keys[at], after, is_root=False, strict=strict)
            if strict and first != keys[at]:
                self.problems.append(
                    f"page {page_id}: key {keys[at].hex()} for page {child}, whose first key is "
                    f"{'none' if first is None else first.hex()}"
                )
        return keys[0] if keys else None

    def branch_elements(self, page_id: int, page: bytes) -> tuple[list[bytes], list[int]]:
        """Return the keys and the child page IDs of a branch, up to its first damaged element."""
        keys: list[bytes] = []
        children: list[int] = []
        for at in range(page[COUNT_AT] | page[COUNT_HIGH_AT] << 8):
            element = HEADER_SIZE + ELEMENT_SIZE * at
            if element + ELEMENT_SIZE > len(page):
                self.problems.append(f"page {page_id}: more elements than fit")
                break
            position, key_size, child = BRANCH_ELEMENT.unpack_from(page, element)
            if element + position + key_size > len(page):
                self.problems.append(f"page {page_id}: element {at} ends outside the page")
                break
            keys.append(page[element + position : element + position + key_size])
            children.append(child)
        return keys, children

    def leaf(
        self, page_id: int, page: bytes, low: bytes | None, high: bytes | None, *, is_root: bool, strict: bool
    ) -> bytes | None:
        """Check a leaf and the buckets in it; returns its first key."""
        keys = _valid_leaf_keys(page)
        # The elements are checked one by one only if the fast check has not accepted the page.
        unchecked_count = 0 if keys else page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
        for at in range(unchecked_count):
            element = HEADER_SIZE + ELEMENT_SIZE * at
            if element + ELEMENT_SIZE > len(page):
                self.problems.append(f"page {page_id}: more elements than fit")
                break
            flags, position, key_size, value_size = LEAF_ELEMENT.unpack_from(page, element)
            key_at = element + position
            value_at = key_at + key_size
            if value_at + value_size > len(page):
                self.problems.append(f"page {page_id}: element {at} ends outside the page")
                break
            keys.append(page[key_at:value_at])
            if flags == BUCKET_FLAG:
                self.bucket(page_id, page[value_at : value_at + value_size], strict=strict)
            elif flags:
                self.problems.append(f"page {page_id}: element {at} has flags {flags:#x}")
        if not keys and not is_root and strict:
            self.problems.append(f"page {page_id}: an empty leaf below a branch")
        self.order(page_id, keys, low, high)
        return keys[0] if keys else None

    def bucket(self, page_id: int, value: bytes, *, strict: bool) -> None:
        """Check the bucket that a leaf's value describes: its tree, or its inline leaf."""
        if len(value) < BUCKET_HEADER_SIZE:
            self.problems.append(f"page {page_id}: a bucket of {len(value)} bytes")
            return
        bucket = decode_bucket(value)
        if bucket.root:
            self.tree(bucket.root, None, None, is_root=True, strict=strict)
        elif len(bucket.inline) < HEADER_SIZE or bucket.inline[FLAGS_AT] != LEAF:
            self.problems.append(f"page {page_id}: an inline bucket that is no leaf")
        else:
            self.leaf(page_id, bucket.inline, None, None, is_root=True, strict=strict)

    def order(self, page_id: int, keys: list[bytes], low: bytes | None, high: bytes | None) -> None:
        """Check that the keys ascend, are not empty, and are within `low` <= key < `high`."""
        in_order = not any(map(ge, keys, keys[1:]))
        if not in_order:
            for at in range(1, len(keys)):
                if keys[at - 1] >= keys[at]:
                    self.problems.append(f"page {page_id}: key {keys[at].hex()} after {keys[at - 1].hex()}")
        if keys and low is not None and keys[0] < low:
            self.problems.append(f"page {page_id}: key {keys[0].hex()} before its branch's {low.hex()}")
        if keys and high is not None and keys[-1] >= high:
            self.problems.append(f"page {page_id}: key {keys[-1].hex()} not before the next branch's {high.hex()}")
        if b"" in keys:
            self.problems.append(f"page {page_id}: an empty key")

    def freed(self, spans: list[tuple[int, int]], *, all_must_be: bool) -> None:
        """Check the free pages: none twice, none reachable; with `all_must_be` every other page is reachable."""
        free = bytearray(len(self.reachable))
        for start, length in spans:
            for page_id in range(start, start + length):
                if page_id >= len(free):
                    continue  # allocated and given back by a commit that is still being built
                if free[page_id]:
                    self.problems.append(f"page {page_id}: already freed")
                free[page_id] = 1
                if self.reachable[page_id]:
                    self.problems.append(f"page {page_id}: reachable freed")
        if all_must_be:
            for page_id in range(len(free)):
                if not free[page_id] and not self.reachable[page_id]:
                    self.problems.append(f"page {page_id}: unreachable unfreed")


def _valid_leaf_keys(page: bytes) -> list[bytes]:
    """The keys of a leaf without errors or buckets; empty for any other, which needs the detailed check."""
    count = page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
    size = len(page)
    if HEADER_SIZE + ELEMENT_SIZE * count > size:
        return []
    # Each element has four numbers: flags, position, key size and value size.
    table = u32_table(4 * count).unpack_from(page, HEADER_SIZE)
    if any(table[0::4]):
        return []
    keys: list[bytes] = []
    element = HEADER_SIZE
    for i in range(1, 4 * count, 4):
        key_at = element + table[i]
        value_at = key_at + table[i + 1]
        if value_at + table[i + 2] > size:
            return []
        keys.append(page[key_at:value_at])
        element += ELEMENT_SIZE
    return keys


def check(view: View, freelist: Freelist | None = None, *, strict: bool = False) -> list[str]:
    """The errors in a state, as texts; empty if there are none.

    `freelist` is that of an open database between commits; without it only a stored one is checked.
    `strict` adds rules that this writer and bbolt's follow, but readers do not need: branches have two or more
    children, each with exactly its first key, and there are no empty leaves.
    """
    checker = _Checker(view)
    stored: list[int] | None = None
    freelist_page = view.meta.freelist
    if freelist_page != NO_FREELIST:
        offset = freelist_page * view.page_size
        header = view.mapping[offset : offset + HEADER_SIZE]
        # These bytes of the header count the overflow pages that follow the first one.
        length = int.from_bytes(header[12:16], "little") + 1
        checker.use(freelist_page, length)
        page = view.mapping[offset : offset + length * view.page_size]
        try:
            stored = read_freelist_page(view.path, freelist_page, page, view.page_size, view.high_water)
        except CorruptDatabaseError as error:
            checker.problems.append(error.reason)
    checker.tree(view.meta.root, None, None, is_root=True, strict=strict)
    if freelist is not None:
        spans = freelist.spans()
        if sum(length for _, length in spans) != freelist.free_count:
            checker.problems.append(f"{freelist.free_count} free pages counted, other than {spans} hold")
        for freed in freelist.pending:
            spans.extend(freed.spans)
        checker.freed(spans, all_must_be=True)
    elif stored is not None:
        checker.freed([(page_id, 1) for page_id in stored], all_must_be=True)
    return checker.problems
