"""Removal of expired backups. The backup that replaces them is read first, because a listing does not show damage."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from balsad.balsadm.backup.archive import Archive, Backup
from balsad.balsadm.backup.retention import expired_segments
from balsad.balsadm.backup.timelines.catalog import ClusterHistory
from balsad.balsadm.backup.timelines.store import remove_backups
from balsad.balsadm.backup.verify import recording_damage
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.output.progress import stage


def remove_expired_backups(
    archive: Archive, history: ClusterHistory, expired: Sequence[Backup], now: datetime, just_taken: str = ""
) -> tuple[list[Backup], dict[str, Problem]]:
    """Returns the removed backups, and those that replace no others because they cannot be read. Raises Problem."""
    removed: list[Backup] = []
    unreadable: dict[str, Problem] = {}
    names = {backup.name for backup in expired}
    successor = None
    # The newest branch first: after a backup it needs no read, so a target that refuses deletes fails early.
    for branch in reversed(history.branches()):
        backups = [backup for stored in reversed(branch) for backup in stored.backups]
        # A branch that expires as a whole is replaced by a later one.
        successor = next((backup for backup in backups if backup.is_usable and backup.name not in names), successor)
        if not (replaced := [backup for backup in backups if backup.name in names]):
            continue
        if successor is not None and successor.name != just_taken and (problem := _check(archive, successor, now)):
            unreadable[successor.name] = problem
            continue
        remove_backups(archive, replaced)
        removed += replaced
    return removed, unreadable


def check_before_segments_expire(
    archive: Archive, history: ClusterHistory, before_ms: int, now: datetime, trusted: set[str]
) -> dict[str, Problem]:
    """The newest usable backup of each timeline with expired segments, if it cannot be read.

    The backups in `trusted` are not read. Intact ones are added to it.
    """
    unreadable = {}
    for stored in history.timelines:
        newest = next((backup for backup in stored.backups if backup.is_usable), None)
        if newest and newest.name not in trusted and expired_segments(history, stored, before_ms):
            if problem := _check(archive, newest, now):
                unreadable[newest.name] = problem
            else:
                trusted.add(newest.name)
    return unreadable


def _check(archive: Archive, backup: Backup, now: datetime) -> Problem | None:
    try:
        with stage("restore.progress", backup.manifest.stored_bytes) as advance, recording_damage(archive, backup, now):
            archive.check_parts(backup, advance)
    except Problem as problem:
        return problem
    return None
