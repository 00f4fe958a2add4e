"""Sorts servers and copies into the two sides between which `history_choice.py` lets the operator choose.

Example: n3 was restarted with --force-new-cluster and has accepted writes, while n1 and n2 still serve.

    competing_copies      n3, and each stopped server, file or backup that may have writes which n1 and n2 lack
    members_on_our_side   n1 and n2, which have the cluster's current data
    our_copy              one of those two, to be named in `recover --from`

A second cluster is a competing server that responds, like n3. Every survey finds second clusters, but only `doctor`
and repairs fill `facts.copies` and compare keys. So a server may be in `facts.second_clusters`, in `facts.copies`, or
in both.
A divergent member is one whose hash of the keys differs from the most common one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.host import SecondCluster
from balsad.balsadm.survey.table.case import INTACT, Case, names_of
from balsad.balsadm.survey.table.copy_order import ranked
from balsad.balsadm.survey.table.rebuilds import member_copy


def competing_copies(case: Case) -> list[DataCopy]:
    """List the copies that the operator could prefer to the current data, the best first."""
    facts = case.facts
    copies = {copy.name: copy for copy in facts.copies if _competes(case, copy)}
    for second_cluster in facts.second_clusters:
        copies[second_cluster.name] = second_cluster_as_copy(facts, second_cluster)

    # With `--from MEMBER`, the operator decides between different hashes, instead of the majority.
    if not copies and case.answers.source in names_of(facts.members):
        for member in facts.divergent_members:
            copies[member.name] = member_copy(facts, member)
    return sorted(ranked(copies.values()), key=_failed_comparison_order)


def _competes(case: Case, copy: DataCopy) -> bool:
    if not copy.needs_decision and not _is_chosen_after_all(case, copy):
        return False  # the cluster has all its writes, or it is declined, outdated or another cluster's
    if case.can_serve:
        return True
    # A new cluster is needed. `best_source.py` then chooses among the files and the damaged members.
    return copy.is_server and not copy.is_damaged


def _is_chosen_after_all(case: Case, copy: DataCopy) -> bool:
    """Whether `--from` decides on a copy that needs no decision: a possible loss, or a merged or declined file.

    A rebuild does not mark its source, so repeating the command does not restore the file a second time.
    """
    if copy.is_named(case.answers.source):
        is_merged_or_declined_file = copy.is_marked and not copy.is_server
        return copy.kind is not CopyKind.MEMBER and (copy.is_possible_loss or is_merged_or_declined_file)
    return copy.is_possible_loss and not copy.is_server and case.answers.source in names_of(case.facts.members)


def _failed_comparison_order(copy: DataCopy) -> int:
    """The sort key that moves the copies whose comparison has failed to the front or to the end."""
    if copy.unknown is None:
        return 0
    if copy.is_server:
        return -1  # it may have the most keys
    return 1  # no choice discards a file


def second_cluster_as_copy(facts: Facts, second_cluster: SecondCluster) -> DataCopy:
    """Describe a second cluster as a copy, with the result of its comparison if the survey has made one."""
    copy = facts.copy_named(second_cluster.name) or _uncompared_copy(facts, second_cluster)
    return replace(
        _with_url_to_join(copy, facts, second_cluster),
        relation=_relation_for_ranking(copy, second_cluster),
        revision=second_cluster.revision,
        is_running=True,
    )


def _uncompared_copy(facts: Facts, second_cluster: SecondCluster) -> DataCopy:
    kind = CopyKind.MEMBER if second_cluster.name in names_of(facts.members) else CopyKind.UNLISTED
    return DataCopy(kind=kind, name=second_cluster.name, relation=Relation.UNKNOWN)


def _with_url_to_join(copy: DataCopy, facts: Facts, second_cluster: SecondCluster) -> DataCopy:
    """Add the peer URL that `recover member` needs for a server whose name is not in the member list."""
    if second_cluster.listed_peer_url is not None:  # `member add` has already made a nameless entry for its address
        return replace(copy, kind=CopyKind.MEMBER, peer_url=second_cluster.listed_peer_url)
    installed = [server for server in facts.unlisted_servers if server.name == second_cluster.name]
    if installed:  # take the URL in its own settings
        return replace(copy, peer_url=installed[-1].peer_urls[0])
    return copy


def _relation_for_ranking(copy: DataCopy, second_cluster: SecondCluster) -> Relation:
    """Let the keys decide between clones: the clusters of one member that a package has started on each host.

    The later one only looks like a cluster that has lost the earlier one's data, which would rank it lower.
    """
    if second_cluster.is_clone and copy.relation in (Relation.PREDECESSOR, Relation.SUCCESSOR):
        return Relation.DIVERGED
    return copy.relation


def members_on_our_side(case: Case, others: Sequence[DataCopy]) -> list[MemberFacts]:
    """List the members that have the cluster's current data. `others` is the result of `competing_copies`."""
    facts = case.facts
    candidates = case.having(*INTACT)  # never includes a divergent member
    if facts.has_quorum:  # the current data is what the cluster serves
        candidates = [member for member in candidates if member.responds]
    if _has_minority_with_extra_writes(case):
        candidates += facts.divergent_members

    competing = {copy.name for copy in others}
    return [member for member in candidates if member.name not in competing]


def _has_minority_with_extra_writes(case: Case) -> bool:
    """Whether some members, but no quorum, have extra writes. Their hash may make the others look divergent.

    Example: n3 is down, and the db file of the leader n1 has extra writes. In a tie, the leader's hash wins, so n2
    counts as divergent, although it has the cluster's data.
    """
    ahead = [second_cluster for second_cluster in case.facts.second_clusters if second_cluster.is_member]
    return 0 < len(ahead) < case.quorum


def our_copy(facts: Facts, our_members: Sequence[MemberFacts]) -> DataCopy:
    """Choose the member that stands for the current data: if possible, the one with which the copies were compared.

    `our_members` must not be empty.
    """
    # If n2 runs on a copy of n1's directory, it responds with n1's ID. What n1 seems to report may then be n2's.
    copied_ids = {member.host.data_of for member in facts.members}
    reliable = [member for member in our_members if member.id not in copied_ids]
    copies = ranked(member_copy(facts, member) for member in reliable or our_members)
    for copy in copies:
        if copy.relation is Relation.CURRENT:
            return copy
    return copies[0]
