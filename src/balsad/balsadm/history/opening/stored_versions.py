"""Completes a running cluster's history from the continuous backup: the times of changes, and compacted versions.

A *segment* is a file of stored changes in a backup target. In the functions below, `found` is what the running
cluster itself has returned. A search that reaches `LOOK_BACK_S` ends with a note about how far back it got.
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
from balsad.balsadm.history.live import first_revision
from balsad.balsadm.history.opening.points import continued_targets
from balsad.balsadm.history.opening.reporting import time_text
from balsad.balsadm.history.opening.sources import (
    BackupSource,
    Sources,
)
from balsad.balsadm.history.opening.target_choice import report_target
from balsad.balsadm.history.segments import History, StoredChanges
from balsad.balsadm.history.state import Deletion, Version, merge_deletions

T = TypeVar("T")
LOOK_BACK_S: Final = 15.0
"""The time limit of a search for old versions of a key."""
_RELISTINGS_MAX: Final = 3


def search_segments(sources: Sources, search: Callable[[StoredChanges], T]) -> T | None:
    """Search the running cluster's stored changes in all targets. None without any. Raises Problem.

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
    targets = continued_targets(sources, needs_segments=True)
    if targets is None:
        return None
    for url, unread in targets.problems.items():
        reason = sources.output.text.reason(unread.id, unread.facts)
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
            is_needed = changes.add(source.store_of(stored), stored.usable_segments, stored.damaged_segments)
            if is_needed and target not in used:
                used.append(target)
    result = search(changes)
    for target in used:
        report_target(sources.backups, sources.output, target, problems)
    return result


def _report_missing(sources: Sources, changes: StoredChanges, about: bytes, first: int, last: int) -> None:
    """Name the revisions from `first` to `last` that neither the segments nor the cluster have. Raises Problem."""
    if not changes.missing(first, last):
        return
    oldest_live = sources.session.call(first_revision(sources.session.client, about or b"\0", last + 1))
    for gap in changes.missing(first, oldest_live - 1):
        sources.output.add_note("past.changes-missing", first=gap.first, last=gap.last)


def with_stored_deletions(
    sources: Sources, prefix: bytes, found: Sequence[Deletion], limit: int, revision: int | None = None
) -> list[Deletion]:
    """Add to the deletions in the running cluster their times, and those that only the segments still have.

    With the cluster's `revision`, the revisions that could not be searched are reported.
    """
    deletions = list(found)
    times: dict[int, int] = {}

    def search(changes: StoredChanges) -> None:
        deadline = time.monotonic() + LOOK_BACK_S
        histories = [History(store, segments) for store, segments in changes.runs()]
        archived: set[Deletion] = set()
        for history in histories:
            within, ended_ms = history.deletions(prefix, lambda: time.monotonic() > deadline)
            archived.update(within)
            if ended_ms:
                sources.output.add_note("past.looked-back", time=time_text(ended_ms))
                break
        # The cluster's own result wins where both have found a deletion.
        others = [other for other in archived if not any(live.first <= other.first <= live.last for live in found)]
        deletions[:] = merge_deletions([*found, *others])[:limit]
        for history in histories:
            times.update(history.times(deletion.first for deletion in deletions))
        if revision is not None:
            first = deletions[-1].first if len(deletions) >= limit else 1
            _report_missing(sources, changes, prefix, first, revision)

    try:
        search_segments(sources, search)
    except Problem as problem:
        sources.output.add_note(f"problem.{problem.id}", **problem.facts)
    return [replace(deletion, time_ms=times.get(deletion.first, deletion.time_ms)) for deletion in deletions]


def with_stored_versions(
    sources: Sources, key: bytes, found: Sequence[Version], revision: int, limit: int
) -> list[Version]:
    """Add to versions of a key of the running cluster their times, and older versions from the segments."""
    versions = list(found)
    times: dict[int, int] = {}

    def search(changes: StoredChanges) -> None:
        deadline = time.monotonic() + LOOK_BACK_S
        versions[:] = found  # the search may be repeated after a failure
        for store, segments in changes.runs():
            history = History(store, segments)
            if len(versions) < limit and time.monotonic() < deadline:
                before = versions[-1].revision if versions else revision + 1
                older = history.versions(key, before, limit - len(versions), lambda: time.monotonic() > deadline)
                versions.extend(older.versions)
                if older.ended_ms:
                    sources.output.add_note("past.looked-back", time=time_text(older.ended_ms))
            times.update(history.times([version.revision for version in versions if version.revision not in times]))
        first = versions[-1].revision if len(versions) >= limit else 1
        _report_missing(sources, changes, key, first, found[-1].revision - 1 if found else revision)

    try:
        search_segments(sources, search)
    except Problem as problem:
        sources.output.add_note(f"problem.{problem.id}", **problem.facts)
    return [replace(version, time_ms=times.get(version.revision, version.time_ms)) for version in versions]
