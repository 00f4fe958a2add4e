"""Keys and values: get, put, delete, transactions, compaction.

Keys and values are bytes; a str is taken as UTF-8. A range is one of: a key,
`range_end` (exclusive), `prefix=True`, `from_key=True`.

Source: etcd client/v3 op.go, kv.go.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Sequence
from typing import TYPE_CHECKING, Final, TypeVar, overload

from balsad.client.codec import Message
from balsad.client.encoding import blob
from balsad.client.messages import (
    CompactionRequest,
    CompactionResponse,
    Compare,
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RangeStreamResponse,
    RequestOp,
    TxnRequest,
    TxnResponse,
)

if TYPE_CHECKING:
    from balsad.client.channel import Channel

Key = bytes | str
ResponseT = TypeVar("ResponseT", RangeResponse, PutResponse, DeleteRangeResponse, TxnResponse)
_new: Final = object.__new__
"""Creates a message without checking for unknown field names."""
RANGE: Final = "/etcdserverpb.KV/Range"
_PUT: Final = "/etcdserverpb.KV/Put"
_KEY: Final = RangeRequest.FIELDS[0].tag
_VALUE: Final = PutRequest.FIELDS[1].tag
"""Nearly all requests are a key, or a key and its value: `get` and `put` encode these directly, without a message
object.
"""
OPEN_END: Final = b"\0"
"""As a range end: everything from the key on."""


def to_bytes(text: Key) -> bytes:
    """Bytes as they are, a str as UTF-8. Raises TypeError for anything else: None as a prefix would be all keys."""
    if type(text) is bytes:
        return text
    if isinstance(text, str):
        return text.encode("utf-8", "surrogateescape")
    try:
        return bytes(memoryview(text))
    except TypeError:
        raise TypeError(f"keys and values must be bytes or str, not {type(text).__name__}: {text!r}") from None


def prefix_end(prefix: bytes) -> bytes:
    """The first key after all keys with this prefix: `a` ends at `b`, a prefix of 0xff alone at OPEN_END."""
    stripped = prefix.rstrip(b"\xff")
    if not stripped:
        return OPEN_END
    return stripped[:-1] + bytes((stripped[-1] + 1,))


def key_range(key: Key, range_end: Key = b"", *, prefix: bool = False, from_key: bool = False) -> tuple[bytes, bytes]:
    """Key and range end for the wire."""
    first = to_bytes(key)
    end = b"" if range_end is None else to_bytes(range_end)
    if prefix or from_key:
        if not first:
            return OPEN_END, OPEN_END
        return first, prefix_end(first) if prefix else OPEN_END
    return first, end


def get_request(
    key: Key,
    range_end: Key = b"",
    *,
    prefix: bool = False,
    from_key: bool = False,
    limit: int = 0,
    revision: int = 0,
    sort_order: int = RangeRequest.NONE,
    sort_target: int = RangeRequest.KEY,
    serializable: bool = False,
    keys_only: bool = False,
    count_only: bool = False,
    min_mod_revision: int = 0,
    max_mod_revision: int = 0,
    min_create_revision: int = 0,
    max_create_revision: int = 0,
) -> RangeRequest:
    """The request of `KV.get`; also an operation of a transaction."""
    if type(key) is bytes and not range_end and not prefix and not from_key:
        first, end = key, b""
    else:
        first, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
    if sort_target == RangeRequest.KEY and sort_order == RangeRequest.ASCEND:
        # Keys come in this order anyway; asking for it makes the server fetch and sort all.
        sort_order = RangeRequest.NONE
    request = _new(RangeRequest)
    request.key = first
    if end:
        request.range_end = end
    if limit:
        request.limit = limit
    if revision:
        request.revision = revision
    if sort_order:
        request.sort_order = sort_order
    if sort_target:
        request.sort_target = sort_target
    if serializable:
        request.serializable = serializable
    if keys_only:
        request.keys_only = keys_only
    if count_only:
        request.count_only = count_only
    if min_mod_revision:
        request.min_mod_revision = min_mod_revision
    if max_mod_revision:
        request.max_mod_revision = max_mod_revision
    if min_create_revision:
        request.min_create_revision = min_create_revision
    if max_create_revision:
        request.max_create_revision = max_create_revision
    return request


def put_request(
    key: Key,
    value: Key = b"",
    *,
    lease: int = 0,
    prev_kv: bool = False,
    ignore_value: bool = False,
    ignore_lease: bool = False,
) -> PutRequest:
    """The request of `KV.put`; also an operation of a transaction."""
    request = _new(PutRequest)
    request.key = key if type(key) is bytes else to_bytes(key)
    request.value = value if type(value) is bytes else to_bytes(value)
    if lease:
        request.lease = lease
    if prev_kv:
        request.prev_kv = prev_kv
    if ignore_value:
        request.ignore_value = ignore_value
    if ignore_lease:
        request.ignore_lease = ignore_lease
    return request


def delete_request(
    key: Key, range_end: Key = b"", *, prefix: bool = False, from_key: bool = False, prev_kv: bool = False
) -> DeleteRangeRequest:
    """The request of `KV.delete`; also an operation of a transaction."""
    first, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
    return DeleteRangeRequest(key=first, range_end=end, prev_kv=prev_kv)


Operation = RangeRequest | PutRequest | DeleteRangeRequest | TxnRequest


def operation(request: Operation) -> RequestOp:
    """A request as one operation of a transaction."""
    if isinstance(request, RangeRequest):
        return RequestOp(request_range=request)
    if isinstance(request, PutRequest):
        return RequestOp(request_put=request)
    if isinstance(request, DeleteRangeRequest):
        return RequestOp(request_delete_range=request)
    if isinstance(request, TxnRequest):
        return RequestOp(request_txn=request)
    raise TypeError(f"an operation must be created by get_request, put_request or delete_request, not {request!r}")


@overload
def results(response: TxnResponse) -> list[RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse]: ...
@overload
def results(response: TxnResponse, kind: type[ResponseT]) -> list[ResponseT]: ...


def results(response: TxnResponse, kind: type[Message] = Message) -> Sequence[Message]:
    """The responses of a transaction's operations, in order. With `kind`, only the responses of that type.

    `results(done, RangeResponse)` returns the responses of its reads.
    """
    responses = [
        op.response_range or op.response_put or op.response_delete_range or op.response_txn for op in response.responses
    ]
    return [op for op in responses if isinstance(op, kind)]


_RESULTS: Final = {"=": Compare.EQUAL, "!=": Compare.NOT_EQUAL, ">": Compare.GREATER, "<": Compare.LESS}


def compare(key: Key, target: str, result: str, value: int | Key) -> Compare:
    """A condition: `compare("k", "version", ">", 3)`.

    `target` is version, create_revision, mod_revision, value or lease; `result` is =, !=, > or <.
    """
    first = to_bytes(key)
    code = _RESULTS.get(result)
    if code is None:
        raise ValueError(f"unknown operator {result!r}: use =, !=, > or <")
    if target == "value":
        if isinstance(value, int):
            raise TypeError(f"a value must be compared with bytes or str, not {value!r}")
        return Compare(result=code, target=Compare.VALUE, key=first, value=to_bytes(value))
    if not isinstance(value, int):
        raise TypeError(f"{target} must be compared with an integer, not {value!r}")
    if target == "version":
        return Compare(result=code, target=Compare.VERSION, key=first, version=value)
    if target == "create_revision":
        return Compare(result=code, target=Compare.CREATE, key=first, create_revision=value)
    if target == "mod_revision":
        return Compare(result=code, target=Compare.MOD, key=first, mod_revision=value)
    if target == "lease":
        return Compare(result=code, target=Compare.LEASE, key=first, lease=value)
    raise ValueError(f"unknown target {target!r}: use value, version, create_revision, mod_revision or lease")


class KV:
    """`client.kv`: keys and values.

    Calls that change nothing are sent again when a connection is lost. A write is not, as it may have been applied: it
    raises RpcError with status 14, unless `retry` says that it is safe to repeat. Without a leader, a write waits.
    """

    def __init__(self, channel: Channel) -> None:
        self.channel = channel

    async def get(
        self,
        key: Key,
        range_end: Key = b"",
        *,
        prefix: bool = False,
        from_key: bool = False,
        limit: int = 0,
        revision: int = 0,
        sort_order: int = RangeRequest.NONE,
        sort_target: int = RangeRequest.KEY,
        serializable: bool = False,
        keys_only: bool = False,
        count_only: bool = False,
        min_mod_revision: int = 0,
        max_mod_revision: int = 0,
        min_create_revision: int = 0,
        max_create_revision: int = 0,
        timeout: float | None = None,
    ) -> RangeResponse:
        """The keys of a range. Raises CompactedError, FutureRevError and other RequestErrors."""
        if not (
            self.channel.namespace
            or range_end
            or prefix
            or from_key
            or limit
            or revision
            or sort_order
            or sort_target
            or serializable
            or keys_only
            or count_only
            or min_mod_revision
            or max_mod_revision
            or min_create_revision
            or max_create_revision
        ):
            channel, data = self.channel, blob(_KEY, key if type(key) is bytes else to_bytes(key))
            return await channel.unary(RANGE, data, RangeResponse, deadline=channel.deadline(timeout), repeatable=True)
        request = get_request(
            key,
            range_end,
            prefix=prefix,
            from_key=from_key,
            limit=limit,
            revision=revision,
            sort_order=sort_order,
            sort_target=sort_target,
            serializable=serializable,
            keys_only=keys_only,
            count_only=count_only,
            min_mod_revision=min_mod_revision,
            max_mod_revision=max_mod_revision,
            min_create_revision=min_create_revision,
            max_create_revision=max_create_revision,
        )
        return await self.do(request, timeout=timeout)

    def get_stream(
        self,
        key: Key,
        range_end: Key = b"",
        *,
        prefix: bool = False,
        from_key: bool = False,
        limit: int = 0,
        revision: int = 0,
        serializable: bool = False,
        keys_only: bool = False,
        count_only: bool = False,
        timeout: float | None = None,
    ) -> AsyncIterator[RangeResponse]:
        """The keys of a range, piece by piece, however many there are: `async for part in client.kv.get_stream(...)`.

        All parts are read at one revision. Only the last has `header`, `count` and `more`. Raises the same errors as
        `get`; CompactedError if the revision is compacted meanwhile, which invalidates the earlier parts. etcd before
        3.7 does not implement the call: RpcError with status 12.
        """
        request = get_request(
            key,
            range_end,
            prefix=prefix,
            from_key=from_key,
            limit=limit,
            revision=revision,
            serializable=serializable,
            keys_only=keys_only,
            count_only=count_only,
        )
        return self.stream(request, timeout=timeout)

    async def stream(self, request: RangeRequest, *, timeout: float | None = None) -> AsyncIterator[RangeResponse]:
        """`get_stream` for an existing request."""
        deadline = self.channel.stream_deadline(timeout)
        path, namespace = "/etcdserverpb.KV/RangeStream", self.channel.namespace
        if namespace is not None:
            request = namespace.range(request)
        call, response = await self.channel.request_stream(path, request, RangeStreamResponse, deadline)
        try:
            while response is not None:
                if namespace is not None:
                    namespace.strip(response.range_response)
                yield response.range_response
                response = await call.receive(RangeStreamResponse)
        finally:
            call.cancel()

    async def put(
        self,
        key: Key,
        value: Key = b"",
        *,
        lease: int = 0,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
        timeout: float | None = None,
        retry: bool = False,
    ) -> PutResponse:
        """Set a key. Without `retry` it is sent again only if the earlier attempt provably had no effect."""
        channel = self.channel
        if not (lease or prev_kv or ignore_value or ignore_lease or channel.namespace):
            data = blob(_KEY, to_bytes(key)) + blob(_VALUE, to_bytes(value))
            return await channel.unary(_PUT, data, PutResponse, deadline=channel.deadline(timeout), repeatable=retry)
        request = put_request(
            key, value, lease=lease, prev_kv=prev_kv, ignore_value=ignore_value, ignore_lease=ignore_lease
        )
        return await self.do(request, timeout=timeout, retry=retry)

    async def delete(
        self,
        key: Key,
        range_end: Key = b"",
        *,
        prefix: bool = False,
        from_key: bool = False,
        prev_kv: bool = False,
        timeout: float | None = None,
        retry: bool = False,
    ) -> DeleteRangeResponse:
        """Delete the keys of a range."""
        request = delete_request(key, range_end, prefix=prefix, from_key=from_key, prev_kv=prev_kv)
        return await self.do(request, timeout=timeout, retry=retry)

    async def txn(
        self,
        compares: Sequence[Compare] = (),
        success: Sequence[Operation] = (),
        failure: Sequence[Operation] = (),
        *,
        timeout: float | None = None,
        retry: bool = False,
    ) -> TxnResponse:
        """Atomically run `success` if all compares hold, else `failure`. `results` returns each operation's response.

        await client.kv.txn([compare("stock", "value", "=", "5")], [put_request("stock", "4")])
        """
        request = TxnRequest(
            compare=list(compares),
            success=[operation(op) for op in success],
            failure=[operation(op) for op in failure],
        )
        return await self.do(request, timeout=timeout, retry=retry)

    @overload
    async def do(
        self, request: RangeRequest, *, timeout: float | None = None, retry: bool = False
    ) -> RangeResponse: ...
    @overload
    async def do(self, request: PutRequest, *, timeout: float | None = None, retry: bool = False) -> PutResponse: ...
    @overload
    async def do(
        self, request: DeleteRangeRequest, *, timeout: float | None = None, retry: bool = False
    ) -> DeleteRangeResponse: ...
    @overload
    async def do(self, request: TxnRequest, *, timeout: float | None = None, retry: bool = False) -> TxnResponse: ...

    async def do(
        self, request: Operation, *, timeout: float | None = None, retry: bool = False
    ) -> RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse:
        """Send an existing request."""
        namespace = self.channel.namespace
        if namespace is None:
            return await self._send(request, timeout, retry)
        response = await self._send(namespace.request(request), timeout, retry)
        namespace.strip(response)
        return response

    def _send(
        self, request: Operation, timeout: float | None, retry: bool
    ) -> Awaitable[RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse]:
        unary, deadline = self.channel.unary, self.channel.deadline(timeout)
        if isinstance(request, RangeRequest):
            return unary(RANGE, request, RangeResponse, deadline=deadline, repeatable=True)
        if isinstance(request, PutRequest):
            return unary(_PUT, request, PutResponse, deadline=deadline, repeatable=retry)
        if isinstance(request, DeleteRangeRequest):
            return unary(
                "/etcdserverpb.KV/DeleteRange", request, DeleteRangeResponse, deadline=deadline, repeatable=retry
            )
        # A transaction that only reads may be repeated.
        reads = all(op.request_range is not None for op in (*request.success, *request.failure))
        return unary("/etcdserverpb.KV/Txn", request, TxnResponse, deadline=deadline, repeatable=retry or reads)

    async def compact(
        self, revision: int, *, physical: bool = False, timeout: float | None = None
    ) -> CompactionResponse:
        """Discard the history before `revision`; with `physical`, wait until it is removed from the backend."""
        return await self.channel.call(
            "KV/Compact", CompactionRequest(revision=revision, physical=physical), CompactionResponse, timeout
        )
