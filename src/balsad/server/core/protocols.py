"""Protocols through which the parts of a member call the components above them."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from balsad.errors import RequestError
    from balsad.server.core.log.propose import Result
    from balsad.server.membership.cluster import MemberChange
    from balsad.server.raft.messages import Message, Snapshot
    from balsad.server.transport.call import Call
    from balsad.server.v2store.requests import Outcome


class AuditTrail(Protocol):
    """Receiver of audit events that are not calls."""

    def on_watch(self, call: Call, key: bytes, end: bytes, refusal: RequestError | None) -> None:
        """A client asked to watch a range."""

    def on_revoked(self, lease_id: int, keys: list[bytes]) -> None:
        """A lease was revoked, and these keys deleted."""

    def on_expired(self, lease_id: int, result: Result) -> None:
        """This member, as leader, tried to revoke an expired lease."""


class ReadIndexRequester(Protocol):
    """The part of raft that linearizable reads need."""

    def read_index(self, context: bytes) -> None:
        """Ask a quorum to confirm the leader; the response is a ReadState with this context."""


class DriverListener(Protocol):
    """Receiver of the events of the log. `Member` implements it, and documents each event."""

    def on_leader(self) -> None: ...

    def on_applied(self) -> None: ...

    def on_snapshot_wanted(self, message: Message) -> None: ...

    def on_snapshot(self, snapshot: Snapshot) -> None: ...

    def on_failure(self, error: Exception) -> None: ...


class ClusterListener(Protocol):
    """Receiver of the effects of entries about the cluster and the v2 tree."""

    def on_member_change(self, change: MemberChange) -> None: ...

    def on_cluster_version(self, *, is_lower: bool) -> None: ...

    def on_v2_outcome(self, request_id: int, outcome: Outcome) -> None: ...


class ApplyListener(ClusterListener, Protocol):
    """Receiver of the effects of all applied entries."""

    def on_empty_entry(self) -> None: ...

    def on_voters(self) -> None: ...

    def on_no_space(self, done: Callable[[], None]) -> None: ...
