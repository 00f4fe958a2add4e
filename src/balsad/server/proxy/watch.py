"""Watch service of the proxy: the streams of its clients.

    message --> asked whether it may be read --(in the order they came)--> watcher --> Ranges.add

A watch that joins others' is not seen by a member, so a member is asked first whether its client may read the range.
Like etcd's proxy, watch ids are the proxy's own. Unlike etcd's proxy, it responds to progress requests: it asks the
member, and passes the revision on if every watcher of the client has received exactly the events up to it.

Source: etcd server/proxy/grpcproxy/watch.go.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any, Final

from google.protobuf.message import DecodeError

from balsad.base.wire import bytes_field, varint
from balsad.client.errors import error_of
from balsad.client.grpc_status import INTERNAL, OK, RESOURCE_EXHAUSTED, UNKNOWN, Status
from balsad.errors import CompactedError
from balsad.server.observe.logs import get_logger
from balsad.server.proto import rpc_pb2
from balsad.server.proxy.broadcasts import Ranges, Watcher
from balsad.server.proxy.member_watches import STREAM_PROGRESS_ID
from balsad.server.proxy.upstream import Exchange, Metadata, Upstream, metadata_of
from balsad.server.transport.call import Call

RANGE: Final = "/etcdserverpb.KV/Range"
PAUSE_BYTES: Final = 4 << 20
"""Unsent bytes of a client above which its watches leave their broadcasts."""
WAITING_MAX: Final = 50_000
PROGRESS_RETRY_S: Final = 0.1
PROGRESS_ATTEMPTS_MAX: Final = 50
_log = get_logger(__name__)


class _Pending:
    """A request that waits for those before it, and for a member's permission check."""

    def __init__(self, request: Any) -> None:
        self.request = request
        self.is_decided = False
        self.refusal = ""
        self.present = rpc_pb2.ResponseHeader()


class WatchStream:
    """One client stream: its watchers and their output."""

    def __init__(self, call: Call, upstream: Upstream, ranges: Ranges) -> None:
        self._call = call
        self._upstream = upstream
        self._ranges = ranges
        self._token = call.headers.metadata.get(b"token", b"")
        # The stream's timeout does not apply to its permission checks.
        self._metadata: Metadata = tuple(item for item in metadata_of(call) if item[0] != "grpc-timeout")
        self._watchers: dict[int, Watcher] = {}
        self._next_id = 0
        self._pending: deque[_Pending] = deque()
        self._questions: dict[_Pending, Exchange] = {}
        self._parked: dict[Watcher, None] = {}
        self._extra_bytes = 0
        self._is_over = False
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
        pending = _Pending(request)
        self._pending.append(pending)
        is_create = request.WhichOneof("request_union") == "create_request"
        if is_create and request.create_request.start_revision >= 0:
            self._check(pending)
            return
        if is_create:
            pending.refusal = CompactedError.message
        pending.is_decided = True
        self._process_pending()

    def on_half_close(self) -> None:
        self._end(UNKNOWN, "context canceled")

    def on_cancel(self) -> None:
        self._is_over = True
        self._end_progress()
        for watcher in self._watchers.values():
            self._ranges.remove(watcher)
        for question in self._questions.values():
            question.cancel()
        self._questions.clear()
        self._watchers.clear()
        self._parked.clear()
        self._pending.clear()

    def _end(self, code: int, text: str) -> None:
        self._call.fail(code, text)
        self.on_cancel()

    # Requests.

    def _check(self, pending: _Pending) -> None:
        """Ask a member whether the range may be read."""
        create = pending.request.create_request
        key, end = (create.key, create.range_end) if create.key else (b"\0", b"\0")
        key, end = self._ranges.inside((b"", key, end))
        range_request = rpc_pb2.RangeRequest(key=key, range_end=end, serializable=True, count_only=True, limit=1)

        def done(status: Status, response: bytes) -> None:
            self._questions.pop(pending, None)
            if self._is_over:
                return
            pending.is_decided = True
            if status.code != OK:
                pending.refusal = str(error_of(status.code, status.text))
            else:
                pending.present = rpc_pb2.RangeResponse.FromString(response).header
            self._process_pending()

        question = self._upstream.ask(RANGE, self._metadata, range_request.SerializeToString(), done)
        if not pending.is_decided:
            self._questions[pending] = question

    def _process_pending(self) -> None:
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

    def _create(self, pending: _Pending) -> None:
        create, refusal = pending.request.create_request, pending.refusal
        rejected = b"\x10" + varint(-1) + b"\x18\x01\x20\x01"
        if refusal:
            self.send(bytes_field(1, b"") + rejected + bytes_field(6, refusal.encode("utf-8", "replace")))
            return
        key, end = create.key, create.range_end
        if end and end <= key and end != b"\0":
            self.send(rejected)
            return
        watcher = Watcher(self, (self._token, key, end), self._next_id, create, pending.present)
        self._next_id += 1
        self._watchers[watcher.id] = watcher
        self._ranges.add(watcher)

    def _cancel(self, watch_id: int) -> None:
        watcher = self._watchers.pop(watch_id, None)
        if watcher is not None:
            self._parked.pop(watcher, None)
            self._ranges.remove(watcher)
            watcher.tell(watcher.last_header, b"\x20\x01")

    # Progress requests.

    def _request_progress(self, attempts_left: int) -> None:
        upstream = self._ranges.upstream_of(self._token)
        if not self._watchers or not attempts_left:
            self._end_progress()
            return
        loop = asyncio.get_running_loop()
        self._progress_retry = loop.call_later(PROGRESS_RETRY_S, self._request_progress, attempts_left - 1)
        if upstream is not None:
            upstream.request_progress(self._on_progress)

    def _on_progress(self, header: Any) -> None:
        # A client resumes all watches after this revision, so none may be behind it or ahead of it.
        watchers = self._watchers.values()
        if watchers and all(watcher.is_told and watcher.next_revision == header.revision + 1 for watcher in watchers):
            self._end_progress()
            if not self.is_full():
                self.send(rpc_pb2.WatchResponse(header=header, watch_id=STREAM_PROGRESS_ID).SerializeToString())

    def _end_progress(self) -> None:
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
        return not self._call.has_room(PAUSE_BYTES)

    def admit(self, size: int) -> bool:
        """Account for events of this size; False if their watcher must be parked.

        One large message fills the stream however fast the client reads, and a compaction would cancel a parked
        watcher. So as many bytes again, up to PAUSE_BYTES, may follow the message that filled it.
        """
        if not self.is_full():
            self._extra_bytes = min(size, PAUSE_BYTES)
            return True
        self._extra_bytes -= size
        return self._extra_bytes >= 0

    def send(self, message: bytes) -> None:
        self._call.send(message)

    def park(self, watcher: Watcher) -> None:
        """Keep a watcher that has left its broadcast until the client reads again."""
        self._parked[watcher] = None

    def forget(self, watcher: Watcher) -> None:
        """Forget a watcher that was canceled."""
        self._watchers.pop(watcher.id, None)

    def _on_writable(self) -> None:
        parked, self._parked = self._parked, {}
        for watcher in parked:
            self._ranges.add(watcher)
