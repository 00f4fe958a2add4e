"""The protocol and value types through which the HTTP endpoints read a member's state."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

NOSPACE = "NOSPACE"
CORRUPT = "CORRUPT"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgressStatus:
    match: int
    next: int
    state: str  # `StateProbe`, `StateReplicate`, `StateSnapshot`


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftStatus:
    """Raft's state for /debug/vars; ids are those of the members."""

    id: int
    term: int
    vote: int
    commit: int
    lead: int
    state: str  # `StateFollower`, `StatePreCandidate`, `StateCandidate`, `StateLeader`
    applied: int
    progress: Mapping[int, ProgressStatus] = field(default_factory=dict)  # only on a leader
    lead_transferee: int = 0


class WebBackend(Protocol):
    def alarms(self) -> Sequence[tuple[int, str]]:
        """Member id and kind (NOSPACE, CORRUPT) of each raised alarm."""

    @property
    def leader(self) -> int:
        """The leader's member id; 0 when there is none."""

    @property
    def is_learner(self) -> bool: ...

    @property
    def server_version(self) -> str:
        """The release that the member reports, such as `3.5.37`."""

    @property
    def cluster_version(self) -> str:
        """The cluster version, such as `3.5.0`; empty while it is not decided."""

    @property
    def storage_version(self) -> str | None:
        """The storage version, such as `3.6.0`; empty if unknown, None up to level 3.5."""

    @property
    def is_auth_enabled(self) -> bool: ...

    def read(self, *, serializable: bool, done: Callable[[str], None]) -> None:
        """Read one key, without its value, as an administrator, within the request timeout.

        `done` gets an empty text or the error; it may be called before this method returns.
        """

    def raft_status(self) -> RaftStatus: ...
