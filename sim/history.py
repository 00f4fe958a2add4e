"""The history of a run: client requests, their times and their responses. It is the checkers' only input."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from sim.requests import KeyValue, Request, Result

DONE: Final = "done"
REFUSED: Final = "refused"  # certainly had no effect
UNKNOWN: Final = "unknown"


@dataclass(slots=True)
class Operation:
    """A KV request. Times are simulated seconds; `returned` is inf while the outcome is unknown."""

    number: int
    client: str
    machine: str
    request: Request
    invoked: float
    returned: float = float("inf")
    outcome: str = UNKNOWN
    revision: int = 0
    result: Result | None = None
    error: str = ""

    def __str__(self) -> str:
        end = f"{self.returned:.6f}" if self.returned != float("inf") else "?"
        outcome = f"revision {self.revision} {self.result}" if self.outcome == DONE else f"{self.outcome} {self.error}"
        return f"#{self.number} {self.client}@{self.machine} [{self.invoked:.6f}..{end}] {self.request} -> {outcome}"


@dataclass(slots=True, frozen=True)
class WatchEvent:
    is_delete: bool
    kv: KeyValue
    previous: KeyValue | None


@dataclass(slots=True, frozen=True)
class WatchMessage:
    """One response of a watch; `revision` is its header's."""

    at: float
    revision: int
    events: tuple[WatchEvent, ...] = ()
    is_progress: bool = False


@dataclass(slots=True)
class WatchSession:
    """One watch on one stream, from its creation to its end."""

    client: str
    machine: str
    key: bytes
    end: bytes
    start_revision: int  # as requested; 0: from now on
    opened: float
    wants_previous: bool = False
    created_revision: int = 0  # the created response's header; 0: no response
    messages: list[WatchMessage] = field(default_factory=list)
    ended: float = float("inf")
    is_canceled: bool = False
    compact_revision: int = 0
    ended_why: str = ""

    @property
    def first_revision(self) -> int:
        """The first revision whose events it must deliver."""
        return self.start_revision or self.created_revision + 1

    def __str__(self) -> str:
        return f"watch of {self.client}@{self.machine} on {self.key!r}..{self.end!r} from {self.start_revision}"


@dataclass(slots=True)
class LeaseStep:
    """A grant, renewal, revocation or query of a lease."""

    kind: str  # grant, renew, revoke, ask
    lease: int
    client: str
    machine: str
    invoked: float
    ttl: int = 0  # the TTL requested by a grant
    returned: float = float("inf")
    outcome: str = UNKNOWN
    reported_ttl: int = 0
    is_known: bool = True  # the queried lease exists, even if it is overdue
    keys: tuple[bytes, ...] = ()
    revision: int = 0


@dataclass(slots=True)
class Compaction:
    revision: int
    invoked: float
    returned: float = float("inf")
    outcome: str = UNKNOWN


@dataclass(slots=True)
class PermissionStep:
    """A change of the guests' access: enable, disable, grant or revoke. It is retried until it gets a response."""

    kind: str
    invoked: float
    returned: float = float("inf")
    outcome: str = UNKNOWN
    is_tried_blindly: bool = False  # an earlier attempt got no response and may be applied at any time


@dataclass(slots=True)
class FinalState:
    """A member's state at the end of the run. `hash_revision` is the revision of the hash."""

    machine: str
    revision: int
    compact_revision: int
    hash_revision: int
    hash: int
    applied_index: int
    kvs: tuple[KeyValue, ...]
    leases: tuple[int, ...]


@dataclass(slots=True)
class History:
    operations: list[Operation] = field(default_factory=list)
    watches: list[WatchSession] = field(default_factory=list)
    leases: list[LeaseStep] = field(default_factory=list)
    compactions: list[Compaction] = field(default_factory=list)
    permissions: list[PermissionStep] = field(default_factory=list)
    finals: list[FinalState] = field(default_factory=list)
    ended: float = 0.0  # when the last request got its response
    lease_ends: dict[int, float] = field(default_factory=dict, kw_only=True)
    """When the first member applied the revocation of each lease."""
    clock_rate_max: float = 1.0  # the rate of the fastest member clock, relative to world time
