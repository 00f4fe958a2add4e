"""Checks that the cluster could be restored from its backups. `diagnose` in `checks/__init__.py` runs them.

doctor/backups.py has read the *target*, the directory or bucket with the backups, into:

    facts.backups           the snapshots; None if it was not read. "proven" ones have passed their restore test
    facts.backup_findings   findings that were made while reading it, which `from_backup_target` selects by ID
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind

_HOUR_S: Final = 3600
_OLD_HOURS: Final = 25
"""A day, plus the duration of the backup itself."""


def no_backup(facts: Facts) -> Iterator[Finding]:
    """Report a target without a verified backup."""
    if facts.backups is not None and all(backup.state != "proven" for backup in facts.backups):
        yield Finding(id="no-backup", remedy=balsadm("backup run"))


def backup_old(facts: Facts) -> Iterator[Finding]:
    """Report that the newest verified backup is over a day old."""
    verified_times = [backup.taken for backup in facts.backups or () if backup.state == "proven"]
    if not verified_times:  # `no_backup` reports that
        return
    hours = int((facts.now - max(verified_times)) // _HOUR_S)
    if hours >= _OLD_HOURS:
        yield Finding(id="backup-old", remedy=balsadm("protect"), facts={"age": f"{hours}h"})


def backup_unproven(facts: Facts) -> Iterator[Finding]:
    """Report that the newest backup has not passed a restore test."""
    if facts.backups and max(facts.backups, key=lambda backup: backup.taken).state != "proven":
        yield Finding(id="backup-unproven", remedy=balsadm("backup verify", "--restore-test"))


def backup_target_unreachable(facts: Facts) -> Iterator[Finding]:
    """Report a target that cannot be read: as an error if its directory has lost the backups, or else as a warning."""
    if unmounted := from_backup_target("backup-target-unreachable")(facts):
        yield from unmounted
        return
    for unread in facts.unread:
        if unread.source == "backups" and unread.is_fault:
            fields = {"target": unread.about, "reason": unread.reason}
            yield Finding(id="backup-target-unreachable", remedy=balsadm("backup check"), facts=fields)


def data_lost(facts: Facts) -> Iterable[Finding]:
    """Report that the backups have writes which the cluster lacks, unless a comparison or a choice has cleared them."""
    if not facts.has_quorum:  # a member that is cut off is behind the backups without having lost anything
        return ()
    if _are_backups_cleared(facts):
        return ()
    return from_backup_target("data-lost")(facts)


def _are_backups_cleared(facts: Facts) -> bool:
    """Whether the backups have nothing to recover: their keys were compared, or the operator has given them up.

    `facts.copies` are the places with stored data. One `needs_decision` if it may have writes that the cluster lacks.
    """
    backups = [copy for copy in facts.copies if copy.kind is CopyKind.BACKUP]
    is_declined_or_compared = any(copy.is_settled or copy.comparison is not None for copy in backups)
    return is_declined_or_compared and not any(copy.needs_decision for copy in backups)


def from_backup_target(finding_id: str) -> Callable[[Facts], Iterable[Finding]]:
    """A check that passes on the findings with this ID that were gathered from the backup target."""
    return lambda facts: [finding for finding in facts.backup_findings if finding.id == finding_id]


def backup_same_disk(facts: Facts) -> Iterator[Finding]:
    """Report that the only backups are on the disk of the member's data."""
    if facts.copy_health is not None:  # there is a second target
        return
    if facts.backups and facts.machine is not None and facts.machine.shares_disk:
        remedy = balsadm("protect", "--copy", "s3://BUCKET/PREFIX")
        yield Finding(id="backup-same-disk", remedy=remedy, facts={"path": facts.backup_target})
