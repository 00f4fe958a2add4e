"""Interceptor of every gRPC request: counts it, and refuses it without a leader or on a learner.

Everything that depends only on the header block is computed once and cached on the Headers, which requests share.

Source: etcd server/etcdserver/api/v3rpc/interceptor.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

from google.protobuf.message import DecodeError, Message

from balsad.errors import Code, InternalError, NoLeaderError, NotSupportedForLearnerError
from balsad.server.api.v3.require_leader import LeaderRequiredStreams
from balsad.server.observe.cells import Counter

if TYPE_CHECKING:
    from balsad.server.core.service import Service
    from balsad.server.transport.call import Call
    from balsad.server.transport.methods import Headers
    from balsad.server.transport.protocols import StreamHandler
    from balsad.server.transport.rpc_server import RpcServer

MessageT = TypeVar("MessageT", bound=Message)

_CLIENT_VERSIONS_MAX = 64
"""Clients may send any API version, so the number of counters is limited."""


class _LearnerError(NotSupportedForLearnerError):
    """The code of etcd 3.6 and later, which tells clients not to try again."""

    code = Code.FAILED_PRECONDITION


class Caller:
    """Facts about the requests with one header block."""

    __slots__ = ("requests", "requires_leader")

    def __init__(self, requests: Counter, requires_leader: bool) -> None:
        self.requests = requests
        self.requires_leader = requires_leader


class Interceptor:
    def __init__(self, service: Service) -> None:
        self._service = service
        self._driver = service.driver
        self._learner_error = (
            _LearnerError if service.parts.config.level.has_new_errors else NotSupportedForLearnerError
        )
        self.client_requests: dict[tuple[str, str], Counter] = {}
        """Number of requests by kind and client API version."""
        self._leader_required = LeaderRequiredStreams(service.driver, service.parts.config.election_timeout_s)

    def admit(self, headers: Headers, serves_learner: bool = False, kind: str = "unary") -> Caller:
        """Count a request, and check that this member may serve it. `kind` is "unary" or "stream".

        `serves_learner`: a learner may serve the request, too.
        Raises: NoLeaderError, NotSupportedForLearnerError.
        """
        caller: Caller | None = headers.memo
        if caller is None:
            caller = headers.memo = self._caller(headers, kind)
        caller.requests.value += 1
        driver = self._driver
        # Clients whose streams to a leader break reconnect immediately to another member, during the election.
        if caller.requires_leader and driver.leader == 0 and not (kind == "stream" and driver.is_electing):
            raise NoLeaderError
        # A leader is never a learner, which saves a membership lookup for each request.
        if not serves_learner and not driver.is_leader and self._service.is_learner:
            raise self._learner_error
        return caller

    def serve(
        self,
        server: RpcServer,
        path: str,
        message: type[MessageT],
        handler: Callable[[Call, MessageT], None],
        *,
        serves_learner: bool = False,
    ) -> None:
        """Serve a unary method: `handler` gets each admitted call with its decoded message."""

        def handle(call: Call, raw: bytes) -> None:
            self.admit(call.headers, serves_learner=serves_learner)
            handler(call, decode(message, raw))

        server.unary(path, handle)

    def open_stream(self, call: Call, make: Callable[[], StreamHandler]) -> StreamHandler:
        """The handler of a stream, if it is admitted. Raises as `admit`.

        The stream ends if its client requires a leader and there is none for long.
        """
        caller = self.admit(call.headers, kind="stream")
        handler = make()
        if caller.requires_leader:
            self._leader_required.add(call, handler)
        return handler

    def _caller(self, headers: Headers, kind: str) -> Caller:
        metadata = headers.metadata
        version = metadata.get(b"client-api-version", b"unknown").decode("ascii", "replace")
        if len(self.client_requests) >= _CLIENT_VERSIONS_MAX:
            version = "unknown"
        key = (kind, version)
        counter = self.client_requests.setdefault(key, Counter())
        return Caller(counter, metadata.get(b"hasleader") == b"true")


def decode(message: type[MessageT], raw: bytes) -> MessageT:
    """Decode a message. Raises: InternalError with the text of grpc-go."""
    try:
        return message.FromString(raw)
    except DecodeError as error:
        raise InternalError(f"grpc: error unmarshalling request: {error}") from None
