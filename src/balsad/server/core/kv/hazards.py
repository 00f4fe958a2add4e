"""Txns and compactions that crash etcd members or make them diverge. `core/mixed_cluster.py` keeps them from the log.

A *hazard* is a feature of a request that triggers such a bug. The three constants below are the bits of a mask.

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
    """Return the mask of hazards of a txn with writes. All branches count: which one runs is decided later."""
    hazards = NAMES_REVISION if names_revision(txn) else 0
    # A flat txn has only plain gets, ranges, puts and deletes, which cannot have the other two hazards.
    if not txn.is_flat:
        inner_hazards, _ = _scan(txn, deleted_from=None, is_nested=False)
        hazards |= inner_hazards
    return hazards


def _scan(txn: Txn, deleted_from: bytes | None, is_nested: bool) -> tuple[int, bytes | None]:
    """Return the hazards of a txn, and the lowest key from which on all keys may be deleted once it has run.

    `deleted_from` is that key before the txn runs. None means that nothing is deleted in this way. Only a delete whose
    range has no end matters: `check_overlaps` rejects a put after any other delete of its key.
    """
    checkpoint()  # lets the event loop run during a very large txn
    hazards = 0
    deleted_after_txn = deleted_from
    for branch in (txn.success, txn.failure):
        deleted_so_far = deleted_from
        for operation in branch:
            kind, key, range_end, _, _, _, request = operation
            if kind == DELETE and range_end == OPEN_END:
                deleted_so_far = key if deleted_so_far is None else min(deleted_so_far, key)
            # KEEP is a put with ignore_value or ignore_lease.
            elif kind == KEEP and deleted_so_far is not None and key >= deleted_so_far:
                hazards |= KEEPS_DELETED
            elif kind == RANGE and is_nested and not 0 <= request.sort_target <= rpc_pb2.RangeRequest.VALUE:
                hazards |= UNKNOWN_SORT_TARGET
            elif kind == TXN:
                inner, deleted_so_far = _scan(request, deleted_so_far, is_nested=True)
                hazards |= inner
        if deleted_so_far is not None:
            deleted_after_txn = deleted_so_far if deleted_after_txn is None else min(deleted_after_txn, deleted_so_far)
    return hazards, deleted_after_txn


def revision_checks(txn: Txn) -> rpc_pb2.TxnRequest | None:
    """Return operations that make every member check the revisions of the txn's ranges; None if no range names one.

    This is the remedy for NAMES_REVISION. All members check a nested range, so the result has one nested txn for each
    branch, to be appended to that branch. It has no compares, so its `success` list always runs.
    """
    success, failure = _counts_at_revisions(txn.success), _counts_at_revisions(txn.failure)
    if not success and not failure:
        return None
    return rpc_pb2.TxnRequest(
        success=[rpc_pb2.RequestOp(request_txn=rpc_pb2.TxnRequest(success=success))],
        failure=[rpc_pb2.RequestOp(request_txn=rpc_pb2.TxnRequest(success=failure))],
    )


def _counts_at_revisions(branch: list[Operation]) -> list[rpc_pb2.RequestOp]:
    """Build count-only ranges at the lowest and the highest revision that the branch's ranges name.

    These two fail if any of the revisions is compacted or in the future.
    """
    key_by_revision: dict[int, bytes] = {
        request.revision: key for kind, key, _, _, _, _, request in branch if kind == RANGE and request.revision
    }
    if not key_by_revision:
        return []
    return [
        rpc_pb2.RequestOp(
            request_range=rpc_pb2.RangeRequest(key=key_by_revision[revision], revision=revision, count_only=True)
        )
        for revision in sorted({min(key_by_revision), max(key_by_revision)})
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
                # The key was deleted in this revision, and yet exists at its end.
                if index.is_deleted_in(key, revision) and index.at(key, revision) is not None:
                    return True
    return False
