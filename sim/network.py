"""A network that loses, delays, repeats, reorders and partitions.

    Network   decides whether and when a packet arrives
    SimLinks  a member's links to the others: raft messages as bytes, one packet each

Raft must tolerate all of these. Traffic over TCP (clients, a snapshot's db) is disconnected when a packet is lost, and
is never reordered.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from balsad.server.peer.refusals import Refusals
from balsad.server.raft import codec
from balsad.server.raft.messages import MessageType
from balsad.server.storage.wal.segments import write_all

if TYPE_CHECKING:
    import random

    from balsad.server.core.member import Member
    from balsad.server.raft.messages import Message
    from balsad.server.storage.bolt.snapshot import BackendSnapshot
    from sim.loop import Process
    from sim.machine import Machine
    from sim.world import World

DIAL_EVERY_S: Final = 1.0
REDIAL_S: Final = 0.1
SNAPSHOT_BYTES_PER_S: Final = 20_000_000.0
POST_WATCHED_S: Final = 0.2
"""How often the sender of a snapshot checks whether the receiving process has ended."""
SILENCE_S: Final = 5.0
"""A member that was silent for this long counts as not connected."""


class Network:
    """The partitions, delays and losses of the network. Times are averages in seconds."""

    def __init__(self, rnd: random.Random, delay_s: float, stragglers: float = 0.0) -> None:
        """`delay_s` and `stragglers` are the values without faults."""
        self._random = rnd
        self._usual_delay_s = self.delay_s = delay_s
        self.loss = 0.0  # the probability that a packet is lost
        self.repeats = 0.0  # the probability that it arrives twice
        # The chance that a packet comes much later than it should.
        self._usual_stragglers = self.stragglers = stragglers
        self.straggle_s = 1.0
        self._cut: dict[tuple[str, str], None] = {}
        self._rejecting: dict[tuple[str, str], None] = {}

    def cut(self, source: str, target: str) -> None:
        """Drop all packets from one host to another."""
        self._cut[source, target] = None

    def isolate(self, place: str, others: Iterable[str]) -> None:
        for other in others:
            self.cut(place, other)
            self.cut(other, place)

    def reject(self, place: str, others: Iterable[str]) -> None:
        """Like `isolate`, but connections are reset and refused, as by a firewall."""
        for other in others:
            self.isolate(place, [other])
            self._rejecting[place, other] = self._rejecting[other, place] = None

    def join(self) -> None:
        """End all partitions."""
        self._cut.clear()
        self._rejecting.clear()

    def heal(self) -> None:
        """End all faults of the network."""
        self.join()
        self.improve()

    def improve(self) -> None:
        """Restore the usual speed and reliability."""
        self.delay_s = self._usual_delay_s
        self.loss = self.repeats = 0.0
        self.stragglers = self._usual_stragglers

    def reaches(self, source: str, target: str) -> bool:
        return (source, target) not in self._cut

    def rejects(self, source: str, target: str) -> bool:
        return (source, target) in self._rejecting

    def delay(self) -> float:
        """The delay of a packet that arrives."""
        seconds = self.delay_s * (0.5 + self._random.expovariate(1.0))
        if self.stragglers and self._random.random() < self.stragglers:
            seconds += self._random.random() * self.straggle_s
        return seconds

    def is_lost(self, source: str, target: str) -> bool:
        return not self.reaches(source, target) or (self.loss > 0.0 and self._random.random() < self.loss)

    def packets(self, source: str, target: str) -> list[float]:
        """The delays after which a packet arrives: none if it is lost, two if it is repeated."""
        if self.is_lost(source, target):
            return []
        delays = [self.delay()]
        if self.repeats and self._random.random() < self.repeats:
            delays.append(self.delay())
        return delays


class _Post:
    """A snapshot in transit, until the receiving member responds or goes down."""

    __slots__ = ("member_id", "peer", "process", "responded")

    def __init__(self, member_id: int, peer: Machine, process: Process) -> None:
        self.member_id = member_id
        self.peer = peer
        self.process = process
        self.responded = False


class SimLinks:
    """The `PeerLinks` of one simulated member. `peers` is the world, in which it finds the other machines.

    Two timers stand in for the reconnects of the real transport. `_dial` finds out that this member was removed, and
    `_redial` that another member's process has ended.
    """

    def __init__(self, peers: World, own: Machine, member: Member) -> None:
        self._peers = peers
        self._own = own
        self._member = member
        assert own.process is not None
        self._process = own.process
        self._urls: dict[int, tuple[str, ...]] = {}
        self._contacts: dict[int, tuple[float, float]] = {}  # by member: connected since, last message
        self._unreachable: dict[int, None] = {}
        self._refusals: dict[int, Refusals] = {}
        self._stopped = False
        self._dial_later()
        self._redial_later()

    def add_peer(self, member_id: int, urls: Iterable[str]) -> None:
        self._urls[member_id] = tuple(urls)

    def add_remote(self, member_id: int, url: str) -> None:
        """Learn the URL of an unknown sender, as from the header X-PeerURLs."""
        self._urls.setdefault(member_id, (url,))

    def update_peer(self, member_id: int, urls: Iterable[str]) -> None:
        if member_id in self._urls:
            self._urls[member_id] = tuple(urls)

    def remove_peer(self, member_id: int) -> None:
        self._urls.pop(member_id, None)
        self._contacts.pop(member_id, None)
        self._refusals.pop(member_id, None)

    def send(self, messages: list[Message]) -> None:
        peers, process = self._peers, self._process
        if process.is_dead or self._stopped:
            return
        for message in messages:
            peer = self._find(message.to)
            if peer is None or peer.process is None or not peers.network.reaches(self._own.name, peer.name):
                self._note_unreachable(message.to)
                continue
            data = codec.encode_message(message)
            delays = peers.network.packets(self._own.name, peer.name)
            if message.type == MessageType.PROP:
                # A proposal that arrived twice would be applied twice. Raft trusts TCP not to do that.
                del delays[1:]
            for delay in delays:
                peers.timeline.at(process.now + delay, self._arrive, peer, data)

    def _find(self, member_id: int) -> Machine | None:
        """The machine that receives a member's messages: found by a known URL, or by a stream that it opened."""
        machine = self._find_by_url(member_id)
        if machine is not None:
            return machine
        peer = self._peers.peer_with(member_id)
        if peer is not None and peer.member is not None:
            links = peer.member.driver.links
            if isinstance(links, SimLinks) and links._find_by_url(self._member.service.member_id) is self._own:
                return peer
        return None

    def _find_by_url(self, member_id: int) -> Machine | None:
        for url in self._urls.get(member_id, ()):
            peer = self._peers.peer_at(url)
            if peer is not None:
                return peer
        return None

    def _arrive(self, peer: Machine, data: bytes) -> None:
        """Deliver a packet to the member that the other machine runs now."""
        process, member = peer.process, peer.member
        if process is None or member is None or not self._peers.network.reaches(self._own.name, peer.name):
            return
        self._peers.note("message", peer.name, data)
        when = process.reads_at(self._own.name)
        self._peers.timeline.put(when, process, _receive, (member, data, self._own.url), None)

    def _dial_later(self) -> None:
        self._process.call_later(DIAL_EVERY_S, self._dial)

    def _dial(self) -> None:
        """Leave the cluster if a reachable member knows that this one was removed, as a real stream would show."""
        if self._stopped:
            return
        own, network = self._own, self._peers.network
        for member_id in self._urls:
            peer = self._find(member_id)
            if peer is None or peer.member is None or not network.reaches(own.name, peer.name):
                continue
            if network.reaches(peer.name, own.name) and peer.member.driver.is_removed(self._member.service.member_id):
                self._member.leave()
                return
        self._dial_later()

    def _redial_later(self) -> None:
        self._process.call_later(REDIAL_S, self._redial)

    def _redial(self) -> None:
        """Report to the driver each member whose URLs have all refused connections for long enough."""
        if self._stopped:
            return
        now = self._process.time()
        for member_id, urls in self._urls.items():
            refusals = self._refusals.get(member_id)
            if refusals is None:
                refusals = self._refusals[member_id] = Refusals()
            peers = [self._peers.peer_at(url) for url in urls]
            if not all(peer is not None and self._is_refused(peer) for peer in peers):
                refusals.clear()
                continue
            # Connections with it are broken off.
            self._contacts.pop(member_id, None)
            for url in urls:
                refusals.note(url, now)
            if refusals.is_gone(urls, now):
                self._member.driver.on_gone(member_id)
        self._redial_later()

    def _is_refused(self, peer: Machine) -> bool:
        """Whether connections to the machine are refused."""
        network, own = self._peers.network, self._own.name
        if network.rejects(own, peer.name):
            return True
        is_there = network.reaches(own, peer.name) and network.reaches(peer.name, own)
        return peer.process is None and not peer.is_off and is_there

    def record_contact(self, member_id: int) -> None:
        """Record a message from a member, for `active_since`. After a long silence it counts as newly connected."""
        now = self._process.time()
        since, last = self._contacts.get(member_id, (now, now))
        self._contacts[member_id] = (now if now - last > SILENCE_S else since, now)

    def _note_unreachable(self, member_id: int) -> None:
        """Report the member to raft in the next iteration."""
        if not self._unreachable:
            self._process.call_soon(self._report_unreachable)
        self._unreachable[member_id] = None

    def _report_unreachable(self) -> None:
        for member_id in self._unreachable:
            self._member.driver.report_unreachable(member_id)
        self._unreachable = {}

    def send_snapshot(self, message: Message, db: BackendSnapshot) -> None:
        """Send a snapshot message with its database. The result reaches raft through `_report_snapshot`."""
        content = db.read(0, db.size)
        db.close()
        peers = self._peers
        peer = self._find(message.to)
        seconds = 2 * peers.network.delay() + len(content) / SNAPSHOT_BYTES_PER_S
        arrives = self._process.now + seconds
        if peer is None or peers.network.is_lost(self._own.name, peer.name):
            peers.timeline.put(arrives, self._process, self._report_snapshot, (message.to, False), None)
            return
        data = codec.encode_message(message)
        peers.timeline.at(arrives, self._snapshot_arrives, peer, data, content)

    def _snapshot_arrives(self, peer: Machine, data: bytes, content: bytes) -> None:
        peers = self._peers
        process, member = peer.process, peer.member
        message = codec.decode_message(data)
        reached = peers.network.reaches(self._own.name, peer.name) and peers.network.reaches(peer.name, self._own.name)
        if process is None or member is None or not reached:
            self._report_later(message.to, False)
            return
        peers.note("snapshot", peer.name, data)
        open_post = _Post(message.to, peer, process)
        peers.timeline.put(peers.timeline.now, process, self._install, (member, message, content, open_post), None)
        self._watch_post(open_post)

    def _watch_post(self, post: _Post) -> None:
        """Notice, in the sending process, when the connection breaks before the response."""
        if post.responded:
            return
        if post.peer.process is not post.process:
            self._report_snapshot(post.member_id, False)
            return
        peers = self._peers
        peers.timeline.put(peers.timeline.now + POST_WATCHED_S, self._process, self._watch_post, (post,), None)

    def _install(self, member: Member, message: Message, content: bytes, post: _Post) -> None:
        """Install a snapshot, in the receiving process: the db is stored before raft gets the message."""
        assert message.snapshot is not None
        disk, snapshotter = member.env.disk, member.booted.snapshotter
        temporary = f"{snapshotter.path}/tmp-received"
        try:
            fd = disk.open(temporary, os.O_RDWR | os.O_CREAT | os.O_TRUNC)
            write_all(disk, fd, content, 0)
            disk.fsync(fd)
            disk.close(fd)
            disk.rename(temporary, snapshotter.db_path(message.snapshot.index))
            disk.sync_dir(snapshotter.path)
        except OSError:
            post.responded = True
            self._report_later(message.to, False)
            return

        def responded(problem: str) -> None:
            post.responded = True
            self._report_later(message.to, not problem)

        member.exchange.receive(message, responded)

    def _report_later(self, member_id: int, ok: bool) -> None:
        peers = self._peers
        when = peers.timeline.now + peers.network.delay()
        peers.timeline.put(when, self._process, self._report_snapshot, (member_id, ok), None)

    def _report_snapshot(self, member_id: int, ok: bool) -> None:
        self._member.driver.report_snapshot(member_id, ok)

    def active_since(self, member_id: int) -> float:
        """Since when messages of the member have arrived without a long silence; 0 if it is not connected."""
        since, last = self._contacts.get(member_id, (0.0, 0.0))
        return since if since and self._process.time() - last <= SILENCE_S else 0.0

    def server_versions(self) -> dict[int, str]:
        peers = {member_id: self._peers.peer_with(member_id) for member_id in self._urls}
        return {
            member_id: peer.member.config.level.release
            for member_id, peer in peers.items()
            if peer is not None and peer.member is not None
        }

    def balsad_peers(self) -> set[int]:
        return set(self.server_versions())

    def stop(self) -> None:
        self._stopped = True


def _receive(member: Member, data: bytes, url: str) -> None:
    """Take in a message, in the receiving process."""
    message = codec.decode_message(data)
    if member.driver.is_removed(message.from_) or message.to != member.service.member_id:
        return
    links = member.driver.links
    if isinstance(links, SimLinks):
        links.add_remote(message.from_, url)
        links.record_contact(message.from_)
    member.driver.step([message])
