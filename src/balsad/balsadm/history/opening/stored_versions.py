"""Completes a running cluster's history from the continuous backup: the times of changes, and compacted versions.

A *segment* is a file of stored changes in a backup target. In the functions below, `found` is what the running
cluster itself has returned. A search that reaches `LOOK_BACK_S` ends with a note about how far back it got.
whole_history.py adds the full backups and the earlier timelines.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, TypeVar

from balsad.balsadm.backup.catalog.segment_store import SegmentGoneError
from balsad.balsadm.backup.configuration.selection import TargetHistory, newest_target
from balsad.balsadm.backup.restore_points.recency import is_abandoned
from balsad.balsadm.base.problem import (
    Problem,
)
from balsad.balsadm.history.opening.points import continued_targets
from balsad.balsadm.history.opening.reporting import time_text
from balsad.balsadm.history.opening.sources import (
    BackupSource,
    Sources,
)
from balsad.balsadm.history.opening.target_choice import report_target
from balsad.balsadm.history.segments import History, StoredChanges
from balsad.balsadm.history.state import Deletion, Version, merge_loops
from balsad.balsadm.texts import Note

T = TypeVar("T")
LOOK_BACK_S: Final = 15.0
"""The time limit of a search for old versions of a key."""
_RELISTINGS_MAX: Final = 3


def search_segments(sources: Sources, search: Callable[[StoredChanges], T]) -> T | None:
    """Search the running cluster's stored changes in all targets. None without a backup of it. Raises Problem.

    If a read fails, `search` is called again with each target alone.
    """
    for _ in range(_RELISTINGS_MAX):
        with suppress(SegmentGoneError):  # An archiver has merged segments: the same changes have other names now.
            return _list_and_search(sources, search)
    return _list_and_search(sources, search)


def _list_and_search(sources: Sources, search: Callable[[StoredChanges], T]) -> T | None:
    """Make one attempt of `search_segments`, with a fresh listing of the targets. Raises Problem.

    A target is left out if it ends on a timeline that the newest target shows to be abandoned.
    """
    targets = continued_targets(sources, needs_segments=False)
    if targets is None:
        return None
    for url, unread in targets.problems.items():
        reason = unread.facts.get("reason") or Note(f"problem.{unread.id}", unread.facts)
        sources.output.add_note("finding.target-not-considered", url=url, reason=reason)
    newest, problems = newest_target(targets.readable), dict(targets.problems)
    current = [
        target
        for target in targets.readable
        if target is newest or not is_abandoned(target.history.timelines[-1], newest.history)
    ]
    if len(current) > 1:
        with suppress(Problem):  # The searches below show which target fails.
            return _search_in(sources, current, search, problems)
    for target in current:
        try:
            return _search_in(sources, [target], search, problems)
        except Problem as problem:
            problems[target.url] = problem
    raise problems[current[0].url]


def _search_in(
    sources: Sources,
    targets: Sequence[TargetHistory],
    search: Callable[[StoredChanges], T],
    problems: dict[str, Problem],
) -> T:
    """Combine the segments of these targets, run `search` on them, and report the targets that were used.

    A later target supplies only the revisions that the earlier ones lack. Raises Problem.
    """
    changes, used = StoredChanges(), []
    for target in targets:
        source = BackupSource.of(sources, target)
        for stored in target.history.branches()[-1]:
            is_needed = changes.add(source.store_of(stored), stored)
            if is_needed and target not in used:
                used.append(target)
    result = search(changes)
    for target in used:
        report_target(sources.backups, sources.output, target, problems)
    return result


class Search:
    """Searches of segments that share one time limit."""

    def __init__(self, sources: Sources) -> None:
        self._output = sources.output
        self._deadline = time.monotonic() + LOOK_BACK_S

    def is_late(self) -> bool:
        return time.monotonic() > self._deadline

    def deletions(self, changes: StoredChanges, prefix: bytes, found: Sequence[Deletion], limit: int) -> list[Deletion]:
        """The newest deletions in the segments and in `found`, with their times. Raises Problem."""
        exact = {deletion for deletion in found if not deletion.is_estimate}
        for store, segments in changes.runs():
            within, ended_ms = History(store, segments).deletions(prefix, self.is_late)
            exact.update(within)
            if self._has_ended(ended_ms):
                break
        deletions = exact
        for estimate in (deletion for deletion in found if deletion.is_estimate):
            covered = {deletion for deletion in exact if estimate.first <= deletion.first <= estimate.last}
            if sum(deletion.count for deletion in covered) < estimate.count:  # The segments lack some of it.
                deletions = deletions - covered | {estimate}
        return [replace(deletion, time=changes.period(deletion.first)) for deletion in merge_loops(deletions)[:limit]]

    def versions(
        self, changes: StoredChanges, key: bytes, found: Sequence[Version], revision: int, limit: int
    ) -> list[Version]:
        """`found`, and the older versions up to `revision` in the segments, with their times. Raises Problem."""
        versions = list(found)
        for store, segments in changes.runs():
            if len(versions) < limit:
                before = versions[-1].revision if versions else revision + 1
                older = History(store, segments).versions(key, before, limit - len(versions), self.is_late)
                versions += older.versions
                if self._has_ended(older.ended_ms):
                    break
        return [replace(version, time=changes.period(version.revision)) for version in versions]

    def _has_ended(self, ended_ms: int) -> bool:
        if ended_ms:
            self._output.add_note("past.looked-back", time=time_text(ended_ms))
        return bool(ended_ms)


def with_stored_versions(
    sources: Sources, key: bytes, found: Sequence[Version], revision: int, limit: int
) -> list[Version]:
    """Add the older versions in the segments. Their revisions are all those of the running cluster's history."""
    return complete(sources, lambda changes: Search(sources).versions(changes, key, found, revision, limit), found)[0]


def complete(
    sources: Sources, search: Callable[[StoredChanges], list[T]], found: Sequence[T]
) -> tuple[list[T], StoredChanges]:
    """The result of a search with the segments that it has read. Without segments, or after a failure, `found`."""
    try:
        if result := search_segments(sources, lambda changes: (search(changes), changes)):
            return result
    except Problem as problem:
        sources.output.add_note(f"problem.{problem.id}", **problem.facts)
    return list(found), StoredChanges()
