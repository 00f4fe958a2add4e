"""Permissions of a user: the ranges to read and to write, merged from all its roles.

    roles grant [a, c) read, [c, e) read, [d, f) readwrite
    read    a single key, or a range within [a, f): touching ranges count as one
    write   the same within [d, f)

A permission is written as on the wire, `(key, range_end)`: no end for the key
alone, `\\0` for no end. One that holds no key (an empty key, an end not above
the key) allows nothing.

Source: etcd server/auth/range_perm_cache.go.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from balsad.base.go.sort import sort_like_go
from balsad.base.interval_tree import OPEN_END
from balsad.server.auth.reversed_ranges import GrantTree

if TYPE_CHECKING:
    from balsad.server.proto import auth_pb2

READ: Final = 0
WRITE: Final = 1
READWRITE: Final = 2


def is_empty_range(key: bytes, end: bytes) -> bool:
    """Whether no key can be in a permission's range."""
    return not key or (end not in (b"", OPEN_END) and end <= key)


class Grants:
    """The merged permissions of a user."""

    __slots__ = ("_read", "_write", "is_root")

    def __init__(
        self, permissions: Iterable[auth_pb2.Permission] = (), *, is_root: bool = False, orders_by_end: bool = False
    ) -> None:
        """The order of `permissions`, and `orders_by_end`, matter only for `GrantTree`."""
        self.is_root = is_root
        granted = [(int(permission.permType), permission.key, permission.range_end) for permission in permissions]
        self._read = _Ranges([(key, end) for kind, key, end in granted if kind in (READ, READWRITE)], orders_by_end)
        self._write = _Ranges([(key, end) for kind, key, end in granted if kind in (WRITE, READWRITE)], orders_by_end)

    def may_read(self, key: bytes, end: bytes) -> bool:
        return self.is_root or self._read.hold(key, end)

    def may_write(self, key: bytes, end: bytes) -> bool:
        return self.is_root or self._write.hold(key, end)


class _Ranges:
    """Ranges in order, of which no two touch: from `_starts[i]` up to `_stops[i]`, to the end of all keys if that is
    empty."""

    __slots__ = ("_granted", "_orders_by_end", "_starts", "_stops", "_tree")

    def __init__(self, ranges: list[tuple[bytes, bytes]], orders_by_end: bool) -> None:
        self._granted = ranges
        self._orders_by_end = orders_by_end
        self._tree: GrantTree | None = None
        self._starts: list[bytes] = []
        self._stops: list[bytes] = []
        for key, end in sorted(ranges):
            if is_empty_range(key, end):
                # Such a range cannot be granted, but a stored role may have one.
                continue
            if end == OPEN_END:
                stop = b""
            else:
                stop = end or key + b"\0"  # without an end, the key alone
            starts_new_range = not self._starts or (self._stops[-1] != b"" and self._stops[-1] < key)
            if starts_new_range:
                self._starts.append(key)
                self._stops.append(stop)
            elif self._stops[-1] and (not stop or stop > self._stops[-1]):
                self._stops[-1] = stop

    def hold(self, key: bytes, end: bytes) -> bool:
        """Whether the whole range is within one of these ranges."""
        if end and end < key and end != OPEN_END:
            # A reversed range, for which etcd's answer depends on its tree: see `reversed_ranges`.
            if self._tree is None:
                self._tree = GrantTree(self._granted, self._orders_by_end)
            return self._tree.allows(key, end)
        at = bisect_right(self._starts, key) - 1
        if at < 0:
            return False
        stop = self._stops[at]
        if not stop:
            return True
        if end == OPEN_END:
            return False
        # As in etcd, an empty range is checked by its position.
        return end <= stop if end > key else key < stop


def insert_permission(permissions: list[auth_pb2.Permission], new: auth_pb2.Permission) -> None:
    """Add `new` to a role's sorted list, or change the kind of an existing range.

    Only the first permission for the key can be changed. So the order of those with the same key decides on later
    grants, and must be the one that etcd's unstable sort gives.
    """
    at = 0
    while at < len(permissions) and permissions[at].key < new.key:
        at += 1
    if at < len(permissions) and permissions[at].key == new.key and permissions[at].range_end == new.range_end:
        permissions[at].permType = new.permType
        return
    permissions.append(new)
    sort_like_go(permissions, _key_of)


def _key_of(permission: auth_pb2.Permission) -> bytes:
    return permission.key
