"""Watches of the proxy at the members: one stream for each token, reopened after a lost connection.

    asked --created--> watching --canceled--> gone
      ^--- stream lost, from the next revision ---'  (also of those that were asked for only)

Source: etcd client/v3 watch.go.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from google.protobuf.message import DecodeError

from balsad.client.grpc_status import UNAUTHENTICATED, Status
from balsad.client.socket_protocol import Wire
from balsad.client.stream import Stream
from balsad.server.observe.logs import get_logger
from balsad.server.proto import rpc_pb2
from balsad.server.proxy.upstream import Metadata, Upstream

METHOD: Final = "/etcdserverpb.Watch/Watch"
STREAM_PROGRESS_ID: Final = -1
RETRY_S: Final = 0.1
RETRY_S_MAX: Final = 2.0
_log = get_logger(__name__)


class MemberWatch:
    """A watch of one range. `on_response` gets each response of the members, across lost connections."""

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
        self.is_gone = False
        self.on_progress = on_progress
        self.created_at: tuple[int, int] | None = None
        """The member's revision and the number of progress requests sent when it confirmed this watch."""

    def finish(self, response: Any = None) -> None:
        """Pass on the last response, if there is one, and forget the callbacks, which refer back to this watch."""
        on_response, self.on_response, self.on_progress = self.on_response, _ignore, None
        self.is_gone = True
        if response is not None:
            on_response(response)

    def request(self) -> bytes:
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
    """One stream to a member; it ends with its last watch."""

    def __init__(self, upstream: Upstream, metadata: Metadata) -> None:
        self._upstream = upstream
        self._metadata = metadata
        self._watches: dict[int, MemberWatch] = {}
        self._asked: deque[MemberWatch] = deque()
        """Watches without a response yet, in the order of their requests, which is that of the responses."""
        self._last_id = 0
        self._stream: Stream | None = None
        self._wire: Wire | None = None
        self._is_opening = False
        self._generation = 0
        self._retry_s = RETRY_S
        self._timer: asyncio.TimerHandle | None = None
        self._progress_requests = 0  # on the present stream
        self._progress_responses = 0
        self._progress_waiters: dict[Callable[[Any], None], None] = {}

    def add(self, watch: MemberWatch) -> None:
        self._last_id += 1
        watch.id = self._last_id
        self._watches[watch.id] = watch
        if self._stream is not None:
            self._ask(watch)
        elif self._timer is None:
            self._open()

    def remove(self, watch: MemberWatch) -> None:
        watch.finish()
        was_there = self._watches.pop(watch.id, None) is not None
        if not self._watches:
            self.close()
        elif was_there and self._stream is not None:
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
        self._progress_responses += 1
        for watch in list(self._watches.values()):
            if watch.created_at is None or watch.on_progress is None:
                continue
            # A notification may overtake or follow the confirmation of a watch that it does not cover. It covers the
            # watch if its revision is newer, or if it must be the response to a request sent after the confirmation.
            revision, requests = watch.created_at
            if header.revision > revision or self._progress_responses > requests:
                watch.on_progress(header.revision)
        waiters, self._progress_waiters = self._progress_waiters, {}
        for done in waiters:
            done(header)

    @property
    def is_idle(self) -> bool:
        return not self._watches

    def close(self) -> None:
        self._generation += 1
        self._is_opening = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._stream is not None and self._wire is not None:
            self._stream.cancel()
            self._wire.flush_soon()
        self._stream = None
        self._asked.clear()

    def _open(self) -> None:
        if self._is_opening:
            return
        self._is_opening = True
        self._generation += 1
        generation = self._generation
        self._upstream.when_ready(
            lambda wire: self._begin(wire, generation), lambda status: self.lose(status, generation)
        )

    def _begin(self, wire: Wire, generation: int) -> None:
        if generation != self._generation:
            return
        self._is_opening = False
        self._wire = wire
        self._progress_requests = self._progress_responses = 0
        self._stream = wire.connection.open(METHOD, self._metadata, _StreamHandler(self, generation))
        for watch in list(self._watches.values()):
            self._ask(watch)

    def _ask(self, watch: MemberWatch) -> None:
        watch.created_at = None
        self._asked.append(watch)
        self._send(watch.request())

    def _send(self, message: bytes) -> None:
        if self._stream is not None and self._wire is not None:
            self._stream.send(message)
            self._wire.flush_soon()

    def hear(self, data: bytes, generation: int) -> None:
        if generation != self._generation:
            return
        try:
            response = rpc_pb2.WatchResponse.FromString(data)
        except DecodeError:
            _log.error("a member sent an invalid watch response")
            return
        if response.created:
            self._retry_s = RETRY_S
            if not self._asked:
                return
            # The response to a refused watch may lack its id.
            watch = self._asked.popleft()
            if watch.is_gone:
                return
            watch.created_at = response.header.revision, self._progress_requests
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

    def lose(self, status: Status, generation: int) -> None:
        if generation != self._generation:
            return
        self._is_opening = False
        self._stream = None
        self._asked.clear()
        if status.code == UNAUTHENTICATED:
            # The token is no longer valid: another try would fail, too.
            watches, self._watches = list(self._watches.values()), {}
            for watch in watches:
                watch.finish(rpc_pb2.WatchResponse(canceled=True, cancel_reason=status.text))
            return
        if self._watches and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._retry_s, self._try_again)
            self._retry_s = min(self._retry_s * 2, RETRY_S_MAX)

    def _try_again(self) -> None:
        self._timer = None
        if self._watches:
            self._open()


class _StreamHandler:
    """The handler of one stream. Events of a stream that was given up are ignored."""

    def __init__(self, watches: MemberWatches, generation: int) -> None:
        self._watches = watches
        self._generation = generation

    def on_message(self, data: bytes) -> None:
        self._watches.hear(data, self._generation)

    def on_end(self, status: Status) -> None:
        self._watches.lose(status, self._generation)
