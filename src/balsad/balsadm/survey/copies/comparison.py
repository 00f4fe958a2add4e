"""`with_copies`: finds the copies of a cluster's data, screens each, and compares all keys of those that show a break.

    the cluster                                       what is screened
    has a quorum, and a failed member                 that member's files; all copies only if it has other writes
    serves with all members, or has no quorum         also leads, old directories, snapshots and backups

A file that cannot be screened is named, and skipped.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, visiting
from balsad.balsadm.survey.cluster_survey import Sources
from balsad.balsadm.survey.copies import screen
from balsad.balsadm.survey.copies.backups import stored_timelines
from balsad.balsadm.survey.copies.comparer import Comparer, salvage_if_it_could_win
from balsad.balsadm.survey.copies.current import Current
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.copies.packed import open_packed
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.host_visits.examiner import Visit
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.host import Rival
from balsad.balsadm.survey.table.copy_order import has_old_data
from balsad.balsadm.survey.table.member_condition import Condition


def with_copies(sources: Sources, facts: Facts, visits: Mapping[str, Visit], *, uses_ssh: bool) -> Facts:
    """Add the copies, each with its relation, to the facts. Raises Problem if the cluster stops serving meanwhile."""
    search = CopySearch(sources, facts, visits)
    search.read_failed_members()
    has_failed_member = facts.has_quorum and len(search.case.having(Condition.SERVING)) < len(facts.members)
    with ExitStack() as scratch:
        # The usual outage, one failed member, is repaired without the delay of a search.
        is_searched = not has_failed_member or bool(facts.rivals) or _has_stray_member(search)
        if is_searched:
            search.read_other_copies()
        with visiting(DISK_WORK_S, uses_ssh=uses_ssh):  # a transfer takes longer than a survey may
            copies = _relate_all(search, scratch) if is_searched else [read.copy for read in search.found]
    unread = tuple(dict.fromkeys([*search.facts.unread, *search.unread]))
    return replace(search.facts, copies=tuple(copies), are_copies_read=True, unread=unread)


def with_divergent_members(sources: Sources, facts: Facts, visits: Mapping[str, Visit]) -> Facts:
    """Compare the members whose hashes differ. One that has keys of its own is a rival, and is not simply replaced."""
    search = CopySearch(sources, facts, visits)
    known = {rival.name for rival in facts.rivals}
    divergent = [member for member in facts.members if member.name in facts.divergent and member.name not in known]
    if not divergent or (current := Current.find(search)) is None:
        return facts
    for member in divergent:
        rival = Rival(
            name=member.name,
            endpoint=member.endpoint,
            cluster_id=member.cluster_id,
            revision=member.revision,
            is_member=True,
        )
        copy = Comparer(search, current).compare_rival(rival)
        if copy.comparison is not None and copy.comparison.theirs.own:
            others = (other for other in facts.copies if other.name != copy.name)
            facts = replace(facts, rivals=(*facts.rivals, rival), copies=(*others, copy))
    return facts


def _has_stray_member(search: CopySearch) -> bool:
    """Whether the files of a failed member show a break."""
    current = Current.find(search) if search.found else None
    _record_discarded(search, current)
    return current is not None and any(Comparer(search, current).screen(read) for read in search.found)


def _relate_all(search: CopySearch, scratch: ExitStack) -> list[DataCopy]:
    """Return the current data, and then each copy of this cluster with its relation to it."""
    backups = []
    if search.has_backups:
        with search.skipping("latest"):
            backups = list(stored_timelines(search.sources.backups, search.facts))
    if not (search.hosts or search.found or backups or search.facts.rivals):
        return []
    current = Current.find(search)
    if search.packed:
        open_packed(search, None if current is None else current.data, scratch)
        current = Current.find(search)  # it must be read after all copies, and may now be one of the archives
    _record_discarded(search, current)
    if current is None:  # there is nothing to compare with
        salvaged = (salvage_if_it_could_win(search, read, None) for read in search.found)
        return [copy for copy, _keys in salvaged]

    comparer = Comparer(search, current)
    copies = [comparer.compare_rival(rival) for rival in search.facts.rivals if rival.name != current.copy.name]
    done = {current.copy.name, *(copy.name for copy in copies)}
    copies += comparer.relate_files([read for read in search.found if read.copy.name not in done])
    copies += map(comparer.relate_backup, backups)
    copies += _unseen_after_restore(search, current, copies)
    for copy in copies:
        if copy.relation is Relation.FOREIGN:
            search.skip(copy.name, search.sources.output.text("copy.foreign"))
    return [current.copy, *(copy for copy in copies if copy.relation is not Relation.FOREIGN)]


def _record_discarded(search: CopySearch, current: Current | None) -> None:
    """Add to the facts how many writes --force-new-cluster has cut from each log."""
    logs = [read.position for read in search.found]
    # That flag removes all other members. Without such a trace, a serving member's log is not worth its transfer.
    may_be_forced = search.has_leads or len(search.facts.members) == 1
    if may_be_forced and current is not None and current.log is not None:
        logs.append(current.log)
    counts = {}
    for log in logs:
        if count := screen.count_discarded(log, logs):
            counts[log.name] = count
    search.facts = replace(search.facts, discarded_writes=counts)


def _unseen_after_restore(search: CopySearch, current: Current, copies: Sequence[DataCopy]) -> list[DataCopy]:
    """Say if the data that a restore by hand has replaced was not found. Returns the places that may hide it."""
    data, text = current.data, search.sources.output.text
    is_recent_restore = data.is_restored_by_hand and not has_old_data(data)
    has_operator_chosen = bool(data.choices.marks)
    if not search.facts.has_quorum or not is_recent_restore or has_operator_chosen:
        return []
    directories = [copy for copy in copies if copy.kind not in (CopyKind.SNAPSHOT, CopyKind.BACKUP)]
    if any(copy.is_missed or screen.predates(copy, data) for copy in directories):
        return []  # the replaced data was found
    search.skip(text("copy.replaced"), text("copy.replaced-unknown"))
    unknown = Unknown(text("copy.skipped-hung"))
    return [
        DataCopy(kind=CopyKind.DIRECTORY, name=name, mark=name, relation=Relation.UNKNOWN, unknown=unknown)
        for name in search.hung_places
    ]
