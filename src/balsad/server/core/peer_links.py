"""Protocols for the links to other members. `peer` implements them; the simulator has its own.

PeerLinks   raft's messages to each member
Peers       requests outside of raft, to the leader or to all members
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from balsad.errors import RequestError
    from balsad.server.raft.messages import Message
    from balsad.server.storage.bolt.snapshot import BackendSnapshot


class PeerLinks(Protocol):
    def add_peer(self, member_id: int, urls: Iterable[str]) -> None: ...

    def update_peer(self, member_id: int, urls: Iterable[str]) -> None: ...

    def remove_peer(self, member_id: int) -> None: ...

    def send(self, messages: list[Message]) -> None:
        """Send each message to its `to`. Some may be lost; the order to one member is mostly kept."""

    def send_snapshot(self, message: Message, db: BackendSnapshot) -> None:
        """Send a MsgSnap with its db, then close `db` and report the result to raft."""

    def active_since(self, member_id: int) -> float:
        """The monotonic time, in seconds, since which a member is connected; 0 while it is not."""

    def server_versions(self) -> Mapping[int, str]:
        """The release of etcd that each member reported, by id, for those that have sent a message."""

    def balsad_peers(self) -> set[int]:
        """Those of `server_versions` that run balsad."""

    def stop(self) -> None: ...


class Peers(Protocol):
    def promote(self, member_id: int, token: str, done: Callable[[RequestError | None], None]) -> None:
        """Ask the leader to promote a learner, for the user of this token (may be empty)."""

    def renew(self, lease_id: int, done: Callable[[int], None], failed: Callable[[RequestError], None]) -> None:
        """Ask the leader to renew a lease; `done` gets its TTL."""

    def times(
        self,
        lease_id: int,
        with_keys: bool,
        done: Callable[[int, int, Iterable[bytes]], None],
        failed: Callable[[RequestError], None],
    ) -> None:
        """Ask the leader for a lease's remaining TTL, granted TTL and keys."""

    def ask_versions(self, done: Callable[[list[str | None]], None]) -> None:
        """Ask all members for their server version; `done` gets None for those that do not respond."""


class NoPeers:
    """The links of a member that is alone."""

    def add_peer(self, member_id: int, urls: Iterable[str]) -> None:
        pass

    def update_peer(self, member_id: int, urls: Iterable[str]) -> None:
        pass

    def remove_peer(self, member_id: int) -> None:
        pass

    def send(self, messages: list[Message]) -> None:
        pass

    def send_snapshot(self, message: Message, db: BackendSnapshot) -> None:
        db.close()

    def active_since(self, member_id: int) -> float:
        return 0.0

    def server_versions(self) -> Mapping[int, str]:
        return {}

    def balsad_peers(self) -> set[int]:
        return set()

    def stop(self) -> None:
        pass
