"""Link to another member: identity, URLs, reachability and counters, and the two streams that connect members.

Source: etcd rafthttp peer_status.go, urlpick.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Protocol

from balsad.server.config.urls import Url, parse_urls
from balsad.server.membership.ids import format_id
from balsad.server.observe.logs import get_logger
from balsad.server.peer.identity_headers import BALSAD_VERSION, SERVER_VERSION

if TYPE_CHECKING:
    from balsad.server.env.protocols import Clock
    from balsad.server.peer.backend import RaftBackend
    from balsad.server.peer.codec import EncodedEntries
    from balsad.server.peer.identity_headers import MemberIdentity
    from balsad.server.peer.metrics import PeerCounts
    from balsad.server.raft.messages import Message
    from balsad.server.transport.http1_client import Dialer, HttpClient

log = get_logger(__name__)


@dataclass(frozen=True, slots=True)
class StreamKind:
    """A stream, by its names in log lines and its path."""

    name: str
    path: str
    short_name: str


MSGAPP: Final = StreamKind("stream MsgApp v2", "/raft/stream/msgapp", "streamMsgAppV2")
"""Appends only; see `codec`."""
MESSAGE: Final = StreamKind("stream Message", "/raft/stream/message", "streamMsg")
"""All other messages but snapshots; and appends while the other stream is closed."""


class UrlPicker:
    """Picks the URL of a member that worked last, or the next one after a failure."""

    __slots__ = ("_picked", "_urls")

    def __init__(self, urls: Iterable[str]) -> None:
        """Raises: ValueError for an invalid URL, or without any."""
        self._urls: tuple[Url, ...] = ()
        self._picked = 0
        self.update(urls)

    def update(self, urls: Iterable[str]) -> None:
        """Replace the URLs. Raises: ValueError."""
        parsed = parse_urls(urls)
        if not parsed:
            raise ValueError("no valid URLs given")
        self._urls = parsed
        self._picked = 0

    @property
    def urls(self) -> tuple[Url, ...]:
        return self._urls

    def pick(self) -> Url:
        return self._urls[self._picked]

    def unreachable(self, url: Url) -> None:
        """Switch to the next URL if this is still the one in use."""
        if url == self._urls[self._picked]:
            self._picked = (self._picked + 1) % len(self._urls)


class PeerStatus:
    """Whether a member is active, and since when."""

    __slots__ = ("_clock", "_name", "active_since", "disconnects", "is_active", "runs_balsad", "server_version")

    def __init__(self, member_id: int, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._name = format_id(member_id)
        self.is_active = False
        self.active_since = 0.0
        """Monotonic time in seconds; 0 while it is not active."""
        self.disconnects = 0
        self.server_version = ""
        """The release in its last message."""
        self.runs_balsad = False

    def note_program(self, headers: Mapping[str, str]) -> None:
        """Record what the member runs, from the headers (lower-case names) with which a stream is opened."""
        self.server_version = headers.get(SERVER_VERSION.lower(), "")
        self.runs_balsad = BALSAD_VERSION.lower() in headers

    def activate(self) -> None:
        if not self.is_active:
            log.info("peer became active", extra={"peer-id": self._name})
            self.is_active = True
            self.active_since = self._clock()

    def deactivate(self, source: str, action: str, reason: str) -> None:
        """Record that `action` (dial) has failed on `source` (stream Message)."""
        problem = f"failed to {action} {self._name} on {source} ({reason})"
        if self.is_active:
            log.warning(
                "peer became inactive (message send to peer failed)", extra={"peer-id": self._name, "error": problem}
            )
            self.is_active = False
            self.active_since = 0.0
            self.disconnects += 1
            return
        log.debug("peer deactivated again", extra={"peer-id": self._name, "error": problem})

    def forget(self) -> None:
        """Reset the status of a removed member."""
        self.is_active = False
        self.active_since = 0.0


class LinkTransport(Protocol):
    """The part of the peer transport that the connections to one member use."""

    identity: MemberIdentity
    clock: Clock
    dialer: Dialer
    client: HttpClient
    encoded: EncodedEntries
    backend: RaftBackend
    read_timeout_s: float
    write_timeout_s: float
    observe_round_trip: Callable[[int, float], None]
    observe_snapshot_send: Callable[[int, float], None]

    def receive(self, messages: list[Message]) -> None: ...

    def report_unreachable(self, member_id: int) -> None: ...

    def report_gone(self, member_id: int) -> None: ...

    def report_snapshot(self, member_id: int, ok: bool) -> None: ...


class Link:
    """The common data of all connections to a member."""

    __slots__ = ("counts", "identity", "peer_id", "peer_name", "picker", "status", "transport")

    def __init__(self, transport: LinkTransport, peer_id: int, urls: Iterable[str], counts: PeerCounts) -> None:
        """Raises: ValueError for invalid URLs."""
        self.transport = transport
        self.identity = transport.identity
        self.peer_id = peer_id
        self.peer_name = format_id(peer_id)
        self.picker = UrlPicker(urls)
        self.status = PeerStatus(peer_id, transport.clock.monotonic)
        self.counts = counts
