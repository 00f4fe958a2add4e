"""Context of a page: visitor, request, language and data sources."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, Protocol

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.state import State, Version
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.ui.markup import Markup, Query
from balsad.client import Client

if TYPE_CHECKING:
    from balsad.balsadm.backup.catalog.archive import Backup
    from balsad.balsadm.backup.protection.health import TimelineSummary
    from balsad.balsadm.cluster.members import MemberStatus
    from balsad.balsadm.history.audit import AuditFilter
    from balsad.balsadm.performance.points import Point
    from balsad.balsadm.ui.feed import KeyChange
    from balsad.balsadm.ui.visitor import Visitor

Finding = Mapping[str, Any]
"""As `-w json` has it: id, severity, about, facts, remedy."""


@dataclass(frozen=True, slots=True)
class Opened:
    """A state of the keys at a time; `notes` say where it is from.

    `when` means the same state permanently: a revision, `backup:ID`, `file:PATH`, the latter two also with @REVISION.
    Empty for the present.
    """

    state: State
    notes: Sequence[Note] = ()
    when: str = ""

    def at(self, revision: int) -> str:
        """The parameter for another revision of the same source."""
        place = self.when.rpartition("@")[0] or self.when
        return f"{place}@{revision}" if ":" in self.when else str(revision)


@dataclass(frozen=True, slots=True)
class Kept:
    """The backups of a cluster, the newest first, and what the retention removes next."""

    target: str
    backups: Sequence[Backup]
    leaving: frozenset[str]
    reach: Note | None = None
    """The period that point-in-time recovery covers; None without continuous backup."""
    timelines: Sequence[TimelineSummary] = ()
    """Oldest first."""
    listed_at: datetime | None = None
    """When the target was read. The listing is cached, so it says nothing about later times."""


@dataclass(frozen=True, slots=True)
class Checked:
    """The findings of `balsadm doctor`, and the sources that it could not read: (source, about whom, why)."""

    findings: Sequence[Finding]
    unread: Sequence[tuple[str, str, str]] = ()
    did: Callable[[Texts], Sequence[str]] = lambda _: ()
    """The guard's recent actions, one line each."""
    symptoms: Sequence[Finding] = ()
    """Findings that another one, their `cause`, explains."""
    failure: Problem | None = None
    """Why the cluster could not be examined."""


class DataSource(Protocol):
    """Data that only `balsadm` has: backups and the doctor's checks. Each method may raise Problem.

    None while the checks are still running. Recent findings are reused as long as `standing` is unchanged.
    """

    async def findings(self, standing: str = "") -> Checked | None: ...
    async def backups(self) -> Kept | None: ...
    async def open(self, when: str, about: bytes) -> Opened: ...

    async def refine_health(self, members: Sequence[MemberStatus]) -> None:
        """Revise doubtful verdicts with the members' metrics, as `balsadm status` does."""

    async def stored_changes(self, prefix: bytes) -> Sequence[KeyChange]:
        """The latest changes in the continuous backup, newest first; none while they are still being read."""
        return ()

    async def stored_versions(
        self, key: bytes, found: Sequence[Version], revision: int, limit: int
    ) -> Sequence[Version]:
        """Versions of a key from the stored changes, with times, also compacted ones."""


class Recorded(Protocol):
    """The guard's samples since a time, by member, with one point for each step. Raises Problem."""

    async def __call__(self, start: float, step_s: float) -> Mapping[str, Sequence[Point]]: ...


class AuditLog(Protocol):
    """The audit log of the member that serves the pages."""

    def may_read(self, user: str) -> bool: ...

    async def search(self, wanted: AuditFilter, limit: int) -> Sequence[Mapping[str, Any]]:
        """The newest matching entries. Raises Problem."""


@dataclass(slots=True)
class Visit:
    path: str
    query: Query
    form: Query
    is_post: bool
    texts: Texts
    title: str
    """The cluster's name, which is typed to confirm a change."""
    visitor: Visitor
    source: DataSource | None = None
    may_change: bool = False
    tabs: Sequence[str] = ()
    samples: Mapping[str, Sequence[Point]] = field(default_factory=dict)
    """The last hour of each member whose metrics are read, by its name."""
    audit: AuditLog | None = None
    recorded: Recorded | None = None

    @property
    def client(self) -> Client:
        return self.visitor.client

    async def open(self, when: str, about: bytes) -> tuple[Opened | None, str]:
        """The state at a time, or the error that is shown beside the field. Raises RequestError."""
        try:
            return await self.visitor.open(when, about, self.source), ""
        except Problem as problem:
            return None, self.texts(f"problem.{problem.id}", **problem.facts)


SOON_S: Final = 1
"""`renew_s` of a page that is not complete yet: the browser reloads it, even without the script."""


@dataclass(slots=True)
class Page:
    """The body of a page. `renew_s`: the refresh interval. `data`: a file instead of a page."""

    title: str
    body: Markup
    renew_s: int = 0
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)
    data: bytes | None = None
