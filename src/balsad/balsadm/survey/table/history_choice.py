"""The rule for a cluster that serves, or would after a start, while another copy has writes that it lacks.

Only the operator knows which history the applications need, so the rule has an action only after `--from`.
"Ours" is the cluster's current data, and "theirs" is the best other copy. The first row that applies is advised:

    theirs could not be compared             a command that reads it
    this survey compares no keys             `balsadm recover`
    theirs is a file that can be merged      `restore COPY --merge`
    theirs is one member, with fewer keys    `recover member`, unless it serves a second cluster
    otherwise                                `recover --from`, with the side that keeps more keys

If the members are only stopped, and no file is better than their data, the rule waits until they have been started.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts
from balsad.balsadm.survey.readings.host import Rival
from balsad.balsadm.survey.table import blockers, members
from balsad.balsadm.survey.table.actions import (
    KeepCurrent,
    Rebuild,
    RecoverMember,
    RecoveryAction,
    Reset,
)
from balsad.balsadm.survey.table.case import (
    INTACT,
    Case,
    names_of,
)
from balsad.balsadm.survey.table.copy_order import ranked
from balsad.balsadm.survey.table.rebuilds import member_copy, rebuild_from, reunited_members
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    recover_with,
)


def other_histories(case: Case) -> Iterator[Situation]:
    """Offer the choice between the cluster's data and the copies that compete with it."""
    others = _competing_copies(case)
    our_members = _our_members(case, others)
    if not others or not our_members:
        return

    action = None
    if case.answers.source:
        action = _keep_chosen_history(case, others)
        yield from _prerequisites(case, action)

    situation = _advise(case, _our_copy(case.facts, our_members), others)
    if situation is not None:
        yield replace(situation, action=action).with_facts(ours=", ".join(names_of(our_members)))


# ---- the two sides


def _competing_copies(case: Case) -> list[DataCopy]:
    """List the copies that the operator could prefer to the current data, the best first."""
    facts = case.facts
    copies: dict[str, DataCopy] = {}
    for copy in facts.copies:
        # If a new cluster is needed, `sources.py` chooses among files and damaged members.
        is_intact_server = copy.is_server and not copy.is_damaged
        if copy.is_missed and (case.can_serve or is_intact_server):
            copies[copy.name] = copy
    for rival in facts.rivals:
        copies[rival.name] = _rival_copy(facts, rival)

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


def _rival_copy(facts: Facts, rival: Rival) -> DataCopy:
    """Describe a rival as a copy, with the result of its comparison if the survey has made one."""
    copy = facts.copy_named(rival.name)
    if copy is None:
        kind = CopyKind.MEMBER if rival.name in names_of(facts.members) else CopyKind.UNLISTED
        copy = DataCopy(kind=kind, name=rival.name, relation=Relation.UNKNOWN)
    for server in facts.unlisted_servers:
        if server.name == rival.name:
            copy = replace(copy, peer_url=server.peer_urls[0])
    if rival.listed_peer_url is not None:
        copy = replace(copy, kind=CopyKind.MEMBER, peer_url=rival.listed_peer_url)
    if rival.is_twin and copy.relation in (Relation.PREDECESSOR, Relation.SUCCESSOR):
        # Twins were started side by side, so their keys decide, and not which of them was the first.
        copy = replace(copy, relation=Relation.DIVERGED)
    return replace(copy, revision=rival.revision, is_running=True)


def _our_members(case: Case, others: Sequence[DataCopy]) -> list[MemberFacts]:
    """List the members that have the cluster's current data."""
    facts = case.facts
    candidates = case.having(*INTACT)
    if facts.has_quorum:
        candidates = [member for member in candidates if member.responds]

    # Rival members can outvote the others' hash, but fewer than a quorum cannot replace them.
    rival_members = [rival for rival in facts.rivals if rival.is_member]
    if rival_members and len(rival_members) < case.quorum:
        candidates += facts.divergent_members

    competing = {copy.name for copy in others}
    return [member for member in candidates if member.name not in competing]


def _our_copy(facts: Facts, our_members: Sequence[MemberFacts]) -> DataCopy:
    """Choose the member that stands for the current data: if possible, the one with which the copies were compared."""
    cloned_ids = {member.host.data_of for member in facts.members}  # what they report may come from their clones
    reliable = [member for member in our_members if member.id not in cloned_ids]
    copies = ranked(member_copy(facts, member) for member in reliable or our_members)
    for copy in copies:
        if copy.relation is Relation.CURRENT:
            return copy
    return copies[0]


# ---- the advice


def _advise(case: Case, ours: DataCopy, others: Sequence[DataCopy]) -> Situation | None:
    """Apply the table at the top. Returns None if the members should be started first."""
    facts, theirs = case.facts, others[0]
    is_ours_first = _can_merge(theirs) or _is_ours_better(facts, ours, theirs)
    are_all_files = not any(copy.is_server for copy in others)
    if is_ours_first and are_all_files and not facts.has_quorum and not case.answers.source:
        return None  # a start discards no file, and a merge needs a serving cluster

    choice = _plain_choice(ours, others, is_ours_first=is_ours_first)
    keep = recover_with("--from", ours.name)
    go_back = recover_with("--from", theirs.name, "--dry-run")

    if theirs.unknown is not None:
        if theirs.unknown.needs_login:
            read = recover_with("--user", "root")
        elif facts.has_quorum:
            read = command_line("balsadm", "diff", "--from", theirs.name)
        else:
            read = go_back
        choice = replace(choice, id=SituationId.UNCOMPARED, command=read, otherwise=keep)
        return choice.with_facts(reason=theirs.unknown.reason)

    if theirs.comparison is None and not facts.are_copies_read:
        return replace(choice, command=RECOVER, otherwise="").with_facts(variant="unread")

    if _can_merge(theirs) and facts.has_quorum:
        merge = command_line("balsadm", "restore", theirs.name, "--merge")
        choice = replace(choice, id=SituationId.WRITES_ELSEWHERE, command=merge, otherwise=keep, way_back=go_back)
        return choice.with_facts(variant="merge")

    is_one_member = len(others) == 1 and theirs.kind is CopyKind.MEMBER
    # Either of two clusters can be "ours", depending on the endpoints. `--from` means the same on both sides.
    are_two_clusters = any(not rival.is_member for rival in facts.rivals)
    if is_one_member and is_ours_first and facts.has_quorum and not are_two_clusters:
        return replace(choice, command=RecoverMember(theirs.name, theirs.peer_url).line)
    return choice


def _plain_choice(ours: DataCopy, others: Sequence[DataCopy], *, is_ours_first: bool) -> Situation:
    """Build the situation that offers `recover --from` for each side."""
    theirs = others[0]
    first, second = (ours, theirs) if is_ours_first else (theirs, ours)
    servers = tuple(copy.name for copy in others if copy.is_server)
    otherwise = recover_with("--from", second.name)
    if servers or is_ours_first:  # the second choice replaces a server's data
        otherwise += " --dry-run"
    return Situation(
        SituationId.TWO_HISTORIES if servers else SituationId.WRITES_ELSEWHERE,
        members=servers if theirs.is_server else (theirs.name, *servers),
        command=recover_with("--from", first.name),
        otherwise=otherwise,
        question=Question.HISTORY,
        copies=(first, second, *others[1:]),
        facts={
            "revision": ours.revision,
            "other_revision": theirs.revision,
            "first": first.name,
            "second": second.name,
        },
    )


def _can_merge(copy: DataCopy) -> bool:
    """Whether the copy is a file, and a merge keeps keys that either side alone would lose."""
    if copy.is_server or not copy.is_trusted or copy.relation is not Relation.DIVERGED:
        return False
    if copy.comparison is None or copy.comparison.common is None:
        return False
    theirs = copy.comparison.theirs
    return len(theirs.own) > len(theirs.leased)  # a merge skips keys with a lease


def _is_ours_better(facts: Facts, ours: DataCopy, theirs: DataCopy) -> bool:
    if theirs.comparison is None:
        return True  # nothing replaces the current data without a comparison

    # An unrelated cluster may have taken over a member's address. However many keys it has, they are not ours.
    is_unrelated = not theirs.comparison.is_related and theirs.relation is Relation.DIVERGED
    is_second_cluster = any(rival.name == theirs.name and not rival.is_member for rival in facts.rivals)
    is_at_our_address = is_second_cluster and theirs.name in names_of(facts.members)
    is_recorded = bool(facts.recorded_id) and facts.recorded_id == ours.cluster_id
    if is_unrelated and is_at_our_address and (facts.has_quorum or is_recorded):
        return True
    return ranked([ours, theirs])[0] is ours


# ---- the action, once the operator has chosen


def _keep_chosen_history(case: Case, others: Sequence[DataCopy]) -> RecoveryAction:
    """Return the smallest repair that continues with the data that `--from` names."""
    facts, source = case.facts, case.answers.source
    servers = [copy for copy in others if copy.is_server]
    keeps_ours = source in names_of(facts.members) and all(copy.name != source for copy in others)
    if keeps_ours and not servers:
        return KeepCurrent()
    if keeps_ours and source not in facts.divergent and _can_rejoin_one_by_one(facts):
        return RecoverMember(servers[0].name, servers[0].peer_url)

    gone = tuple(name for name in names_of(facts.members) if name in case.answers.gone)
    return replace(rebuild_from(case, source, Reset), gone=gone, members=reunited_members(facts, servers))


def _can_rejoin_one_by_one(facts: Facts) -> bool:
    """Whether the other servers can become members while the cluster keeps serving."""
    if not facts.has_quorum or facts.mislisted_members:
        return False
    serving = [member for member in facts.voters if member.health.is_serving]
    has_failed_voter = len(serving) < len(facts.voters)
    if has_failed_voter and len(serving) <= quorum_of(len(facts.voters)):
        if any(rival.is_member for rival in facts.rivals):
            return False  # the quorum depends on a member that would be replaced
    unlisted = [rival for rival in facts.rivals if _rival_copy(facts, rival).kind is not CopyKind.MEMBER]
    if len(unlisted) == 1 and unlisted[0].is_empty:
        return bool(_rival_copy(facts, unlisted[0]).peer_url)
    return not unlisted  # all members of a second cluster must stop together


def _prerequisites(case: Case, action: RecoveryAction) -> Iterator[Situation]:
    """Yield what must be fixed first, or the action would be refused, or its members would not come back."""
    yield from blockers.certificates(case)
    yield from blockers.blocked(case, only="ownership")  # new data gets the owner of the old
    if not isinstance(action, Rebuild):  # a rebuild removes that setting itself
        yield from members.forced(case)
