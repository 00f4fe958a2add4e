"""Sorts servers and copies into the two sides between which `history_choice.py` lets the operator choose.

Example: n3 was restarted with --force-new-cluster and has accepted writes, while n1 and n2 still serve.

    competing_copies      n3, and each stopped server, file or backup that may have writes which n1 and n2 lack
    members_on_our_side   n1 and n2, which have the cluster's current data
    our_copy              one of those two, to be named in `recover --from`

A second cluster is a competing server that responds, like n3. Every survey finds second clusters, but only `doctor`
and repairs fill `facts.copies` and compare keys. So a server may be in `facts.second_clusters`, in `facts.copies`, or
in both.
A divergent member is one whose hash of the keys differs from the most common one.

A *copy* (`DataCopy`) is any set of the cluster's data: a file, a backup, or that of a *server*, which is a member or an
etcd that the member list lacks. `case.answers.source` is the value of `--from`, with which the operator picks a side.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.survey.readings.cluster import Facts, Server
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
    """Whether the operator must, or wants to, choose between this copy and the current data.

    A copy *needs a decision* if it may have writes that the cluster lacks, and the operator has not decided on it yet.
    """
    if not copy.needs_decision and not _is_chosen_after_all(case, copy):
        return False  # the cluster has all its writes, or it is declined, outdated or another cluster's
    if case.can_serve:  # the cluster has a quorum, or gets one by starting its members
        return True
    # A new cluster is needed. `best_source.py` then chooses among the files and the damaged members.
    return copy.is_server and not copy.is_damaged


def _is_chosen_after_all(case: Case, copy: DataCopy) -> bool:
    """Whether `--from` brings a copy into the choice although it needs no decision. There are two such kinds:

        a possible loss    It has keys that the cluster has either lost or deleted. Normally it only gets a note.
        a marked file      The operator has merged or declined it earlier, and that was recorded.

    A rebuild does not mark its source, so repeating the command does not restore the file a second time.
    """
    # `--from` names this copy: the operator wants its data. That does not apply to a listed member.
    if copy.is_named(case.answers.source):
        is_merged_or_declined_file = copy.is_marked and not copy.is_server
        return copy.kind is not CopyKind.MEMBER and (copy.is_possible_loss or is_merged_or_declined_file)
    # `--from` names a member: the operator prefers its data to each file with a possible loss.
    return copy.is_possible_loss and not copy.is_server and case.answers.source in names_of(case.facts.members)


def _failed_comparison_order(copy: DataCopy) -> int:
    """The sort key that moves the copies whose comparison has failed to the front or to the end."""
    if copy.unknown is None:  # nothing has failed, so it keeps its rank
        return 0
    if copy.is_server:
        return -1  # first, because this server may have the most keys
    return 1  # last, because a file is kept whichever side is chosen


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
    """Describe a second cluster that is not in `facts.copies`, so that its relation to the current data is unknown."""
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
    """Return the relation to the current data by which the copy is ranked: its own, except for a clone.

    Clones arise if a package starts etcd alone on each host with the default peer URL, which gives all the same IDs.
    The later clone then looks like the successor of the earlier one: a cluster that has lost its data, and ranks lower.
    They are really independent, so they count as DIVERGED, and their keys decide the rank.
    """
    if second_cluster.is_clone and copy.relation in (Relation.PREDECESSOR, Relation.SUCCESSOR):
        return Relation.DIVERGED
    return copy.relation


def members_on_our_side(case: Case, others: Sequence[DataCopy]) -> list[Server]:
    """List the members that have the cluster's current data. `others` is the result of `competing_copies`."""
    facts = case.facts
    candidates = case.having(*INTACT)  # the members that run or can start with usable data; never a divergent one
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
    # `is_member` selects the servers that follow our leader, but have extra writes in their db files.
    ahead = [second_cluster for second_cluster in case.facts.second_clusters if second_cluster.is_member]
    return 0 < len(ahead) < case.quorum


def our_copy(facts: Facts, our_members: Sequence[Server]) -> DataCopy:
    """Choose the member that stands for the current data: if possible, the one with which the copies were compared.

    `our_members` must not be empty.
    """
    # If n2 runs on a copy of n1's directory, it responds with n1's ID. What n1 seems to report may then be n2's.
    copied_ids = {member.host.data_of for member in facts.members}
    reliable = [member for member in our_members if member.id not in copied_ids]
    copies = ranked(member_copy(facts, member) for member in reliable or our_members)
    for copy in copies:
        if copy.relation is Relation.CURRENT:  # the member with which the copies were compared
            return copy
    return copies[0]
