"""The types that every page of the web UI shares: it gets a `Visit`, and returns a `Page`.

A `Visit` is one HTTP request with its visitor, language and data sources. The pages that a member serves itself have no
`DataSource`, and so neither backups nor findings.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, Generic, Protocol, TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.state import Deletion, State, Version
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.ui.markup import Markup, Query
from balsad.client import Client

if TYPE_CHECKING:
    from balsad.balsadm.backup.catalog.archive import Backup
    from balsad.balsadm.backup.catalog.chain import Span
    from balsad.balsadm.backup.protection.health import TimelineSummary
    from balsad.balsadm.cluster.members import MemberStatus
    from balsad.balsadm.history.audit_log.audit import AuditFilter
    from balsad.balsadm.performance.points import Point
    from balsad.balsadm.ui.feed import WriteRequest
    from balsad.balsadm.ui.visitor import Visitor

T = TypeVar("T")
Finding = Mapping[str, Any]
"""As `-w json` has it: id, severity, about, facts, remedy."""


@dataclass(frozen=True, slots=True)
class OpenedState:
    """A state of the keys at a time; `notes` say where it is from.

    `when` means the same state permanently: a revision, `backup:ID`, `file:PATH`, the latter two also with @REVISION.
    Empty for the present.
    """

    state: State
    notes: Sequence[Note] = ()
    when: str = ""
    is_unchanged: Callable[[], bool] = lambda: True
    """Whether the source is still as it was when it was opened. A file can be replaced."""

    @property
    def is_from_file(self) -> bool:
        """True for a backup, too."""
        return ":" in self.when

    def at(self, revision: int) -> str:
        """The parameter for another revision of the same source."""
        return f"{split_point(self.when)[0]}@{revision}" if self.is_from_file else str(revision)


def split_point(when: str) -> tuple[str, int | None]:
    """Split `SOURCE@REVISION`. The revision is None if there is none; the name of a file may have its own @."""
    source, _, number = when.rpartition("@")
    if not source or not number.isdecimal() or not int(number) or os.path.exists(when.removeprefix("file:")):
        return when, None
    return source, int(number)


@dataclass(frozen=True, slots=True)
class SearchResult(Generic[T]):
    """What a search of the continuous backup has found, newest first; `notes` say what it could not read."""

    items: Sequence[T]
    notes: Sequence[Note] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupListing:
    """The backups of a cluster."""

    target: str
    backups: Sequence[Backup]
    """Newest first."""
    expiring: frozenset[str]
    """The backups that the retention removes next."""
    listed_at: datetime
    """When the target was read. The listing is cached, so it says nothing about later times."""
    recovery_window: Note | None = None
    """The period that point-in-time recovery covers; None without continuous backup."""
    timelines: Sequence[TimelineSummary] = ()
    """Oldest first."""
    periods: Sequence[Span] = ()
    """The periods in which any time can be restored, oldest first, with a gap between any two."""
    ends_before_present: bool = False
    """Whether the last period is known to end before the cluster's current state."""
    findings: Sequence[Finding] = ()


@dataclass(frozen=True, slots=True)
class CheckResults:
    """The findings of `balsadm doctor`, and the sources that it could not read: (source, subject, reason)."""

    findings: Sequence[Finding]
    unread: Sequence[tuple[str, str, str]] = ()
    guard_actions: Callable[[Texts], Sequence[str]] = lambda _: ()
    """The guard's recent actions, one line each."""
    symptoms: Sequence[Finding] = ()
    """Findings that another one, their `cause`, explains."""
    failure: Problem | None = None
    """Why the cluster could not be examined."""
    checked_at: datetime | None = None
    is_old: bool = False
    """Whether newer checks are running, or have failed."""
    error: Problem | None = None
    """Why the latest checks have failed. The findings are then those of earlier checks, if there were any."""

    @property
    def is_pending(self) -> bool:
        return self.is_old and self.error is None


class DataSource(Protocol):
    """Data that only `balsadm` has: backups and the doctor's checks. Each method may raise Problem.

    `ClusterDataSource` in data_source.py implements it.
    """

    async def findings(self, cluster_state: str = "") -> CheckResults | None:
        """Return the doctor's findings; None until the first checks have ended.

        Recent findings are reused as long as `cluster_state`, any text that summarizes the cluster's health, is
        unchanged. After that, they are marked as old until new ones arrive.
        """

    async def backups(self, *, prefers_fresh: bool = False) -> BackupListing | None:
        """Return the cached list of backups; None while it is being read.

        `prefers_fresh` waits a moment for a newer one.
        """

    async def open(self, when: str, about: bytes) -> OpenedState:
        """Open the state that `when` names, as for `--at`. `about` is a key that will be read."""

    async def refine_health(self, members: Sequence[MemberStatus]) -> None:
        """Revise doubtful verdicts with the members' metrics, as `balsadm status` does."""

    async def stored_requests(self, prefix: bytes) -> SearchResult[WriteRequest]:
        """The latest write requests in the continuous backup; none while they are still being read."""

    async def stored_versions(
        self, key: bytes, found: Sequence[Version], revision: int, limit: int, until: int
    ) -> SearchResult[Version]:
        """Complete the versions that the cluster has up to `revision` from the backups. See `whole_versions`."""

    async def stored_deletions(
        self, prefix: bytes, found: Sequence[Deletion], revision: int, limit: int
    ) -> SearchResult[Deletion]:
        """The same for the deletions below a prefix."""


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
    """One HTTP request, and everything that a page needs to respond to it."""

    path: str
    query: Query
    form: Query
    """The fields of a POST request. `query` has the parameters of the URL."""
    is_post: bool
    texts: Texts
    title: str
    """The cluster's name, which is typed to confirm a change."""
    visitor: Visitor
    source: DataSource | None = None
    may_change: bool = False
    """Whether the pages may write keys."""
    tabs: Sequence[str] = ()
    samples: Mapping[str, Sequence[Point]] = field(default_factory=dict)
    """The last hour of each member whose metrics are read, by its name."""
    audit: AuditLog | None = None
    recorded: Recorded | None = None
    """Reads the guard's samples, for periods longer than an hour."""

    @property
    def client(self) -> Client:
        return self.visitor.client

    async def open(self, when: str, about: bytes) -> tuple[OpenedState | None, str]:
        """The state at a time, or the error that is shown beside the field. Raises RequestError."""
        try:
            return await self.visitor.open(when, about, self.source), ""
        except Problem as problem:
            return None, self.texts(f"problem.{problem.id}", **problem.facts)


LOADING_REFRESH_S: Final = 1
"""`refresh_s` of a page that is not complete yet: the browser reloads it, even without the script."""


@dataclass(slots=True)
class Page:
    """The body of a page. `refresh_s`: the refresh interval. `data`: a file instead of a page."""

    title: str
    body: Markup
    refresh_s: int = 0
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)
    data: bytes | None = None
    read_at: datetime | None = None
    """The time of its content, if that is cached."""
