"""`with_copies`: finds the copies of a cluster's data, and determines which have writes that the cluster lacks.

The survey calls this after it has visited the members' hosts. A copy is a stopped server's data, an old directory, a
snapshot or a backup. Each is compared with the *current* data: the serving members', or else the newest intact log.

    quick check   reads only the failed members. It is enough if a quorum serves, and seems to have all their writes.
    full search   otherwise: finds all copies, then reads the current data, then compares them

`search.found` collects the copies that were read, and `search.unread` the report's notes about what was left out.
A copy's *mark* is a fingerprint of its content. balsadm records it on the hosts once the operator has merged the copy,
or has given it up for other data. A *settled* copy needs no further decision, and blocks no repair.
A *second cluster* is a running server with another history than the cluster.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, visiting
from balsad.balsadm.survey.copies import screen
from balsad.balsadm.survey.copies.backups import BackupCopy, stored_timelines
from balsad.balsadm.survey.copies.comparer import Comparer, salvage_if_it_could_win
from balsad.balsadm.survey.copies.current import Current
from balsad.balsadm.survey.copies.given_up import marks_on_hosts
from balsad.balsadm.survey.copies.log_evidence import count_discarded
from balsad.balsadm.survey.copies.packed import open_packed
from balsad.balsadm.survey.copies.screener import Screener
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.inputs import SurveyInputs
from balsad.balsadm.survey.member_search.revision_gaps import as_second_cluster
from balsad.balsadm.survey.readings.cluster import Facts, Unread
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.host import SecondCluster
from balsad.balsadm.survey.table.copy_order import has_old_data
from balsad.balsadm.survey.table.member_condition import Condition

_SAFETY_COPY_AGE_S: Final = 3600
"""How long before a restore a snapshot may have been saved to count as the data that the restore has replaced."""


def with_copies(sources: SurveyInputs, facts: Facts, *, uses_ssh: bool) -> Facts:
    """Add the copies, each with its relation, to the facts. Raises Problem if the cluster stops serving meanwhile."""
    search = CopySearch(sources, facts)
    search.read_failed_members()
    if _is_usual_outage(search):  # a full search would delay the repair
        result = _quick_check(search)
        if result is not None:
            return result
    return _full_search(search, uses_ssh=uses_ssh)


def _quick_check(search: CopySearch) -> Facts | None:
    """Return the facts with only the failed members as copies; None if the cluster may lack one of their writes."""
    current = Current.find(search) if search.found else None
    if current is not None and _may_lack_writes(search, current):
        return None
    return _facts_with(search, [read.copy for read in search.found], _count_discarded(search, current))


def _full_search(search: CopySearch, *, uses_ssh: bool) -> Facts:
    """Return the facts with all copies on the hosts and in the backups."""
    search.read_other_copies()
    with ExitStack() as scratch, visiting(DISK_WORK_S, uses_ssh=uses_ssh):  # transfers need a longer timeout
        backups = _list_backups(search)
        # `search.hosts` are the hosts whose files can be read.
        has_anything_to_read = any((search.hosts, search.found, backups, search.facts.second_clusters))
        if not has_anything_to_read:
            return _facts_with(search, copies=[], discarded={})
        # These are compressed snapshots, which can be read only after a transfer.
        if search.packed:
            _open_compressed_snapshots(search, scratch)
        current = Current.find(search)  # after all copies, or one of them could seem ahead of a running cluster
        discarded = _count_discarded(search, current)
        return _facts_with(search, _relate_all(search, current, backups), discarded)


def _open_compressed_snapshots(search: CopySearch, scratch: ExitStack) -> None:
    """Add the compressed snapshots to the search that, compared with the current data, seem worth a transfer."""
    preliminary = Current.find(search)
    open_packed(search, None if preliminary is None else preliminary.data, scratch)


def _facts_with(search: CopySearch, copies: Sequence[DataCopy], discarded: dict[str, int]) -> Facts:
    """Return the facts with these copies, the result of `_count_discarded`, and what the search has skipped."""
    unread = tuple(dict.fromkeys([*search.facts.unread, *search.unread]))
    with_v2 = {read.copy.name for read in search.found if read.may_have_v2_keys and not read.copy.is_server}
    copies = [replace(copy, has_v2_keys=copy.name in with_v2) for copy in copies]
    return replace(search.facts, copies=tuple(copies), discarded_writes=discarded, are_copies_read=True, unread=unread)


def _is_usual_outage(search: CopySearch) -> bool:
    """Whether a member has failed in a cluster that has a quorum and no second cluster."""
    facts = search.facts
    has_failed_member = len(search.case.having(Condition.SERVING)) < len(facts.members)
    return facts.has_quorum and has_failed_member and not facts.second_clusters


def _may_lack_writes(search: CopySearch, current: Current) -> bool:
    """Whether a cheap reading suggests that a failed member has writes which the cluster lacks."""
    screener = Screener(search, current)
    return any(screener.is_suspect(read, screener.read_evidence(read)) for read in search.found)


def _list_backups(search: CopySearch) -> list[BackupCopy]:
    """Return the newest timelines of the backup targets, each as a copy."""
    if search.has_backups:
        with search.skipping("latest"):
            return list(stored_timelines(search.sources.backups, search.facts))
    return []  # there are none, or `skipping` has caught and recorded a failed read


def _relate_all(search: CopySearch, current: Current | None, backups: Sequence[BackupCopy]) -> list[DataCopy]:
    """Return the current data, and then each copy of this cluster with its relation to it."""
    if current is None:  # there is nothing to compare with
        # A new cluster may have to start from a damaged member, so extract what is readable of those.
        salvaged = (salvage_if_it_could_win(search, read, None) for read in search.found)
        given_up = marks_on_hosts(search)
        # A file that was given up earlier is settled. The data of a server remains a candidate in any case.
        return [replace(copy, is_settled=copy.mark in given_up and not copy.is_server) for copy, _keys in salvaged]

    comparer = Comparer(search, current)
    copies = [
        comparer.compare_second_cluster(second_cluster)
        for second_cluster in search.facts.second_clusters
        if second_cluster.name != current.copy.name
    ]
    related_names = {current.copy.name, *(copy.name for copy in copies)}
    copies += comparer.relate_files([read for read in search.found if read.copy.name not in related_names])
    copies += map(comparer.relate_backup, backups)
    # The report must say that the writes which a restore may have lost could not be checked.
    if _is_replaced_data_missing(search.facts, current, copies):
        text = search.sources.output.text
        about, reason = text("copy.replaced"), text("copy.replaced-unknown")
        search.unread.append(Unread(source="copies", about=about, reason=reason, is_fault=False, is_replaced_data=True))
        copies += _unsearched_places(search)  # it may be in one of them
    related = [current.copy]
    for copy in copies:
        # Another cluster's data is only mentioned. The others are flagged if the operator has merged or declined them.
        if copy.relation is Relation.FOREIGN:
            search.report_omission(copy.name, search.sources.output.text("copy.foreign"))
        else:
            related.append(replace(copy, is_marked=copy.mark in current.data.choices.marks))
    return related


def _count_discarded(search: CopySearch, current: Current | None) -> dict[str, int]:
    """Count, by member, the writes that --force-new-cluster has cut from each log."""
    logs = [read.position for read in search.found]
    # That flag removes all other members. So it can have been used only if the files name servers that are no longer
    # listed (`has_leads`), or if one member is left. Otherwise a serving member's log is not worth its transfer.
    may_be_forced = search.has_leads or len(search.facts.members) == 1
    if may_be_forced and current is not None and current.log is not None:
        logs.append(current.log)
    return {log.name: count for log in logs if (count := count_discarded(log, logs))}


def _is_replaced_data_missing(facts: Facts, current: Current, copies: Sequence[DataCopy]) -> bool:
    """Whether a recent restore by hand has replaced data that is not among the copies."""
    serves_restored_data = facts.has_quorum and current.data.is_restored_by_hand
    if not serves_restored_data:
        return False
    if has_old_data(current.data):  # the restore was over a week ago
        return False
    if current.data.choices.marks:  # the operator has chosen the restored data since
        return False
    return not any(_may_be_replaced_data(copy, current) for copy in copies)


def _unsearched_places(search: CopySearch) -> list[DataCopy]:
    """Represent each place whose search has hung as a copy of unknown content."""
    unknown = Unknown(search.sources.output.text("copy.skipped-hung"))
    return [
        DataCopy(kind=CopyKind.DIRECTORY, name=name, mark=name, relation=Relation.UNKNOWN, unknown=unknown)
        for name in search.hung_places
    ]


def _may_be_replaced_data(copy: DataCopy, current: Current) -> bool:
    """Whether the copy may be what a restore by hand has replaced.

    That is an old data directory, or a snapshot or backup that was saved just before the restore.
    """
    if copy.kind not in (CopyKind.SNAPSHOT, CopyKind.BACKUP):
        # The directory may have writes that the cluster lacks, or may be older than the restored data.
        return copy.needs_decision or screen.predates(copy, current.data)
    origin = current.data.origin  # `created_at` is the time of the restore
    if origin is None or copy.written_at is None or origin.created_at - copy.written_at > _SAFETY_COPY_AGE_S:
        return False  # last night's snapshot lacks the writes of the morning
    # It must have writes or keys that the cluster may have lost. Otherwise it may be the snapshot that was restored.
    return copy.needs_decision or copy.is_possible_loss


# ---- a second entry point, for `doctor` after it has compared the members' hashes


def with_divergent_members(sources: SurveyInputs, facts: Facts) -> Facts:
    """Compare the keys of each *divergent* member, whose hash differs from the others', with the current data.

    A member that has keys of its own is added to the second clusters, so that no repair simply replaces it.
    """
    # If a divergent member has served as the current data, all copies must be compared again.
    if any(copy.relation is Relation.CURRENT and copy.name in facts.divergent for copy in facts.copies):
        facts = with_copies(sources, facts, uses_ssh=True)
    search = CopySearch(sources, facts)
    second_cluster_names = {second_cluster.name for second_cluster in facts.second_clusters}
    for member in (member for member in facts.divergent_members if member.name not in second_cluster_names):
        # Read the current data again for each member: a `Current` caches its keys, and the cluster is still writing.
        if (current := Current.find(search)) is None:
            break
        second_cluster = as_second_cluster(member)
        facts = with_compared_member(
            facts, second_cluster, Comparer(search, current).compare_second_cluster(second_cluster)
        )
        # A quick check lists only the failed members, but the operator must be offered both sides.
        lists_current_data = any(copy.relation is Relation.CURRENT for copy in facts.copies)
        if facts.second_clusters and not lists_current_data:
            facts = replace(facts, copies=(current.copy, *facts.copies))
    return facts


def with_compared_member(facts: Facts, second_cluster: SecondCluster, copy: DataCopy) -> Facts:
    """Record that a divergent member has keys of its own, or that this is unknown."""
    if copy.unknown is not None:  # the plan that replaces it tries the comparison again
        unread = Unread(source="copies", about=copy.name, reason=copy.unknown.reason, is_fault=False)
        return replace(facts, unread=(*facts.unread, unread))
    if not copy.own_keys:
        return facts
    others = (other for other in facts.copies if other.name != copy.name)
    return replace(facts, second_clusters=(*facts.second_clusters, second_cluster), copies=(*others, copy))
