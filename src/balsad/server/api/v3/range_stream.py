"""RangeStream of etcdserverpb.KV: a range as a stream. It is available at every level; etcd added it in 3.7.

    request --> quorum, permission --> chunk --(read)--> chunk ... --> end
                                         ^     |
                                         +-----+ the client has not read what was sent: wait, up to a minute

Source: etcd 3.7 server/etcdserver/api/v3rpc/key.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Generator
from typing import TYPE_CHECKING, Final

from balsad.errors import AuthOldRevisionError, Code, RequestError
from balsad.server.api.v3.interceptor import decode
from balsad.server.auth.identity import ANONYMOUS, Identity
from balsad.server.core.kv.checks import check_key, check_sorting
from balsad.server.core.reads.range_streams import range_messages
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.service import Service
    from balsad.server.transport.call import Call

UNSENT_BYTES_MAX: Final = 1 << 20
"""The next chunk is read when at most this many bytes wait to be sent."""
STALL_TIMEOUT_S: Final = 60.0
"""The stream of a client that has read nothing for this time is closed."""
NOT_READ: Final = "etcdserver: the stream was not read for 60 seconds"
_SAMPLED_BYTES: Final = 256
"""The beginning of the request is kept, so that the load counters find its key prefix."""


class UnsupportedError(RequestError):
    code = Code.UNIMPLEMENTED


def check_stream(request: rpc_pb2.RangeRequest) -> None:
    """Raises: EmptyKeyError, InvalidSortOptionError, UnsupportedError."""
    check_key(request)
    check_sorting(request)
    order, target = request.sort_order, request.sort_target
    is_by_key = target == rpc_pb2.RangeRequest.KEY and order == rpc_pb2.RangeRequest.ASCEND
    if order != rpc_pb2.RangeRequest.NONE and not is_by_key:
        raise UnsupportedError("RangeStream does not support custom sort orders")
    if (
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    ):
        raise UnsupportedError("RangeStream does not support revision filters")


class RangeStreamCall:
    """One RangeStream call. It implements the transport's `StreamHandler`."""

    def __init__(self, service: Service, call: Call) -> None:
        self._service = service
        self._auth = service.parts.auth
        self._call = call
        self._who = ANONYMOUS
        self._is_asked = False  # whether the client's request has arrived
        self._request: rpc_pb2.RangeRequest | None = None
        """The request, while it waits for the read index."""
        self._messages: Generator[bytes, None, None] | None = None
        """The chunks that are still to be sent. An empty one only yields to the event loop."""
        self._is_due = False
        self._stall_timer: asyncio.TimerHandle | None = None
        self._unsent_bytes = 0  # when the stall timer was started

    def on_message(self, raw: bytes) -> None:
        if self._is_asked:
            return
        self._is_asked = True
        request = decode(rpc_pb2.RangeRequest, raw)
        check_stream(request)
        self._call.message = raw[:_SAMPLED_BYTES]
        self._call.retain(2 * len(raw))
        if request.serializable:
            self._begin(request)
        else:
            self._request = request
            self._service.proposals.linearize(self._start_stream)

    def on_half_close(self) -> None:
        if not self._is_asked:
            self._call.fail(Code.INTERNAL, "EOF")

    def on_cancel(self) -> None:
        self._close()

    def _start_stream(self, error: RequestError | None) -> None:
        """Continue a linearizable request after the wait for the read index, which may have ended with `error`."""
        request, self._request = self._request, None
        if request is None or self._call.closed:
            return
        if error is not None:
            self._call.fail(error.code, error.text)
            return
        try:
            self._begin(request)
        except RequestError as refusal:
            self._call.fail(refusal.code, refusal.text)

    def _begin(self, request: rpc_pb2.RangeRequest) -> None:
        """Begin the stream if the user may read the range. Raises: RequestError."""
        parts = self._service.parts

        def begin(who: Identity) -> None:
            self._call.release_retained()
            self._auth.check_range(who, request.key, request.range_end)
            self._who = who
            self._messages = range_messages(parts.store, request, parts.header.at)
            self._call.on_writable = self._schedule_next
            self._send_next()

        self._service.access.identify(self._call, begin)

    def _schedule_next(self) -> None:
        """Schedule `_send_next`, unless it is already due or the stream has ended."""
        if not self._is_due and self._messages is not None:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._send_next)

    def _send_next(self) -> None:
        """Send the next chunk, one in each event-loop iteration, if the client has read the previous ones."""
        self._is_due = False
        call, messages = self._call, self._messages
        if messages is None:
            return
        if not call.has_capacity(UNSENT_BYTES_MAX):
            self._wait()
            return
        self._cancel_stall_timer()
        if call.waits_for_budget():
            return
        try:
            message = next(messages, None)
        except RequestError as refusal:
            self._end(refusal)
            return
        if message is None:
            # If users or roles have changed since the permission check, the stream ends with an error.
            is_old = self._who.revision not in (0, self._auth.revision)
            self._end(AuthOldRevisionError() if is_old else None)
            return
        if message:
            call.streamed_bytes += len(message)
            call.send(message)
        self._schedule_next()

    def _wait(self) -> None:
        """Wait for the client to read; give up if it reads nothing for a minute."""
        if self._stall_timer is None:
            self._unsent_bytes = self._call.pending_bytes
            self._stall_timer = asyncio.get_running_loop().call_later(STALL_TIMEOUT_S, self._check_progress)

    def _check_progress(self) -> None:
        """When the stall timer fires, wait again if the client has read anything, and otherwise fail the call."""
        self._stall_timer = None
        if self._call.pending_bytes < self._unsent_bytes:
            self._wait()
            return
        # Unsent data would otherwise stay in memory until the client disconnects.
        self._call.drop_pending()
        self._call.fail(Code.DEADLINE_EXCEEDED, NOT_READ)
        self._close()

    def _end(self, refusal: RequestError | None) -> None:
        if refusal is None:
            self._call.finish()
        else:
            self._call.fail(refusal.code, refusal.text)
        self._close()

    def _cancel_stall_timer(self) -> None:
        if self._stall_timer is not None:
            self._stall_timer.cancel()
            self._stall_timer = None

    def _close(self) -> None:
        self._request = None
        self._cancel_stall_timer()
        messages, self._messages = self._messages, None
        if messages is not None:
            messages.close()
