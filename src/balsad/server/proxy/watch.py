"""The Watch service of the gRPC proxy: one `WatchStream` for each stream of a client.

    create request --> permission check at a member --> queue, in order of arrival --> `Watcher` --> a broadcast

Watchers of the same range share one watch on a member (see `broadcasts`), so the member never sees most of them and
cannot check their permissions. The proxy therefore first reads the range with the client's token. Other requests of
the stream wait behind that check, because responses must keep the order of the requests.

As in etcd's proxy, the proxy assigns the watch IDs. Unlike etcd's proxy, it responds to progress requests: it forwards
them, and passes the revision on once every watcher of the client has received exactly the events up to it.

Source: etcd server/proxy/grpcproxy/watch.go.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any, Final

from google.protobuf.message import DecodeError

from balsad.client.errors import error_of
from balsad.client.grpc_status import INTERNAL, OK, RESOURCE_EXHAUSTED, UNKNOWN, Status
from balsad.errors import CompactedError
from balsad.server.observe.logs import get_logger
from balsad.server.proto import rpc_pb2
from balsad.server.proxy.broadcasts import CANCELED, Ranges, Watcher
from balsad.server.proxy.member_watches import STREAM_PROGRESS_ID
from balsad.server.proxy.upstream import Exchange, Metadata, Upstream, metadata_of
from balsad.server.transport.call import Call

RANGE: Final = "/etcdserverpb.KV/Range"
PAUSE_BYTES: Final = 4 << 20
"""Unsent bytes of a client above which its watches leave their broadcasts."""
WAITING_MAX: Final = 50_000
"""Limit for the queued requests of one stream."""
PROGRESS_RETRY_S: Final = 0.1
PROGRESS_ATTEMPTS_MAX: Final = 50
_log = get_logger(__name__)


class _QueuedRequest:
    """A request that waits for those before it, and for a member's permission check."""

    def __init__(self, request: Any) -> None:
        self.request = request
        self.is_decided = False
        """Whether the permission check has ended, or none is needed."""
        self.refusal = ""
        """The reason why the watch is not created; empty if it may be."""
        self.request_header = rpc_pb2.ResponseHeader()
        """The header of the permission check's response. Its revision is "now" for a watch without a start revision."""


class WatchStream:
    """One client stream: its watchers and their output.

    The client's `Call` invokes `on_message`, `on_half_close` and `on_cancel`.
    """

    def __init__(self, call: Call, upstream: Upstream, ranges: Ranges) -> None:
        self._call = call
        self._upstream = upstream
        self._ranges = ranges
        self._token = call.headers.metadata.get(b"token", b"")
        # The stream's timeout does not apply to its permission checks.
        self._metadata: Metadata = tuple(item for item in metadata_of(call) if item[0] != "grpc-timeout")
        self._watchers: dict[int, Watcher] = {}
        self._next_id = 0
        self._pending: deque[_QueuedRequest] = deque()
        self._permission_checks: dict[_QueuedRequest, Exchange] = {}
        self._paused: dict[Watcher, None] = {}
        """The watchers that wait for the client to read, as an ordered set."""
        self._extra_bytes = 0
        """Bytes that may still be sent although the stream is full; see `admit`."""
        self._is_closed = False
        self._progress_retry: asyncio.TimerHandle | None = None
        call.on_writable = self._on_writable

    # Messages from the client.

    def on_message(self, message: bytes) -> None:
        try:
            request = rpc_pb2.WatchRequest.FromString(message)
        except DecodeError:
            self._end(INTERNAL, "grpc: error unmarshalling request: proto: illegal wireType")
            return
        if len(self._pending) >= WAITING_MAX:
            self._end(RESOURCE_EXHAUSTED, "grpc-proxy: too many watch requests wait for a member")
            return
        pending = _QueuedRequest(request)
        self._pending.append(pending)
        is_create = request.WhichOneof("request_union") == "create_request"
        if is_create and request.create_request.start_revision >= 0:
            self._check_permission(pending)
            return
        if is_create:
            # The start revision is negative.
            pending.refusal = CompactedError.message
        pending.is_decided = True
        self._process_pending()

    def on_half_close(self) -> None:
        self._end(UNKNOWN, "context canceled")

    def on_cancel(self) -> None:
        self._is_closed = True
        self._end_progress()
        for watcher in self._watchers.values():
            self._ranges.remove(watcher)
        for exchange in self._permission_checks.values():
            exchange.cancel()
        self._permission_checks.clear()
        self._watchers.clear()
        self._paused.clear()
        self._pending.clear()

    def _end(self, code: int, text: str) -> None:
        self._call.fail(code, text)
        self.on_cancel()

    # Requests.

    def _check_permission(self, pending: _QueuedRequest) -> None:
        """Count the keys of the range at a member, which fails if the client may not read them."""
        create = pending.request.create_request
        # A range request needs a key, so an empty key is checked as the range of all keys. `inside` adds the proxy's
        # namespace.
        key, end = (create.key, create.range_end) if create.key else (b"\0", b"\0")
        key, end = self._ranges.inside((b"", key, end))
        range_request = rpc_pb2.RangeRequest(key=key, range_end=end, serializable=True, count_only=True, limit=1)

        def done(status: Status, response: bytes) -> None:
            self._permission_checks.pop(pending, None)
            if self._is_closed:
                return
            pending.is_decided = True
            if status.code != OK:
                pending.refusal = str(error_of(status.code, status.text))
            else:
                pending.request_header = rpc_pb2.RangeResponse.FromString(response).header
            self._process_pending()

        exchange = self._upstream.ask(RANGE, self._metadata, range_request.SerializeToString(), done)
        # `ask` has already called `done` if it failed at once.
        if not pending.is_decided:
            self._permission_checks[pending] = exchange

    def _process_pending(self) -> None:
        """Handle the queued requests up to the first one whose permission check is still running."""
        while self._pending and self._pending[0].is_decided:
            pending = self._pending.popleft()
            kind = pending.request.WhichOneof("request_union")
            if kind == "create_request":
                self._create(pending)
            elif kind == "cancel_request":
                self._cancel(pending.request.cancel_request.watch_id)
            elif kind == "progress_request":
                self._end_progress()
                self._request_progress(PROGRESS_ATTEMPTS_MAX)
            else:
                _log.error("not supported request type by gRPC proxy", extra={"request": str(pending.request).strip()})

    def _create(self, pending: _QueuedRequest) -> None:
        create, refusal = pending.request.create_request, pending.refusal
        if refusal:
            reason = refusal.encode("utf-8", "replace").decode()
            self._reject(header=rpc_pb2.ResponseHeader(), cancel_reason=reason)
            return
        key, end = create.key, create.range_end
        is_empty_range = end not in (b"", b"\0") and end <= key
        if is_empty_range:
            self._reject()
            return
        watcher = Watcher(self, (self._token, key, end), self._next_id, create, pending.request_header)
        self._next_id += 1
        self._watchers[watcher.id] = watcher
        self._ranges.add(watcher)

    def _reject(self, **fields: Any) -> None:
        """Respond to a create request for which no watcher exists."""
        self.send(rpc_pb2.WatchResponse(watch_id=-1, created=True, canceled=True, **fields).SerializeToString())

    def _cancel(self, watch_id: int) -> None:
        watcher = self._watchers.pop(watch_id, None)
        if watcher is not None:
            self._paused.pop(watcher, None)
            self._ranges.remove(watcher)
            watcher.respond(watcher.last_header, CANCELED)

    # Progress requests.

    def _request_progress(self, attempts_left: int) -> None:
        """Forward a progress request, and repeat it until a revision fits all watchers."""
        upstream = self._ranges.upstream_of(self._token)
        if not self._watchers or not attempts_left:
            self._end_progress()
            return
        loop = asyncio.get_running_loop()
        self._progress_retry = loop.call_later(PROGRESS_RETRY_S, self._request_progress, attempts_left - 1)
        if upstream is not None:
            upstream.request_progress(self._on_progress)

    def _on_progress(self, header: Any) -> None:
        """Send a member's progress notification to the client, if its revision fits all watchers."""
        # A client resumes all watches after this revision, so none may be behind it or ahead of it.
        watchers = self._watchers.values()
        if watchers and all(
            watcher.is_confirmed and watcher.next_revision == header.revision + 1 for watcher in watchers
        ):
            self._end_progress()
            if not self.is_full():
                self.send(rpc_pb2.WatchResponse(header=header, watch_id=STREAM_PROGRESS_ID).SerializeToString())

    def _end_progress(self) -> None:
        """Stop repeating the progress request, if one is in progress."""
        if self._progress_retry is None:
            return
        self._progress_retry.cancel()
        self._progress_retry = None
        upstream = self._ranges.upstream_of(self._token)
        if upstream is not None:
            upstream.cancel_progress(self._on_progress)

    # For its watchers and their broadcasts.

    def is_full(self) -> bool:
        """Whether the client is too far behind to be sent more events."""
        return not self._call.has_capacity(PAUSE_BYTES)

    def admit(self, size: int) -> bool:
        """Account for events of this size; False if their watcher must be paused.

        One large message fills the stream however fast the client reads, and a compaction would cancel a paused
        watcher. So as many bytes again, up to PAUSE_BYTES, may follow the message that filled it.
        """
        if not self.is_full():
            self._extra_bytes = min(size, PAUSE_BYTES)
            return True
        self._extra_bytes -= size
        return self._extra_bytes >= 0

    def send(self, message: bytes) -> None:
        self._call.send(message)

    def pause(self, watcher: Watcher) -> None:
        """Keep a watcher that has left its broadcast until the client reads again."""
        self._paused[watcher] = None

    def forget(self, watcher: Watcher) -> None:
        """Forget a watcher that was canceled."""
        self._watchers.pop(watcher.id, None)

    def _on_writable(self) -> None:
        """Resume the paused watchers, because the client has read its backlog."""
        paused, self._paused = self._paused, {}
        for watcher in paused:
            self._ranges.add(watcher)
