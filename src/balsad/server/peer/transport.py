"""Peer transport: links to all other members, for messages in both directions.

    Driver ──send──> RemotePeer ──streams, posts──> member
    Driver <──on_messages── StreamReader, RaftHandlers <── member

A peer is a member of the cluster; a remote has sent a request before this member knew of it. Nothing here waits: a
message that cannot be sent is lost, and raft gets a report in the next iteration.

Source: etcd rafthttp transport.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError
from balsad.server.config.versions import ETCD_VERSION
from balsad.server.membership.ids import format_id
from balsad.server.observe.logs import get_logger
from balsad.server.observe.metrics import Metrics
from balsad.server.peer.codec import EncodedEntries
from balsad.server.peer.identity_headers import MemberIdentity
from balsad.server.peer.metrics import PeerCounts, by_member, copy_traffic_counts
from balsad.server.peer.remote_peer import Remote, RemotePeer
from balsad.server.peer.stream_writer import BEAT_S
from balsad.server.raft.kinds import MESSAGE_NAMES, MSG_APP, MSG_APP_RESP, MSG_SNAP, is_local
from balsad.server.raft.messages import Message
from balsad.server.transport.http1_client import Dialer, HttpClient
from balsad.server.transport.task_set import TaskSet

if TYPE_CHECKING:
    from balsad.server.env.protocols import Env
    from balsad.server.peer.backend import DbSnapshot, RaftBackend
    from balsad.server.peer.exchange import OutgoingStream
    from balsad.server.peer.link import StreamKind
    from balsad.server.transport.tls.peer import PeerTls

log = get_logger(__name__)

TIMEOUT_S: Final = 5.0
"""The timeout for reads and writes, and etcd's minimum: all members send link heartbeats every third of it."""
REMOTES_MAX: Final = 64
"""Maximum number of remotes; the oldest are dropped first."""
FAILING_ADDRESSES_MAX: Final = 64
_ACCEPTED: Final = frozenset(kind for kind in range(len(MESSAGE_NAMES)) if kind != MSG_SNAP and not is_local(kind))
"""Messages that are accepted without a database. MsgSnap needs one; others are local, or of a later version of raft."""


def _superseded(messages: list[Message]) -> set[int]:
    """The `id`s of empty appends that the next append to the same member replaces.

    They only have a commit index. The next one, sent in the same iteration, follows on the same entry and has it, too.
    """
    empty: dict[int, Message] = {}
    superseded: set[int] = set()
    for message in messages:
        if message.type != MSG_APP:
            continue
        to = message.to
        before = empty.get(to)
        if (
            before is not None
            and before.index == message.index
            and before.term == message.term
            and before.commit <= message.commit
        ):
            superseded.add(id(before))
        if not message.entries:
            empty[to] = message
        elif before is not None:
            del empty[to]
    return superseded


class PeerTransport:
    """The transport. Make it inside a running event loop; `stop` ends its tasks."""

    def __init__(
        self,
        *,
        member_id: int,
        cluster_id: int,
        urls: Iterable[str],
        backend: RaftBackend,
        env: Env,
        tls: PeerTls | None = None,
        dial_timeout_s: float = 2.0,
        read_timeout_s: float = TIMEOUT_S,
        write_timeout_s: float = TIMEOUT_S,
        local_address: str = "",
        server_version: str = ETCD_VERSION,
        metrics: Metrics | None = None,
    ) -> None:
        """`urls` are this member's advertised peer URLs.

        A connection is closed after `read_timeout_s` without data from the other member, and after `write_timeout_s` in
        which nothing could be written.
        """
        self.identity = MemberIdentity(member_id, cluster_id, urls, server_version)
        self.clock = env.clock
        self.read_timeout_s = read_timeout_s
        self.write_timeout_s = write_timeout_s
        self.dialer = Dialer(tls, dial_timeout_s, local_address)
        self.client = HttpClient(self.dialer)
        self.encoded = EncodedEntries()
        self.tasks = TaskSet()
        self.counts: dict[int, PeerCounts] = {}
        """Counters by member id, of peers and remotes."""
        self.receive_failures: dict[str, int] = {}
        """Number of invalid messages by the sender's address."""
        self.metrics: Metrics
        self.observe_round_trip: Callable[[int, float], None]
        self.observe_snapshot_send: Callable[[int, float], None]
        self.observe_snapshot_receive: Callable[[int, float], None]
        connect_metrics(metrics or Metrics(), self)
        self.backend = backend
        self._loop = asyncio.get_running_loop()
        self._peers: dict[int, RemotePeer] = {}
        self._remotes: dict[int, Remote] = {}
        self._strangers = PeerCounts()
        """The counters that all unknown senders share."""
        # The reports that `_report` passes to raft in the next iteration. The dict is an ordered set.
        self._unreachable: dict[int, None] = {}
        self._snapshot_results: list[tuple[int, bool]] = []
        self._reports_due = False
        self._is_stopped = False
        self._beat: asyncio.TimerHandle | None = None

    # Members.

    def add_peer(self, member_id: int, urls: Iterable[str]) -> None:
        """Connect to a member of the cluster. Raises: ValueError for invalid URLs."""
        if self._is_stopped or member_id in self._peers:
            return
        texts = list(urls)
        remote = self._remotes.pop(member_id, None)
        self._peers[member_id] = RemotePeer(self, member_id, texts, self._counts(member_id))
        if remote is not None:
            self._dismiss(remote)
        if self._beat is None:
            self._beat = self._loop.call_later(BEAT_S, self._send_beats)
        log.info("added remote peer", extra=self._fields("remote-peer-id", member_id, "remote-peer-urls", texts))

    def add_remote(self, member_id: int, urls: Iterable[str]) -> None:
        """Record the URLs of a sender that is not a peer (yet). Invalid URLs are ignored."""
        if self._is_stopped or member_id in self._peers or member_id in self._remotes:
            return
        texts = list(urls)
        counts = self.counts.get(member_id, PeerCounts())
        try:
            remote = Remote(self, member_id, texts, counts)
        except ValueError as error:
            log.warning(
                "ignored a remote peer with invalid URLs",
                extra={"remote-peer-id": format_id(member_id), "error": error},
            )
            return
        if len(self._remotes) >= REMOTES_MAX:
            oldest = next(iter(self._remotes))
            self._dismiss(self._remotes.pop(oldest))
            self.counts.pop(oldest, None)
        self._remotes[member_id] = remote
        self.counts[member_id] = counts
        log.info("added new remote peer", extra=self._fields("remote-peer-id", member_id, "remote-peer-urls", texts))

    def update_peer(self, member_id: int, urls: Iterable[str]) -> None:
        """Change a member's URLs. Raises: ValueError for invalid URLs."""
        peer = self._peers.get(member_id)
        if peer is None:
            return
        texts = list(urls)
        peer.update(texts)
        log.info(
            "updated remote peer",
            extra=self._fields("updated-remote-peer-id", member_id, "updated-remote-peer-urls", texts),
        )

    def remove_peer(self, member_id: int) -> None:
        """Disconnect a member that was removed from the cluster."""
        fields = self._fields("removed-remote-peer-id", member_id)
        remote = self._remotes.pop(member_id, None)
        if remote is not None:
            self._dismiss(remote)
        peer = self._peers.pop(member_id, None)
        self.counts.pop(member_id, None)
        self.drop_old_series()
        if peer is None:
            # A replay of the log may remove it again.
            log.warning("skipped removing already removed peer", extra=fields)
            return
        self._dismiss(peer)
        log.info("removed remote peer", extra=fields)

    def drop_old_series(self) -> None:
        """Remove the metrics of members that are gone; they would add up over the years."""
        self.metrics.retain_peers({*map(format_id, self.counts), *self.receive_failures})

    def has_peer(self, member_id: int) -> bool:
        return member_id in self._peers

    @property
    def peers(self) -> Iterable[RemotePeer]:
        return self._peers.values()

    def active_since(self, member_id: int) -> float:
        """The monotonic time, in seconds, since which a member is connected; 0 while it is not."""
        peer = self._peers.get(member_id)
        return 0.0 if peer is None else peer.status.active_since

    def server_versions(self) -> dict[int, str]:
        """The release of each peer, by id, for those that reported it."""
        return {peer.id: peer.status.server_version for peer in self._peers.values() if peer.status.server_version}

    def balsad_peers(self) -> set[int]:
        return {peer.id for peer in self._peers.values() if peer.status.runs_balsad}

    def note_program(self, member_id: int, headers: dict[str, str]) -> None:
        """Record what a peer runs, from its request for a stream."""
        peer = self._peers.get(member_id)
        if peer is not None:
            peer.status.note_program(headers)

    # Outgoing messages.

    def send(self, messages: list[Message]) -> None:
        """Send each message to its `to`, or lose it. Messages on streams are written when this returns."""
        if self._is_stopped:
            return
        peers = self._peers
        # A single message to a peer, other than an append, needs none of the filtering below.
        if len(messages) == 1:
            alone = messages[0]
            only = peers.get(alone.to)
            if only is not None and alone.type != MSG_APP:
                only.send(alone)
                only.flush()
                return
        used: dict[int, RemotePeer] = {}
        responses: dict[int, Message] | None = None
        superseded = _superseded(messages) if len(messages) > 1 else None
        for message in messages:
            to = message.to
            if not to:
                continue
            if message.type == MSG_APP_RESP:
                # Of several responses to a leader's appends only the last one matters.
                if responses is None:
                    responses = {other.to: other for other in messages if other.type == MSG_APP_RESP}
                if responses[to] is not message:
                    continue
            peer = peers.get(to)
            if peer is not None:
                if message.type == MSG_APP:
                    if superseded and id(message) in superseded:
                        continue
                    peer.counts.appends_sent += 1
                peer.send(message)
                used[to] = peer
            else:
                self._send_to_remote(message)
        for peer in used.values():
            peer.flush()
        self.encoded.forget()

    def send_snapshot(self, message: Message, db: DbSnapshot) -> None:
        """Send a MsgSnap with its db, then close `db` and report the result."""
        peer = self._peers.get(message.to)
        if peer is None:
            db.close()
            return
        peer.send_snapshot(message, db)

    def _send_to_remote(self, message: Message) -> None:
        remote = self._remotes.get(message.to)
        if remote is not None and not self.backend.is_removed(message.to):
            remote.send(message)
            return
        log.debug(
            "ignored message send request; unknown remote peer target",
            extra={"type": MESSAGE_NAMES[message.type], "unknown-target-peer-id": format_id(message.to)},
        )

    def _send_beats(self) -> None:
        self._beat = self._loop.call_later(BEAT_S, self._send_beats)
        for peer in list(self._peers.values()):
            peer.beat()

    # Incoming messages.

    def receive(self, messages: list[Message]) -> None:
        """Process the messages of one stream in one iteration."""
        # A quick test that all are acceptable, as they usually are. Otherwise `is_accepted` filters and logs them.
        checked = 0  # the last sender that is known not to be removed
        local_id = self.identity.member_id
        for message in messages:
            if (
                message.type not in _ACCEPTED
                or message.to != local_id
                or (message.from_ != checked and self.backend.is_removed(message.from_))
            ):
                messages = [candidate for candidate in messages if self.is_accepted(candidate)]
                break
            checked = message.from_
        try:
            if messages:
                self.deliver(messages)
        except RequestError as error:
            log.warning("failed to process Raft message", extra={"error": error})

    def deliver(self, messages: list[Message]) -> None:
        """Pass messages to raft. Raises: RequestError."""
        for message in messages:
            if message.type == MSG_APP:
                self.counts_of(message.from_).appends_received += 1
        self.backend.on_messages(messages)

    def attach(self, member_id: int, kind: StreamKind, stream: OutgoingStream) -> None:
        """Use a stream that a peer has opened."""
        self._peers[member_id].attach(kind, stream)

    def is_from_removed(self, message: Message) -> bool:
        """Whether a removed member sent the message; if so, log it."""
        is_removed = self.backend.is_removed(message.from_)
        if is_removed:
            log.warning(
                "rejected Raft message from removed member", extra=self._fields("removed-member-id", message.from_)
            )
        return is_removed

    def is_for_another(self, message: Message) -> bool:
        """Whether the message is for another member; if so, log it.

        A member that has replaced another one at the same address gets messages for the old one. They do not fit its
        log, which raft would take for lost entries. Source: etcd EtcdServer.Process.
        """
        is_for_another = message.to != self.identity.member_id
        if is_for_another:
            log.warning(
                "rejected Raft message to mismatch member", extra=self._fields("mismatch-member-id", message.to)
            )
        return is_for_another

    def is_accepted(self, message: Message) -> bool:
        """Whether raft may get a message that came without a database; if not, log it."""
        if self.is_from_removed(message) or self.is_for_another(message):
            return False
        if message.type not in _ACCEPTED:
            known = message.type < len(MESSAGE_NAMES)
            log.warning(
                "ignored unexpected Raft message",
                extra={
                    **self._fields("from", message.from_),
                    "message-type": MESSAGE_NAMES[message.type] if known else str(message.type),
                },
            )
            return False
        return True

    # Reports.

    def counts_of(self, member_id: int) -> PeerCounts:
        """The counters of a member; unknown senders share one."""
        return self.counts.get(member_id, self._strangers)

    def count_receive_failure(self, address: str) -> None:
        failures = self.receive_failures
        if address not in failures and len(failures) >= FAILING_ADDRESSES_MAX:
            del failures[next(iter(failures))]
        failures[address] = failures.get(address, 0) + 1

    def report_unreachable(self, member_id: int) -> None:
        """Report a lost message to raft, in the next iteration: raft may be producing messages now."""
        self._unreachable[member_id] = None
        self._report_soon()

    def report_gone(self, member_id: int) -> None:
        """Report that a member's process seems to have ended."""
        if not self._is_stopped:
            self.backend.on_gone(member_id)

    def report_snapshot(self, member_id: int, ok: bool) -> None:
        self._snapshot_results.append((member_id, ok))
        self._report_soon()

    def _report_soon(self) -> None:
        if not self._reports_due and not self._is_stopped:
            self._reports_due = True
            self._loop.call_soon(self._report)

    def _report(self) -> None:
        self._reports_due = False
        if self._is_stopped:
            return
        unreachable, self._unreachable = self._unreachable, {}
        results, self._snapshot_results = self._snapshot_results, []
        for member_id in unreachable:
            self.backend.on_unreachable(member_id)
        for member_id, ok in results:
            self.backend.on_snapshot_result(member_id, ok)

    # Shutdown.

    def stop(self) -> None:
        """Close all connections; `wait_closed` returns when everything has ended."""
        if self._is_stopped:
            return
        self._is_stopped = True
        if self._beat is not None:
            self._beat.cancel()
        for peer in self._peers.values():
            peer.stop()
        for remote in self._remotes.values():
            remote.stop()
        self.client.close()
        self.tasks.stop()

    async def wait_closed(self) -> None:
        for peer in list(self._peers.values()):
            await peer.wait_closed()
        for remote in list(self._remotes.values()):
            await remote.wait_closed()
        await self.tasks.wait()

    def _dismiss(self, remote: RemotePeer | Remote) -> None:
        """Stop the connections to a peer or remote, and let them close in the background."""
        remote.stop()
        self.tasks.start(remote.wait_closed(), f"farewell to {format_id(remote.id)}")

    def append_counts(self) -> tuple[int, int]:
        """The number of MsgApps sent to all others, and received from them."""
        counts = self.counts.values()
        return sum(count.appends_sent for count in counts), sum(count.appends_received for count in counts)

    def _counts(self, member_id: int) -> PeerCounts:
        counts = self.counts.get(member_id)
        if counts is None:
            counts = self.counts[member_id] = PeerCounts()
        return counts

    def _fields(self, id_name: str, member_id: int, urls_name: str = "", urls: Iterable[str] = ()) -> dict[str, object]:
        fields: dict[str, object] = {"local-member-id": self.identity.member_id_text, id_name: format_id(member_id)}
        if urls_name:
            fields[urls_name] = list(urls)
        return fields


def copy_peer_counts(metrics: Metrics, transport: PeerTransport) -> None:
    """Copy the counters into the network metrics; called at each scrape."""
    local = transport.identity.member_id_text
    transport.drop_old_series()
    removed = transport.backend.is_removed  # such a member is a remote while it still sends requests
    copy_traffic_counts(metrics, {key: counts for key, counts in transport.counts.items() if not removed(key)})
    for address, failures in transport.receive_failures.items():
        metrics.peer_received_failures.of(address).value = failures
    metrics.known_peers.clear()
    metrics.known_peers.of(local, local).value = 1
    for peer in transport.peers:
        name = format_id(peer.id)
        metrics.known_peers.of(local, name).value = 1
        metrics.active_peers.of(local, name).value = int(peer.status.is_active)
        if peer.status.disconnects:
            metrics.disconnected_peers.of(local, name).value = peer.status.disconnects


def connect_metrics(metrics: Metrics, transport: PeerTransport) -> None:
    """Let the transport report to these metrics: counters at each scrape, histograms at each event."""
    transport.metrics = metrics
    transport.observe_round_trip = by_member(metrics.peer_round_trip_s)
    transport.observe_snapshot_send = by_member(metrics.snapshot_send_s)
    transport.observe_snapshot_receive = by_member(metrics.snapshot_receive_s)
    metrics.on_scrape.append(lambda: copy_peer_counts(metrics, transport))
