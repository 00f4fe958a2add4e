"""Broadcasts: watches of the same range share one watch at a member, whose events go to all of them.

    watcher wants revision 7       broadcast has sent all before 5   -> joins; events before 7 are not sent to it
                                   broadcast has sent all before 9   -> gets a new broadcast from 7 on
    watcher wants new events       broadcast is up to date           -> joins
    broadcast of few watchers      another one has passed none of them -> they move there, which saves a watch

A client that does not read leaves its broadcast, so that it delays no others and no events are queued for it. When it
reads again it joins one from the revision that it missed.

Source: etcd server/proxy/grpcproxy watch_broadcast.go, watch_broadcasts.go, watch_ranges.go, watcher.go.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from balsad.base.wire import bytes_field, varint
from balsad.client.channel import API_VERSION
from balsad.server.proto import kv_pb2, rpc_pb2
from balsad.server.proxy.member_watches import MemberWatch, MemberWatches
from balsad.server.proxy.namespace import Namespace
from balsad.server.proxy.upstream import Metadata, Upstream

if TYPE_CHECKING:
    from balsad.server.observe.metrics import Metrics
    from balsad.server.proxy.watch import WatchStream

# The flags of a WatchResponse, encoded.
CREATED: Final = b"\x18\x01"
CANCELED: Final = b"\x20\x01"

# Its other fields that are encoded by hand.
_HEADER_FIELD: Final = 1
_WATCH_ID_TAG: Final = b"\x10"
_COMPACT_REVISION_TAG: Final = b"\x28"
_CANCEL_REASON_FIELD: Final = 6

RECEIVERS_MOVED_MAX: Final = 5
"""A broadcast with this many watchers or more keeps its own watch."""

WatchedRange = tuple[bytes, bytes, bytes]
"""Token, key and end."""


class Watcher:
    """One watch of a client."""

    def __init__(
        self,
        stream: WatchStream,
        watched_range: WatchedRange,
        watch_id: int,
        request: rpc_pb2.WatchCreateRequest,
        request_header: rpc_pb2.ResponseHeader,
    ) -> None:
        self.stream = stream
        self.request_header = request_header
        """The header of the member's response when the watch was requested."""
        self.watched_range = watched_range
        self.id = watch_id
        self.next_revision = request.start_revision
        """The first revision whose events were not sent to it; 0 until the present revision is known."""
        self.wants_progress = request.progress_notify
        self.wants_prev_kv = request.prev_kv
        self.hides_puts = rpc_pb2.WatchCreateRequest.NOPUT in request.filters
        self.hides_deletes = rpc_pb2.WatchCreateRequest.NODELETE in request.filters
        self.is_confirmed = False
        """Whether the client has been sent the "created" response."""
        self.last_header = b""
        self.broadcast: Broadcast | None = None

    @property
    def takes_all(self) -> bool:
        return not (self.hides_puts or self.hides_deletes)

    def respond(self, header: bytes, rest: bytes) -> None:
        """Send a response: header, watch id, and what follows it."""
        self.last_header = header
        id_field = _WATCH_ID_TAG + varint(self.id) if self.id else b""
        self.stream.send(bytes_field(_HEADER_FIELD, header) + id_field + rest)


class _SharedResponse:
    """A response of a member, and its encoded events for the watchers."""

    def __init__(self, response: Any) -> None:
        self.header: bytes = response.header.SerializeToString()
        self.revision: int = response.header.revision
        self.events = list(response.events)
        self._with_prev: bytes | None = None
        self._without_prev: bytes | None = None

    def for_all(self, *, prev_kv: bool) -> bytes:
        """All events, encoded once for each form."""
        if prev_kv:
            if self._with_prev is None:
                self._with_prev = _encode_events(self.events, prev_kv=True)
            return self._with_prev
        if self._without_prev is None:
            self._without_prev = _encode_events(self.events, prev_kv=False)
        return self._without_prev


class Broadcast:
    """A watch at a member and the watchers it serves."""

    def __init__(self, ranges: Ranges, watched_range: WatchedRange, revision: int) -> None:
        self._ranges = ranges
        self.watched_range = watched_range
        key, end = ranges.inside(watched_range)
        self.watch = MemberWatch(key, end, revision, self._on_response, self._advance_to)
        self.receivers: dict[Watcher, None] = {}
        self.has_response = False
        """Whether the member has responded to the watch at all."""
        self.is_synced = not revision
        """Whether it has caught up with the present."""

    @property
    def next_revision(self) -> int:
        """All events before this revision were sent to its watchers."""
        return self.watch.next_revision

    def may_take(self, watcher: Watcher) -> bool:
        """Whether a watcher that joins now misses nothing."""
        upcoming, wanted = self.next_revision, watcher.next_revision
        if upcoming == wanted:
            return True
        is_current = self.has_response and self.is_synced and upcoming > 0
        return is_current and (not wanted or upcoming <= wanted)

    def _on_response(self, response: Any) -> None:
        self.has_response = True
        if response.canceled:
            self._cancel(response)
            return
        if response.created:
            self._created(response)
        elif response.events:
            self._on_events(response)
        else:
            self._progressed(response)
        self._ranges.settle(self)

    def _created(self, response: Any) -> None:
        """Confirm the watch to the waiting watchers. Those that want new events begin after the response's revision."""
        header = response.header.SerializeToString()
        next_revision = response.header.revision + 1
        if not self.watch.next_revision:
            self.watch.next_revision = next_revision
        for watcher in list(self.receivers):
            if not watcher.next_revision:
                watcher.next_revision = next_revision
            if not watcher.is_confirmed:
                watcher.is_confirmed = True
                watcher.respond(header, CREATED)

    def _advance_to(self, revision: int) -> None:
        """Record that all events up to `revision` were sent."""
        self.is_synced = True
        self.watch.next_revision = max(self.watch.next_revision, revision + 1)
        for watcher in self.receivers:
            watcher.next_revision = max(watcher.next_revision, revision + 1)

    def _progressed(self, response: Any) -> None:
        """Handle a progress notification, and forward it to the watchers that asked for those."""
        # A member sends this only after all earlier events.
        self._advance_to(response.header.revision)
        header = response.header.SerializeToString()
        for watcher in list(self.receivers):
            if watcher.wants_progress and not watcher.stream.is_full():
                watcher.respond(header, b"")

    def _on_events(self, response: Any) -> None:
        """Send each watcher the events that it lacks. One whose client has no space leaves the broadcast and pauses."""
        self._ranges.leave(response.events)
        shared = _SharedResponse(response)
        first, last = shared.events[0].kv.mod_revision, shared.events[-1].kv.mod_revision
        for watcher in list(self.receivers):
            if watcher.next_revision > last:
                continue
            if watcher.takes_all and watcher.next_revision <= first:
                rest = shared.for_all(prev_kv=watcher.wants_prev_kv)
            else:
                rest = _encode_events(_wanted_events(shared.events, watcher), prev_kv=watcher.wants_prev_kv)
            if rest and not watcher.stream.admit(len(rest)):
                self._ranges.remove(watcher)
                watcher.stream.pause(watcher)
                continue
            watcher.next_revision = last + 1
            if rest:
                watcher.respond(shared.header, rest)
        self.watch.next_revision = max(self.watch.next_revision, last + 1)
        # Past events come with the present revision in the header.
        self.is_synced = self.is_synced or last == shared.revision
        if self.receivers:
            self._ranges.metrics.proxy_events_coalescing.inc(len(self.receivers) - 1)

    def _cancel(self, response: Any) -> None:
        """End the watch, which the member has canceled: the revision is compacted, or the range may not be read."""
        header = response.header.SerializeToString()
        rest = (CREATED if response.created else b"") + CANCELED
        if response.compact_revision:
            rest += _COMPACT_REVISION_TAG + varint(response.compact_revision)
        elif response.cancel_reason:
            rest += bytes_field(_CANCEL_REASON_FIELD, response.cancel_reason.encode())
        for watcher in list(self.receivers):
            self._ranges.remove(watcher)
            watcher.stream.forget(watcher)
            watcher.respond(header, rest)


class Ranges:
    """All broadcasts, by what they watch."""

    def __init__(self, upstream: Upstream, namespace: Namespace, metrics: Metrics) -> None:
        self.metrics = metrics
        self._upstream = upstream
        self._namespace = namespace
        self._broadcasts: dict[WatchedRange, dict[Broadcast, None]] = {}
        self._members: dict[bytes, MemberWatches] = {}
        """The stream of watches to a member, for each client token."""

    def close(self) -> None:
        for watches in self._members.values():
            watches.close()

    def inside(self, watched_range: WatchedRange) -> tuple[bytes, bytes]:
        """The range as members see it, with the namespace prefix."""
        _, key, end = watched_range
        return self._namespace.inside(key, end) if self._namespace.prefix else (key, end)

    def leave(self, events: Any) -> None:
        """Remove the namespace prefix from the keys of events."""
        if self._namespace.prefix:
            for event in events:
                self._namespace.leave([event.kv])
                if event.HasField("prev_kv"):
                    self._namespace.leave([event.prev_kv])

    def add(self, watcher: Watcher) -> None:
        """Add it to a broadcast that fits, or to a new one."""
        broadcasts = self._broadcasts.setdefault(watcher.watched_range, {})
        for broadcast in broadcasts:
            if broadcast.may_take(watcher):
                self._join(broadcast, watcher)
                if broadcast.has_response and not watcher.is_confirmed:
                    _confirm_joined(watcher, broadcast)
                return
        broadcast = Broadcast(self, watcher.watched_range, watcher.next_revision)
        broadcasts[broadcast] = None
        self._join(broadcast, watcher)
        self._member_watches(watcher.watched_range[0]).add(broadcast.watch)

    def remove(self, watcher: Watcher) -> None:
        """Remove it from its broadcast."""
        broadcast = watcher.broadcast
        if broadcast is None:
            return
        watcher.broadcast = None
        del broadcast.receivers[watcher]
        if broadcast.receivers:
            self.metrics.proxy_watchers_coalescing.dec()
        else:
            self._end(broadcast)

    def upstream_of(self, token: bytes) -> MemberWatches | None:
        """The stream to a member for this token, if it has any watch."""
        return self._members.get(token)

    def settle(self, broadcast: Broadcast) -> None:
        """Move the few watchers of a broadcast to another that has not gone past any of them."""
        if not broadcast.receivers or len(broadcast.receivers) >= RECEIVERS_MOVED_MAX:
            return
        wanted = min([watcher.next_revision for watcher in broadcast.receivers])
        for other in self._broadcasts.get(broadcast.watched_range, ()):
            is_current = other.has_response and other.is_synced and other.next_revision > 0
            if other is not broadcast and is_current and other.next_revision <= wanted:
                for watcher in list(broadcast.receivers):
                    self.remove(watcher)
                    self._join(other, watcher)
                return

    def _join(self, broadcast: Broadcast, watcher: Watcher) -> None:
        if broadcast.receivers:
            self.metrics.proxy_watchers_coalescing.inc()
        broadcast.receivers[watcher] = None
        watcher.broadcast = broadcast

    def _end(self, broadcast: Broadcast) -> None:
        """Remove a broadcast without watchers, and cancel its watch at the member."""
        token = broadcast.watched_range[0]
        broadcasts = self._broadcasts.get(broadcast.watched_range)
        if broadcasts is not None:
            broadcasts.pop(broadcast, None)
            if not broadcasts:
                del self._broadcasts[broadcast.watched_range]
        members = self._members.get(token)
        if members is not None:
            members.remove(broadcast.watch)
            if members.is_idle:
                del self._members[token]

    def _member_watches(self, token: bytes) -> MemberWatches:
        watches = self._members.get(token)
        if watches is None:
            metadata: Metadata = (("client-api-version", API_VERSION),)
            if token:
                metadata += (("token", token.decode("utf-8", "surrogateescape")),)
            watches = self._members[token] = MemberWatches(self._upstream, metadata)
        return watches


def _confirm_joined(watcher: Watcher, broadcast: Broadcast) -> None:
    """Send the "created" response to a watcher that has joined a running broadcast."""
    watcher.is_confirmed = True
    header = rpc_pb2.ResponseHeader(revision=watcher.next_revision)
    if not watcher.next_revision:
        # It wants new events: those of earlier revisions that are still to come are not sent to it.
        watcher.next_revision = max(broadcast.next_revision, watcher.request_header.revision + 1)
        header.CopyFrom(watcher.request_header)
        header.revision = watcher.next_revision - 1
    watcher.respond(header.SerializeToString(), CREATED)


def _wanted_events(events: list[Any], watcher: Watcher) -> list[Any]:
    hidden = {kv_pb2.Event.PUT} if watcher.hides_puts else set()
    if watcher.hides_deletes:
        hidden.add(kv_pb2.Event.DELETE)
    return [event for event in events if event.kv.mod_revision >= watcher.next_revision and event.type not in hidden]


def _encode_events(events: list[Any], *, prev_kv: bool) -> bytes:
    """Encode events as the `events` field of a response."""
    out = rpc_pb2.WatchResponse(events=events)
    if not prev_kv:
        for event in out.events:
            event.ClearField("prev_kv")
    return out.SerializeToString()
