"""KV of the proxy: keys in its namespace, and a cache for serializable ranges.

Each handler gets the request both encoded (`message`) and decoded. It adds the namespace prefix (`Namespace.enter`),
and forwards the message with a `done` function. That gets the member's successful response, removes the prefix
(`Namespace.leave`), updates the cache, and returns the response for the client.

Source: etcd server/proxy/grpcproxy/kv.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError

from balsad.client.grpc_status import INTERNAL, OK, UNKNOWN, Status
from balsad.errors import CompactedError
from balsad.server.proto import rpc_pb2
from balsad.server.proxy.namespace import Namespace
from balsad.server.proxy.range_cache import RangeCache
from balsad.server.proxy.upstream import Upstream, end
from balsad.server.transport.call import Call
from balsad.server.transport.rpc_server import RpcServer

if TYPE_CHECKING:
    from balsad.server.observe.metrics import Metrics
    from balsad.server.proxy.leasing import Leasing

ATTEMPTS_PER_ENDPOINT: Final = 5
NO_GREATER_REVISION: Final = (
    "etcdclient: no cluster members have a revision higher than the previously received revision"
)
_KV: Final = "/etcdserverpb.KV/"
_TIME_TO_LIVE: Final = "/etcdserverpb.Lease/LeaseTimeToLive"


class KvProxy:
    """The handlers of KV, and of LeaseTimeToLive, whose response has keys.

    `is_ordered`: the revisions of responses never decrease, even if another member responds.
    """

    def __init__(
        self,
        upstream: Upstream,
        namespace: Namespace,
        metrics: Metrics,
        *,
        is_ordered: bool = False,
        leasing: Leasing | None = None,
    ) -> None:
        self._is_ordered = is_ordered
        self._returned_revision = 0
        """With `is_ordered`, the highest revision that a range has returned to any client."""
        self._upstream = upstream
        self._members = leasing or upstream
        """Where requests are forwarded: through the leasing layer if it is enabled, else directly to a member."""
        self._namespace = namespace if namespace.prefix else None
        self._cache = RangeCache()
        self._metrics = metrics

    def register(self, server: RpcServer) -> None:
        self._serve(server, "Range", rpc_pb2.RangeRequest, self._range)
        self._serve(server, "Put", rpc_pb2.PutRequest, self._put)
        self._serve(server, "DeleteRange", rpc_pb2.DeleteRangeRequest, self._delete_range)
        self._serve(server, "Txn", rpc_pb2.TxnRequest, self._txn)
        self._serve(server, "Compact", rpc_pb2.CompactionRequest, self._compact)
        server.unary(_TIME_TO_LIVE, self._time_to_live)

    def _serve(self, server: RpcServer, name: str, kind: Any, handler: Callable[[Call, bytes, Any], None]) -> None:
        def handle(call: Call, message: bytes) -> None:
            request = _decoded(kind, message)
            if request is None:
                # Forward the invalid message, so that the member produces the error text.
                self._upstream.relay(call, message, keeps_error_code=False)
            else:
                handler(call, message, request)

        server.unary(f"{_KV}{name}", handle)

    def _range(self, call: Call, message: bytes, request: rpc_pb2.RangeRequest) -> None:
        was_serializable = request.serializable
        # The response to a linearizable range also serves later serializable ones, so both have one cache key.
        request.serializable = True
        cache_key = _token(call), request.SerializeToString(deterministic=True)
        key, stop, revision = request.key, request.range_end, request.revision
        metrics = self._metrics
        if was_serializable:
            try:
                cached = self._cache.get(cache_key, revision)
            except CompactedError:
                metrics.proxy_cache_hits.inc()
                raise
            if cached is not None and not self._breaks_order(cached):
                metrics.proxy_cache_hits.inc()
                call.respond(cached)
                return
            metrics.proxy_cache_misses.inc()
        namespace = self._namespace
        if namespace is not None:
            namespace.enter(request)
            request.serializable = was_serializable
            message = request.SerializeToString()

        def done(reply: bytes) -> bytes:
            if namespace is not None:
                response = rpc_pb2.RangeResponse.FromString(reply)
                namespace.leave(response.kvs)
                reply = response.SerializeToString()
            self._cache.add(cache_key, key, stop, revision, reply)
            self._update_cache_metric()
            return reply

        if self._is_ordered:
            self._forward_in_order(call, message, done)
        else:
            self._forward(call, message, done)

    def _breaks_order(self, response: bytes) -> bool:
        """Whether responses must be ordered, and this one is older than one that was already returned."""
        return self._is_ordered and _revision(response) < self._returned_revision

    def _put(self, call: Call, message: bytes, request: rpc_pb2.PutRequest) -> None:
        key, namespace = request.key, self._namespace
        if namespace is not None:
            namespace.enter_put(request)
            message = request.SerializeToString()

        def done(response: bytes) -> bytes:
            # Once more: a range that completed meanwhile may have cached the previous value.
            self._invalidate(key, b"")
            if namespace is not None:
                put = rpc_pb2.PutResponse.FromString(response)
                namespace.leave_put(put)
                response = put.SerializeToString()
            return response

        self._invalidate(key, b"")
        self._forward(call, message, done)

    def _delete_range(self, call: Call, message: bytes, request: rpc_pb2.DeleteRangeRequest) -> None:
        key, stop, namespace = request.key, request.range_end, self._namespace
        if namespace is not None:
            namespace.enter(request)
            message = request.SerializeToString()

        def done(response: bytes) -> bytes:
            self._invalidate(key, stop)
            if namespace is not None:
                deleted = rpc_pb2.DeleteRangeResponse.FromString(response)
                namespace.leave(deleted.prev_kvs)
                response = deleted.SerializeToString()
            return response

        self._invalidate(key, stop)
        self._forward(call, message, done)

    def _txn(self, call: Call, message: bytes, request: rpc_pb2.TxnRequest) -> None:
        token, namespace = _token(call), self._namespace
        if namespace is not None:
            inner = rpc_pb2.TxnRequest()
            inner.CopyFrom(request)
            namespace.enter_txn(inner)
            message = inner.SerializeToString()

        def done(reply: bytes) -> bytes:
            response = rpc_pb2.TxnResponse.FromString(reply)
            if namespace is not None:
                namespace.leave_txn(response)
                reply = response.SerializeToString()
            # The compares may have shown that a cached value is outdated.
            for compare in request.compare:
                self._cache.invalidate(compare.key, compare.range_end)
            self._update_cache(token, request.success if response.succeeded else request.failure, response.responses)
            self._update_cache_metric()
            return reply

        self._forward(call, message, done)

    def _update_cache(self, token: bytes, operations: Any, responses: Any) -> None:
        """Update the cache for the operations of a txn."""
        for operation, response in zip(operations, responses, strict=False):
            kind = operation.WhichOneof("request")
            if kind == "request_put":
                self._cache.invalidate(operation.request_put.key, b"")
            elif kind == "request_delete_range":
                delete_request = operation.request_delete_range
                self._cache.invalidate(delete_request.key, delete_request.range_end)
            elif kind == "request_range":
                range_request = rpc_pb2.RangeRequest()
                range_request.CopyFrom(operation.request_range)
                range_request.serializable = True
                cache_key = token, range_request.SerializeToString(deterministic=True)
                encoded = response.response_range.SerializeToString()
                self._cache.add(cache_key, range_request.key, range_request.range_end, range_request.revision, encoded)
            elif kind == "request_txn":
                inner, inner_response = operation.request_txn, response.response_txn
                for compare in inner.compare:
                    self._cache.invalidate(compare.key, compare.range_end)
                branch = inner.success if inner_response.succeeded else inner.failure
                self._update_cache(token, branch, inner_response.responses)

    def _compact(self, call: Call, message: bytes, request: rpc_pb2.CompactionRequest) -> None:
        def done(response: bytes) -> bytes:
            self._cache.compact(request.revision)
            return response

        self._forward(call, message, done)

    def _time_to_live(self, call: Call, message: bytes) -> None:
        namespace = self._namespace
        if namespace is None:
            self._upstream.relay(call, message, keeps_error_code=False)
            return

        def done(reply: bytes) -> bytes:
            response = rpc_pb2.LeaseTimeToLiveResponse.FromString(reply)
            response.keys[:] = namespace.own(response.keys)
            return response.SerializeToString()

        self._forward(call, message, done)

    def _forward(self, call: Call, message: bytes, done: Callable[[bytes], bytes]) -> None:
        def ended(status: Status, response: bytes) -> None:
            if status.code != OK:
                end(call, status, keeps_error_code=False)
            else:
                _respond(call, response, done)

        self._members.pass_on(call, message, ended)

    def _forward_in_order(self, call: Call, message: bytes, done: Callable[[bytes], bytes]) -> None:
        """Ask one member after the other until one has reached the revision of earlier responses.

        Source: client/v3/ordering.
        """
        revision_min = self._returned_revision
        left = ATTEMPTS_PER_ENDPOINT * len(self._upstream.channel.endpoints)

        def ended(status: Status, response: bytes) -> None:
            nonlocal left
            if status.code != OK:
                end(call, status, keeps_error_code=False)
                return
            revision = _revision(response)
            if revision >= revision_min:
                self._returned_revision = max(self._returned_revision, revision)
                _respond(call, response, done)
            elif left > 0 and not call.closed:
                left -= 1
                self._members.pass_on(call, message, ended)
            else:
                call.fail(UNKNOWN, NO_GREATER_REVISION)

        self._members.pass_on(call, message, ended)

    def _invalidate(self, key: bytes, stop: bytes) -> None:
        self._cache.invalidate(key, stop)
        self._update_cache_metric()

    def _update_cache_metric(self) -> None:
        """Update the metric of cached responses."""
        self._metrics.proxy_cache_keys.set(len(self._cache))


def _respond(call: Call, response: bytes, done: Callable[[bytes], bytes]) -> None:
    try:
        call.respond(done(response))
    except DecodeError as error:
        call.fail(INTERNAL, f"grpc-proxy: the member's response cannot be read: {error}")


def _decoded(kind: Any, message: bytes) -> Any:
    """The decoded message; None if it is invalid."""
    try:
        return kind.FromString(message)
    except DecodeError:
        return None


def _revision(reply: bytes) -> int:
    """The revision of a range's response; 0 if it cannot be decoded."""
    response = _decoded(rpc_pb2.RangeResponse, reply)
    return 0 if response is None else int(response.header.revision)


def _token(call: Call) -> bytes:
    return call.headers.metadata.get(b"token", b"")
