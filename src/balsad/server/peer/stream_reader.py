"""Stream reader: dials the other member, and reads messages.

    wait ──(100 ms since the last try)──> dial ──200──> read ──(end, timeout, invalid data)──> wait
      <──────────(refused, no response)────┘

Source: etcd rafthttp stream.go (streamReader).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad import __version__
from balsad.server.observe.logs import get_logger
from balsad.server.peer.codec import AppDecoder, FrameError, MessageDecoder
from balsad.server.peer.identity_headers import (
    BALSAD_VERSION,
    CLUSTER_ID_MISMATCH,
    INCOMPATIBLE_VERSION,
    BadIdentityError,
    speaks_streams,
)
from balsad.server.peer.link import MSGAPP, StreamKind
from balsad.server.raft.messages import Message
from balsad.server.transport.http1_client import DialError, go_error, keep_alive, request_head
from balsad.server.transport.http1_reader import MalformedResponseError, ResponseReader

if TYPE_CHECKING:
    from balsad.server.config.urls import Url
    from balsad.server.peer.link import Link

log = get_logger(__name__)

REDIAL_S: Final = 0.1
REFUSAL_BYTES_MAX: Final = 64 << 10

REMOVED: Final = "the member has been permanently removed from the cluster"
UNSUPPORTED: Final = "unsupported stream type"


class StreamRefusedError(Exception):
    """The other member refuses the stream."""


class _Incoming(asyncio.Protocol):
    """One connection: the response's head, then frames in chunks.

    `check` may reject the new connection with a DialError. `deliver` gets the decoded messages and the number of bytes
    read. The connection is closed after `timeout_s` without data.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        request: bytes,
        decoder: MessageDecoder | AppDecoder,
        deliver: Callable[[list[Message], int], None],
        check: Callable[[asyncio.BaseTransport], None],
        timeout_s: float,
    ) -> None:
        self._loop = loop
        self._check = check
        self._timeout_s = timeout_s
        self._request = request
        self._decoder = decoder
        self._deliver = deliver
        self._transport: Any = None
        self._response_reader = ResponseReader()
        self._refusal = b""
        self._is_open = False
        self._is_closed = False
        self._received_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self.opened: asyncio.Future[ResponseReader | str] = loop.create_future()
        """The response's head, or the reason why there is none."""
        self.ended: asyncio.Future[str] = loop.create_future()
        """The reason of the end; empty for a normal one."""

    @property
    def refusal(self) -> str:
        """The body of a response whose status is not 200."""
        return self._refusal.decode("utf-8", "replace").removesuffix("\n")

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        try:
            self._check(transport)
        except DialError as error:
            self.close(str(error))
            return
        keep_alive(transport)
        self._received_at = self._loop.time()
        self._timer = self._loop.call_later(self._timeout_s, self._check_silence)
        self._transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        if self._is_closed:
            return
        self._received_at = self._loop.time()
        try:
            body = self._response_reader.feed(data)
            if not self._is_open:
                body = self._read_head(body)
            if body:
                messages = self._decoder.feed(body)
                if self._is_open:
                    self._deliver(messages, len(body))
            if self._response_reader.is_complete:
                self.close("")
        except (MalformedResponseError, FrameError) as error:
            self.close(str(error))

    def eof_received(self) -> bool:
        try:
            self._response_reader.feed_eof()
        except MalformedResponseError as error:
            self.close(str(error))
        return False

    def connection_lost(self, error: Exception | None) -> None:
        self.close("" if error is None else f"read: {go_error(error)}")

    def close(self, why: str) -> None:
        """End it, once."""
        if self._is_closed:
            return
        self._is_closed = True
        if not self.ended.done():  # the future may have been cancelled with its task
            self.ended.set_result(why)
        if not self.opened.done():
            self.opened.set_result(why or "EOF")
        if self._timer is not None:
            self._timer.cancel()
        if self._transport is not None:
            self._transport.abort()

    def _read_head(self, body: bytes) -> bytes:
        """Process the response's head; returns the part of the body that belongs to frames."""
        response_reader = self._response_reader
        if not response_reader.status:
            return b""
        if response_reader.status == 200:
            self._is_open = True
            self._resolve_opened(response_reader)
            return body
        self._refusal = (self._refusal + body)[:REFUSAL_BYTES_MAX]
        if response_reader.is_complete or len(self._refusal) == REFUSAL_BYTES_MAX:
            self._resolve_opened(response_reader)
        return b""

    def _resolve_opened(self, response_reader: ResponseReader) -> None:
        if not self.opened.done():
            self.opened.set_result(response_reader)

    def _check_silence(self) -> None:
        left = self._received_at + self._timeout_s - self._loop.time()
        if left <= 0:
            self.close("read: i/o timeout")
        else:
            self._timer = self._loop.call_later(left, self._check_silence)


class StreamReader:
    """Reader of one of the two streams from a member. `run` ends when it is cancelled."""

    def __init__(self, kind: StreamKind, link: Link, on_dialled: Callable[[Url, bool], None]) -> None:
        """`on_dialled` is called after each dial, with whether it was refused."""
        self.is_open = False
        self._on_dialled = on_dialled
        self._kind = kind
        self._link = link
        self._identity = link.identity
        self._dialer = link.transport.dialer
        self._status = link.status
        self._counts = link.counts
        self._receive = link.transport.receive
        self._headers = {**link.identity.stream_headers(link.peer_id), BALSAD_VERSION: __version__}
        self._fields: dict[str, object] = {
            "stream-reader-type": kind.name,
            "local-member-id": link.identity.member_id_text,
            "remote-peer-id": link.peer_name,
        }

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        log.info("started stream reader with remote peer", extra=self._fields)
        try:
            while True:
                begun = loop.time()
                await self._dial_and_read(loop)
                await asyncio.sleep(max(0.0, begun + REDIAL_S - loop.time()))
        finally:
            log.info("stopped stream reader with remote peer", extra=self._fields)

    async def _dial_and_read(self, loop: asyncio.AbstractEventLoop) -> None:
        """Open the stream and read it until it ends. Record a failure in the member's status."""
        url = self._link.picker.pick()
        try:
            incoming = await self._dial(loop, url)
        except (DialError, StreamRefusedError) as error:
            self._link.picker.unreachable(url)
            if str(error) != UNSUPPORTED:
                self._status.deactivate(self._kind.name, "dial", str(error))
            self._on_dialled(url, isinstance(error, DialError) and error.is_refused)
            return
        self._on_dialled(url, False)
        self.is_open = True
        try:
            why = await incoming.ended
        finally:
            self.is_open = False
            incoming.close("")
        log.warning("lost TCP streaming connection with remote peer", extra={**self._fields, "error": why or "EOF"})
        if why:
            self._status.deactivate(self._kind.name, "read", why)

    async def _dial(self, loop: asyncio.AbstractEventLoop, url: Url) -> _Incoming:
        """Open a stream. Raises: DialError, StreamRefusedError."""
        path = f"{self._kind.path}/{self._identity.member_id_text}"
        request = request_head("GET", path, url.address, self._headers, 0)
        decoder = AppDecoder(self._identity.member_id, self._link.peer_id) if self._kind is MSGAPP else MessageDecoder()
        timeout_s = self._link.transport.read_timeout_s
        incoming = _Incoming(loop, request, decoder, self._deliver, self._dialer.check, timeout_s)
        log.debug(
            "dial stream reader",
            extra={
                "from": self._identity.member_id_text,
                "to": self._fields["remote-peer-id"],
                "address": f"{url}{path}",
            },
        )
        try:
            await self._dialer.connect(url, incoming)
            response = await incoming.opened
            if isinstance(response, str):
                raise DialError(response)
            self._check_response(response, incoming.refusal)
        except BaseException:
            incoming.close("")
            raise
        self._status.activate()
        log.info("established TCP streaming connection with remote peer", extra=self._fields)
        return incoming

    def _check_response(self, response_reader: ResponseReader, text: str) -> None:
        """Check that the stream is open. Raises: StreamRefusedError."""
        try:
            if not speaks_streams(response_reader.headers):
                raise StreamRefusedError(UNSUPPORTED)
        except BadIdentityError as error:
            raise StreamRefusedError(str(error)) from error
        status = response_reader.status
        if status == 200:
            self._status.note_program(response_reader.headers)
            return
        if status == 410:
            self._link.transport.backend.on_removed()
            raise StreamRefusedError(REMOVED)
        if status == 404:
            raise StreamRefusedError(
                f"peer {self._link.peer_name} failed to find local node {self._identity.member_id_text}"
            )
        if status != 412:
            raise StreamRefusedError(f"unhandled http status {status}")
        if text == INCOMPATIBLE_VERSION:
            log.warning(
                "request sent was ignored by remote peer due to server version incompatibility",
                extra={
                    "local-member-id": self._identity.member_id_text,
                    "remote-peer-id": self._fields["remote-peer-id"],
                    "error": text,
                },
            )
        elif text == CLUSTER_ID_MISMATCH:
            log.warning(
                "request sent was ignored by remote peer due to cluster ID mismatch",
                extra={
                    "remote-peer-id": self._fields["remote-peer-id"],
                    "remote-peer-cluster-id": response_reader.headers.get("x-etcd-cluster-id", ""),
                    "local-member-id": self._identity.member_id_text,
                    "local-member-cluster-id": self._identity.cluster_id_text,
                    "error": text,
                },
            )
        else:
            text = f'unhandled error "{text}" when precondition failed'
        raise StreamRefusedError(text)

    def _deliver(self, messages: list[Message], size: int) -> None:
        self._counts.bytes_received += size
        if messages:
            self._receive(messages)
