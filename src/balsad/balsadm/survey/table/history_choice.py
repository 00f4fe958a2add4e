"""The rule for a cluster that serves, or would after a start, while another copy has writes that it lacks.

Only the operator knows which history the applications need, so the rule has an action only after `--from`.
"Ours" is the cluster's current data, and "theirs" is the best other copy. The first row that applies is advised:

    theirs could not be compared             a command that reads it
    this survey compares no keys             `balsadm recover`
    theirs is a file that can be merged      `restore COPY --merge`, unless a second cluster serves
    the same, but it has Kubernetes' data    `recover --from` with ours, and commands for single objects
    theirs is one member, with fewer keys    `recover member`, unless it serves a second cluster
    otherwise                                `recover --from`, with the side that keeps more keys

If the members are only stopped, and no file is better than their data, the rule waits until they have been started.

In the resulting `Situation`, `command` is that advice, `otherwise` the alternative, and `variant` selects the text.
A second cluster is a running server with a history of its own, such as a member restarted with --force-new-cluster.
`history_sides.py` determines the two sides, and `history_repair.py` the action.

A copy `is_server` if it is the data of a member or of an unlisted server; any other copy is called a file here.
`facts.second_clusters` also lists members that follow our leader but have extra writes. Those have `is_member` set.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.typed_logins import ssh_command
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.table import blockers, members
from balsad.balsadm.survey.table.actions import (
    Rebuild,
    RecoverMember,
    RecoveryAction,
)
from balsad.balsadm.survey.table.case import (
    Case,
    names_of,
)
from balsad.balsadm.survey.table.copy_order import ranked
from balsad.balsadm.survey.table.history_repair import keep_chosen_history
from balsad.balsadm.survey.table.history_sides import competing_copies, members_on_our_side, our_copy
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    recover_with,
)


def other_histories(case: Case) -> Iterator[Situation]:
    """Offer the choice between the cluster's data and the copies that compete with it."""
    others = competing_copies(case)
    our_members = members_on_our_side(case, others)
    if not others or not our_members:
        return

    action = None
    if case.answers.source:
        action = keep_chosen_history(case, others)
        yield from _prerequisites(case, action)

    situation = _advise(case, our_copy(case.facts, our_members), others)
    if situation is not None:
        # These two fields mark advice that writes keys to the running cluster. A full database must be freed first.
        if action is None and (situation.way_back or situation.objects):
            yield from members.nospace_alarm(case)
        yield replace(situation, action=action).with_facts(ours=", ".join(names_of(our_members)))


def went_back(case: Case) -> Iterator[Situation]:
    """Ask for a file, or for the decision to keep a cluster that is behind its record while no copy has the rest."""
    serving = [member for member in case.facts.voters if member.health.is_serving]
    # `setback` is set if the cluster serves an earlier state than balsadm has recorded.
    if case.facts.setback is None or not serving or competing_copies(case):
        return
    keep = recover_with("--from", serving[0].name)
    situation = Situation(SituationId.WENT_BACK, command=recover_with("--from", "FILE"), otherwise=keep)
    if case.answers.source:
        situation = replace(situation, action=keep_chosen_history(case, ()), question=Question.HISTORY)
    yield situation


def _advise(case: Case, ours: DataCopy, others: Sequence[DataCopy]) -> Situation | None:
    """Apply the table at the top. Returns None if the members should be started first."""
    facts, theirs = case.facts, others[0]
    # Beside a second cluster, a merge could reach either, and the later choice between them could discard it.
    should_merge = _can_merge(theirs) and not _has_second_cluster(facts)
    is_ours_first = should_merge or _is_ours_better(facts, ours, theirs)  # a merge keeps our data
    if is_ours_first and _can_wait_for_start(case, others):
        return None

    choice = _plain_choice(ours, others, is_ours_first=is_ours_first)
    keep_ours = recover_with("--from", ours.name)

    if theirs.unknown is not None:  # the comparison was tried, and has failed
        read_theirs = _command_to_read(facts, theirs, needs_login=theirs.unknown.needs_login)
        choice = replace(choice, id=SituationId.UNCOMPARED, command=read_theirs, otherwise=keep_ours)
        return choice.with_facts(reason=theirs.unknown.reason)

    if theirs.comparison is None and not facts.are_copies_read:  # this survey compares no keys
        return replace(choice, command=RECOVER, otherwise="").with_facts(variant="unread")

    if should_merge and facts.has_quorum:
        from balsad.balsadm.history.kubernetes.lost_objects import find_lost_objects

        go_back = recover_with("--from", theirs.name, "--dry-run")
        if theirs.comparison and (objects := find_lost_objects(theirs.comparison)):
            choice = replace(choice, id=SituationId.WRITES_ELSEWHERE, command=keep_ours, otherwise=go_back)
            return replace(choice, objects=objects).with_facts(variant="objects")
        merge = balsadm("restore", theirs.name, "--merge")
        choice = replace(choice, id=SituationId.WRITES_ELSEWHERE, command=merge, otherwise=keep_ours, way_back=go_back)
        return choice.with_facts(variant="merge")

    if is_ours_first and _is_one_replaceable_member(facts, others):
        return replace(choice, command=RecoverMember(theirs.name, theirs.peer_url).line)
    # Only files compete, and one of them is better than the cluster's data: the advice is to go back to it.
    if choice.id is SituationId.WRITES_ELSEWHERE and not is_ours_first:
        return choice.with_facts(variant="back")
    return choice


def _can_wait_for_start(case: Case, others: Sequence[DataCopy]) -> bool:
    """Whether the cluster is down, and only files compete. A start discards no file, and a merge needs a quorum."""
    if case.facts.has_quorum or case.answers.source:
        return False
    return not any(copy.is_server for copy in others)


def _command_to_read(facts: Facts, copy: DataCopy, *, needs_login: bool) -> NextCommand:
    """Return the command that tries a failed comparison again."""
    if needs_login:
        return recover_with("--user", "root")
    if facts.has_quorum:
        return balsadm("diff", "--from", copy.name)
    return recover_with("--from", copy.name, "--dry-run")  # `diff` needs a serving cluster


def _has_second_cluster(facts: Facts) -> bool:
    """Whether a running server follows another leader than ours, or is its own."""
    return any(not second_cluster.is_member for second_cluster in facts.second_clusters)


def _is_one_replaceable_member(facts: Facts, others: Sequence[DataCopy]) -> bool:
    """Whether the only competing copy is a member, whose data the serving cluster can replace."""
    if _has_second_cluster(facts):
        return False  # either of two clusters can be "ours", by the endpoints; only `--from` means the same on both
    return facts.has_quorum and len(others) == 1 and others[0].kind is CopyKind.MEMBER


def _plain_choice(ours: DataCopy, others: Sequence[DataCopy], *, is_ours_first: bool) -> Situation:
    """Build the situation that offers `recover --from` for each side."""
    theirs = others[0]
    first, second = (ours, theirs) if is_ours_first else (theirs, ours)
    servers = tuple(copy.name for copy in others if copy.is_server)
    otherwise = recover_with("--from", second.name)
    if servers or is_ours_first:  # the second choice replaces a server's data
        otherwise = otherwise.with_arguments("--dry-run")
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
    """Whether the copy is a file, and a merge keeps keys that either side alone would lose.

    That needs a file that no other user could have written, a common history, and writes on both sides since.
    """
    if copy.is_server or not copy.is_trusted or copy.relation is not Relation.DIVERGED:
        return False
    if copy.comparison is None or copy.comparison.common is None:
        return False
    theirs = copy.comparison.theirs
    return len(theirs.own) > len(theirs.leased)  # a merge skips keys with a lease


def _is_ours_better(facts: Facts, ours: DataCopy, theirs: DataCopy) -> bool:
    """Whether to advise keeping the current data."""
    if theirs.comparison is None:
        return True  # nothing replaces the current data without a comparison
    # The file lacks keys that were deleted in its history, and that the serving cluster still has.
    if facts.has_quorum and not theirs.is_server and theirs.comparison.theirs.deleted:
        return True  # the cluster may have been restored to undo these deletions

    # An unrelated cluster may have taken over a member's address. However many keys it has, they are not ours.
    is_unrelated = not theirs.comparison.is_related and theirs.relation is Relation.DIVERGED
    if is_unrelated and _is_second_cluster_at_our_address(facts, theirs) and _is_intended_cluster(facts, ours):
        return True
    return ranked([ours, theirs])[0] is ours


def _is_second_cluster_at_our_address(facts: Facts, copy: DataCopy) -> bool:
    """Whether the copy is a second cluster that responds at the address of one of our members."""
    is_second_cluster = any(
        second_cluster.name == copy.name and not second_cluster.is_member for second_cluster in facts.second_clusters
    )
    return is_second_cluster and copy.name in names_of(facts.members)  # it is named after the member there


def _is_intended_cluster(facts: Facts, ours: DataCopy) -> bool:
    """Whether our side is evidently the cluster that the operator means: it serves, or has the cluster file's ID."""
    return facts.has_quorum or (bool(facts.recorded_id) and facts.recorded_id == ours.cluster_id)


def _prerequisites(case: Case, action: RecoveryAction) -> Iterator[Situation]:
    """Yield what must be fixed first, or the action would be refused, or its members would not come back."""
    yield from blockers.invalid_certificates(case)
    yield from blockers.host_obstacles(case, only="ownership")  # new data gets the owner of the old
    if not isinstance(action, Rebuild):  # a rebuild removes that setting itself
        yield from members.forcing_new_cluster(case)
    elif action.members:  # the rebuild is limited to these servers
        yield from _unexamined_second_clusters(case, action)


def _unexamined_second_clusters(case: Case, rebuild: Rebuild) -> Iterator[Situation]:
    """Ask for access to a second cluster whose settings were not read. The rebuild would leave it serving."""
    included = {entry.partition("=")[0] for entry in rebuild.members}  # each is NAME=URL
    for second_cluster in case.facts.second_clusters:
        # `is_apart`: only the hosts' settings connect it with this cluster. A clone has a member's peer URL and IDs.
        is_at_other_address = second_cluster.is_apart and not second_cluster.is_clone
        if is_at_other_address and second_cluster.name not in included | case.answers.gone:
            yield Situation(
                SituationId.NO_ACCESS, (second_cluster.name,), ssh_command(hostname_of(second_cluster.endpoint), "true")
            )
