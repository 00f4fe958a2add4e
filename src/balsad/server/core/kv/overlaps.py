"""Check that a txn changes no key twice, in O(n log n) time for n operations at any nesting.

Each branch is visited in etcd's order: its deletes, then its nested txns, then its puts. A put is rejected if an
operation visited before it puts or deletes the same key. Only one branch of a nested txn runs, so the operations of one
branch are withdrawn while the other is checked. Withdrawing the smaller one limits the visits of each operation.

Source: etcd server/etcdserver/api/v3rpc/key.go (checkIntervals).
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from balsad.base.slices import checkpoint
from balsad.errors import DuplicateKeyError
from balsad.server.core.kv.requests import DELETE, KEEP, PUT, TXN, Operation, Txn

_PAIRS_MAX: Final = 256
"""Up to this many pairs of a put and a delete, comparing each pair is faster than building an index."""


def check_overlaps(operations: list[Operation]) -> None:
    """Check one branch of the outermost txn. Raises: DuplicateKeyError."""
    keys: list[bytes] = []
    branch = _Branch(operations, keys)
    if branch.nested or len(keys) * len(branch.deletes) > _PAIRS_MAX:
        if keys:
            _Changes(sorted(keys)).check(branch)
        return
    if len(set(keys)) < len(keys):
        raise DuplicateKeyError
    for start, end in branch.deletes:
        for key in keys:
            if start <= key < end:
                raise DuplicateKeyError


class _Branch:
    """The writes of a branch. `nested` has both branches of each nested txn, the smaller one first."""

    __slots__ = ("deletes", "nested", "puts", "size")

    def __init__(self, operations: list[Operation], all_keys: list[bytes]) -> None:
        """Adds the keys of all puts, including nested ones, to `all_keys`."""
        self.puts: list[bytes] = []
        self.deletes: list[tuple[bytes, bytes]] = []
        self.nested: list[tuple[_Branch, _Branch]] = []
        self.size = len(operations)
        for operation in operations:
            kind, key, range_end, _, _, _, request = operation
            if kind == PUT or kind == KEEP:  # noqa: SIM109 - a tuple would be built each time
                self.puts.append(key)
            elif kind == DELETE:
                # The open end b"\0" is taken literally, so a put in such a range passes. etcd does the same, and
                # clients rely on it for "delete everything, then put".
                self.deletes.append((key, range_end or key + b"\0"))
            elif kind == TXN:
                checkpoint()
                txn: Txn = request
                success, failure = _Branch(txn.success, all_keys), _Branch(txn.failure, all_keys)
                self.nested.append((success, failure) if success.size <= failure.size else (failure, success))
                self.size += success.size + failure.size
        all_keys += self.puts


class _Changes:
    """The puts and deletes visited so far. A Fenwick tree over the sorted keys counts the deletes of each key."""

    __slots__ = ("_keys", "_put", "_tree")

    def __init__(self, sorted_keys: list[bytes]) -> None:
        self._keys = sorted_keys
        self._put: set[bytes] = set()
        self._tree: list[int] = []  # allocated when the first delete covers a key

    def check(self, branch: _Branch) -> None:
        """Add the writes of a branch. Raises: DuplicateKeyError."""
        checkpoint()
        self._count_deletes(branch, 1)
        for smaller, larger in branch.nested:
            if not smaller.size:
                self.check(larger)
                continue
            self.check(smaller)
            self._count_all(smaller, -1)
            self.check(larger)
            self._count_all(smaller, 1)
        for key in branch.puts:
            if key in self._put or (self._tree and self._is_deleted(key)):
                raise DuplicateKeyError
            self._put.add(key)

    def _count_all(self, branch: _Branch, sign: int) -> None:
        """Withdraw (-1) or restore (1) the writes of a branch that was checked."""
        checkpoint()
        self._count_deletes(branch, sign)
        if sign > 0:
            self._put.update(branch.puts)
        else:
            self._put.difference_update(branch.puts)
        for smaller, larger in branch.nested:
            self._count_all(smaller, sign)
            self._count_all(larger, sign)

    def _count_deletes(self, branch: _Branch, sign: int) -> None:
        for start, end in branch.deletes:
            low, high = bisect_left(self._keys, start), bisect_left(self._keys, end)
            if low < high:
                self._add_from(low, sign)
                self._add_from(high, -sign)

    def _add_from(self, position: int, amount: int) -> None:
        """Add `amount` to the count of every key from `position` on."""
        if not self._tree:
            self._tree = [0] * (len(self._keys) + 1)
        tree = self._tree
        node = position + 1
        while node < len(tree):
            tree[node] += amount
            node += node & -node

    def _is_deleted(self, key: bytes) -> bool:
        count = 0
        node = bisect_left(self._keys, key) + 1
        while node:
            count += self._tree[node]
            node -= node & -node
        return count > 0
