"""gRPC service etcdserverpb.Watch: many watchers on one stream.

    create --> created reply --> events ... --> canceled reply (cancel, or compacted)

Source: etcd server/etcdserver/api/v3rpc/watch.go.
"""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import TYPE_CHECKING, Final

from balsad.base.error_values import without_frames
from balsad.base.load import prefix_of
from balsad.base.wire import uvarint, varint
from balsad.errors import (
    AuthOldRevisionError,
    CompactedError,
    InvalidAuthTokenError,
    PermissionDeniedError,
    RequestError,
    UserEmptyError,
    status_text,
)
from balsad.server.api.loopback import client_of
from balsad.server.api.v3.interceptor import Interceptor, decode
from balsad.server.observe.logs import get_logger
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from collections.abc import KeysView, Sequence

    from balsad.server.core.service import Service
    from balsad.server.mvcc.event import WatchBatch
    from balsad.server.transport.call import Call
    from balsad.server.transport.protocols import StreamHandler
    from balsad.server.transport.rpc_server import RpcServer

log = get_logger(__name__)

QUEUED_BYTES_MAX: Final = 4 << 20
"""With more unsent bytes a stream accepts no further events: its watchers fall behind, and catch up later.

The limit is lower while many streams have unsent bytes."""

SHARED_MIN: Final = 16 << 10
"""Larger events are not copied for each watcher."""

HELD_OVERHEAD: Final = 64
"""Memory, besides its message, of a request that waits until the caller's login is applied here."""

WATCHED_BYTES_MAX: Final = 256 << 20
"""Limit for the keys of all watchers together, in bytes; each may be as long as a request."""
TOO_LONG: Final = "etcdserver: too many requests: the total size of the watched keys exceeds the limit"

_REPORTED_ERRORS: Final = (InvalidAuthTokenError, AuthOldRevisionError, UserEmptyError)
"""Errors that are sent to the client as they are; all others become a denied permission."""

# Responses are encoded by hand. These are the tags of WatchResponse's fields, and its flags when they are set.
_WATCH_ID_TAG: Final = b"\x10"
_CREATED: Final = b"\x18\x01"
_CANCELED: Final = b"\x20\x01"
_COMPACT_REVISION_TAG: Final = b"\x28"
_CANCEL_REASON_TAG: Final = b"\x32"
_FRAGMENT: Final = b"\x38\x01"
_EVENT_TAG: Final = b"\x5a"

_FRAGMENT_STRIDES: Final = (1024, 32, 1)
"""Numbers of events that are added to a fragment together, as long as they fit."""
INVALID_WATCH_ID: Final = -1
PROGRESS_RETRY_S: Final = 0.1
MANY_WATCHES: Final = 10_000
"""A stream is logged when it reaches this many watches, and whenever they have doubled."""


class WatchApi:
    def __init__(self, service: Service, interceptor: Interceptor) -> None:
        self._interceptor = interceptor
        self.parts = service.parts
        self.access = service.access
        self.watched_bytes = 0
        """The size of the keys of all watchers; see WATCHED_BYTES_MAX."""
        self.calls: dict[Call, dict[int, _WatchOptions]] = {}
        """The watchers of each open stream, by watch ID."""

    def register(self, server: RpcServer) -> None:
        server.stream("/etcdserverpb.Watch/Watch", self.watch)

    def watch(self, call: Call) -> StreamHandler:
        return self._interceptor.open_stream(call, lambda: _WatchCall(self, call))

    def sample(self, count: int) -> list[tuple[Call, bytes, int]]:
        """At most `count` evenly spaced watches: the stream, the key, and how many watches each stands for."""
        stride = 1 + self.parts.store.watchers.watcher_count // count
        chosen: list[tuple[Call, bytes, int]] = []
        skipped = 0
        for call, watches in self.calls.items():
            if skipped < len(watches):
                for options in islice(watches.values(), skipped, None, stride):
                    chosen.append((call, options.key, stride))
            skipped = (skipped - len(watches)) % stride
        return chosen


class _WatchOptions:
    """The options of a watcher."""

    __slots__ = ("elide_progress", "fragment", "id_field", "key", "key_bytes", "previous", "progress")

    def __init__(self, request: rpc_pb2.WatchCreateRequest, key: bytes) -> None:
        self.key = key
        self.previous = request.prev_kv
        self.fragment = request.fragment
        self.progress = request.progress_notify
        self.elide_progress = False
        """Whether it got events in this interval, so that the next periodic progress notification is skipped."""
        self.id_field = b""
        """Its encoded `watch_id`."""
        self.key_bytes = len(request.key) + len(request.range_end)


class _WatchCall:
    """One Watch stream: it passes the client's requests to the store, and encodes the events of its watchers.

    Towards the transport, it is a `StreamHandler`. `_stream` is its group of watchers in the store, which calls
    `_deliver`. `late_watchers.poll()` lets unsynced watchers catch up.
    """

    __slots__ = (
        "_access",
        "_api",
        "_call",
        "_header",
        "_held",
        "_logged_count",
        "_options",
        "_progress_retry",
        "_progress_timer",
        "_store",
        "_stream",
    )

    def __init__(self, api: WatchApi, call: Call) -> None:
        self._api = api
        self._access = api.access
        self._header = api.parts.header
        self._store = api.parts.store
        self._call = call
        self._stream = self._store.watchers.open(
            self._deliver, self._free_bytes, takes_encoded=True, unread=self._unread_bytes
        )
        call.on_writable = self._resume
        self._options: dict[int, _WatchOptions] = {}
        self._progress_timer: asyncio.TimerHandle | None = None
        self._progress_retry: asyncio.TimerHandle | None = None
        self._held: list[bytes] = []  # requests that wait until the caller's login is applied on this member
        self._logged_count = MANY_WATCHES
        api.calls[call] = self._options

    @property
    def watch_ids(self) -> KeysView[int]:
        """The ids of its watchers, the newest last."""
        return self._options.keys()

    # Requests of the client.

    def on_message(self, raw: bytes) -> None:
        if self._held or self._access.must_wait(self._call):
            self._hold(raw)
        else:
            self._handle_request(raw)

    def _hold(self, raw: bytes) -> None:
        """Queue a request until the caller's login is applied on this member. `_release` then handles all in order."""
        self._held.append(raw)
        self._call.retain(len(raw) + HELD_OVERHEAD)
        if len(self._held) == 1:
            self._access.when_known(self._call, self._release)

    def _release(self) -> None:
        held, self._held = self._held, []
        self._call.release_retained()
        for raw in held:
            if self._call.closed:
                # An invalid request ended the call. Watchers created after that would never be removed.
                break
            self._handle_request(raw)

    def _handle_request(self, raw: bytes) -> None:
        try:
            request = decode(rpc_pb2.WatchRequest, raw)
        except RequestError as error:
            self._call.fail(error.code, error.text)
            self._close()
            return
        kind = request.WhichOneof("request_union")
        if kind == "create_request":
            self._create(request.create_request)
        elif kind == "cancel_request":
            self._cancel(request.cancel_request.watch_id)
        elif kind == "progress_request":
            if self._progress_retry is None:
                # A watcher that begins in the past has mostly caught up after one more step.
                self._store.watchers.sync_step()
                self._respond_progress()

    def on_half_close(self) -> None:
        """Nothing to do: after its last request a client still gets events until it disconnects."""

    def on_cancel(self) -> None:
        self._close()

    def _close(self) -> None:
        self._stream.close()
        self._api.watched_bytes -= sum(options.key_bytes for options in self._options.values())
        self._options.clear()
        self._api.calls.pop(self._call, None)
        for timer in (self._progress_timer, self._progress_retry):
            if timer is not None:
                timer.cancel()
        self._progress_timer = self._progress_retry = None

    def _create(self, request: rpc_pb2.WatchCreateRequest) -> None:
        """Create a watcher and confirm it. A refusal is a response too, and does not end the stream."""
        revision = self._store.current_revision
        filters = request.filters
        reason = ""
        watch_id = INVALID_WATCH_ID
        key = request.key or b"\0"
        if request.start_revision < 0:
            self._send_created(revision, watch_id, CompactedError.message)
            return
        try:
            self._access.check_watch(self._call, key, request.range_end)
        except RequestError as error:
            refusal = without_frames(error) if isinstance(error, _REPORTED_ERRORS) else PermissionDeniedError()
            self._send_created(revision, watch_id, status_text(refusal.code, refusal.text))
            return
        options = _WatchOptions(request, key)
        if self._api.watched_bytes + options.key_bytes > WATCHED_BYTES_MAX:
            self._send_created(revision, watch_id, TOO_LONG)
            return
        try:
            watch_id = self._stream.watch(
                key,
                request.range_end,
                request.start_revision,
                request.watch_id,
                no_put=rpc_pb2.WatchCreateRequest.NOPUT in filters,
                no_delete=rpc_pb2.WatchCreateRequest.NODELETE in filters,
                wants_previous=request.prev_kv,
            )
        except RequestError as error:
            reason = error.text
        self._send_created(revision, watch_id, reason)
        if not reason:
            options.id_field = _id_field(watch_id)
            self._options[watch_id] = options
            self._api.watched_bytes += options.key_bytes
            self._api.parts.late_watchers.poll()
            if request.progress_notify and self._progress_timer is None:
                self._arm_progress()
            if len(self._options) >= self._logged_count:
                fields = {"remote": client_of(self._call)[0], "watches": self._logged_count, "prefix": prefix_of(key)}
                log.warning("a client has many open watches on one stream", extra=fields)
                self._logged_count *= 2

    def _send_created(self, revision: int, watch_id: int, reason: str) -> None:
        """Confirm a watcher; with a `reason` it was not created."""
        parts = [self._header.at(revision), _id_field(watch_id), _CREATED]
        if reason:
            text = reason.encode()
            parts.append(_CANCELED + _CANCEL_REASON_TAG + uvarint(len(text)) + text)
        self._call.send(b"".join(parts))

    def _forget(self, watch_id: int) -> None:
        options = self._options.pop(watch_id, None)
        if options is not None:
            self._api.watched_bytes -= options.key_bytes

    def _cancel(self, watch_id: int) -> None:
        if not self._stream.cancel(watch_id):
            return
        self._forget(watch_id)
        self._send_canceled(watch_id, self._store.current_revision, 0)

    def _send_canceled(self, watch_id: int, revision: int, compact_revision: int) -> None:
        parts = [self._header.at(revision), _id_field(watch_id), _CANCELED]
        if compact_revision:
            parts.append(_COMPACT_REVISION_TAG + varint(compact_revision))
        self._call.send(b"".join(parts))

    def _resume(self) -> None:
        """Continue after the client has read: send the events that did not fit before."""
        if self._stream.resume():
            self._api.parts.late_watchers.poll()

    # Events from the store.

    def _free_bytes(self) -> int:
        """Bytes of past events that the connection can take now."""
        return self._call.capacity(QUEUED_BYTES_MAX)

    def _unread_bytes(self) -> int:
        return self._call.pending_bytes

    def _deliver(self, watch_id: int, batch: WatchBatch) -> bool:
        """Send a batch of events; False if the client does not read fast enough."""
        call = self._call
        if call.closed:
            return True
        if not call.has_capacity(QUEUED_BYTES_MAX):
            return False
        options = self._options.get(watch_id)
        if batch.compact_revision:
            self._forget(watch_id)
            self._send_canceled(watch_id, batch.revision, batch.compact_revision)
            return True
        head = self._header.at(batch.revision)
        if options is None or (not batch.events and batch.sizes is None):
            # A progress notification, of a watcher or of the whole stream.
            call.send(head + _id_field(watch_id))
            return True
        options.elide_progress = True
        # All watchers of a batch get the same bytes.
        if options.previous:
            body = batch.encoded_with_prev
            if not body:
                body = batch.encoded_with_prev = self._body(batch, options)
        else:
            body = batch.encoded
            if not body:
                body = batch.encoded = self._body(batch, options)
        if (
            options.fragment
            and len(batch.events) != 1
            and len(body) >= self._fragment_capacity(head + options.id_field)
        ):
            # Each event takes its tag, its length and its bytes.
            sizes = batch.sizes or [1 + len(uvarint(len(event))) + len(event) for event in self._events(batch, options)]
            self._send_fragments(head + options.id_field, body, sizes)
        elif len(body) > SHARED_MIN:
            call.send_shared(head + options.id_field, body)
        else:
            call.send(b"%b%b%b" % (head, options.id_field, body) if watch_id else head + body)
        return True

    def _body(self, batch: WatchBatch, options: _WatchOptions) -> bytes:
        """The events of a batch, as fields of a WatchResponse."""
        if len(batch.events) > 1:
            return _with_events(b"", self._events(batch, options))
        event = batch.events[0]
        encoded = event.encoded_with_prev(self._store) if options.previous else event.encoded
        return b"\x5a%b%b" % (uvarint(len(encoded)), encoded)  # with _EVENT_TAG

    def _events(self, batch: WatchBatch, options: _WatchOptions) -> list[bytes]:
        if options.previous:
            return [event.encoded_with_prev(self._store) for event in batch.events]
        return [event.encoded for event in batch.events]

    def _fragment_capacity(self, head: bytes) -> int:
        """Return the number of bytes of events that fit into one fragment after `head`."""
        return self._api.parts.config.max_request_bytes - len(head) - len(_FRAGMENT)

    def _send_fragments(self, head: bytes, body: bytes, sizes: Sequence[int]) -> None:
        """Send the events in `body`, which have these sizes, in messages below the size limit of requests."""
        capacity = self._fragment_capacity(head)
        view = memoryview(body)
        at = start = 0
        while at < len(sizes):
            size = sizes[at]
            at += 1
            for stride in _FRAGMENT_STRIDES:
                while at < len(sizes) and size + (more := sum(sizes[at : at + stride])) < capacity:
                    size += more
                    at += stride
            self._call.send_shared(head + _FRAGMENT if at < len(sizes) else head, view[start : start + size])
            start += size

    # Progress.

    def _arm_progress(self) -> None:
        parts = self._api.parts
        interval = parts.config.watch_progress_notify_interval_s
        # After a reconnect all streams begin at once: spread their notifications.
        jitter = interval * parts.env.random.randrange(1000) / 10_000
        self._progress_timer = asyncio.get_running_loop().call_later(interval + jitter, self._notify_progress)

    def _notify_progress(self) -> None:
        """Send the periodic progress notification to each watcher that wants one and got no events in this interval."""
        self._progress_timer = None
        any_left = False
        for watch_id, options in list(self._options.items()):
            if not options.progress:
                continue
            any_left = True
            if not options.elide_progress:
                self._stream.request_progress(watch_id)
            options.elide_progress = False
        if any_left:
            self._arm_progress()

    def _respond_progress(self) -> None:
        """Send a progress notification for the whole stream as soon as none of its watchers is behind."""
        self._progress_retry = None
        if self._call.closed:
            return
        if not self._stream.progress_if_synced():
            self._progress_retry = asyncio.get_running_loop().call_later(PROGRESS_RETRY_S, self._respond_progress)


def _id_field(watch_id: int) -> bytes:
    return _WATCH_ID_TAG + varint(watch_id) if watch_id else b""


def _with_events(head: bytes, events: list[bytes]) -> bytes:
    parts = [head]
    for event in events:
        parts.append(_EVENT_TAG + uvarint(len(event)))
        parts.append(event)
    return b"".join(parts)
