"""Bulk writer of a whole database, for defragmentation: it gets leaves of another one, and writes densely filled pages.

Full leaves are copied with a new page id; items of others are packed into new leaves.

    begin_bucket --> add_leaf ... --> end_bucket until it is True --> begin_bucket ... --> finish
                         write_out now and then, and at the end

Each tree is built from the bottom up: first its leaves, then one level of branches after another, up to the root.
"""

from __future__ import annotations

from typing import Final

from balsad.server.env.protocols import Disk
from balsad.server.storage.bolt.db import write_all
from balsad.server.storage.bolt.meta import NO_FREELIST, Meta, encode_meta
from balsad.server.storage.bolt.page import (
    BUCKET_FLAG,
    BUCKET_HEADER,
    COUNT_AT,
    COUNT_HIGH_AT,
    ELEMENT_SIZE,
    HEADER_SIZE,
    U64,
    branch_size,
    decode_leaf,
    encode_branch,
    encode_leaf,
    key_at,
    leaf_size,
    used_size,
)

_FILL: Final = 0.9
_WRITE_BYTES: Final = 1 << 20
_ALL: Final = 1 << 60
"""As a limit of branches: none."""


class BulkWriter:
    """Writes pages to an empty file. Only `write_out` takes long, and may run in any thread.

    Does not sync.
    """

    __slots__ = (
        "_at",
        "_disk",
        "_fd",
        "_first_keys",
        "_keys",
        "_metas",
        "_name",
        "_names",
        "_next",
        "_page_size",
        "_pages",
        "_path",
        "_sequence",
        "_size",
        "_threshold",
        "_unwritten",
        "_up_keys",
        "_up_pages",
        "_values",
        "_wasted",
        "_written",
        "buffered",
    )

    def __init__(self, disk: Disk, path: str, fd: int, page_size: int) -> None:
        self._disk = disk
        self._path = path
        self._fd = fd
        self._page_size = page_size
        self._threshold = int(page_size * _FILL)
        """The bytes up to which a new page is filled."""
        self._unwritten: list[bytes] = []
        self._written = 2  # pages that are in the file; the metas come last
        self._next = 2
        """The ID of the next page. Pages 0 and 1 are the meta pages."""
        self._metas: list[bytes] = []
        self._names: dict[bytes, bytes] = {}
        """The finished buckets: for each name, its value in the root bucket."""
        self.buffered = 0
        """Bytes that wait for `write_out`."""
        # The bucket that is being written.
        self._name = b""
        self._sequence = 0
        # Its items that are on no page yet, and the size of a leaf that holds them.
        self._keys: list[bytes] = []
        self._values: list[bytes] = []
        self._size = HEADER_SIZE
        # The first keys and the IDs of the pages of one level of its tree. The first `_at` pages have a parent.
        self._first_keys: list[bytes] = []
        self._pages: list[int] = []
        self._at = 0
        self._wasted = 0
        """The unused bytes that `_may_waste` has allowed in the whole file."""
        # The first keys and the IDs of those parents, which form the next level.
        self._up_keys: list[bytes] = []
        self._up_pages: list[int] = []

    def _append(self, page: bytes) -> int:
        """Add a page; returns its id."""
        page_id = self._next
        self._unwritten.append(page)
        self.buffered += len(page)
        self._next += len(page) // self._page_size
        return page_id

    def write_out(self) -> None:
        """Write the buffered pages; no other call may run meanwhile. Raises: StorageError."""
        pages, self._unwritten = self._unwritten, []
        start = size = 0
        for at in range(len(pages)):
            size += len(pages[at])
            if size >= _WRITE_BYTES or at == len(pages) - 1:
                write_all(self._disk, self._path, self._fd, pages[start : at + 1], self._written * self._page_size)
                self._written += size // self._page_size
                start = at + 1
                size = 0
        self.buffered = 0
        if self._metas:
            write_all(self._disk, self._path, self._fd, self._metas, 0)

    def begin_bucket(self, name: bytes, sequence: int) -> None:
        self._name = name
        self._sequence = sequence
        self._first_keys = []
        self._pages = []

    def add_leaf(self, page: bytes) -> None:
        """Add the items of a leaf, which come after all items added before."""
        count = page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
        if not count:
            return
        if self._is_full(page, count) and (not self._keys or self._may_waste(self._threshold - self._size)):
            if self._keys:
                self._put_leaf()
            # Copy the full leaf. Only its first 8 bytes, the page ID, change.
            self._first_keys.append(key_at(page, 0))
            self._pages.append(self._append(U64.pack(self._next) + page[8:]))
            return
        keys, values = decode_leaf(page)
        for i in range(count):
            key = keys[i]
            value = values[i]
            item = len(key) + len(value) + ELEMENT_SIZE
            if self._size + item > self._threshold and len(self._keys) >= 2:
                self._put_leaf()
            self._keys.append(key)
            self._values.append(value)
            self._size += item

    def _is_full(self, page: bytes, count: int) -> bool:
        """Whether a leaf has no space for another item of average size."""
        if len(page) == self._page_size:
            size = used_size(page)
            return size + (size - HEADER_SIZE) // count > self._threshold
        return len(page) > self._page_size  # an inline one is shorter

    def _may_waste(self, size: int) -> bool:
        """Whether the buffered items may get a partly filled leaf, so that following full leaves can be copied."""
        # At most a twentieth of the file is wasted in this way.
        if self._wasted + size > self._next * self._page_size // 20:
            return False
        self._wasted += max(0, size)
        return True

    def _put_leaf(self) -> None:
        """Make a leaf of the items that are on no page yet."""
        self._first_keys.append(self._keys[0])
        self._pages.append(self._append(encode_leaf(self._next, self._keys, self._values, 0, self._page_size)))
        self._keys = []
        self._values = []
        self._size = HEADER_SIZE

    def end_bucket(self, limit: int) -> bool:
        """Write up to `limit` branches for the bucket's leaves; returns whether it has a root now."""
        if not self._pages and self._size <= self._page_size // 4:
            # A small bucket is stored inline: its only leaf is part of its value in the root bucket.
            inline = encode_leaf(0, self._keys, self._values, 0, 0)
            self._names[self._name] = BUCKET_HEADER.pack(0, self._sequence) + inline
            self._keys = []
            self._values = []
            self._size = HEADER_SIZE
            return True
        if self._keys:
            self._put_leaf()
        if not self._put_branches(limit):
            return False
        self._names[self._name] = BUCKET_HEADER.pack(self._pages[0], self._sequence)
        return True

    def _put_branches(self, limit: int) -> bool:
        """Write up to `limit` branches for the present pages; returns whether only the root is left."""
        for _ in range(limit):
            if self._at == len(self._pages):
                # Every page of this level has a parent, so continue one level higher.
                self._first_keys, self._up_keys = self._up_keys, []
                self._pages, self._up_pages = self._up_pages, []
                self._at = 0
            keys = self._first_keys
            count = len(keys)
            if count == 1:
                return True
            start = self._at
            end = start + 2
            size = branch_size(keys[start:end])
            while end < count and size + len(keys[end]) + ELEMENT_SIZE <= self._threshold:
                size += len(keys[end]) + ELEMENT_SIZE
                end += 1
            if count - end == 1:  # a branch needs two children
                end = end - 1 if end - start > 2 else count
            page = encode_branch(self._next, keys[start:end], self._pages[start:end], self._page_size)
            self._up_keys.append(keys[start])
            self._up_pages.append(self._append(page))
            self._at = end
        return False

    def finish(self) -> None:
        """Make the root bucket and both meta pages, for the last `write_out`."""
        names = sorted(self._names)
        values = [self._names[name] for name in names]
        self._first_keys = []
        self._pages = []
        start = 0
        while start < len(names) or not self._pages:
            end = start
            # A leaf takes at least two buckets, and then as many as fit.
            while end < len(names) and (
                end - start < 2 or leaf_size(names[start : end + 1], values[start : end + 1]) <= self._page_size
            ):
                end += 1
            page = encode_leaf(self._next, names[start:end], values[start:end], BUCKET_FLAG, self._page_size)
            self._first_keys.append(names[start] if names else b"")
            self._pages.append(self._append(page))
            start = end
        self._at = 0
        self._put_branches(_ALL)
        meta = Meta(
            page_size=self._page_size,
            root=self._pages[0],
            sequence=0,
            freelist=NO_FREELIST,
            high_water=self._next,
            txid=1,
        )
        self._metas = [encode_meta(0, meta, 0), encode_meta(1, meta, 1)]
