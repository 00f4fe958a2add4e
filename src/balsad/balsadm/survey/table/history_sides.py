"""Sorts servers and copies into the two sides between which `history_choice.py` lets the operator choose.

Example: n3 was restarted with --force-new-cluster and has accepted writes, while n1 and n2 still serve.

    our members        n1 and n2, which have the cluster's current data
    competing copies   n3, and each stopped server, file or backup that may have writes which n1 and n2 lack

A competing server that responds, like n3, is a `Rival`. Every survey finds rivals, but only a thorough one fills
`facts.copies` and compares keys. So a server may be in either list, or in both.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts
from balsad.balsadm.survey.readings.host import Rival
from balsad.balsadm.survey.table.case import INTACT, Case, names_of
from balsad.balsadm.survey.table.copy_order import ranked
from balsad.balsadm.survey.table.rebuilds import member_copy


def competing_copies(case: Case) -> list[DataCopy]:
    """List the copies that the operator could prefer to the current data, the best first."""
    facts = case.facts
    copies: dict[str, DataCopy] = {}
    for copy in facts.copies:
        # If a new cluster is needed, `best_source.py` chooses among files and damaged members.
        is_intact_server = copy.is_server and not copy.is_damaged
        if copy.is_missed and (case.can_serve or is_intact_server):
            copies[copy.name] = copy
    for rival in facts.rivals:
        copies[rival.name] = rival_as_copy(facts, rival)

    # With `--from MEMBER`, the operator decides between different hashes, instead of the majority.
    if not copies and case.answers.source in names_of(facts.members):
        for member in facts.divergent_members:
            copies[member.name] = member_copy(facts, member)
    return sorted(ranked(copies.values()), key=_urgency)


def _urgency(copy: DataCopy) -> int:
    """Sort an uncompared server first: it may have the most keys. Such a file is last: no choice discards it."""
    if copy.unknown is None:
        return 0
    return -1 if copy.is_server else 1


def rival_as_copy(facts: Facts, rival: Rival) -> DataCopy:
    """Describe a rival as a copy, with the result of its comparison if the survey has made one."""
    copy = facts.copy_named(rival.name)
    # A quick survey, like that of `status`, lists no copies.
    if copy is None:
        kind = CopyKind.MEMBER if rival.name in names_of(facts.members) else CopyKind.UNLISTED
        copy = DataCopy(kind=kind, name=rival.name, relation=Relation.UNKNOWN)
    # To join, a server whose name is not in the member list needs a peer URL: the one in its own settings or, if
    # `member add` has already made an entry for its address, that entry's.
    for server in facts.unlisted_servers:
        if server.name == rival.name:
            copy = replace(copy, peer_url=server.peer_urls[0])
    if rival.listed_peer_url is not None:
        copy = replace(copy, kind=CopyKind.MEMBER, peer_url=rival.listed_peer_url)
    if rival.is_twin and copy.relation in (Relation.PREDECESSOR, Relation.SUCCESSOR):
        # A package has started a cluster of one on each host. Neither has replaced the other, so their keys
        # decide, and not which of them was the first.
        copy = replace(copy, relation=Relation.DIVERGED)
    return replace(copy, revision=rival.revision, is_running=True)


def members_on_our_side(case: Case, others: Sequence[DataCopy]) -> list[MemberFacts]:
    """List the members that have the cluster's current data."""
    facts = case.facts
    candidates = case.having(*INTACT)
    if facts.has_quorum:
        candidates = [member for member in candidates if member.responds]

    # A member whose hash has lost the vote is not INTACT. But the winners may be members with extra writes in their
    # db files. Unless those are a quorum, the losers still have the cluster's data.
    rival_members = [rival for rival in facts.rivals if rival.is_member]
    if rival_members and len(rival_members) < case.quorum:
        candidates += facts.divergent_members

    competing = {copy.name for copy in others}
    return [member for member in candidates if member.name not in competing]


def our_copy(facts: Facts, our_members: Sequence[MemberFacts]) -> DataCopy:
    """Choose the member that stands for the current data: if possible, the one with which the copies were compared."""
    # If n2 runs on a copy of n1's directory, it responds with n1's ID. What n1 seems to report may then be n2's.
    copied_ids = {member.host.data_of for member in facts.members}
    reliable = [member for member in our_members if member.id not in copied_ids]
    copies = ranked(member_copy(facts, member) for member in reliable or our_members)
    for copy in copies:
        if copy.relation is Relation.CURRENT:
            return copy
    return copies[0]
