"""Inner spans: what the store did for a call, with its keys. etcd has them from 3.7 on.

    etcdserverpb.KV/Txn            the server span
      └── txn                      compare_first_key=a, success_first_type=put, read_only=false, ...

Source: etcd 3.7 server/etcdserver/v3_server.go, server/etcdserver/tracing.go, server/etcdserver/api/v3rpc/watch.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError

from balsad import errors
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from balsad.server.api.tracing.conventions import Attributes

SCOPE: Final = "go.etcd.io/etcd"

_REFUSED_BEFORE: Final = frozenset(
    refusal.message
    for refusal in (
        errors.EmptyKeyError,
        errors.ValueProvidedError,
        errors.LeaseProvidedError,
        errors.TooManyOpsError,
        errors.DuplicateKeyError,
        errors.InvalidSortOptionError,
        errors.NoSpaceError,
        errors.NoLeaderError,
        errors.NotSupportedForLearnerError,
    )
)
"""Errors of requests that never reached the store."""


def operation(path: str, raw: bytes, text: str, response: bytes) -> tuple[str, Attributes] | None:
    """Name and attributes of what a call did, by its request, the text of its error and its response."""
    known = _OPERATIONS.get(path)
    if known is None or text in _REFUSED_BEFORE:
        return None
    name, kind, describe = known
    try:
        request = kind.FromString(raw)
        if path == _GRANT and not request.ID and response:  # type: ignore[attr-defined]
            request.ID = rpc_pb2.LeaseGrantResponse.FromString(response).ID  # type: ignore[attr-defined]
    except DecodeError:
        return None
    return name, describe(request)


def watch_attributes(request: rpc_pb2.WatchCreateRequest) -> Attributes:
    return {
        "key": _text(request.key),
        "range_end": _text(request.range_end),
        "start_rev": request.start_revision,
        "progress_notify": request.progress_notify,
        "prev_kv": request.prev_kv,
        "fragment": request.fragment,
    }


def _text(key: bytes) -> str:
    """A key as an attribute, which has to be UTF-8."""
    return key.decode("utf-8", "replace")


def _range_stream(request: Any) -> Attributes:
    return {
        "range_begin": _text(request.key),
        "range_end": _text(request.range_end),
        "rev": request.revision,
        "limit": request.limit,
        "count_only": request.count_only,
    }


def _range(request: Any) -> Attributes:
    return {**_range_stream(request), "keys_only": request.keys_only}


def _txn(request: Any) -> Attributes:
    success, failure = request.success, request.failure
    kinds = [op.WhichOneof("request") or "" for op in success]
    keyed = [getattr(op, kind) for op, kind in zip(success, kinds, strict=True) if kind not in ("", "request_txn")]
    return {
        "compare_first_key": _first_key(request.compare),
        "success_first_key": _first_key(keyed),
        "success_first_type": next((kind.removeprefix("request_") for kind in kinds if kind), ""),
        "success_first_lease": next((op.request_put.lease for op in success if op.HasField("request_put")), -1),
        "compare_len": len(request.compare),
        "success_len": len(success),
        "failure_len": len(failure),
        "read_only": all(op.HasField("request_range") for op in (*success, *failure)),
    }


def _first_key(parts: Iterable[Any]) -> str:
    return next((_text(part.key) for part in parts if part.key), "")


_GRANT: Final = "/etcdserverpb.Lease/LeaseGrant"
_OPERATIONS: Final[dict[str, tuple[str, type[Message], Callable[[Any], Attributes]]]] = {
    "/etcdserverpb.KV/Range": ("range", rpc_pb2.RangeRequest, _range),
    "/etcdserverpb.KV/RangeStream": ("range_streaming", rpc_pb2.RangeRequest, _range_stream),
    "/etcdserverpb.KV/Put": ("put", rpc_pb2.PutRequest, lambda request: {"key": _text(request.key)}),
    "/etcdserverpb.KV/DeleteRange": (
        "delete_range",
        rpc_pb2.DeleteRangeRequest,
        lambda request: {"range_begin": _text(request.key), "range_end": _text(request.range_end)},
    ),
    "/etcdserverpb.KV/Txn": ("txn", rpc_pb2.TxnRequest, _txn),
    "/etcdserverpb.KV/Compact": (
        "compact",
        rpc_pb2.CompactionRequest,
        lambda request: {"is_physical": request.physical, "rev": request.revision},
    ),
    _GRANT: ("lease_grant", rpc_pb2.LeaseGrantRequest, lambda request: {"id": request.ID, "ttl": request.TTL}),
    "/etcdserverpb.Lease/LeaseRevoke": (
        "lease_revoke",
        rpc_pb2.LeaseRevokeRequest,
        lambda request: {"id": request.ID},
    ),
}
