"""`ClusterDataSource`: what the pages of `balsadm ui` read beyond etcd's API, which a member's own pages lack.

It runs the code of the commands: `doctor` for findings, `backup list` for backups, and `history` for stored changes.
That code blocks and prints, so each call runs in a thread, with a `SilentContext` that records its output.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Final, TypeVar

from balsad.balsadm.backup.protection.health import best_health, cluster_revision
from balsad.balsadm.backup.protection.periods import range_note, reaches_present
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.raft_traffic import in_doubt, refine_verdicts
from balsad.balsadm.doctor.health import examine
from balsad.balsadm.guard.action_log import recent_entries
from balsad.balsadm.guard.messages import entry_lines
from balsad.balsadm.history.opening.sources import Sources
from balsad.balsadm.history.opening.whole_history import whole_deletions, whole_versions
from balsad.balsadm.history.state import Deletion, Version
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.background_result import BackgroundResult
from balsad.balsadm.ui.feed import WriteRequest
from balsad.balsadm.ui.past_states import PastStates
from balsad.balsadm.ui.stored_changes import latest_requests
from balsad.balsadm.ui.visit import BackupListing, CheckResults, OpenedState, SearchResult
from balsad.client import Client

T = TypeVar("T")
FINDINGS_REUSE_S: Final = 30.0
REPAIR_FINDINGS_REUSE_S: Final = 2.0
"""While a repair is running, the findings may change at any moment."""
BACKUPS_REUSE_S: Final = 15.0
GUARD_ACTIONS_SHOWN: Final = 20


class ClusterDataSource:
    """The implementation of `visit.DataSource`, which describes the methods."""

    def __init__(self, context: Context, client: Client) -> None:
        self._context = context
        self._past_states = PastStates(context, client)
        self._findings = BackgroundResult(self._run_checks, FINDINGS_REUSE_S)
        self._checked_cluster_state = ""
        """The `cluster_state` for which `_findings` was created. Another one starts new checks."""
        self._last_results: CheckResults | None = None
        self._backups = BackgroundResult(self._list_backups, BACKUPS_REUSE_S)
        self._requests_by_prefix: dict[bytes, BackgroundResult[SearchResult[WriteRequest]]] = {}
        """Only for the prefix that was viewed last."""

    def close(self) -> None:
        self._past_states.close()

    async def open(self, when: str, about: bytes) -> OpenedState:
        return await self._past_states.open(when, about)

    # ---- health

    async def refine_health(self, members: Sequence[MemberStatus]) -> None:
        if in_doubt(members):
            await asyncio.to_thread(refine_verdicts, members, page_tls(self._context.session.connection))

    async def findings(self, cluster_state: str = "") -> CheckResults | None:
        if cluster_state and cluster_state != self._checked_cluster_state:
            self._findings = BackgroundResult(self._run_checks, FINDINGS_REUSE_S)
            self._checked_cluster_state = cluster_state
        try:
            results = await self._findings.get(prefers_fresh=True)
        except Problem as problem:
            return replace(self._last_results or CheckResults(()), is_old=True, error=problem)
        if results is None:
            return None if self._last_results is None else replace(self._last_results, is_old=True)
        self._last_results = results
        is_repairing = any(finding["id"] == "repair-runs" for finding in (*results.findings, *results.symptoms))
        self._findings.reuse_s_max = REPAIR_FINDINGS_REUSE_S if is_repairing else FINDINGS_REUSE_S
        return results

    def _run_checks(self) -> CheckResults:
        """Run the checks of `doctor`, and separate the root causes from their symptoms. Blocks."""
        checked_at = datetime.now(UTC)
        with closing(SilentContext(self._context)) as silent:
            report = examine(silent)
            silent.output.report(*report.findings)  # completes the remedies with this cluster's flags
        return CheckResults(
            findings=[finding for finding in silent.output.findings if "cause" not in finding],
            symptoms=[finding for finding in silent.output.findings if "cause" in finding],
            unread=[(entry.source, entry.about, entry.reason) for entry in report.facts.unread],
            guard_actions=self._read_guard_actions(),
            failure=report.failure,
            checked_at=checked_at,
        )

    def _read_guard_actions(self) -> Callable[[Texts], Sequence[str]]:
        """Read the guard's recent actions, and return a function that describes them in a language."""
        try:
            entries = recent_entries(self._context, GUARD_ACTIONS_SHOWN)
        except Problem:
            return lambda _: ()  # the Backups page reports problems with the target
        return lambda texts: entry_lines(texts, entries)

    # ---- backups

    async def backups(self, *, prefers_fresh: bool = False) -> BackupListing | None:
        return await self._backups.get(prefers_fresh=prefers_fresh)

    def _list_backups(self) -> BackupListing:
        listed_at = datetime.now(UTC)
        with closing(SilentContext(self._context)) as silent:
            health = best_health(silent.backups, cluster_revision(silent.session))
            silent.output.report(*health.findings)
        return BackupListing(
            target=health.target,
            backups=health.backups,
            expiring=health.expiring,
            listed_at=listed_at,
            recovery_window=range_note(health),
            timelines=health.timelines,
            periods=health.periods,
            ends_before_present=bool(health.revision) and not reaches_present(health),
            findings=silent.output.findings,
        )

    # ---- the continuous backup

    async def stored_requests(self, prefix: bytes) -> SearchResult[WriteRequest]:
        listing = await self.backups()
        if listing is None or listing.recovery_window is None:
            return SearchResult(())
        if prefix not in self._requests_by_prefix:
            search = partial(self._search, lambda sources: latest_requests(sources, prefix))
            self._requests_by_prefix = {prefix: BackgroundResult(search, BACKUPS_REUSE_S)}
        return await self._requests_by_prefix[prefix].get() or SearchResult(())

    async def stored_versions(
        self, key: bytes, found: Sequence[Version], revision: int, limit: int, until: int
    ) -> SearchResult[Version]:
        def search(sources: Sources) -> Sequence[Version]:
            return whole_versions(sources, key, found, revision, limit, until)

        return await asyncio.to_thread(self._search, search)

    async def stored_deletions(
        self, prefix: bytes, found: Sequence[Deletion], revision: int, limit: int
    ) -> SearchResult[Deletion]:
        def search(sources: Sources) -> Sequence[Deletion]:
            return whole_deletions(sources, prefix, found, revision, limit)

        return await asyncio.to_thread(self._search, search)

    def _search(self, search: Callable[[Sources], Sequence[T]]) -> SearchResult[T]:
        """Run a search, and collect its notes about what it could not read."""
        with closing(SilentContext(self._context)) as silent:
            items = search(silent.sources)
        return SearchResult(items, silent.output.notes)
