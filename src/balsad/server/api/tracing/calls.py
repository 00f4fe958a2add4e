"""Server spans: one for each sampled gRPC call, as etcd's interceptor makes them.

    request --> sampled? ──no──> handled as without traces
                    └──yes──> span begins ──> handled ──> it ends with the call's status

The caller decides by its `traceparent`; for calls without one the sampling rate does.

An *inner span* is a child of a call's span, and says what the store did (operations.py, streams.py). It exists from
level 3.7 on.

Source: otelgrpc stats_handler.go, interceptor.go.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from opentelemetry.context import Context
from opentelemetry.trace import SpanKind, Status, StatusCode, get_current_span, set_span_in_context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from balsad.errors import Code
from balsad.server.api.loopback import is_inner
from balsad.server.api.tracing import conventions, operations
from balsad.server.api.tracing.streams import Renewals, Watchers

if TYPE_CHECKING:
    from balsad.server.api.tracing.collector import Collector
    from balsad.server.config.versions import Level
    from balsad.server.transport.call import Call
    from balsad.server.transport.methods import Headers, Method
    from balsad.server.transport.protocols import StreamHandler
    from balsad.server.transport.rpc_server import RpcServer

_FAULTS: Final = frozenset(
    (Code.UNKNOWN, Code.DEADLINE_EXCEEDED, Code.UNIMPLEMENTED, Code.INTERNAL, Code.UNAVAILABLE, Code.DATA_LOSS)
)
"""The codes that make a span an error: the others are client errors."""
_PROPAGATOR: Final = TraceContextTextMapPropagator()
_ROOT: Final = Context()
_STREAMS: Final[dict[str, type[Watchers | Renewals]]] = {
    "/etcdserverpb.Watch/Watch": Watchers,
    "/etcdserverpb.Lease/LeaseKeepAlive": Renewals,
}
"""Streams with an inner span for each of several messages."""


class Tracing:
    """The spans of a member's calls."""

    def __init__(self, collector: Collector) -> None:
        self.close = collector.close
        self._root_rate = collector.root_rate
        self._calls = collector.tracer(conventions.SCOPE)
        self._operations = collector.tracer(operations.SCOPE)
        self._open: dict[Call, _Open] = {}

    def trace(self, server: RpcServer, level: Level) -> None:
        """Trace the calls of all methods that `server` has by now."""
        self._attributes = conventions.attributes_for(level)
        self._has_operations = level.minor >= 7
        self._stopwatch = server.stopwatch
        self._epoch_ns = int((server.wall_clock() - server.stopwatch()) * 1e9)
        for method in server.methods:
            self._trace_method(method)
            method.notify_ends(self._end)

    def now(self) -> int:
        """Nanoseconds since 1970, from a clock that does not jump."""
        return self._epoch_ns + int(self._stopwatch() * 1e9)

    def _trace_method(self, method: Method) -> None:
        """Wrap the method's handlers with the sampling decision.

        A unary method has a `handler`, and may have a `fast` path that is tried first. What that returns in place of a
        response reaches the handler as `call.prepared`. A streaming method has a `factory` of stream handlers.
        """
        handler, fast, factory = method.handler, method.fast, method.factory
        sampled = self._sampled
        if fast is not None:
            # The fast path responds without a Call, so its end cannot be observed. For a sampled call, return the
            # parent of its span instead of a response, which passes the call on to the handler.

            def fast_unless_sampled(headers: Headers, certificate_name: str | None, message: bytes) -> Any:
                parent = sampled(headers)
                return fast(headers, certificate_name, message) if parent is None else parent

            method.fast = fast_unless_sampled
        if handler is not None:

            def traced_handler(call: Call, message: bytes) -> None:
                if fast is None:
                    parent = sampled(call.headers)
                elif isinstance(call.prepared, Context):
                    parent, call.prepared = call.prepared, None
                else:
                    parent = None
                if parent is not None:
                    self._begin(call, parent, message)
                handler(call, message)

            method.handler = traced_handler
        if factory is not None:

            def traced_factory(call: Call) -> StreamHandler:
                parent = sampled(call.headers)
                opened = None if parent is None else self._begin(call, parent, b"")
                stream_handler = factory(call)
                return stream_handler if opened is None else self._follow(opened, method.path, stream_handler)

            method.factory = traced_factory

    def _sampled(self, headers: Headers) -> Any:
        """The parent of the call's span, which is empty for a new trace; None if the call is not sampled."""
        metadata = headers.metadata
        traceparent = metadata.get(b"traceparent")
        if traceparent is not None:
            carrier = {"traceparent": _text(traceparent), "tracestate": _text(metadata.get(b"tracestate", b""))}
            parent = _PROPAGATOR.extract(carrier, _ROOT)
            caller = get_current_span(parent).get_span_context()
            if caller.is_valid:
                return parent if caller.trace_flags.sampled else None
        return _ROOT if self._root_rate and random.random() < self._root_rate else None

    def _begin(self, call: Call, parent: Any, message: bytes) -> _Open | None:
        """Start the span of a call. Returns None for a call that the server makes to itself, as for a lock."""
        if is_inner(call):
            return None
        # This makes the call tracked, so that `_end` is called.
        call.asked = message
        began = self.now()
        span = self._calls.start_span(
            call.headers.path.lstrip("/"), context=parent, kind=SpanKind.SERVER, start_time=began
        )
        opened = self._open[call] = _Open(span, began)
        return opened

    def _end(self, call: Call, code: int, text: str, response: bytes) -> None:
        """Called at the end of every tracked call, whichever component tracks it."""
        opened = self._open.pop(call, None)
        if opened is None:
            return
        now = self.now()
        if opened.end_inner is not None:
            opened.end_inner(now)
        elif self._has_operations:
            operation = operations.operation(call.headers.path, call.asked or b"", text, response)
            if operation is not None:
                name, attributes = operation
                self._inner(opened, name, attributes, opened.began).end(now)
        span = opened.span
        span.set_attributes(self._attributes(call, code))
        if code in _FAULTS:
            span.set_status(Status(StatusCode.ERROR, text))
        span.end(now)

    def _inner(self, opened: _Open, name: str, attributes: conventions.Attributes, began: int) -> Any:
        """Start an inner span below a call's span, and return it."""
        context = set_span_in_context(opened.span, _ROOT)
        return self._operations.start_span(name, context=context, attributes=attributes, start_time=began)

    def _follow(self, opened: _Open, path: str, stream_handler: StreamHandler) -> StreamHandler:
        """The stream's handler, or a wrapper that creates the inner spans."""
        kind = _STREAMS.get(path) if self._has_operations else None
        if kind is None:
            return stream_handler

        def begin(name: str, attributes: conventions.Attributes, began: int) -> Any:
            return self._inner(opened, name, attributes, began)

        follower = kind(stream_handler, begin, self.now)
        opened.end_inner = follower.end
        return follower


class _Open:
    """A span of a call that has not ended."""

    __slots__ = ("began", "end_inner", "span")

    def __init__(self, span: Any, began: int) -> None:
        self.span = span
        self.began = began
        self.end_inner: Callable[[int], None] | None = None
        """For a stream with inner spans, this ends those that are still open, at the given time."""


def _text(value: bytes) -> str:
    return value.decode("ascii", "replace")
