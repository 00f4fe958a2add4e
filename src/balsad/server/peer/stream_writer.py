"""Stream writer: writes messages to a stream that the other member has opened.

    no connection ──attach──> open ──(socket full)──> full ──(is drained)──> open
         <──(lost, replaced, write timeout)──┴──────────┘

While the socket is full up to 4096 messages wait; others are lost, which is
reported to raft. They are not encoded yet: their entries are in memory anyway.

Source: etcd rafthttp stream.go (streamWriter).
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from balsad.server.observe.logs import get_logger
from balsad.server.peer.codec import AppEncoder, MessageEncoder
from balsad.server.peer.link import MSGAPP, StreamKind
from balsad.server.raft.messages import Message

if TYPE_CHECKING:
    from balsad.server.peer.exchange import OutgoingStream
    from balsad.server.peer.link import Link

log = get_logger(__name__)

QUEUE_MAX = 4096
BEAT_S: Final = 5.0 / 3
_BATCH_BYTES: Final = 1 << 20


class StreamWriter:
    """Writer of one of the two streams to a member. Call `send` for each message, then `flush`."""

    def __init__(self, kind: StreamKind, link: Link) -> None:
        self.kind = kind
        self.is_working = False  # whether a stream is attached; `send` requires that
        self._link = link
        self._counts = link.counts
        self._clock = link.transport.clock.monotonic
        self._stream: OutgoingStream | None = None
        self._encoder: MessageEncoder | AppEncoder = MessageEncoder()
        self._out: list[bytes] = []
        self._out_bytes = 0
        self._waiting: deque[Message] = deque()
        self._unsent_bytes = 0  # at the last `beat`
        self._stuck_since = 0.0  # since when the socket is full without progress; 0 if it is not
        self._fields = {
            "stream-writer-type": kind.name,
            "local-member-id": link.identity.member_id_text,
            "remote-peer-id": link.peer_name,
        }
        log.info("started stream writer with remote peer", extra=self._fields)

    def attach(self, stream: OutgoingStream) -> None:
        """Use a stream that the other member has opened; it may replace a previous one."""
        was_open = self._drop()
        self._encoder = AppEncoder(self._link.transport.encoded) if self.kind is MSGAPP else MessageEncoder()
        log.info(
            "set message encoder",
            extra={
                "from": self._fields["local-member-id"],
                "to": self._fields["remote-peer-id"],
                "stream-type": self.kind.name,
            },
        )
        self._stream = stream
        stream.on_lost = self._on_lost
        stream.on_writable = self._on_writable
        self._link.status.activate()
        self.is_working = True
        if was_open:
            log.warning("closed TCP streaming connection with remote peer", extra=self._fields)
        log.info("established TCP streaming connection with remote peer", extra=self._fields)

    def send(self, message: Message) -> bool:
        """Queue a message for the next flush; False if the queue is full."""
        stream = self._stream
        assert stream is not None
        if stream.is_full or self._waiting:
            if len(self._waiting) >= QUEUE_MAX:
                return False
            self._waiting.append(message)
            return True
        frame = self._encoder.encode(message)
        self._out.append(frame)
        self._out_bytes += len(frame)
        if self._out_bytes > _BATCH_BYTES:
            self.flush()
        return True

    def flush(self) -> None:
        """Write the queued messages."""
        stream = self._stream
        if not self._out or stream is None:
            return
        data = self._out[0] if len(self._out) == 1 else b"".join(self._out)
        self._out.clear()
        self._out_bytes = 0
        self._counts.bytes_sent += len(data)
        stream.write(data)

    def beat(self) -> None:
        """Send a heartbeat of the link; called every 5/3 s. Drops a link on which nothing can be written."""
        stream = self._stream
        if stream is None:
            return
        unsent = stream.unsent_bytes
        if not stream.is_full or unsent < self._unsent_bytes:
            self._stuck_since = 0.0
        elif not self._stuck_since:
            self._stuck_since = self._clock()
        elif self._clock() - self._stuck_since >= self._link.transport.write_timeout_s:
            self._on_lost("write: i/o timeout")
            stream.abort()
            return
        self._unsent_bytes = unsent
        if not stream.is_full:
            self._counts.bytes_sent += len(self._encoder.beat)
            stream.write(self._encoder.beat)

    def stop(self) -> None:
        if self._drop():
            log.warning("closed TCP streaming connection with remote peer", extra=self._fields)
        log.info("stopped TCP streaming connection with remote peer", extra=self._fields)

    def _on_writable(self) -> None:
        stream = self._stream
        waiting = self._waiting
        while waiting and stream is not None and not stream.is_full:
            frame = self._encoder.encode(waiting.popleft())
            self._out.append(frame)
            self._out_bytes += len(frame)
            if self._out_bytes > _BATCH_BYTES:
                self.flush()
        self.flush()

    def _on_lost(self, why: str) -> None:
        self._stream = None
        self._link.status.deactivate(self.kind.name, "write", why)
        self._counts.send_failures += 1
        self._forget()
        # Messages in flight may be lost.
        self._link.transport.report_unreachable(self._link.peer_id)
        log.warning("lost TCP streaming connection with remote peer", extra=self._fields)

    def _drop(self) -> bool:
        """Close the stream, if there is one; returns whether there was."""
        stream, self._stream = self._stream, None
        if stream is None:
            return False
        stream.close()
        had_messages = bool(self._waiting)
        self._forget()
        if had_messages:
            self._link.transport.report_unreachable(self._link.peer_id)
        return True

    def _forget(self) -> None:
        self.is_working = False
        self._waiting.clear()
        self._out.clear()
        self._out_bytes = 0
        self._unsent_bytes = 0
        self._stuck_since = 0.0
