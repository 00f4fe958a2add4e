"""The OpenTelemetry spans inside a gRPC stream: each watcher and each renewal of a lease has its own.

`Watchers` and `Renewals` take the place of the stream's `StreamHandler`. They pass each message on to the real handler,
and infer from its state what has happened. Their `end` is for the end of the stream, and ends all open spans.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from google.protobuf.message import DecodeError

from balsad.server.api.tracing.conventions import Attributes
from balsad.server.api.tracing.operations import watch_attributes
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.transport.protocols import StreamHandler

Begin = Callable[[str, Attributes, int], Any]
"""Starts a span with a name, attributes and a start time, and returns it. `span.end(time)` ends it."""


class _StreamObserver:
    """A `StreamHandler` around another one. It forwards all but `on_message`. `now` reads the spans' clock."""

    def __init__(self, handler: StreamHandler, begin: Begin, now: Callable[[], int]) -> None:
        self.on_half_close = handler.on_half_close
        self.on_cancel = handler.on_cancel
        self._handler: Any = handler
        self._begin = begin
        self._now = now


class Watchers(_StreamObserver):
    """A span for each watcher, from its creation until it is cancelled or the stream ends."""

    def __init__(self, handler: StreamHandler, begin: Begin, now: Callable[[], int]) -> None:
        super().__init__(handler, begin, now)
        self._spans: dict[int, Any] = {}  # by watch ID

    def on_message(self, message: bytes) -> None:
        began = self._now()
        self._handler.on_message(message)
        open_ids = self._handler.watch_ids  # the watchers that exist after this message, the newest last
        try:
            request = rpc_pb2.WatchRequest.FromString(message)
        except DecodeError:
            return  # the handler has refused it
        if request.HasField("cancel_request"):
            watch_id = request.cancel_request.watch_id
            if watch_id in self._spans and watch_id not in open_ids:
                self._spans.pop(watch_id).end(self._now())
        elif request.HasField("create_request") and open_ids:
            # The handler assigns the ID. If the newest watcher already has a span, this request has created none.
            newest = next(reversed(open_ids))
            if newest not in self._spans:
                self._spans[newest] = self._begin("watch", watch_attributes(request.create_request), began)

    def end(self, now: int) -> None:
        for span in self._spans.values():
            span.end(now)
        self._spans.clear()


class Renewals(_StreamObserver):
    """A span for each renewal of a lease, until its response."""

    def __init__(self, handler: StreamHandler, begin: Begin, now: Callable[[], int]) -> None:
        super().__init__(handler, begin, now)
        self._spans: deque[Any] = deque()  # the renewals without a response, oldest first
        # The handler calls this when it responds to a renewal that had to wait.
        self._handler.on_responded = self._on_response

    def on_message(self, message: bytes) -> None:
        try:
            lease_id = rpc_pb2.LeaseKeepAliveRequest.FromString(message).ID
        except DecodeError:
            pass  # the handler refuses it
        else:
            self._spans.append(self._begin("lease_renew", {"id": lease_id}, self._now()))
        self._handler.on_message(message)
        # No renewal is waiting, so the handler has responded at once.
        if not self._handler.waits:
            self.end(self._now())

    def _on_response(self) -> None:
        """Handle the response to the oldest waiting renewal."""
        if self._spans:
            self._spans.popleft().end(self._now())

    def end(self, now: int) -> None:
        while self._spans:
            self._spans.popleft().end(now)
