"""Txns and compactions that crash etcd members or make them diverge. `core/mixed_cluster.py` keeps them from the log.

Source: etcd server/etcdserver/server.go (removeNeedlessRangeReqs), txn/txn.go, mvcc/key_index.go (doCompact).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.base.interval_tree import OPEN_END
from balsad.base.slices import checkpoint
from balsad.server.core.kv.requests import DELETE, KEEP, RANGE, TXN, Operation, Txn, names_revision
from balsad.server.mvcc.key_value import key_of
from balsad.server.mvcc.revision import is_tombstone
from balsad.server.mvcc.rows import RowReader
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.mvcc.store import Store

NAMES_REVISION: Final = 1
"""A range names a revision. Up to 3.6, only the member that the client contacted checks it, unless it is nested."""
KEEPS_DELETED: Final = 2
"""A put keeps the value or lease of a key that the txn has deleted. Every member crashes, also at each restart."""
UNKNOWN_SORT_TARGET: Final = 4
"""A nested range has a sort target that does not exist. Members of 3.5 crash, also at each restart."""

_ROWS_AT_ONCE: Final = 1000


def find_hazards(txn: Txn) -> int:
    """The flags above for a txn with writes. All branches count: which one runs is decided when it is applied."""
    hazards = NAMES_REVISION if names_revision(txn) else 0
    if not txn.is_flat:
        inner_hazards, _ = _scan(txn, deleted_from=None, is_nested=False)
        hazards |= inner_hazards
    return hazards


def _scan(txn: Txn, deleted_from: bytes | None, is_nested: bool) -> tuple[int, bytes | None]:
    """The hazards of a txn, and the key from which on all keys may be deleted after it.

    Only a delete without an end matters: `check_overlaps` rejects a put after any other delete of its key.
    """
    checkpoint()
    hazards = 0
    least = deleted_from
    for branch in (txn.success, txn.failure):
        start = deleted_from
        for operation in branch:
            kind, key, range_end, _, _, _, request = operation
            if kind == DELETE and range_end == OPEN_END:
                start = key if start is None else min(start, key)
            elif kind == KEEP and start is not None and key >= start:
                hazards |= KEEPS_DELETED
            elif kind == RANGE and is_nested and not 0 <= request.sort_target <= rpc_pb2.RangeRequest.VALUE:
                hazards |= UNKNOWN_SORT_TARGET
            elif kind == TXN:
                inner, start = _scan(request, start, is_nested=True)
                hazards |= inner
        if start is not None:
            least = start if least is None else min(least, start)
    return hazards, least


def revision_checks(txn: Txn) -> rpc_pb2.TxnRequest | None:
    """A last operation for each branch that makes every member check the revisions of the branch's ranges.

    It is a nested txn that counts one key at the least and the greatest of them. None if there are no such ranges.
    """
    success, failure = _counts_at_revisions(txn.success), _counts_at_revisions(txn.failure)
    if not success and not failure:
        return None
    return rpc_pb2.TxnRequest(
        success=[rpc_pb2.RequestOp(request_txn=rpc_pb2.TxnRequest(success=success))],
        failure=[rpc_pb2.RequestOp(request_txn=rpc_pb2.TxnRequest(success=failure))],
    )


def _counts_at_revisions(branch: list[Operation]) -> list[rpc_pb2.RequestOp]:
    keys: dict[int, bytes] = {
        request.revision: key for kind, key, _, _, _, _, request in branch if kind == RANGE and request.revision
    }
    if not keys:
        return []
    return [
        rpc_pb2.RequestOp(request_range=rpc_pb2.RangeRequest(key=keys[revision], revision=revision, count_only=True))
        for revision in sorted({min(keys), max(keys)})
    ]


def recreates_key(store: Store, revision: int) -> bool:
    """Whether the txn of this revision deleted a key and put it again.

    A compaction of etcd to exactly that revision removes the put. The key is lost, and a read of it ends the member.
    """
    index = store.index
    reader = RowReader(store.backend, revision, revision, _ROWS_AT_ONCE)
    while not reader.done:
        for row_key, kv in reader.rows():
            if not is_tombstone(row_key):
                key = key_of(kv)
                if index.is_deleted_in(key, revision) and index.at(key, revision) is not None:
                    return True
    return False
