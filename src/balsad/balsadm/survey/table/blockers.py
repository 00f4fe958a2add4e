"""Rules for what keeps members from serving although their data may be intact."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.readings.cluster import MemberFacts
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.balsadm.survey.table.actions import (
    Abandon,
    MoveToAddress,
    Operate,
    RecoverMember,
    RecoverQuorum,
    RenewCertificates,
    Resume,
    SalvageData,
    StartMembers,
)
from balsad.balsadm.survey.table.case import (
    ADDRESS,
    INTACT,
    NOT_EXAMINED,
    RUNNING,
    STARTABLE,
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.member_condition import Condition, has_new_address
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    recover_with,
    repaired_by,
)


def refused_access(case: Case) -> Iterator[Situation]:
    facts = case.facts
    if (refusal := facts.refused_access) is not None:
        situation_id = SituationId.CHANGED_KEY if refusal.has_changed_key else SituationId.NO_ACCESS
        yield Situation(situation_id, tuple(facts.endpoints), refusal.test)


def stopped_bystanders(case: Case) -> Iterator[Situation]:
    """An interrupted operation needs a quorum, and does not start members that it has not changed."""
    repair = case.facts.repair
    if repair is not None and not repair.is_running and not case.facts.has_quorum and not case.answers.gone:
        changed = repair.changed_members
        yield from (item for item in _start(case) if changed is not None and changed.isdisjoint(item.members))


def expired_certificates(case: Case) -> Iterator[Situation]:
    """An interrupted operation cannot finish while its members reject each other."""
    facts = case.facts
    if facts.repair is not None and facts.repair.admits_renewal and not facts.has_expired_ca:
        if any(item.expires_at <= facts.now for item in facts.certificates):
            yield from certificates(case)


def open_operation(case: Case) -> Iterator[Situation]:
    assert case.facts.repair is not None
    if case.facts.repair.is_running:
        yield Situation(SituationId.OPERATION_RUNNING, command="balsadm status --watch")
    elif case.answers.gone:  # it cannot finish without those hosts
        yield repaired_by(Abandon(), SituationId.INTERRUPTED)
    elif case.facts.refused_access is not None:
        yield from refused_access(case)
    elif refused := _needed_but_refused(case, case.facts.repair.changed_members):
        yield Situation(SituationId.NO_ACCESS, names_of(refused), refused[0].host.command)
    elif lost := [member for member in case.lost if member.host.host]:
        situation = repaired_by(Resume(), SituationId.INTERRUPTED_ABSENT, *names_of(lost))
        yield replace(situation, otherwise=recover_with(*gone_flag(lost)))
    else:
        yield replace(repaired_by(Resume(), SituationId.INTERRUPTED), otherwise=Abandon().line)


def _needed_but_refused(case: Case, changed: frozenset[str] | None) -> list[MemberFacts]:
    """An operation may not need the hosts of members that it leaves alone."""
    refused = [member for member in case.facts.members if member.host.is_refused]
    return [member for member in refused if changed is None or member.name in changed]


def not_found(case: Case) -> Iterator[Situation]:
    if reason := case.facts.local_obstacle:
        yield Situation(SituationId.NOT_STARTABLE, facts={"reason": reason})
    elif case.facts.refused_access is None:
        yield Situation(SituationId.NOT_FOUND)


def scaled_down(case: Case) -> Iterator[Situation]:
    for finding in case.facts.replica_findings:
        if finding.id == "scaled-down" and not case.answers.gone:
            yield Situation(SituationId.SCALED_DOWN, tuple(str(finding.facts["members"]).split(", ")), finding.remedy)


def skipping_members(case: Case) -> Iterator[Situation]:
    """No operation can take its lock through them. Once stopped, they are members with a damaged log."""
    if members := [member for member in case.facts.members if member.host.skips_entries]:
        command = _on_each_host(member.host.stop_command for member in members)
        yield Situation(SituationId.SKIPS_WRITES, names_of(members), command, RECOVER)


def _on_each_host(commands: Iterable[str]) -> str:
    """One line that begins with the command for this machine."""
    distinct = dict.fromkeys(filter(None, commands))
    return "; ".join(sorted(distinct, key=lambda line: line.startswith(("ssh ", "sudo ssh "))))


def clones(case: Case) -> Iterator[Situation]:
    """A member that ran on another's data has published its own name and URL for that one, until that restarts."""
    by_id = {member.id: member for member in case.facts.members}
    for member in case.facts.members:
        original = by_id.get(member.host.data_of, member)
        # Both go by their IDs if they share the name. A clone that had never joined is listed without one.
        has_clones_name = original.name == member.host.installed_name != original.host.installed_name
        is_renamed = original.name == original.id or (has_clones_name and original.host.is_running)
        restart = original.start if is_renamed else ""
        if original is not member and member.host.stop_command and (restart or member.host.is_running):
            first = member.host.stop_command
            if not (member.host.is_running or original.host.is_running) and (leader := case.facts.leader) is not None:
                first = leader.start  # it remembers the clone's longer log, and the original exits on that
            command = " && ".join(filter(None, (first, restart)))
            yield Situation(SituationId.CLONE, (member.name,), command, RECOVER, facts={"original": original.id})


def changed_addresses(case: Case) -> Iterator[Situation]:
    moved, given = case.having(Condition.MOVED), case.answers.addresses
    if case.facts.has_quorum:
        for member in moved:
            is_known = has_new_address(member, case.answers)
            action = MoveToAddress(member.name, given[member.name]) if is_known else None
            yield _ask_addresses(case, [member], action)
    elif moved and not case.have_quorum(*INTACT):
        unknown = [member for member in case.having(Condition.ABSENT) if member.name not in case.answers.gone]
        is_known = not unknown and all(has_new_address(member, case.answers) for member in moved)
        yield _ask_addresses(case, [*moved, *unknown], _new_members(case) if is_known else None)


def _ask_addresses(case: Case, members: Sequence[MemberFacts], action: Operate | None) -> Situation:
    def proposed(member: MemberFacts) -> str:
        only = member.host.addresses[0] if len(member.host.addresses) == 1 else ADDRESS
        return f"{member.name}={case.answers.addresses.get(member.name, only)}"

    command = recover_with("--address", ",".join(map(proposed, members)))
    names = names_of(members)
    return Situation(
        id=SituationId.ADDRESS_CHANGED, members=names, command=command, action=action, question=Question.ADDRESS
    )


def _new_members(case: Case) -> RecoverQuorum:
    """A new cluster of the same members and data, at the addresses that the operator has given."""
    entries = []
    for member in case.facts.members:
        for url in member.peer_urls[:1] if not member.is_zombie else ():
            parts, host = urlsplit(url), SshAddress.parse(case.answers.addresses.get(member.name, "")).host
            if host and member.name not in case.answers.gone:
                url = f"{parts.scheme}://{f'[{host}]' if ':' in host else host}:{parts.port}"
            entries.append(f"{member.name}={url}")
    return RecoverQuorum(members=tuple(entries), gone=names_of(case.having(Condition.ABSENT)))


def certificates(case: Case) -> Iterator[Situation]:
    facts, failing = case.facts, case.having(Condition.WAITING, Condition.REJECTING)
    failing = [member for member in failing if member.health is not Health.ACCESS_DENIED]
    is_invalid = any(item.expires_at <= facts.now or not item.is_for_host for item in facts.certificates)
    # A log may be out of date. Without a running majority, the members fail whatever their certificates are.
    is_logged = case.have_quorum(*RUNNING) and any(member.host.has_bad_certificate for member in failing)
    if not (is_invalid or facts.has_expired_ca or is_logged):
        failing = []
    # Neither a start nor a repair of its data would bring such a member back.
    expired = {item.about for item in facts.certificates if item.expires_at <= facts.now}
    failing += [member for member in case.having(Condition.STOPPED, Condition.WITHOUT_DATA) if member.name in expired]
    if failing:
        yield repaired_by(RenewCertificates(facts.has_expired_ca), SituationId.CERTIFICATES, *names_of(failing))


def stopped(case: Case) -> Iterator[Situation]:
    if case.can_serve:
        yield from _start(case)


def _start(case: Case) -> Iterator[Situation]:
    if members := _first_to_start(case):
        failed = [member for member in members if member.host.has_failed]
        suspect = [member for member in failed if not member.host.has_failed_on_settings]
        otherwise = _data_repair(case, suspect[0]) if suspect else ""
        situation_id = SituationId.FAILED if failed else SituationId.STOPPED
        yield Situation(
            id=situation_id,
            members=names_of(members),
            command=RECOVER,
            otherwise=otherwise,
            action=StartMembers(names_of(members)),
        )


def after_failed_start(situation: Situation, *, has_quorum: bool) -> Situation:
    """A member can exit again without a log that says why. The others can then supply its data."""
    if situation.id is SituationId.STOPPED and has_quorum:
        return replace(situation, otherwise=RecoverMember(situation.members[0]).line)
    return situation


def _first_to_start(case: Case) -> list[MemberFacts]:
    """Members that were rolled back to an older copy must not elect a leader without the one that has more.

    So until there is a leader, fewer than a quorum of the members with shorter logs may run.
    """
    startable, running = case.having(*STARTABLE), case.having(*RUNNING)
    longest = max(map(_last_index, (*startable, *running, *case.having(Condition.BLOCKED))), default=0)
    behind = [member for member in (*running, *startable) if 0 < _last_index(member) < longest]
    behind = [member for member in behind if not member.is_learner]
    later = [] if case.facts.has_quorum else behind[case.quorum - 1 :]
    return [member for member in startable if member not in later]


def _last_index(member: MemberFacts) -> int:
    """0 if it is unknown. The log of a running member may be longer."""
    return member.applied or member.host.log_end[1]


def _data_repair(case: Case, member: MemberFacts) -> str:
    """For a member whose data may be damaged, although nothing has shown that."""
    if case.facts.has_quorum:
        return RecoverMember(member.name).line
    return SalvageData().line if len(case.facts.voters) == 1 else RecoverQuorum().line


def blocked(case: Case, only: str = "") -> Iterator[Situation]:
    """One for each kind of cause, with the commands for all its hosts. `only` selects one kind."""
    kinds: dict[str, dict[str, str]] = {}
    for member in case.having(Condition.BLOCKED):
        assert member.host.obstacle is not None
        if only in ("", member.host.obstacle.id):
            kinds.setdefault(member.host.obstacle.id, {})[member.name] = member.host.obstacle.command
    for commands in kinds.values():
        yield Situation(SituationId.BLOCKED, tuple(commands), _on_each_host(commands.values()), RECOVER)


def unexamined_majority(case: Case) -> Iterator[Situation]:
    if (members := case.having(*NOT_EXAMINED)) and not case.have_quorum(*RUNNING):
        yield _not_examined(case, members)


def unexamined_minority(case: Case) -> Iterator[Situation]:
    return (_not_examined(case, [member]) for member in case.having(*NOT_EXAMINED))


def _not_examined(case: Case, members: Sequence[MemberFacts]) -> Situation:
    """The way out is to get at the hosts. `members` have one of the conditions `NOT_EXAMINED`."""
    first, names = members[0], names_of(members)
    starts = "; ".join(dict.fromkeys(member.start for member in members if member.start))
    if first.crashes or first.host.is_pod:
        command = first.crash_log or first.host.log_command
        return Situation(id=SituationId.POD, members=names, command=command, otherwise=_data_repair(case, first))
    match first.host.access:
        case HostAccess.NOT_VISITED:
            return Situation(id=SituationId.UNVISITED, members=names, command=RECOVER)
        case HostAccess.UNMANAGED:
            facts = {"installer": first.host.reason}
            return Situation(
                id=SituationId.UNMANAGED,
                members=names,
                command=starts,
                otherwise=_data_repair(case, first),
                facts=facts,
            )
        case HostAccess.UNCLEAR:
            if command := first.host.command or starts:
                return Situation(
                    id=SituationId.UNCLEAR, members=names, command=command, otherwise=_data_repair(case, first)
                )
            return Situation(id=SituationId.UNCLEAR_START, members=names, command=_data_repair(case, first))
    lost = members if case.facts.has_quorum else [*members, *case.lost]
    return Situation(
        id=SituationId.CHANGED_KEY if first.host.access is HostAccess.CHANGED_KEY else SituationId.NO_ACCESS,
        members=names,
        command=first.host.command,
        otherwise="" if any(member.host.is_refused for member in lost) else recover_with(*gone_flag(lost)),
    )


def failing(case: Case) -> Iterator[Situation]:
    """Without a quorum, only if a majority runs."""
    if case.facts.has_quorum or case.have_quorum(*RUNNING):
        for condition in (Condition.REJECTING, Condition.NOT_LISTENING, Condition.WAITING, Condition.LAGGING):
            yield from (_running_but_failing(case, member, condition) for member in case.having(condition))


def _running_but_failing(case: Case, member: MemberFacts, condition: Condition) -> Situation:
    names = (member.name,)
    if condition is Condition.LAGGING:
        return Situation(id=SituationId.LAGGING, members=names, command="balsadm top --once")
    if condition is Condition.NOT_LISTENING:
        command = member.host.log_command or _probe(member.client_urls or member.peer_urls)
        return Situation(id=SituationId.NOT_LISTENING, members=names, command=command)
    if member.health is Health.ACCESS_DENIED:
        command = case.facts.etcdctl("endpoint", "status", endpoints=member.client_urls[:1])
        return Situation(id=SituationId.ACCESS_DENIED, members=names, command=command)
    if condition is Condition.REJECTING or member.host.logs_rejection:
        return Situation(id=SituationId.REJECTED, members=names, command="balsadm certs")
    return Situation(id=SituationId.PARTITIONED, members=names, command=_probe(member.peer_urls or member.client_urls))


def _probe(urls: Sequence[str]) -> str:
    return url_test_command(next(iter(urls), "URL"))


def url_test_command(url: str) -> str:
    """It tests the network, not the certificates."""
    return f"curl -v{'k' if url.startswith('https') else ''} --max-time 5 {quote(url.rstrip('/') + '/version')}"
