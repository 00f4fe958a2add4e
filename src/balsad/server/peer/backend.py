"""Protocol of the member behind the peer port; `server` has these methods."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Protocol

from balsad.server.core.maintenance.corruption import HashKv
from balsad.server.membership.member import Member
from balsad.server.raft.messages import Message


class RaftBackend(Protocol):
    """Receiver of raft's messages, and of reports about sent ones."""

    def on_messages(self, messages: list[Message]) -> None:
        """Process the messages that came from one member in one iteration.

        Raises: RequestError if this member has stopped.
        """

    def on_snapshot(self, message: Message, on_response: Callable[[str], None]) -> None:
        """Process a MsgSnap whose database was received; `on_response` gets "" when raft has it, or else the reason."""

    def on_unreachable(self, member_id: int) -> None:
        """A message to this member was lost."""

    def on_gone(self, member_id: int) -> None:
        """The process of this member has ended. Called repeatedly until it responds."""

    def on_snapshot_result(self, member_id: int, ok: bool) -> None:
        """Whether the snapshot sent to this member has arrived."""

    def on_removed(self) -> None:
        """Another member reports that this one was removed from the cluster. Called for each such response."""

    def is_removed(self, member_id: int) -> bool:
        """Whether the id belonged to a member that was removed."""


class DbSnapshot(Protocol):
    """A pinned state of the database as the bytes of a file."""

    @property
    def size(self) -> int: ...

    def read(self, offset: int, count: int) -> bytes: ...

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseTimes:
    """Remaining and granted time of a lease, from the leader."""

    ttl_s: int
    granted_ttl_s: int
    keys: Iterable[bytes] = ()


class PeerBackend(Protocol):
    """Requests that other members may send to this one."""

    @property
    def cluster_version(self) -> str:
        """The cluster version, such as `3.5.0`; empty while it is not decided."""

    @property
    def storage_version(self) -> str | None:
        """The storage version, such as `3.6.0`; empty if unknown, None up to level 3.5."""

    def members(self) -> Iterable[Member]: ...

    async def promote_member(self, member_id: int, token: str) -> Iterable[Member]:
        """Promote a learner for the user of `token` (may be empty); returns the members afterwards.

        Raises: RequestError, among them MemberNotFoundError, MemberNotLearnerError, LearnerNotReadyError.
        """

    async def hash_kv(self, revision: int) -> HashKv:
        """Hash at `revision`, 0 for the current one. Raises: CompactedError, FutureRevError."""

    async def wait_applied(self) -> None:
        """Wait until what is committed is applied, and a leader has confirmed its leadership. The caller sets the
        timeout.

        Raises: TimeoutError if that cannot be confirmed.
        """

    async def renew_lease(self, lease_id: int) -> int:
        """Renew a lease; returns its TTL in seconds.

        Raises: LeaseNotFoundError, lease.NotPrimaryError, lease.LeaseExpiredError.
        """

    def lease_times(self, lease_id: int, *, with_keys: bool) -> LeaseTimes:
        """The times of a lease. Raises: LeaseNotFoundError, lease.NotPrimaryError."""

    async def is_downgrade_enabled(self) -> bool:
        """Whether the cluster is being downgraded, as a linearizable read. Raises: RequestError."""
