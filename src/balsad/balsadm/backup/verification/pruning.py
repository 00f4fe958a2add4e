"""Removal of expired backups. The files that replace them are read first, because a listing does not show damage.

    kept A ---- segments ---- expired B ---- segments ---- kept C

Without B, its revisions come from A and the segments up to B. If no segments lead there, C replaces it. Damage that a
read finds is recorded, so the next run keeps other backups.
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
    """Returns the removed backups, and those that replace no others because they cannot be read. Raises Problem."""
    removed: list[Backup] = []
    unreadable: dict[str, Problem] = {}
    names, trusted = {backup.name for backup in expired}, {just_taken}
    if expired:
        archive.target.delete([f"{expired[0].name}/test"])  # A target that refuses deletes fails before any download.
    successor = None
    for branch in reversed(history.branches()):
        backups = [backup for stored in reversed(branch) for backup in stored.backups]
        # A branch that expires as a whole is replaced by a later one.
        successor = next((backup for backup in backups if backup.is_usable and backup.name not in names), successor)
        if not (replaced := [backup for backup in backups if backup.name in names]):
            continue
        problems = _check_backups(archive, [successor] if successor else [], trusted)
        for stored in branch:
            problems = problems or _check_replacements(archive, stored, names, identities, trusted)
        unreadable |= problems
        if not problems:
            remove_backups(archive, replaced)
            removed += replaced
    return removed, unreadable


def _replacements(stored: StoredTimeline, expired: Collection[str]) -> tuple[dict[str, set[Segment]], set[str]]:
    """The backups that take the place of the expired ones: earlier ones with their segments, and later ones."""
    kept = [base for base in stored.bases if base.name not in expired]
    needed: dict[str, set[Segment]] = {}
    successors: set[str] = set()
    for base in (base for base in stored.bases if base.name in expired):
        earlier = [other for other in kept if other.position < base.position]
        later = [other for other in kept if other.position > base.position]
        chain = reach(earlier, stored.usable_segments, base.revision)
        if chain is not None and chain.revision == base.revision:
            needed.setdefault(chain.base.name, set()).update(chain.segments)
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
        # A lifecycle rule archives by age, so the older backup is no better. The newest one has been read.
        if not isinstance(problem, TargetArchived):
            problems[name] = problem
    for name in (name for name in needed if needed[name]):
        from balsad.balsadm.backup.verification.chains import check_segments  # It imports the server's storage.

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
            needed += usable[:1] + [backup for backup in usable if backup.manifest.time_ms <= before_ms][:1]
    return _check_backups(archive, needed, trusted)


def _check_backups(archive: Archive, backups: Sequence[Backup], trusted: set[str]) -> dict[str, Problem]:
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
