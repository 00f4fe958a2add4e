"""Rules for readings that have failed. Each asks for what is missing, so that no repair is chosen without it.

`situations.py` calls each rule with the result of a survey (`Case`), and the rule yields its advice (`Situation`):

    not_found, refused_access   the members are unknown
    unread_hashes               members differ, and a hash that would show which one is wrong is missing
    unexamined_majority         there is no quorum, and the hosts of failed members were not examined
    unexamined_minority         the same with a quorum

A *reading* is something that the survey tries to find out, such as a member's hash of its keys, or its host's state.

    Situation(id, member names, command, otherwise, facts=...)

`id` selects the message, and `facts` fill it; the fact `variant` selects another wording. `command` is the advice that
gets the reading, and `otherwise` is the advice for an operator who cannot get it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.balsadm.survey.table.actions import (
    Operate,
)
from balsad.balsadm.survey.table.blockers import data_repair_command
from balsad.balsadm.survey.table.case import (
    NOT_EXAMINED,
    RUNNING,
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Situation,
    SituationId,
    recover_with,
)


def not_found(case: Case) -> Iterator[Situation]:
    """Say that no member is known, unless refused access explains that.

    If the unit of this machine's member cannot start, and so reveals no cluster, that reason is reported instead.
    """
    if reason := case.facts.local_obstacle:
        yield Situation(SituationId.NOT_STARTABLE, facts={"reason": reason})
    elif case.facts.refused_access is None:
        yield Situation(SituationId.NOT_FOUND)


def refused_access(case: Case) -> Iterator[Situation]:
    """Ask for ssh or sudo, without which the members or their certificates are unknown."""
    refusal = case.facts.refused_access
    if refusal is not None:
        situation_id = SituationId.CHANGED_KEY if refusal.has_changed_key else SituationId.NO_ACCESS
        yield Situation(situation_id, tuple(case.facts.endpoints), refusal.test)


def unread_hashes(case: Case) -> Iterator[Situation]:
    """Ask for the missing hashes if members differ, and only the hashes can show which of them is wrong."""
    facts = case.facts
    needs_hashes = bool(facts.unknown_hashes) and _is_difference_undecided(facts)
    if not needs_hashes:
        return
    # `unknown_hashes` says for each member why its hash is missing. The first reason stands for all.
    unknown = next(iter(facts.unknown_hashes.values()))
    situation = Situation(
        SituationId.UNCOMPARED, tuple(facts.unknown_hashes), facts={"variant": "hashes", "reason": unknown.reason}
    )
    if unknown.needs_login:
        yield replace(situation, command=recover_with("--user", "root"))
    elif case.answers.source or _is_minority_compared(case):
        # The operator has chosen the data with `--from`, or a comparison of the keys has replaced the hashes.
        # Do not insist on a hash then: it may never become readable, as after a compaction.
        return
    else:
        yield replace(situation, command=RECOVER, otherwise=recover_with("--from", "MEMBER", "--dry-run"))


def _is_difference_undecided(facts: Facts) -> bool:
    """Whether members are known to differ, and no majority is known to agree."""
    # A divergent member has another hash than the most common one. It is outvoted if a majority has that hash.
    if facts.divergent:
        return not all(divergence.is_outvoted for divergence in facts.divergent.values())
    # A "second cluster" with `is_member` is a member that is *ahead*: it follows our leader, but its db file has extra
    # writes. That shows a difference even without hashes.
    return any(second_cluster.is_member for second_cluster in facts.second_clusters)


def _is_minority_compared(case: Case) -> bool:
    """Whether fewer than a quorum of the members are ahead, and all their keys were compared with the others'."""
    copies = [
        case.facts.copy_named(second_cluster.name)
        for second_cluster in case.facts.second_clusters
        if second_cluster.is_member
    ]
    if not copies or len(copies) >= case.quorum:
        return False
    return all(copy is not None and copy.comparison is not None for copy in copies)


def unexamined_majority(case: Case) -> Iterator[Situation]:
    """Ask for access to the hosts that could restore the quorum.

    These are the hosts of members that do not respond, if no visit was made or none could examine the member. The rule
    applies if the members that are known to run are too few for a quorum.
    """
    members = case.having(*NOT_EXAMINED)
    if members and not case.have_quorum(*RUNNING):
        yield _not_examined(case, members)


def unexamined_minority(case: Case) -> Iterator[Situation]:
    """Ask for access to the host of each failed member."""
    for member in case.having(*NOT_EXAMINED):
        yield _not_examined(case, [member])


def ask_for_access_first(member: Server, removal: Operate) -> Situation:
    """Build the situation for a member that was added but has no name yet, and whose host refuses access.

    It may run there, or have data. So the advice is to test the access, and its `removal` is only the alternative.
    """
    facts = {"variant": "unstarted"}
    return Situation(SituationId.NO_ACCESS, (member.name,), member.host.command, removal.line, facts=facts)


def _not_examined(case: Case, members: Sequence[Server]) -> Situation:
    """Choose the advice by the reason why the first member's host was not examined.

        a pod, or a crash loop          read its log
        no visit was attempted          run `recover`, which visits the hosts
        a distribution runs it          start it with that distribution's command
        its installation is unclear     run the host's own remedy, or else start it
        there was no shell              test the access

    `data_repair` is the fallback in case the member's data is damaged: it replaces the member, or rebuilds the cluster.
    """
    first, names = members[0], names_of(members)
    host = first.host
    start_commands = "; ".join(dict.fromkeys(member.start for member in members if member.start))
    data_repair = data_repair_command(case, first)

    if first.crashes or host.is_pod:
        return Situation(SituationId.POD, names, first.crash_log or host.log_command, otherwise=data_repair)
    if host.access is HostAccess.NOT_VISITED:
        return Situation(SituationId.UNVISITED, names, RECOVER)
    if host.access is HostAccess.UNMANAGED:
        facts = {"installer": host.reason}  # for UNMANAGED, the name of the distribution, such as k3s
        return Situation(SituationId.UNMANAGED, names, start_commands, otherwise=data_repair, facts=facts)
    if host.access is HostAccess.UNCLEAR:  # the login works, but the member's installation was not confirmed
        remedies = [member.host.command for member in members if member.host.access is HostAccess.UNCLEAR]
        if command := "; ".join(dict.fromkeys(filter(None, remedies))) or start_commands:
            return Situation(SituationId.UNCLEAR, names, command, otherwise=data_repair)
        return Situation(SituationId.UNCLEAR_START, names, data_repair)
    return _without_access(case, members)


def _without_access(case: Case, members: Sequence[Server]) -> Situation:
    """Advise the command that tests the access.

    The alternative is `--gone`, which declares hosts lost for good. It is offered only if none is known to exist.
    """
    host = members[0].host
    situation_id = SituationId.CHANGED_KEY if host.access is HostAccess.CHANGED_KEY else SituationId.NO_ACCESS
    situation = Situation(situation_id, names_of(members), host.command)

    # Without a quorum, `--gone` leads to a rebuild, which must also give up the other missing hosts (`case.lost`).
    maybe_lost = members if case.facts.has_quorum else [*members, *case.lost]
    if any(member.host.is_refused for member in maybe_lost):
        return situation  # a host that refuses a login exists
    return replace(situation, otherwise=recover_with(*gone_flag(maybe_lost)))
