"""The proxy's own watches on the members. All watches of one auth token share a gRPC stream.

    UNCONFIRMED --"created" response--> WATCHING --"canceled" response, or `remove`--> FINISHED
         ^                                 |
         +---- the stream is lost ---------+

After a lost stream, a new one is opened with a backoff, and every watch is created again from its `next_revision`.
Each attempt to open a stream has a generation number, so that late callbacks of an earlier attempt are ignored.

Source: etcd client/v3 watch.go.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from google.protobuf.message import DecodeError

from balsad.client.grpc_status import UNAUTHENTICATED, Status
from balsad.client.socket_protocol import Wire
from balsad.client.stream import Stream
from balsad.server.observe.logs import get_logger
from balsad.server.proto import rpc_pb2
from balsad.server.proxy.upstream import Metadata, Upstream

METHOD: Final = "/etcdserverpb.Watch/Watch"
STREAM_PROGRESS_ID: Final = -1
"""The watch ID of a progress notification that is for the whole stream."""
RETRY_S: Final = 0.1
RETRY_S_MAX: Final = 2.0
_log = get_logger(__name__)


class _Confirmation(NamedTuple):
    """The state of the stream when the member confirmed a watch."""

    revision: int
    progress_request_count: int


class MemberWatch:
    """A watch of one range, which outlives lost streams. `on_response` receives each of its WatchResponses."""

    def __init__(
        self,
        key: bytes,
        end: bytes,
        revision: int,
        on_response: Callable[[Any], None],
        on_progress: Callable[[int], None] | None = None,
    ) -> None:
        """`on_progress` gets a revision up to which the member has sent all events."""
        self.key = key
        self.end = end
        self.next_revision = revision
        """The revision from which to repeat the watch; the receiver of the responses updates it."""
        self.on_response = on_response
        self.id = 0
        self.is_finished = False
        self.on_progress = on_progress
        self.confirmation: _Confirmation | None = None
        """None until the member has confirmed the watch on the current stream."""

    def finish(self, response: Any = None) -> None:
        """Pass on the last response, if there is one, and forget the callbacks, which refer back to this watch."""
        on_response, self.on_response, self.on_progress = self.on_response, _ignore, None
        self.is_finished = True
        if response is not None:
            on_response(response)

    def request(self) -> bytes:
        """Return the serialized request that creates this watch from `next_revision`."""
        create = rpc_pb2.WatchCreateRequest(
            key=self.key,
            range_end=self.end,
            start_revision=self.next_revision,
            progress_notify=True,
            prev_kv=True,
            watch_id=self.id,
        )
        return rpc_pb2.WatchRequest(create_request=create).SerializeToString()


def _ignore(response: Any) -> None:
    pass


class MemberWatches:
    """The watches of one token, and their stream to a member. The stream closes when the last watch is removed."""

    def __init__(self, upstream: Upstream, metadata: Metadata) -> None:
        self._upstream = upstream
        self._metadata = metadata
        self._watches: dict[int, MemberWatch] = {}
        self._unconfirmed: deque[MemberWatch] = deque()
        """Watches that wait for their "created" response. The member responds in the order of the requests."""
        self._last_id = 0
        self._stream: Stream | None = None
        self._wire: Wire | None = None
        """The connection that carries `_stream`."""
        self._is_opening = False
        self._generation = 0
        self._retry_s = RETRY_S
        self._timer: asyncio.TimerHandle | None = None
        """The backoff timer, while a lost stream waits to be opened again."""
        self._progress_requests = 0  # on the present stream
        self._progress_responses = 0
        self._progress_waiters: dict[Callable[[Any], None], None] = {}
        """The callbacks of `request_progress`, as an ordered set."""

    def add(self, watch: MemberWatch) -> None:
        """Give the watch an ID, and create it on the member: now, or when the stream is open."""
        self._last_id += 1
        watch.id = self._last_id
        self._watches[watch.id] = watch
        if self._stream is not None:
            self._send_create(watch)
        elif self._timer is None:
            self._open()

    def remove(self, watch: MemberWatch) -> None:
        watch.finish()
        was_registered = self._watches.pop(watch.id, None) is not None
        if not self._watches:
            self.close()
        elif was_registered and self._stream is not None:
            cancel = rpc_pb2.WatchCancelRequest(watch_id=watch.id)
            self._send(rpc_pb2.WatchRequest(cancel_request=cancel).SerializeToString())

    def request_progress(self, done: Callable[[Any], None]) -> None:
        """Ask for a progress notification; `done` gets its header. A member sends none while a watch is unsynced."""
        if self._stream is not None:
            self._progress_waiters[done] = None
            self._progress_requests += 1
            self._send(rpc_pb2.WatchRequest(progress_request={}).SerializeToString())

    def cancel_progress(self, done: Callable[[Any], None]) -> None:
        self._progress_waiters.pop(done, None)

    def _on_progress(self, header: Any) -> None:
        """Pass a progress notification of the whole stream to the watches that it covers, and to the waiters."""
        self._progress_responses += 1
        for watch in list(self._watches.values()):
            if watch.confirmation is None or watch.on_progress is None:
                continue
            # A notification may overtake or follow the confirmation of a watch that it does not cover. It covers the
            # watch if its revision is newer, or if it must be the response to a request sent after the confirmation.
            is_newer = header.revision > watch.confirmation.revision
            if is_newer or self._progress_responses > watch.confirmation.progress_request_count:
                watch.on_progress(header.revision)
        waiters, self._progress_waiters = self._progress_waiters, {}
        for done in waiters:
            done(header)

    @property
    def is_idle(self) -> bool:
        return not self._watches

    def close(self) -> None:
        """Cancel the stream, and any attempt to open one."""
        self._generation += 1
        self._is_opening = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._stream is not None and self._wire is not None:
            self._stream.cancel()
            self._wire.flush_soon()
        self._stream = None
        self._unconfirmed.clear()

    def _open(self) -> None:
        if self._is_opening:
            return
        self._is_opening = True
        self._generation += 1
        generation = self._generation
        self._upstream.when_ready(
            lambda wire: self._start_stream(wire, generation), lambda status: self.on_stream_lost(status, generation)
        )

    def _start_stream(self, wire: Wire, generation: int) -> None:
        if generation != self._generation:
            return
        self._is_opening = False
        self._wire = wire
        self._progress_requests = self._progress_responses = 0
        self._stream = wire.connection.open(METHOD, self._metadata, _StreamHandler(self, generation))
        for watch in list(self._watches.values()):
            self._send_create(watch)

    def _send_create(self, watch: MemberWatch) -> None:
        watch.confirmation = None
        self._unconfirmed.append(watch)
        self._send(watch.request())

    def _send(self, message: bytes) -> None:
        if self._stream is not None and self._wire is not None:
            self._stream.send(message)
            self._wire.flush_soon()

    def on_message(self, data: bytes, generation: int) -> None:
        """Route a WatchResponse to its watch."""
        if generation != self._generation:
            return
        try:
            response = rpc_pb2.WatchResponse.FromString(data)
        except DecodeError:
            _log.error("a member sent an invalid watch response")
            return
        if response.created:
            self._retry_s = RETRY_S
            if not self._unconfirmed:
                return
            # The response to a refused watch may lack its id.
            watch = self._unconfirmed.popleft()
            if watch.is_finished:
                return
            watch.confirmation = _Confirmation(response.header.revision, self._progress_requests)
        elif response.watch_id == STREAM_PROGRESS_ID and not response.canceled:
            self._on_progress(response.header)
            return
        else:
            registered = self._watches.get(response.watch_id)
            if registered is None:
                return
            watch = registered
        if response.canceled:
            self._watches.pop(watch.id, None)
            watch.finish(response)
        else:
            watch.on_response(response)

    def on_stream_lost(self, status: Status, generation: int) -> None:
        """Schedule a new stream, or cancel all watches if the member has rejected the token."""
        if generation != self._generation:
            return
        self._is_opening = False
        self._stream = None
        self._unconfirmed.clear()
        if status.code == UNAUTHENTICATED:
            # Another attempt with this token would fail, too.
            watches, self._watches = list(self._watches.values()), {}
            for watch in watches:
                watch.finish(rpc_pb2.WatchResponse(canceled=True, cancel_reason=status.text))
            return
        if self._watches and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._retry_s, self._reopen)
            self._retry_s = min(self._retry_s * 2, RETRY_S_MAX)

    def _reopen(self) -> None:
        self._timer = None
        if self._watches:
            self._open()


class _StreamHandler:
    """The handler of one stream. It adds the stream's generation to each callback."""

    def __init__(self, watches: MemberWatches, generation: int) -> None:
        self._watches = watches
        self._generation = generation

    def on_message(self, data: bytes) -> None:
        self._watches.on_message(data, self._generation)

    def on_end(self, status: Status) -> None:
        self._watches.on_stream_lost(status, self._generation)
