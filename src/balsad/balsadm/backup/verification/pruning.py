"""Removal of expired backups. The files that replace them are read first, because a listing does not show damage.

    kept A ---- segments ---- expired B ---- segments ---- kept C

Without B, its revisions come from A and the segments up to B. If no segments lead there, C replaces it. Damage that a
read finds is recorded, so the next run keeps other backups.

A *timeline* is one unbroken history of the cluster, and a *branch* is a group of timelines that continue one another.
A timeline's `backups` and its `bases` (the backups that a restore can start from) are ordered newest first. `trusted`
has the names of the backups that need not be read, because they were just taken or have been read in this run.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from balsad.balsadm.backup.catalog.archive import Archive, Backup
from balsad.balsadm.backup.catalog.chain import reach
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import SegmentEncryptedError
from balsad.balsadm.backup.catalog.store import remove_backups
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.restore_points.retention import expired_segments
from balsad.balsadm.base.problem import Problem, TargetArchived
from balsad.balsadm.output.progress import stage


def remove_expired_backups(
    archive: Archive,
    history: ClusterHistory,
    expired: Sequence[Backup],
    identities: Sequence[Any],
    just_taken: str = "",
) -> tuple[list[Backup], dict[str, Problem]]:
    """Remove the `expired` backups of each branch whose replacements can all be read. Raises Problem.

    Returns the removed backups, and by name the problem of each replacement that cannot be read.
    """
    removed: list[Backup] = []
    unreadable: dict[str, Problem] = {}
    expired_names, trusted = {backup.name for backup in expired}, {just_taken}
    if expired:
        archive.target.delete([f"{expired[0].name}/test"])  # A target that refuses deletes fails before any download.
    successor = None
    for branch in reversed(history.branches()):
        backups = [backup for stored in reversed(branch) for backup in stored.backups]
        # `successor` is the newest usable backup that is kept. If the whole branch expires, it stays that of a later
        # branch, which this loop has visited before.
        successor = next(
            (backup for backup in backups if backup.is_usable and backup.name not in expired_names), successor
        )
        if not (replaced := [backup for backup in backups if backup.name in expired_names]):
            continue
        problems = _check_backups(archive, [successor] if successor else [], trusted)
        for stored in branch:
            problems = problems or _check_replacements(archive, stored, expired_names, identities, trusted)
        unreadable |= problems
        if not problems:
            remove_backups(archive, replaced)
            removed += replaced
    return removed, unreadable


def _replacements(stored: StoredTimeline, expired: Collection[str]) -> tuple[dict[str, set[Segment]], set[str]]:
    """Find the kept backups that take the place of a timeline's expired ones.

    Returns the names of earlier backups, each with the segments that lead from it to an expired one. Also returns the
    names of the next later backups, for the expired ones that no earlier backup replaces in full.
    """
    kept = [base for base in stored.bases if base.name not in expired]
    needed: dict[str, set[Segment]] = {}
    successors: set[str] = set()
    for base in (base for base in stored.bases if base.name in expired):
        earlier = [other for other in kept if other.position < base.position]
        later = [other for other in kept if other.position > base.position]
        # `reach` finds an earlier backup, and the segments that lead from it as near to this revision as possible.
        chain = reach(earlier, stored.usable_segments, base.revision)
        if chain is not None and chain.revision == base.revision:
            needed.setdefault(chain.base.name, set()).update(chain.segments)
            # Segments have no users or roles. If those have changed in between, a later backup is needed too.
            if chain.base.auth == base.auth:
                continue
        if later:
            successors.add(later[-1].name)
    return needed, successors


def _check_replacements(
    archive: Archive, stored: StoredTimeline, expired: Collection[str], identities: Sequence[Any], trusted: set[str]
) -> dict[str, Problem]:
    """Read the files that replace a timeline's expired backups. Returns the problems, by the name of the backup."""
    needed, successors = _replacements(stored, expired)
    problems = _check_backups(archive, [backup for backup in stored.backups if backup.name in needed], trusted)
    later = [backup for backup in stored.backups if backup.name in successors and backup.name not in needed]
    for name, problem in _check_backups(archive, later, trusted).items():
        # A backup that the object store has moved to cold storage is no obstacle: that happens by age, so the expired
        # one is no more readable. The caller has read the newest one.
        if not isinstance(problem, TargetArchived):
            problems[name] = problem
    for name in (name for name in needed if needed[name]):
        from balsad.balsadm.backup.verification.chains import check_segments  # It imports the server's storage.

        # Check a view of the timeline that has only the needed segments. `int` discards the progress.
        chain = replace(stored, segments=tuple(sorted(needed[name])), damaged_segments=())
        with suppress(SegmentEncryptedError):  # Only the secret key can check a segment.
            for problem_id, facts in check_segments(archive, chain, identities, int)[0]:
                problems.setdefault(name, Problem(problem_id, **facts))
    return problems


def check_before_segments_expire(
    archive: Archive, history: ClusterHistory, before_ms: int, trusted: set[str]
) -> dict[str, Problem]:
    """Read the backups that replace expired segments: the last one before the window, and the newest.

    Returns those that cannot be read. The backups in `trusted` are not read. Intact ones are added to it.
    """
    needed: list[Backup] = []
    for stored in history.timelines:
        if expired_segments(history, stored, before_ms):
            usable = [backup for backup in stored.backups if backup.is_usable]
            # These are the newest backup, and the newest one from before the window, which begins at `before_ms`.
            needed += usable[:1] + [backup for backup in usable if backup.manifest.time_ms <= before_ms][:1]
    return _check_backups(archive, needed, trusted)


def _check_backups(archive: Archive, backups: Sequence[Backup], trusted: set[str]) -> dict[str, Problem]:
    """Read the parts of each backup that is not in `trusted`, and add it if intact. Returns the problems by name."""
    problems: dict[str, Problem] = {}
    for backup in backups:
        if backup.name in trusted or backup.name in problems:
            continue
        try:
            with stage("restore.progress", backup.manifest.stored_bytes) as advance:
                archive.check_parts(backup, advance)
            trusted.add(backup.name)
        except Problem as problem:
            problems[backup.name] = problem
    return problems
