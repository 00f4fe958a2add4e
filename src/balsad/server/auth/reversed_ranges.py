"""The permission for a range whose end is before its key.

Such a range has no keys, but a txn that contains it is applied or denied as a whole, so all members must decide alike.
etcd searches a red-black tree of the granted ranges for one that contains the key. The search gives up at a node that
lies between the end and the key, so the result depends on the shape of the tree, which this module reproduces.

    granted in the order [b, c), [e, f)        [b, c)            [e, a) is denied: [b, c) lies between a and e
                                                    \\            [e, d) is allowed
                                                    [e, f)

Source: etcd pkg/adt/interval_tree.go (Contains); the insertion is that of "Introduction to Algorithms", chapter 13.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from balsad.base.interval_tree import OPEN_END

_Bound = tuple[bool, bytes]
"""A key, or (True, b"") above all keys. A stored role may have an empty key, which etcd also takes for that."""
_LEFT: Final = 0
_RIGHT: Final = 1


def _bound(key: bytes) -> _Bound:
    return not key, key


class _Node:
    __slots__ = ("children", "is_red", "start", "stop")

    def __init__(self, key: bytes, end: bytes) -> None:
        self.start = _bound(key)
        self.stop = _bound(b"" if end == OPEN_END else end or key + b"\0")
        self.children: list[_Node | None] = [None, None]
        self.is_red = True


class GrantTree:
    """The ranges of a user for reading or for writing, in the order of its roles and of their permissions."""

    def __init__(self, ranges: Iterable[tuple[bytes, bytes]], orders_by_end: bool) -> None:
        """`orders_by_end`: ranges with the same key are ordered by their end, as in 3.7, instead of by arrival."""
        self._orders_by_end = orders_by_end
        self._root: _Node | None = None
        for key, end in ranges:
            self._root = self._insert(self._root, _Node(key, end))
            self._root.is_red = False

    def allows(self, key: bytes, end: bytes) -> bool:
        """Whether the range from `key` to the lesser `end` is permitted."""
        start, stop = _bound(key), _bound(end)
        unvisited = [self._root]
        while unvisited:
            node = unvisited.pop()
            if node is None:
                continue
            if start < node.start:
                unvisited.append(node.children[_LEFT])
            elif start < node.stop:
                return True
            elif node.start < stop:
                unvisited += node.children
        return False

    def _insert(self, node: _Node | None, new: _Node) -> _Node:
        """Add `new` below `node`; returns the root of that subtree."""
        if node is None:
            return new
        is_before = new.start < node.start or (self._orders_by_end and new.start == node.start and new.stop < node.stop)
        side = _LEFT if is_before else _RIGHT
        child = node.children[side] = self._insert(node.children[side], new)
        if not child.is_red or not any(map(_is_red, child.children)):
            return node
        sibling = node.children[1 - side]
        if sibling is not None and sibling.is_red:
            node.is_red, child.is_red, sibling.is_red = True, False, False
            return node
        if _is_red(child.children[1 - side]):
            node.children[side] = _lift(child, 1 - side)
        top = _lift(node, side)
        top.is_red, node.is_red = False, True
        return top


def _is_red(node: _Node | None) -> bool:
    return node is not None and node.is_red


def _lift(node: _Node, side: int) -> _Node:
    """Rotate so that the child on `side` takes the place of `node`; returns that child."""
    child = node.children[side]
    assert child is not None
    node.children[side], child.children[1 - side] = child.children[1 - side], node
    return child
