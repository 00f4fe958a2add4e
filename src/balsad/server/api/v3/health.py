"""The grpc.health.v1.Health service. It reports the status of one service, whose name is empty.

    SERVING ──(pause: a defragmentation, with StopGRPCServiceOnDefrag)──> NOT_SERVING ──(resume)──> SERVING

Source: etcd server/etcdserver/api/v3rpc/health.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from balsad.base.wire import bytes_field
from balsad.errors import Code
from balsad.server.api.v3.interceptor import Interceptor, decode
from balsad.server.observe.logs import get_logger
from balsad.server.proto import health_pb2

if TYPE_CHECKING:
    from balsad.server.transport.call import Call
    from balsad.server.transport.protocols import StreamHandler
    from balsad.server.transport.rpc_server import RpcServer

log = get_logger(__name__)

_Response = health_pb2.HealthCheckResponse


class Health:
    def __init__(self) -> None:
        self._pauses = 0
        self._watches: set[_WatchCall] = set()

    def register(self, server: RpcServer, interceptor: Interceptor) -> None:
        def watch(call: Call) -> StreamHandler:
            return interceptor.open_stream(call, lambda: _WatchCall(call, self._watches, self._response))

        interceptor.serve(server, "/grpc.health.v1.Health/Check", health_pb2.HealthCheckRequest, self._check)
        interceptor.serve(server, "/grpc.health.v1.Health/List", health_pb2.HealthCheckRequest, self._list)
        server.stream("/grpc.health.v1.Health/Watch", watch)

    def pause(self, reason: str) -> None:
        """Report NOT_SERVING until `resume` has been called the same number of times."""
        self._pauses += 1
        if self._pauses == 1:
            self._publish_status(reason)

    def resume(self) -> None:
        self._pauses -= 1
        if not self._pauses:
            self._publish_status()

    def _publish_status(self, reason: str = "") -> None:
        fields = {"service": "", "status": "NOT_SERVING" if reason else "SERVING"}
        if reason:
            log.warning("grpc service status changed", extra={**fields, "reason": reason})
        else:
            log.info("grpc service status changed", extra=fields)
        for watch in self._watches:
            watch.send_status()

    def _response(self) -> bytes:
        return _Response(status=_Response.NOT_SERVING if self._pauses else _Response.SERVING).SerializeToString()

    def _check(self, call: Call, request: health_pb2.HealthCheckRequest) -> None:
        if request.service:
            call.fail(Code.NOT_FOUND, "unknown service")
        else:
            call.respond(self._response())

    def _list(self, call: Call, _request: health_pb2.HealthCheckRequest) -> None:
        # HealthListResponse { map<string, HealthCheckResponse> statuses = 1 }, with the empty name.
        call.respond(bytes_field(1, bytes_field(1, b"") + bytes_field(2, self._response())))


class _WatchCall:
    """Sends the state at once, and each time that it changes."""

    def __init__(self, call: Call, watches: set[_WatchCall], response: Callable[[], bytes]) -> None:
        self._call = call
        self._watches = watches
        self._response = response

    def on_message(self, raw: bytes) -> None:
        if decode(health_pb2.HealthCheckRequest, raw).service:
            self._call.send(_Response(status=_Response.SERVICE_UNKNOWN).SerializeToString())
        else:
            self._watches.add(self)
            self.send_status()

    def send_status(self) -> None:
        self._call.send(self._response())

    def on_half_close(self) -> None:
        pass

    def on_cancel(self) -> None:
        self._watches.discard(self)
