"""The stream that carries a client's watches, and the state of each watch across lost connections.

    queued --request sent--> asked --created--> watching --canceled--> ended
       ^                       |                   |  \\
       '---- stream lost ------'-------------------'   '--queue full--> parked --drained--> queued

Watchers of a client share one stream (two, if some do not require a leader).
A watcher remembers the revision it must see next, so a new stream, or a
parked watcher, resumes without a gap and without seeing anything twice.

A watcher whose queue is full is parked: its watch is canceled on the server, and
created again from the next revision once the queue has been read.

The *history check* (`continuity.py`) runs when a watch is created, and ends a watch that would resume on a restored or
different cluster. A watch without a `Continuity` skips it.

`WatchState` and `WatchStream` work as a pair, and use each other's private members.

Source: etcd client/v3 watch.go.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from copy import copy
from typing import TYPE_CHECKING, Any, Final

from balsad.client import codec
from balsad.client.continuity import Continuity
from balsad.client.errors import CallTimeoutError, ClientClosedError, error_of_reason, is_passing, text_of_reason
from balsad.client.kv import KV, OPEN_END
from balsad.client.loops import sleep, wake
from balsad.client.messages import (
    Event,
    ResponseHeader,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from balsad.client.resending import NO_USER, Attempts
from balsad.errors import (
    Code,
    CompactedError,
    NoLeaderError,
    NotSupportedForLearnerError,
    PermissionDeniedError,
    RequestError,
)

if TYPE_CHECKING:
    from balsad.client.channel import Channel
    from balsad.client.rpc_stream import RpcStream

_PATH: Final = "/etcdserverpb.Watch/Watch"
_NO_ID: Final = -1
_RECONNECT_WAIT_S: Final = 0.05
_TOKEN_MIN_S: Final = 1.0
"""A token issued this recently cannot have expired."""
_QUEUE_BYTES_MAX: Final = 16 << 20


def _watch_timeout() -> CallTimeoutError:
    error = CallTimeoutError()
    error.reason = "the watch received no event in time"
    return error


class WatchState:
    """The position and unread responses of one watch. The program holds only its `Watcher`, and so can drop it."""

    def __init__(self, stream: WatchStream, request: WatchCreateRequest, continuity: Continuity | None = None) -> None:
        self._continuity = continuity
        self.id = _NO_ID
        self.error: RequestError | None = None
        self.compact_revision = 0
        self._stream = stream
        self._request = request
        self._next_revision = request.start_revision
        """The first revision that has not been received. It is 0 for "from now on" until the server has responded."""
        self._responses: deque[tuple[WatchResponse, int]] = deque()  # unread, each with its size
        self._bytes = 0
        self._waiter: Any = None  # the future on which `next` waits
        self._creation: Any = None  # the future on which `wait_created` waits
        self._ended = False
        self._parked = False
        self._fragments: list[Event] = []
        """The events of a response that the server has split, until its last fragment arrives."""

    def cancel(self) -> None:
        """Cancel the watch; a reader's iteration ends."""
        if not self._ended:
            self._stream._drop(self)
            self._end()

    def cancel_soon(self) -> None:
        """Cancel the watch without blocking. It is safe in any thread, and during a garbage collection."""
        if self._ended:
            return
        try:
            loop = self._stream._channel.loop
            getattr(loop, "call_soon_threadsafe", loop.call_soon)(self.cancel)
        except RuntimeError:
            pass  # The event loop is closed, and its connections with it.

    def resumed(self) -> WatchState:
        """Start a watch that continues where this one has ended."""
        self._request.start_revision = self._next_revision
        return self._stream.watch(self._request, self._continuity)

    async def next(self, *, timeout: float | None = None) -> WatchResponse | None:
        """See `Watcher.next`."""
        loop = self._stream._channel.loop
        deadline = self._stream._channel.stream_deadline(timeout)
        while not self._responses:
            if self._ended:
                return None
            if self._parked:
                self._parked = False
                self._stream._ask(self)
            if deadline is not None and loop.time() >= deadline:
                raise _watch_timeout()
            self._waiter = loop.create_future()
            timer = None if deadline is None else loop.call_later(deadline - loop.time(), self._wake)
            try:
                await self._waiter
            finally:
                if timer is not None:
                    timer.cancel()
        response, size = self._responses.popleft()
        self._bytes -= size
        return response

    def take_queued(self) -> WatchResponse | None:
        """The next response, if it has arrived and does not end the watch."""
        if not self._responses or self._responses[0][0].canceled:
            return None
        response, size = self._responses.popleft()
        self._bytes -= size
        return response

    async def wait_created(self, deadline: float | None = None) -> None:
        """Wait until the server has created or refused the watch. Raises CallTimeoutError at the deadline."""
        channel = self._stream._channel
        loop = channel.loop
        while self.id == _NO_ID and not self._ended and not self._parked:
            if deadline is not None and loop.time() >= deadline:
                raise channel.timeout_error("no member created the watch in time" if channel.is_ready else "")
            self._creation = creation = loop.create_future()
            timer = None if deadline is None else loop.call_later(deadline - loop.time(), wake, creation)
            try:
                await creation
            finally:
                if timer is not None:
                    timer.cancel()

    async def begin(self, deadline: float | None = None) -> None:
        """`wait_created`, by default within the client's timeout. If that raises, the watch is canceled."""
        try:
            await self.wait_created(self._stream._channel.deadline(None) if deadline is None else deadline)
        except BaseException:
            self.cancel()
            raise

    def _wake(self) -> None:
        waiter, self._waiter = self._waiter, None
        wake(waiter)

    def _created(self, watch_id: int) -> None:
        """Record the server's watch ID, and wake `wait_created`."""
        self.id = watch_id
        creation, self._creation = self._creation, None
        wake(creation)

    def _fail_creation(self, error: RequestError) -> None:
        """Raise the error in `wait_created`, if that is waiting. A watch that has begun is not affected."""
        creation, self._creation = self._creation, None
        if creation is not None and not creation.done():
            creation.set_exception(error)

    def _end(self) -> None:
        """Mark the watch as ended, and wake its waiters. Queued responses can still be read."""
        self._ended = True
        self._created(_NO_ID)
        self._wake()

    def _fail(self, error: RequestError, response: WatchResponse | None = None) -> None:
        """The server ended it: the reader gets one last response."""
        if not self._ended:
            self.error = error
            self._responses.append((response or WatchResponse(canceled=True), 0))
            self._end()

    def _enqueue(self, response: WatchResponse, size: int) -> bool:
        """Queue a response; False when the queue is full and the watcher must be parked."""
        events: Sequence[Event] = response.events
        if response.fragment:
            self._fragments += events
            return True
        if self._fragments:
            events = [*self._fragments, *events]
            self._fragments = []
        if events:
            self._next_revision = events[-1].kv.mod_revision + 1
            namespace = self._stream._channel.namespace
            if namespace is not None:
                namespace.strip_events(events)
            if self._continuity is not None:
                self._continuity.record_events(events)
        elif response.header.revision >= self._next_revision:
            # This is a progress notification: no event is missing up to its revision.
            self._next_revision = response.header.revision + 1
            if self._continuity is not None:
                self._continuity.record_header(response.header)
        response.events = list(events)
        self._responses.append((response, size))
        self._bytes += size
        self._wake()
        return self._bytes <= _QUEUE_BYTES_MAX


class WatchStream:
    """All watches of a client on one gRPC stream."""

    def __init__(self, channel: Channel, *, require_leader: bool) -> None:
        self._channel = channel
        self._require_leader = require_leader
        self._watchers: dict[int, WatchState] = {}  # created on the server, by watch ID
        self._queued: deque[WatchState] = deque()  # their create requests are not sent yet
        self._asked: WatchState | None = None  # the one whose create request has no response yet
        self._progress_due = 0  # progress requests that are not sent yet
        self._canceling: set[int] = set()  # watch IDs whose cancel request has no response yet
        self._call: RpcStream | None = None
        self._opened_at = 0.0
        self._token = ""  # of the latest stream
        self._token_refusal: str | None = None  # the error text with which a member has refused that token
        self._attempts = Attempts()
        """Counts the refused tokens since the last watch was accepted."""
        self._learners = 0
        """Learners that have rejected the stream since then."""
        self._task: Any = None

    def watch(self, request: WatchCreateRequest, continuity: Continuity | None = None) -> WatchState:
        watcher = WatchState(self, request, continuity)
        self._ask(watcher)
        return watcher

    def request_progress(self) -> None:
        """Request one progress notification for all watchers, including those not yet created on the server."""
        self._progress_due += 1
        if self._call is None:
            self._start()
        else:
            self._send_next()

    def close(self) -> None:
        """End every watch."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
        for watcher in self._all():
            watcher._end()
        self._watchers.clear()
        self._queued.clear()
        self._asked = None

    def start_over(self) -> None:
        """In a forked child: each watch resumes from where it was, on a new stream, once it is read."""
        for watcher in self._all():
            watcher.id, watcher._fragments, watcher._waiter, watcher._parked = _NO_ID, [], None, True
        self._watchers, self._queued, self._canceling = {}, deque(), set()
        self._asked = self._call = self._task = None

    # ---- the shared stream

    def _start(self) -> None:
        if self._task is None or self._task.done():
            self._task = self._channel.loop.create_task(self._run())

    def _all(self) -> list[WatchState]:
        asked = [] if self._asked is None else [self._asked]
        return [*self._watchers.values(), *asked, *self._queued]

    def _ask(self, watcher: WatchState) -> None:
        """Queue a watcher to be created on the server, and open the stream if necessary."""
        self._queued.append(watcher)
        if self._call is None:
            self._start()
        else:
            self._send_next()

    def _send_next(self) -> None:
        """Create the next watcher (one at a time, so that responses can be matched), then request progress if it is
        due.
        """
        if self._asked is not None or self._call is None:
            return
        if not self._queued:
            for _ in range(self._progress_due):
                self._call.send(WatchRequest(progress_request=WatchProgressRequest()))
            self._progress_due = 0
            return
        watcher = self._asked = self._queued.popleft()
        request = watcher._request
        request.start_revision = watcher._next_revision
        namespace = self._channel.namespace
        if namespace is not None:
            request = copy(request)
            request.key = namespace.key(request.key or OPEN_END)
            request.range_end = namespace.range_end(request.range_end)
        self._call.send(WatchRequest(create_request=request))

    def _drop(self, watcher: WatchState) -> None:
        """Remove a watcher, also on the server."""
        if watcher.id != _NO_ID:
            self._cancel_id(watcher.id)
            self._watchers.pop(watcher.id, None)
        elif watcher in self._queued:
            self._queued.remove(watcher)
        # A requested watch stays until its response arrives, so that responses keep their order.

    def _cancel_id(self, watch_id: int) -> None:
        """Ask the server to cancel a watch, unless that request was already sent."""
        if watch_id not in self._canceling and self._call is not None:
            self._canceling.add(watch_id)
            self._call.send(WatchRequest(cancel_request=WatchCancelRequest(watch_id=watch_id)))

    async def _run(self) -> None:
        """Serve one stream after another while there are watches.

        An error that a new stream cannot fix ends them all.
        """
        try:
            while self._all() or self._progress_due:
                try:
                    await self._serve_stream()
                except ClientClosedError:
                    return
                except RequestError as error:
                    if isinstance(error, NoLeaderError) or not self._may_resume(error):
                        for watcher in self._all():
                            watcher._fail(error)
                        self._watchers.clear()
                        self._queued.clear()
                        self._asked = None
                        return
                    if not self._channel.waits_for_connection and self._token_refusal is None:
                        for watcher in self._all():
                            watcher._fail_creation(error)
                await sleep(self._channel.loop, _RECONNECT_WAIT_S)
        finally:
            self._call = None

    def _may_resume(self, error: RequestError) -> bool:
        """Whether a new stream may succeed after this error."""
        if isinstance(error, NotSupportedForLearnerError):
            # Another endpoint may be a voter.
            self._learners += 1
            return self._learners < len(self._channel.links)
        if is_passing(error) or getattr(error, "status", error.code) == Code.INTERNAL:
            return True
        return self._record_token_refusal(error)

    def _record_token_refusal(self, error: RequestError) -> bool:
        """Return whether a new token may fix the error. If so, the stream ends, and the next one recovers first."""
        text = text_of_reason(error.text)
        if isinstance(error, PermissionDeniedError) and self._channel.loop.time() - self._opened_at > _TOKEN_MIN_S:
            text = NO_USER  # older members report a token that expired while the stream was open in this way
        if not self._channel.login.may_recover(text, self._attempts):
            return False
        self._token_refusal = text
        return True

    async def _serve_stream(self) -> None:
        """Open the stream, create every watcher, and deliver events until it fails. Raises RequestError."""
        refusal, self._token_refusal = self._token_refusal, None
        if refusal is not None:
            await self._channel.login.recover(self._channel, refusal, self._token, self._attempts, None)
        call = await self._channel.stream(_PATH, require_leader=self._require_leader)
        self._opened_at, self._token = self._channel.loop.time(), call.token
        self._requeue_watchers()
        self._call = call
        try:
            self._send_next()
            while self._token_refusal is None:
                data = await call.read()
                if data is None:
                    return
                response = codec.decode(WatchResponse, data)
                if response.created and not response.canceled and self._asked is not None:
                    await self._verify_history(self._asked, response.header)
                self._on_response(response, len(data))
        finally:
            self._call = None
            call.cancel()

    def _requeue_watchers(self) -> None:
        """Forget the previous stream, and queue every watcher that has not ended to be created again."""
        self._queued = deque(watcher for watcher in self._all() if not watcher._ended)
        for watcher in self._watchers.values():
            watcher.id = _NO_ID
            watcher._fragments = []
        self._watchers = {}
        self._asked = None
        self._canceling = set()

    async def _verify_history(self, watcher: WatchState, header: ResponseHeader) -> None:
        """End a watcher that would resume on another history. Raises RequestError if the check must be repeated."""
        if watcher._continuity is None or watcher._ended:
            return
        try:
            await watcher._continuity.verify(KV(self._channel), watcher._request.key or OPEN_END, header)
        except RequestError as error:
            if is_passing(error) or isinstance(error, ClientClosedError):
                raise
            watcher._fail(error)
        else:
            watcher._continuity.record_header(header)

    def _on_response(self, response: WatchResponse, size: int) -> None:
        """Pass a response to its watcher, or a progress notification to all. A watch without a watcher is canceled."""
        if response.created:
            self._on_created(response)
            return
        is_stream_progress = response.watch_id == _NO_ID and not response.canceled and not response.events
        if is_stream_progress:
            for watcher in list(self._watchers.values()):
                self._deliver(watcher, WatchResponse(header=response.header), 0)
            return
        recipient = self._watchers.get(response.watch_id)
        if response.canceled:
            self._canceling.discard(response.watch_id)
            if recipient is not None:
                self._watchers.pop(response.watch_id, None)
                self._on_canceled(recipient, response)
        elif recipient is not None:
            self._deliver(recipient, response, size)
        else:
            self._cancel_id(response.watch_id)

    def _deliver(self, watcher: WatchState, response: WatchResponse, size: int) -> None:
        """Queue a response for a watcher, and park the watcher if its queue is then full."""
        if not watcher._enqueue(response, size):
            self._cancel_id(watcher.id)
            self._watchers.pop(watcher.id, None)
            watcher.id = _NO_ID
            watcher._parked = True

    def _on_created(self, response: WatchResponse) -> None:
        """Handle the response to the pending create request, then send the next request."""
        watcher, self._asked = self._asked, None
        if watcher is not None:
            is_refused = response.watch_id == _NO_ID or (response.canceled and response.cancel_reason)
            if is_refused:
                error = error_of_reason(response.cancel_reason)
                if self._record_token_refusal(error):
                    # The next stream creates this watcher first.
                    self._asked = watcher
                    if not watcher._next_revision and response.header.revision:
                        # "From now on" refers to the time of the first request.
                        watcher._next_revision = response.header.revision + 1
                    return
                watcher._fail(error)
            elif watcher._ended:
                self._cancel_id(response.watch_id)
            else:
                self._attempts.logins = self._learners = 0
                watcher._created(response.watch_id)
                self._watchers[watcher.id] = watcher
                if not watcher._next_revision:
                    watcher._next_revision = response.header.revision + 1
        self._send_next()

    def _on_canceled(self, watcher: WatchState, response: WatchResponse) -> None:
        """End a watch that the server has canceled, with the error for its compaction or its reason, if it has one."""
        if response.compact_revision:
            # etcd keeps the watcher until it is canceled, and meanwhile ignores the stream's progress requests.
            self._cancel_id(response.watch_id)
            watcher.compact_revision = response.compact_revision
            response.events = []
            error = CompactedError()
            error.compact_revision = response.compact_revision
            watcher._fail(error, response)
        elif response.cancel_reason:
            response.events = []
            watcher._fail(error_of_reason(response.cancel_reason), response)
        else:
            watcher._end()
