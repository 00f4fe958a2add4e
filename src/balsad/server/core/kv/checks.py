"""Checks of key requests before they are proposed.

Source: etcd server/etcdserver/api/v3rpc/key.go.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.base.slices import checkpoint
from balsad.errors import (
    EmptyKeyError,
    InternalError,
    InvalidSortOptionError,
    KeyNotFoundError,
    LeaseProvidedError,
    TooManyOpsError,
    ValueProvidedError,
)
from balsad.server.core.kv.overlaps import check_overlaps
from balsad.server.core.kv.requests import (
    KEEP,
    KEEPS_LEASE,
    KEEPS_VALUE,
    NOTHING,
    RANGE,
    TXN,
    Operation,
    Txn,
)

if TYPE_CHECKING:
    from balsad.server.proto import rpc_pb2

_ORDER_MAX: Final = 2
_TARGET_MAX: Final = 4
NESTED_MAX: Final = 48
"""Depth of nested txns: protobuf reads 100 nested messages, and the log adds one around a txn."""
NESTED_TOO_DEEP: Final = f"grpc: error unmarshalling request: txns are nested too deep (more than {NESTED_MAX} levels)"


def check_key(request: rpc_pb2.RangeRequest | rpc_pb2.DeleteRangeRequest) -> None:
    if not request.key:
        raise EmptyKeyError


def check_sorting(request: rpc_pb2.RangeRequest) -> None:
    """Refuse unknown sort options, as etcd 3.6 and later do (3.5 crashes on some). Raises: InvalidSortOptionError."""
    if not 0 <= request.sort_order <= _ORDER_MAX or not 0 <= request.sort_target <= _TARGET_MAX:
        raise InvalidSortOptionError


def check_operation(operation: Operation) -> None:
    """Check an operation other than a nested txn: its key, and that a put sets nothing that it keeps."""
    kind, key, _, value_field, lease, _, keeps = operation
    if kind == NOTHING:
        raise KeyNotFoundError
    if not key:
        raise EmptyKeyError
    if kind == KEEP:
        if keeps & KEEPS_VALUE and value_field:
            raise ValueProvidedError
        if keeps & KEEPS_LEASE and lease:
            raise LeaseProvidedError


def check_txn(txn: Txn, operations_max: int, checks_sorting: bool = False, depth: int = 0) -> None:
    """Check a txn; its ranges by `check_sorting` only if wanted. `depth`: how many txns are around it.

    Raises: TooManyOpsError, EmptyKeyError, ... and DuplicateKeyError.
    """
    if (
        len(txn.success) > operations_max
        or len(txn.compares) > operations_max
        or (txn.failure and len(txn.failure) > operations_max)
    ):
        raise TooManyOpsError
    if txn.lacks_key or not txn.is_flat or (checks_sorting and txn.has_ranges):
        _check_operations(txn, operations_max, checks_sorting, depth)
    if txn.may_repeat and not depth:
        check_overlaps(txn.success)
        if txn.failure:
            check_overlaps(txn.failure)


def _check_operations(txn: Txn, operations_max: int, checks_sorting: bool, depth: int) -> None:
    for _, _, key, _, _, _ in txn.compares:
        if not key:
            raise EmptyKeyError
    left = operations_max - max(len(txn.compares), len(txn.success), len(txn.failure))
    for branch in (txn.success, txn.failure):
        for operation in branch:
            kind, _, _, _, _, _, request = operation
            if kind == TXN:
                if depth == NESTED_MAX:
                    # Every restart must be able to read the entry from the log.
                    raise InternalError(NESTED_TOO_DEEP)
                checkpoint()
                check_txn(request, left, checks_sorting, depth + 1)
                continue
            check_operation(operation)
            if checks_sorting and kind == RANGE:
                check_sorting(request)
