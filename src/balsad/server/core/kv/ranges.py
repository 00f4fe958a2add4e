"""Range responses: a RangeRequest's filters, order and limit, applied to the keys that mvcc found.

Throughout, `kvs` are encoded KeyValues, and `metas` has the KeyMeta of each of them at the same position.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.server.core.kv.responses import HeaderBytes, range_response
from balsad.server.mvcc.key_value import value_of, without_value

if TYPE_CHECKING:
    from balsad.server.mvcc.revision import KeyMeta
    from balsad.server.mvcc.store import Store
    from balsad.server.mvcc.write_txn import WriteTxn
    from balsad.server.proto import rpc_pb2

# The values of RangeRequest's `sort_order` and `sort_target`.
_NONE, _ASCEND, _DESCEND = 0, 1, 2
DESCEND: Final = _DESCEND
BY_KEY: Final = 0
BY_VALUE: Final = 4
_KEY, _VERSION, _CREATE, _MOD, _VALUE = 0, 1, 2, 3, 4


# Size in bytes from which a response is cached, and the limit for all cached responses.
RESPONSE_CACHED_BYTES_MIN: Final = 16 << 10
RESPONSES_CACHED_BYTES_MAX: Final = 4 << 20

_Row = tuple[Any, bytes]


def _ordered(kvs: list[bytes], metas: list[KeyMeta], target: int, *, descending: bool) -> list[bytes]:
    if target == _KEY:
        # mvcc returns keys in ascending order, without duplicates.
        return kvs[::-1] if descending else kvs
    sort_keys = sort_keys_of(target, kvs, metas)
    if sort_keys is None:
        return kvs
    rows: list[_Row] = list(zip(sort_keys, kvs, strict=True))
    # Equal rows stay in the order of their keys. In etcd this holds for up to twelve rows.
    rows.sort(key=_sort_key, reverse=descending)
    return [kv for _, kv in rows]


def _sort_key(row: _Row) -> Any:
    return row[0]


class LargeResponseCache:
    """Cache of large range responses, valid until the next write; the same request gets the same bytes.

    Many clients may request the same long range at once, for example after a restart. Together they cost the time and
    memory of one response.
    """

    __slots__ = ("_backend", "_header", "_responses", "_revision", "_size", "_store", "_term")

    def __init__(self, store: Store, header: HeaderBytes) -> None:
        self._store = store
        self._header = header
        self._responses: dict[bytes, bytes] = {}
        self._size = 0
        # The state for which the responses are valid.
        self._revision = -1
        self._term = -1
        self._backend: object = None

    def find(self, raw: bytes) -> bytes | None:
        """The cached response to a request with these bytes, if it is still valid."""
        if not self._responses:
            return None
        store = self._store
        if (
            self._revision != store.current_revision
            or self._term != self._header.term
            or self._backend is not store.backend
        ):
            self._responses.clear()
            self._size = 0
            return None
        return self._responses.get(raw)

    def execute(self, raw: bytes, request: rpc_pb2.RangeRequest) -> bytes:
        """The RangeResponse to `request`, whose bytes are `raw`. Raises: CompactedError, FutureRevError."""
        cached = self.find(raw)
        if cached is not None:
            return cached
        response = execute_range(self._store, request, self._header.at)
        self.keep(raw, request, response)
        return response

    def keep(self, raw: bytes, request: rpc_pb2.RangeRequest, response: bytes) -> None:
        """Cache a response that is valid until the next write."""
        self.find(raw)  # drops responses that are no longer valid
        store = self._store
        size = len(response)
        # Not for a past revision: it may be compacted without a write.
        if RESPONSE_CACHED_BYTES_MIN <= size <= RESPONSES_CACHED_BYTES_MAX and request.revision <= 0:
            if self._size + size > RESPONSES_CACHED_BYTES_MAX:
                self._responses.clear()
                self._size = 0
            self._responses[raw] = response
            self._size += size
            self._revision = store.current_revision
            self._term = self._header.term
            self._backend = store.backend


def execute_range(view: Store | WriteTxn, request: rpc_pb2.RangeRequest, header: Callable[[int], bytes]) -> bytes:
    """The RangeResponse to `request`; `header` makes its header for the revision at which it is read.

    Raises: CompactedError, FutureRevError.
    """
    result = view.range(
        request.key,
        request.range_end,
        revision=request.revision,
        limit=fetched(request),
        count_only=request.count_only,
    )
    return compose(request, header(result.revision), result.kvs, result.metas, result.count)


def fetched(request: rpc_pb2.RangeRequest) -> int:
    """The number of rows to read from the range, 0 for all."""
    # Sorting and filtering need all rows. Otherwise one row above the limit decides on `more`.
    if request.limit <= 0 or _is_filtered(request):
        return 0
    # As in etcd, a sort target without an order sorts only the first rows.
    order = request.sort_order
    needs_first_rows = order == _NONE or (order == _ASCEND and request.sort_target == _KEY)
    return request.limit + 1 if needs_first_rows else 0


def _is_filtered(request: rpc_pb2.RangeRequest) -> bool:
    return bool(
        request.max_mod_revision
        or request.min_mod_revision
        or request.max_create_revision
        or request.min_create_revision
    )


def pass_filters(
    request: rpc_pb2.RangeRequest, kvs: list[bytes], metas: list[KeyMeta]
) -> tuple[list[bytes], list[KeyMeta]]:
    """The rows within the requested limits for mod and create revision."""
    if not _is_filtered(request):
        return kvs, metas
    max_mod, min_mod = request.max_mod_revision, request.min_mod_revision
    max_create, min_create = request.max_create_revision, request.min_create_revision
    keep = [
        at
        for at, (mod, _, create, _) in enumerate(metas)
        if not (max_mod and mod > max_mod)
        and not (min_mod and mod < min_mod)
        and not (max_create and create > max_create)
        and not (min_create and create < min_create)
    ]
    return [kvs[at] for at in keep], [metas[at] for at in keep]


def order_of(request: rpc_pb2.RangeRequest) -> int:
    """The order of the rows: 0 as mvcc returns them, 1 ascending, 2 descending."""
    order: int = request.sort_order
    return _ASCEND if request.sort_target != _KEY and order == _NONE else order


def in_order(request: rpc_pb2.RangeRequest, kvs: list[bytes], metas: list[KeyMeta]) -> list[bytes]:
    """KeyValues in the requested order; the arguments are in the order of their keys."""
    order = order_of(request)
    if order == _NONE or len(kvs) < 2:
        return kvs
    return _ordered(kvs, metas, request.sort_target, descending=order == _DESCEND)


def sort_keys_of(target: int, kvs: list[bytes], metas: list[KeyMeta]) -> list[Any] | None:
    """The sort keys of the rows; None if they stay in the order of their keys."""
    if target == _VALUE:
        return [value_of(kv) for kv in kvs]
    place = {_VERSION: 3, _CREATE: 2, _MOD: 0}.get(target)  # in a KeyMeta: (mod, sub, create, version)
    return None if place is None else [meta[place] for meta in metas]


def compose(request: rpc_pb2.RangeRequest, header: bytes, kvs: list[bytes], metas: list[KeyMeta], count: int) -> bytes:
    """The RangeResponse to `request`, made of the keys found: filtered, sorted and limited."""
    limit = request.limit
    kvs, metas = pass_filters(request, kvs, metas)
    kvs = in_order(request, kvs, metas)
    more = limit > 0 and len(kvs) > limit
    if more:
        kvs = kvs[:limit]
    if request.keys_only:
        kvs = [without_value(kv) for kv in kvs]
    return range_response(header, kvs, more=more, count=count)
