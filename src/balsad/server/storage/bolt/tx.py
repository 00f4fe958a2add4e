"""Write transaction: makes new pages from sorted batches of puts and deletes.

A batch is applied from the root down, one visit to each touched page, and rebuilds what it touched from the leaves up:

    _apply(branch) --> for each touched child: _apply(child)    --> a Run: the new pages that replace the child
                       between them: the untouched children     --> a Run of what was there
                       all joined, packed into branch pages     --> a Run, one level up

A Run is a row of subtrees of equal height. After deletes a Run may be lower than its place, as a branch must have at
least two children. Then runs of different heights are joined by adding the lower one to the edge of the higher one:

    join(level 1: [A B C], level 0: [x])  -->  level 1: [A B C'] where C' = the children of C and x

Pages of the previous state are never overwritten: replaced ones are only recorded. A page that is made and replaced in
the same transaction is free again at once.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import Final

from balsad.server.storage.bolt.freelist import Freelist
from balsad.server.storage.bolt.meta import NO_FREELIST, Meta, encode_meta
from balsad.server.storage.bolt.page import (
    BUCKET_FLAG,
    BUCKET_HEADER,
    COUNT_AT,
    COUNT_HIGH_AT,
    ELEMENT_SIZE,
    FLAGS_AT,
    HEADER_SIZE,
    LEAF,
    Branch,
    branch_size,
    decode_leaf,
    encode_branch,
    encode_leaf,
    key_at,
    leaf_flags,
    leaf_size,
    page_span,
    pages_for,
    used_size,
)
from balsad.server.storage.bolt.tree import BucketRoot, View

FILL_APPEND: Final = 0.9
"""Fill of a split page if keys only grow, as etcd sets it for the `key` bucket."""
FILL_DEFAULT: Final = 0.5
KEYS_PER_PAGE_MIN: Final = 2
"""bbolt does not split a page with fewer than twice as many keys, so that large values share overflow pages."""
_LARGE_PAGES: Final = 8
"""A leaf of this many pages is split after any key: copying it takes long, and a split wastes little."""
_BUFFERS_PER_WRITE_MAX: Final = 1000
"""pwritev accepts at most 1024."""


class Run:
    """A row of subtrees of height `level` (0: leaves), with their first keys and pages."""

    __slots__ = ("keys", "level", "pages", "shrunk")

    def __init__(self, level: int, keys: list[bytes], pages: list[int]) -> None:
        self.level = level
        self.keys = keys
        self.pages = pages
        self.shrunk = False  # whether deletes have left a single, nearly empty page


class WriteTx:
    """Builds the pages of the transaction after `view`. There is one at a time, and only it changes the freelist.

    The caller uses `update` and then `settle` for each changed bucket, then `seal`, then `encode` until that returns
    True. `Database.write` takes the result from `writes` and `meta_page`.
    """

    __slots__ = (
        "_fill",
        "_freelist",
        "_leaf_flags",
        "_merge_below",
        "_to_encode",
        "branches",
        "buckets",
        "freed",
        "high_water",
        "leaves",
        "meta",
        "page_size",
        "txid",
        "view",
    )

    def __init__(self, view: View, freelist: Freelist) -> None:
        self.view = view
        self.page_size = view.page_size
        self.txid = view.txid + 1
        self.high_water = view.high_water
        self.buckets: dict[bytes, BucketRoot] = dict(view.buckets)
        self.leaves: dict[int, bytes] = {}  # new pages, encoded
        self.branches: dict[int, Branch] = {}  # new branch pages, decoded; `encode` puts them among the leaves
        self.freed: list[tuple[int, int]] = []  # spans of the view that the new state does not use
        self.meta = view.meta
        self._freelist = freelist
        self._fill = FILL_DEFAULT
        """The fraction of a page that a split fills, for the bucket that is being changed."""
        self._leaf_flags = 0
        """The flags of new leaf elements. They are BUCKET_FLAG once `seal` builds the root bucket."""
        self._merge_below = view.page_size // 4
        """A page that has shrunk below this many bytes is merged with a neighbour, if they fit."""
        self._to_encode: list[int] = []

    # ---- pages

    def _allocate(self, count: int) -> int:
        """Return the first of `count` consecutive pages, from the freelist or else from the end of the file."""
        start = self._freelist.take(count)
        if start == 0:
            start = self.high_water
            self.high_water += count
        self._freelist.allocated(start)
        return start

    def _free(self, page_id: int) -> None:
        """Free a page of the view or of this transaction."""
        new = self.leaves.pop(page_id, None)
        if new is not None:
            self._freelist.add(page_id, len(new) // self.page_size)
            return
        branch = self.branches.pop(page_id, None)
        if branch is not None:
            self._freelist.add(page_id, pages_for(branch_size(branch.keys), self.page_size))
            return
        self.freed.append((page_id, page_span(self.view.first_page(page_id))))

    def _page(self, page_id: int) -> bytes:
        new = self.leaves.get(page_id)
        return new if new is not None else self.view.page(page_id)

    def _branch(self, page_id: int) -> Branch:
        new = self.branches.get(page_id)
        return new if new is not None else self.view.branch(page_id)

    def _is_branch(self, page_id: int) -> bool:
        if page_id in self.branches:
            return True
        if page_id in self.leaves:
            return False
        return page_id in self.view.branches or self.view.first_page(page_id)[FLAGS_AT] != LEAF

    def _level(self, page_id: int) -> int:
        """Return the height of the subtree at this page; 0 for a leaf."""
        level = 0
        while self._is_branch(page_id):
            page_id = self._branch(page_id).pages[0]
            level += 1
        return level

    # ---- building

    def _put_leaves(self, keys: list[bytes], values: list[bytes]) -> Run:
        """Make leaves with these items, split like bbolt's."""
        page_size = self.page_size
        run = Run(0, [], [])
        count = len(keys)
        if count == 0:
            return run
        sizes = [len(keys[i]) + len(values[i]) + ELEMENT_SIZE for i in range(count)]
        left = sum(sizes) + HEADER_SIZE  # size of a leaf with all remaining items
        large = page_size * _LARGE_PAGES
        threshold = self._threshold()
        start = 0
        while start < count:
            end = start
            size = HEADER_SIZE
            if left <= page_size or (count - start <= 2 * KEYS_PER_PAGE_MIN and left <= large):
                end = count
                size = left
            else:
                while end < count:
                    item = sizes[end]
                    taken = end - start
                    if taken and size + item > threshold and (taken >= KEYS_PER_PAGE_MIN or size + item > large):
                        break
                    size += item
                    end += 1
            page_id = self._allocate(pages_for(size, page_size))
            self.leaves[page_id] = encode_leaf(page_id, keys[start:end], values[start:end], self._leaf_flags, page_size)
            run.keys.append(keys[start])
            run.pages.append(page_id)
            left -= size - HEADER_SIZE
            start = end
        return run

    def _put_branches(self, keys: list[bytes], pages: list[int], level: int) -> Run:
        """Make branches of height `level` for two or more children; each branch has at least two."""
        page_size = self.page_size
        run = Run(level, [], [])
        count = len(keys)
        left = branch_size(keys)
        threshold = self._threshold()
        start = 0
        while start < count:
            end = start
            size = HEADER_SIZE
            if left <= page_size or count - start <= 3:
                end = count
                size = left
            else:
                while end < count - 2:  # never leave a single child
                    item = len(keys[end]) + ELEMENT_SIZE
                    if end - start >= 2 and size + item > threshold:
                        break
                    size += item
                    end += 1
            page_id = self._allocate(pages_for(size, page_size))
            self.branches[page_id] = Branch(keys[start:end], pages[start:end])
            run.keys.append(keys[start])
            run.pages.append(page_id)
            left -= size - HEADER_SIZE
            start = end
        return run

    def _open(self, page_id: int, level: int) -> Run:
        """The children of a branch of height `level`; the branch itself is freed."""
        branch = self._branch(page_id)
        self._free(page_id)
        return Run(level - 1, list(branch.keys), list(branch.pages))

    def _join(self, left: Run, right: Run) -> Run:
        """Join two runs. The result has the greater height, and all its branches have at least two children."""
        if not left.pages:
            return right
        if not right.pages:
            return left
        if left.level == right.level:
            small = 0  # a nearly empty page, to be merged with a neighbour
            if right.shrunk:
                small = right.pages[0]
            elif left.shrunk:
                small = left.pages[0]
            left.keys.extend(right.keys)
            left.pages.extend(right.pages)
            left.shrunk = False
            if small:
                self._merge(left, small)
                left.shrunk = len(left.pages) == 1 and self._used_bytes(left.pages[0]) < self._merge_below
            return left
        if left.level > right.level:
            left.keys.pop()
            inner = self._join(self._open(left.pages.pop(), left.level), right)
            edge = self._put_branches(inner.keys, inner.pages, left.level)
            left.keys.extend(edge.keys)
            left.pages.extend(edge.pages)
            return left
        right.keys.pop(0)
        inner = self._join(left, self._open(right.pages.pop(0), right.level))
        edge = self._put_branches(inner.keys, inner.pages, right.level)
        edge.keys.extend(right.keys)
        edge.pages.extend(right.pages)
        return edge

    # ---- changing

    def _apply(
        self, page_id: int, level: int, keys: list[bytes], values: list[bytes | None], start: int, end: int
    ) -> Run:
        """Apply changes `start` to `end` - 1 to a subtree; returns the run that replaces it, of its height or lower."""
        if level == 0:
            return self._apply_to_leaf(page_id, keys, values, start, end)
        branch = self._branch(page_id)
        child_keys = branch.keys
        child_pages = branch.pages
        child_count = len(child_pages)
        run = Run(level - 1, [], [])
        child = 0
        while start < end:
            # `child` is the first child that is not in `run` yet. `at` is the child for the next change, and it gets
            # the changes from `start` up to `cut`.
            at = bisect_right(child_keys, keys[start], child) - 1
            if at < child:
                at = child
            cut = bisect_left(keys, child_keys[at + 1], start, end) if at + 1 < child_count else end
            if at > child:
                run = self._join(run, Run(level - 1, child_keys[child:at], child_pages[child:at]))
            run = self._join(run, self._apply(child_pages[at], level - 1, keys, values, start, cut))
            child = at + 1
            start = cut
        if child < child_count:
            run = self._join(run, Run(level - 1, child_keys[child:], child_pages[child:]))
        self._free(page_id)
        # Too little is left to form a branch of this height, so the caller joins the lower run.
        if run.level < level - 1 or len(run.pages) < 2:
            return run
        packed = self._put_branches(run.keys, run.pages, level)
        if len(packed.pages) == 1 and len(run.pages) < child_count:
            packed.shrunk = branch_size(run.keys) < self._merge_below
        return packed

    def _apply_to_leaf(self, page_id: int, keys: list[bytes], values: list[bytes | None], start: int, end: int) -> Run:
        """Apply changes `start` to `end` - 1 to a leaf, and return the leaves that replace it."""
        page = self._page(page_id)
        count = page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
        if self._leaf_flags == 0 and any(leaf_flags(page)):
            raise self.view.broken(page_id, "plain keys in a bucket that is written to", "a bucket inside it")
        if count == 0 or keys[start] > key_at(page, count - 1):
            return self._append_to_leaf(page_id, page, keys, values, start, end)
        leaf_keys, leaf_values = decode_leaf(page)
        self._free(page_id)
        at = 0
        for i in range(start, end):
            key = keys[i]
            value = values[i]
            at = bisect_left(leaf_keys, key, at)
            if at < len(leaf_keys) and leaf_keys[at] == key:
                if value is None:
                    del leaf_keys[at]
                    del leaf_values[at]
                else:
                    leaf_values[at] = value
            elif value is not None:
                leaf_keys.insert(at, key)
                leaf_values.insert(at, value)
        run = self._put_leaves(leaf_keys, leaf_values)
        if len(run.pages) == 1 and len(leaf_keys) < count:
            run.shrunk = used_size(self.leaves[run.pages[0]]) < self._merge_below
        return run

    def _append_to_leaf(
        self, page_id: int, page: bytes, keys: list[bytes], values: list[bytes | None], start: int, end: int
    ) -> Run:
        """Append changes that come after all keys of the leaf; a full leaf is not changed."""
        new_keys: list[bytes] = []
        new_values: list[bytes] = []
        for i in range(start, end):
            value = values[i]
            if value is not None:
                new_keys.append(keys[i])
                new_values.append(value)
        count = page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
        if count:
            size = used_size(page)
            is_full = size + leaf_size(new_keys[:1], new_values[:1]) - HEADER_SIZE > self.page_size
            may_split = count >= 2 * KEYS_PER_PAGE_MIN or size > self.page_size * _LARGE_PAGES
            if not new_keys or (is_full and may_split):
                run = Run(0, [key_at(page, 0)], [page_id])
                return self._join(run, self._put_leaves(new_keys, new_values))
        leaf_keys, leaf_values = decode_leaf(page)
        self._free(page_id)
        return self._put_leaves(leaf_keys + new_keys, leaf_values + new_values)

    def _threshold(self) -> int:
        return int(self.page_size * self._fill)

    def _used_bytes(self, page_id: int) -> int:
        branch = self.branches.get(page_id)
        return branch_size(branch.keys) if branch is not None else used_size(self._page(page_id))

    def _merge(self, run: Run, page_id: int) -> None:
        """Merge a nearly empty page of the run with a neighbour, if both fit into one page."""
        at = run.pages.index(page_id)
        if at == 0:
            at = 1
        if at >= len(run.pages):
            return
        left, right = run.pages[at - 1], run.pages[at]
        if self._used_bytes(left) + self._used_bytes(right) - HEADER_SIZE > self.page_size:
            return
        if run.level == 0:
            keys, values = decode_leaf(self._page(left))
            more_keys, more_values = decode_leaf(self._page(right))
            self._free(left)
            self._free(right)
            merged = self._put_leaves(keys + more_keys, values + more_values)
        else:
            children = self._join(self._open(left, run.level), self._open(right, run.level))
            merged = self._put_branches(children.keys, children.pages, run.level)
        run.keys[at - 1 : at + 1] = merged.keys
        run.pages[at - 1 : at + 1] = merged.pages

    def _make_root(self, run: Run) -> int:
        """Make the root page for a run; an empty leaf if the run is empty."""
        while len(run.pages) > 1:
            run = self._put_branches(run.keys, run.pages, run.level + 1)
        if run.pages:
            return run.pages[0]
        page_id = self._allocate(1)
        self.leaves[page_id] = encode_leaf(page_id, [], [], 0, self.page_size)
        return page_id

    # ---- public

    def create_bucket(self, name: bytes) -> None:
        """Create an empty bucket, unless it exists."""
        if name not in self.buckets:
            self.buckets[name] = BucketRoot(0, 0, encode_leaf(0, [], [], 0, 0))

    def delete_bucket(self, name: bytes) -> None:
        """Delete a bucket with its content."""
        bucket = self.buckets.pop(name)
        if bucket.root:
            self._free_tree(bucket.root)

    def _free_tree(self, root: int) -> None:
        stack = [root]
        while stack:
            page_id = stack.pop()
            if self._is_branch(page_id):
                stack.extend(self._branch(page_id).pages)
            self._free(page_id)

    def is_append(self, name: bytes, key: bytes) -> bool:
        """Whether a key comes after all keys of the bucket."""
        page_id = self.buckets[name].root
        if page_id == 0:
            return False
        while self._is_branch(page_id):
            page_id = self._branch(page_id).pages[-1]
        page = self._page(page_id)
        count = page[COUNT_AT] | page[COUNT_HIGH_AT] << 8
        return count == 0 or key > key_at(page, count - 1)

    def update(
        self, name: bytes, keys: list[bytes], values: list[bytes | None], start: int, end: int, fill: float
    ) -> None:
        """Apply the changes `start` to `end` - 1 (ascending keys; a value of None deletes) to a bucket."""
        bucket = self.buckets[name]
        self._fill = fill
        if bucket.root == 0:
            inline_keys, inline_values = decode_leaf(bucket.inline)
            root = self._make_root(self._put_leaves(inline_keys, inline_values))
        else:
            root = bucket.root
        root = self._make_root(self._apply(root, self._level(root), keys, values, start, end))
        self.buckets[name] = BucketRoot(root, bucket.sequence, b"")

    def settle(self, name: bytes) -> None:
        """Finish a bucket after its last change: like bbolt, move a small one into the root leaf."""
        bucket = self.buckets[name]
        page = self.leaves.get(bucket.root)
        if page is not None:
            size = used_size(page)
            if size <= self.page_size // 4:
                self._free(bucket.root)
                self.buckets[name] = BucketRoot(0, bucket.sequence, bytes(8) + page[8:size])

    def seal(self) -> None:
        """Build the root bucket and the meta. Afterwards only `encode` may be called."""
        self._fill = FILL_DEFAULT
        self._free_tree(self.meta.root)
        names = sorted(self.buckets)
        values: list[bytes] = []
        for name in names:
            bucket = self.buckets[name]
            values.append(BUCKET_HEADER.pack(bucket.root, bucket.sequence) + bucket.inline)
        self._leaf_flags = BUCKET_FLAG
        root = self._make_root(self._put_leaves(names, values))
        freelist = self.meta.freelist
        if freelist != NO_FREELIST:
            page_count = self._freelist_pages(freelist)
            self.freed.append((freelist, page_count))
        self.meta = Meta(
            page_size=self.page_size,
            root=root,
            sequence=self.meta.sequence,
            freelist=NO_FREELIST,
            high_water=self.high_water,
            txid=self.txid,
        )
        self._to_encode = list(self.branches)

    def encode(self, limit: int) -> bool:
        """After `seal`: encode up to `limit` branches; returns whether all are done."""
        for page_id in self._to_encode[-limit:]:
            branch = self.branches[page_id]
            self.leaves[page_id] = encode_branch(page_id, branch.keys, branch.pages, self.page_size)
        del self._to_encode[-limit:]
        return not self._to_encode

    def _freelist_pages(self, page_id: int) -> int:
        """Return the length in pages of the stored freelist that begins at this page."""
        offset = page_id * self.page_size
        header = self.view.mapping[offset : offset + HEADER_SIZE]
        return page_span(header)

    def writes(self) -> list[tuple[int, list[bytes]]]:
        """After `encode`: offset and consecutive pages of each write but the meta's, ascending."""
        writes: list[tuple[int, list[bytes]]] = []
        next_page = -1
        for page_id in sorted(self.leaves):
            page = self.leaves[page_id]
            if page_id == next_page and len(writes[-1][1]) < _BUFFERS_PER_WRITE_MAX:
                writes[-1][1].append(page)
            else:
                writes.append((page_id * self.page_size, [page]))
            next_page = page_id + len(page) // self.page_size
        return writes

    def meta_page(self) -> tuple[int, bytes]:
        """After `encode`: offset and bytes of the meta page, which is written when all else is on disk."""
        page_id = self.txid & 1
        return page_id * self.page_size, encode_meta(page_id, self.meta, self.txid)
