"""Lists the copies of the data from which a new cluster could be made. `best_source.py` advises one of them.

They are the survivors (members with intact data), the damaged members that can be salvaged, the servers and files that
were found on the hosts, and the latest backup. `copy_order.py` ranks them.
"""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy
from balsad.balsadm.survey.readings.host import EMPTY_REVISION, DataState
from balsad.balsadm.survey.table.case import INTACT, Case
from balsad.balsadm.survey.table.copy_order import ranked
from balsad.balsadm.survey.table.rebuilds import member_copy


def ranked_sources(case: Case) -> list[DataCopy]:
    """List all copies that a new cluster could be made of, the best first."""
    facts = case.facts
    intact = [member_copy(facts, member) for member in case.having(*INTACT)]
    damaged = _salvageable_members(facts)
    others = [copy for copy in facts.copies if copy.kind not in (CopyKind.MEMBER, CopyKind.BACKUP)]
    best_members = intact or damaged
    if not best_members:
        others += _rejected_members(facts)
    if (backup := _latest_backup(facts)) is not None:
        others.append(backup)
    copies = ranked([*intact, *damaged, *others])

    if any(copy.revision for copy in best_members):
        return copies
    # Their data was not read, so no other copy is known to have more.
    return best_members + [copy for copy in copies if copy not in best_members]


def is_survivor(copy: DataCopy) -> bool:
    return copy.kind is CopyKind.MEMBER and not copy.is_damaged


def is_best_source_a_survivor(case: Case) -> bool:
    """Whether a survivor is known to be the best source. Unreadable backups could have more."""
    copies = ranked_sources(case)
    return bool(copies) and is_survivor(copies[0]) and case.facts.unknown_backups is None


def _salvageable_members(facts: Facts) -> list[DataCopy]:
    """List the damaged members that may still have keys. A failed join leaves only an empty db file."""
    copies = []
    for member in facts.members:
        copy = member_copy(facts, member)
        is_failed_join = member.host.lacks_log and member.host.has_empty_store
        if copy.is_unusable or is_failed_join:
            continue
        if member.host.data is DataState.DAMAGED:
            copies.append(copy)
    return copies


def _rejected_members(facts: Facts) -> list[DataCopy]:
    """List the members whose data belongs to a removed member or another cluster. It may be all that is left."""
    copies = []
    for member in facts.members:
        copy = member_copy(facts, member)
        if member.host.data is DataState.OUTDATED and copy.revision > EMPTY_REVISION:
            copies.append(replace(copy, kind=CopyKind.UNLISTED))
    return copies


def _latest_backup(facts: Facts) -> DataCopy | None:
    """Describe what `restore latest` would yield, with its comparison if the survey has made one."""
    health, revision = facts.newest_backups, facts.restorable_revision
    if health is None or revision is None:
        return None
    backup = facts.copy_named("latest")
    if backup is None or backup.comparison is None:
        backup = DataCopy(kind=CopyKind.BACKUP, name="latest", revision=revision)
    return replace(backup, path=health.target, written_at=health.stored_ms / 1000)
