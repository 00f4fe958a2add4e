"""Remote peer: another member, with all connections to it.

    MsgApp ────> msgapp stream ──(down)──┐
    others ────> message stream ─(down)──┼──> POST /raft
    snapshot ──> POST /raft/snapshot     │
    MsgApp uses the message stream while only that one is open

The response to an append without entries mostly repeats the previous response: the leader only sent a new commit index.
To avoid waking the leader needlessly, a repeated response is delayed briefly, and the next response replaces it. It is
not dropped: a leader that missed the first one probes until it gets it.

Source: etcd rafthttp peer.go, remote.go.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from balsad.server.membership.ids import format_id
from balsad.server.observe.logs import get_logger
from balsad.server.peer.link import MESSAGE, MSGAPP, Link, StreamKind
from balsad.server.peer.pipeline import NAME as PIPELINE
from balsad.server.peer.pipeline import Pipeline
from balsad.server.peer.prober import RAFT_MESSAGE, SNAPSHOT, Prober
from balsad.server.peer.refusals import Refusals
from balsad.server.peer.snapshot_sender import SnapshotSender
from balsad.server.peer.stream_reader import StreamReader
from balsad.server.peer.stream_writer import StreamWriter
from balsad.server.raft.kinds import MESSAGE_NAMES, MSG_APP, MSG_APP_RESP, MSG_SNAP
from balsad.server.raft.messages import Message
from balsad.server.transport.task_set import TaskSet

if TYPE_CHECKING:
    from collections.abc import Iterable

    from balsad.server.config.urls import Url
    from balsad.server.peer.backend import DbSnapshot
    from balsad.server.peer.exchange import OutgoingStream
    from balsad.server.peer.link import LinkTransport
    from balsad.server.peer.metrics import PeerCounts

log = get_logger(__name__)

REPETITION_S = 0.02
"""Delay of a repeated response."""


class RemotePeer:
    """A member of the cluster."""

    def __init__(self, transport: LinkTransport, peer_id: int, urls: Iterable[str], counts: PeerCounts) -> None:
        """Raises: ValueError for invalid URLs."""
        link = self._link = Link(transport, peer_id, urls, counts)
        self.id = peer_id
        self.counts = counts
        self.status = link.status
        self.fields: dict[str, object] = {"remote-peer-id": link.peer_name}
        log.info("starting remote peer", extra=self.fields)
        self._transport = transport
        self.pipeline = Pipeline(link)
        self._by_kind = {kind: StreamWriter(kind, link) for kind in (MSGAPP, MESSAGE)}
        self._appends = self._by_kind[MSGAPP]
        self._others = self._by_kind[MESSAGE]
        self._snapshots = SnapshotSender(link)
        # The last acknowledged term and index on the open stream, and a repetition that waits.
        self._acked = (0, 0)
        self._repetition: Message | None = None
        self._repeating: asyncio.TimerHandle | None = None
        self._tasks = TaskSet()
        self._refusals = Refusals()
        self._readers: list[StreamReader] = []
        for kind in (MSGAPP, MESSAGE):
            reader = StreamReader(kind, link, self._on_dialled)
            self._readers.append(reader)
            self._tasks.start(reader.run(), f"{kind.name} from {link.peer_name}")
        self._probing = TaskSet()
        self.probers: list[Prober] = []
        self._start_probing()
        log.info("started remote peer", extra=self.fields)

    def send(self, message: Message) -> None:
        """Send a message; if it is lost, report that to raft."""
        if message.type == MSG_APP_RESP and not message.reject:
            acked = (message.term, message.index)
            if acked == self._acked and self._others.is_working:
                self._repetition = message
                if self._repeating is None:
                    self._repeating = asyncio.get_running_loop().call_later(REPETITION_S, self._repeat)
                return
            self._acked = acked
            self._drop_repetition()
        self._send(message)

    def _drop_repetition(self) -> None:
        self._repetition = None
        if self._repeating is not None:
            self._repeating.cancel()
            self._repeating = None

    def _repeat(self) -> None:
        """Send the delayed repetition of a response, which no newer response has replaced."""
        self._repeating = None
        message, self._repetition = self._repetition, None
        if message is not None:
            self._send(message)
            self._others.flush()

    def _send(self, message: Message) -> None:
        """Queue a message on the best open connection. If that queue is full, drop it and report the loss to raft."""
        if message.type == MSG_APP and self._appends.is_working:
            if self._appends.send(message):
                return
            stream_name = MSGAPP.short_name
        elif message.type != MSG_SNAP and self._others.is_working:
            if self._others.send(message):
                return
            stream_name = MESSAGE.short_name
        else:
            if self.pipeline.send(message):
                return
            stream_name = PIPELINE
        self._transport.report_unreachable(self.id)
        if message.type == MSG_SNAP:
            self._transport.report_snapshot(self.id, False)
        log_dropped(message, self.fields["remote-peer-id"], self.status.is_active, {"remote-peer-name": stream_name})
        self.counts.send_failures += 1

    @property
    def writers(self) -> tuple[StreamWriter, ...]:
        """The writers of the streams that the other member opens."""
        return (self._appends, self._others)

    def flush(self) -> None:
        """Write the queued messages."""
        self._appends.flush()
        self._others.flush()

    def send_snapshot(self, message: Message, db: DbSnapshot) -> None:
        self._snapshots.send(message, db)

    def attach(self, kind: StreamKind, stream: OutgoingStream) -> None:
        """Use a stream that the other member has opened."""
        if kind is MESSAGE:
            self._acked = (0, 0)
            self._snapshots.on_reconnect()
        self._by_kind[kind].attach(stream)

    def _on_dialled(self, url: Url, is_refused: bool) -> None:
        """Record the result of a dial: repeated refusals may mean that the other process has ended."""
        refusals = self._refusals
        if not is_refused:
            refusals.clear()
            return
        now = self._transport.clock.monotonic()
        refusals.note(str(url), now)
        # A running process keeps the streams that it opened.
        is_connected = any(stream.is_open for stream in self._readers) or any(
            stream.is_working for stream in self.writers
        )
        if not is_connected and refusals.is_gone(map(str, self._link.picker.urls), now):
            self._transport.report_gone(self.id)

    def beat(self) -> None:
        """Send a link heartbeat on both streams."""
        self._appends.beat()
        self._others.beat()

    def update(self, urls: Iterable[str]) -> None:
        """Use other URLs. Raises: ValueError."""
        self._link.picker.update(urls)
        self._refusals.clear()
        self._probing.stop()
        self._probing = TaskSet()
        self._start_probing()

    def stop(self) -> None:
        log.info("stopping remote peer", extra=self.fields)
        self._drop_repetition()
        self._appends.stop()
        self._others.stop()
        self.pipeline.stop()
        self._snapshots.stop()
        self._probing.stop()
        self._tasks.stop()
        self.status.forget()
        log.info("stopped remote peer", extra=self.fields)

    async def wait_closed(self) -> None:
        await self.pipeline.wait_closed()
        await self._snapshots.wait_closed()
        await self._probing.wait()
        await self._tasks.wait()

    def _start_probing(self) -> None:
        transport = self._transport
        # etcd probes over both kinds of connections, and names the kind in its logs.
        self.probers = [
            Prober(
                name,
                peer_id=self.id,
                client=transport.client,
                picker=self._link.picker,
                clock=transport.clock,
                # Looked up each time: the observer is set after the first peers are made.
                observe_round_trip_s=lambda peer_id, seconds: transport.observe_round_trip(peer_id, seconds),
            )
            for name in (SNAPSHOT, RAFT_MESSAGE)
        ]
        for prober in self.probers:
            self._probing.start(prober.probe(), f"probe of {self._link.peer_name}")
            self._probing.start(prober.report(), f"probe report of {self._link.peer_name}")


class Remote:
    """A sender that is not a known member yet, to which only responses are posted."""

    def __init__(self, transport: LinkTransport, remote_id: int, urls: Iterable[str], counts: PeerCounts) -> None:
        """Raises: ValueError for invalid URLs."""
        self.id = remote_id
        self._link = Link(transport, remote_id, urls, counts)
        self._pipeline = Pipeline(self._link)
        self.stop = self._pipeline.stop
        self.wait_closed = self._pipeline.wait_closed

    def send(self, message: Message) -> None:
        link = self._link
        if not self._pipeline.send(message):
            log_dropped(message, link.peer_name, link.status.is_active, {})
            link.counts.send_failures += 1


def log_dropped(message: Message, peer: object, is_active: bool, more: dict[str, object]) -> None:
    log.warning(
        "dropped internal Raft message since sending buffer is full (overloaded network)",
        extra={
            "message-type": MESSAGE_NAMES[message.type],
            "local-member-id": format_id(message.from_),
            "from": format_id(message.from_),
            "remote-peer-id": peer,
            **more,
            "remote-peer-active": is_active,
        },
    )
