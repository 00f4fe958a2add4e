"""The survey: who the members of a cluster are, and what their API and their hosts show. Changes nothing.

    members   the list of any member that responds; else the roster from the hosts, their settings, or the record
    API       each member is probed at its own address
    rivals    servers of another cluster or history at the endpoints and at former addresses
    hosts     visited all at once and under one deadline: only if the API shows a problem, or if `Depth` asks for it
    copies    of the data, wherever they are: only in a thorough survey

A cluster that is down is a result, not an error. `situations.py` decides what the result means.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, Protocol

from balsad.balsadm.base.journal import CHANGED_MEMBERS, unfinished
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.members import MemberStatus, cluster_health, probe_members
from balsad.balsadm.cluster.probing import LEARNER_REFUSAL
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import ClusterState, Health, quorum_of
from balsad.balsadm.cluster.zombies import find_zombies
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.member_search.missing_members import LOWERED_STATES, find_missing_members
from balsad.balsadm.survey.member_search.rivals import with_members_ahead, with_rivals
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts, OpenRepair, Unread, address, members_of
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.client.messages import Member

if TYPE_CHECKING:
    from balsad.balsadm.backup.settings import BackupSettings
    from balsad.balsadm.hosts.transport.interface import Refusal
    from balsad.balsadm.survey.host_visits.examiner import Visit

_NO_MEMBER_LIST: Final = ("unreachable", "no-answer", "no-login")
"""Problems after which the members are looked for elsewhere."""
_SERVING: Final = (Health.HEALTHY, Health.UNREACHABLE)


class Sources(Protocol):
    """The parts of a command that the doctor uses. The backup settings are loaded only if a check needs them."""

    @property
    def session(self) -> ClusterSession: ...

    @property
    def output(self) -> Output: ...

    @property
    def backups(self) -> BackupSettings: ...


@dataclass(frozen=True, slots=True)
class PlainSources:
    """For a planner. Its backups are those of the cluster file."""

    session: ClusterSession
    output: Output

    @property
    def backups(self) -> BackupSettings:
        from balsad.balsadm.backup.settings import BackupSettings

        return BackupSettings(self.session, {})


def has_backups(sources: Sources) -> bool:
    """Whether the cluster file or --target says where they would be."""
    return sources.session.connection.cluster is not None or bool(sources.backups.overrides.get("target"))


@dataclass(frozen=True, slots=True, kw_only=True)
class Depth:
    """How much a survey may do. By default it contacts only the members' API and this machine."""

    uses_ssh: bool = False
    is_thorough: bool = False
    """Also read the data of stopped members, and visit the hosts of healthy ones."""
    expects_ssh: bool = False
    """Whether other machines are visited even if the cluster is healthy and not in the cluster file."""
    starts_helpers: bool = False
    """Whether helper pods may be started to read the volumes of pods that do not run."""
    asks_former: bool = False
    """Whether to look for a rival at the addresses of former members."""
    deadline_s: float = 15.0
    may_prompt: bool = False
    """Whether ssh may ask for a password or about a host key."""
    new_addresses: Mapping[str, str] = field(default_factory=dict)
    """By member: where the operator says that its host is now."""
    skipped: frozenset[str] = frozenset()
    """The members whose hosts are lost."""


@dataclass(frozen=True, slots=True)
class ClusterSurvey:
    facts: Facts
    members: Sequence[MemberStatus]
    failure: Problem | None = None
    """Why no endpoint supplied the member list. `members` then come from the hosts or from the record."""
    visits: Mapping[str, Visit] = field(default_factory=dict)
    """By member name."""
    has_used_ssh: bool = False


def take_survey(sources: Sources, depth: Depth) -> ClusterSurvey:
    """Raises Problem only for what the operator must correct first, such as a wrong password."""
    survey = survey_members(sources, depth)
    if not (depth.is_thorough and survey.facts.members and survey.facts.repair is None):
        return survey
    from balsad.balsadm.hosts.inspection import surveying_once
    from balsad.balsadm.survey.copies.comparison import with_copies

    # A lead may be a host that was replaced years ago.
    with visiting_hosts(replace(depth, may_prompt=False, uses_ssh=survey.has_used_ssh)), surveying_once():
        return replace(survey, facts=with_copies(sources, survey.facts, survey.visits, uses_ssh=survey.has_used_ssh))


def survey_members(sources: Sources, depth: Depth) -> ClusterSurvey:
    """`take_survey` without the copies of the data."""
    session = sources.session
    session.needs_login = False
    members, failure = _probe(session)
    if _needs_login(members, failure) and session.ask_for_login():
        members, failure = _probe(session)
    is_serving = failure is None and all(member.health in _SERVING for member in members)
    if is_serving and not depth.is_thorough:
        return ClusterSurvey(_facts_of(sources, members, depth), members)
    if is_serving and session.connection.cluster is None and not (depth.expects_ssh or _has_shrunk(session, members)):
        depth = replace(depth, uses_ssh=False)
    if is_serving and len(members) > 2 and _open_repair(sources) is None:  # no fault, so no host is worth a password
        depth = replace(depth, may_prompt=False)
    with visiting_hosts(depth) as renew_deadline:
        if failure is not None and (failure.id in _NO_MEMBER_LIST or failure.facts.get("reason") == LEARNER_REFUSAL):
            members, failure = _probe_known(sources, find_members(sources, depth), failure)
        facts = _facts_of(sources, members, depth)
        renew_deadline()
        visits = _visit_hosts(sources, facts, members, depth)
    facts = replace(_with_visits(facts, visits), refused_access=_refused_access(session, members, failure))
    return ClusterSurvey(facts, members, failure, visits, depth.uses_ssh)


def _refused_access(
    session: ClusterSession, members: Sequence[MemberStatus], failure: Problem | None
) -> Refusal | None:
    if failure is None or failure.id not in _NO_MEMBER_LIST:
        return None
    is_rejected = failure.code == USAGE or any(member.health is Health.TLS_REJECTED for member in members)
    is_cause = session.connection.lacks_tls_files if is_rejected else not members
    return next((refusal for _, refusal in list(ATTENDANCE.refusals.values())), None) if is_cause else None


def _has_shrunk(session: ClusterSession, members: Sequence[MemberStatus]) -> bool:
    """Whether members seem to have been removed. If force-new-cluster did that, only a host shows it."""
    detected = session.connection.detected
    is_unlisted = detected is not None and detected.has_data and all(detected.member != item.name for item in members)
    return is_unlisted or len(members) == 2


def visiting_hosts(depth: Depth) -> AbstractContextManager[Callable[[], None]]:
    # Imported late: it would add a third to the start-up time of `status`, which rarely needs it.
    from balsad.balsadm.hosts.transport.machine import visiting

    return visiting(depth.deadline_s, uses_ssh=depth.uses_ssh, may_prompt=depth.may_prompt)


def _probe(session: ClusterSession) -> tuple[list[MemberStatus], Problem | None]:
    try:
        return session.probe(), None
    except Problem as problem:
        if "client" not in vars(session) or problem.id == "no-forwarding":
            raise
        return [], problem


def _needs_login(members: Sequence[MemberStatus], failure: Problem | None) -> bool:
    is_denied = any(member.health is Health.ACCESS_DENIED for member in members)
    return is_denied or (failure is not None and failure.id == "user-wanted")


def probe_facts(sources: Sources) -> tuple[Facts, list[MemberStatus]]:
    """Only what the API shows. Raises Problem if no endpoint supplies the member list."""
    sources.session.needs_login = False
    members = sources.session.probe()
    return _facts_of(sources, members, Depth()), members


# ---- who the members are


def find_members(sources: Sources, depth: Depth) -> Membership:
    """For a cluster whose endpoints do not respond. It has no members if neither the hosts nor the record know any."""
    session = sources.session
    recorded = next(reversed(session.recorded), Membership())
    if not _reads_roster(session, depth):
        return recorded
    from balsad.balsadm.cluster.cluster_client import ClusterClient
    from balsad.balsadm.survey.member_search.configured import configured_members
    from balsad.balsadm.survey.member_search.roster import take_roster

    _announce(sources, depth, session.connection.endpoints)
    with suppress(Problem, OSError):
        roster = take_roster(session, ClusterClient(session.client, session.loop, session), depth.skipped)
        if roster.membership.members:
            return replace(roster.membership, members=(*roster.membership.members, *roster.unstarted))
    return recorded if recorded.members else Membership(members=tuple(configured_members(session)))


def _reads_roster(session: ClusterSession, depth: Depth) -> bool:
    """Reading the files of pods would start helpers, and reading those of hosts takes seconds."""
    return session.connection.statefulset is None and (depth.is_thorough or not session.recorded)


def _probe_known(sources: Sources, known: Membership, failure: Problem) -> tuple[list[MemberStatus], Problem | None]:
    """Members at other addresses than the endpoints may respond, and then supply the member list."""
    session, cluster_id = sources.session, int(known.cluster_id or "0", 16)
    # A verdict belongs to an ID, and settings have none.
    listed = [
        _as_listed(member, -number, session.connection.endpoints) for number, member in enumerate(known.members, 1)
    ]
    members = session.call(probe_members(session.client, listed, cluster_id, session.timeout_s))
    if failure.code != USAGE and (urls := [member.endpoint for member in members if member.is_alive]):
        session.add_endpoints(urls)
        with suppress(Problem):
            return session.probe(), None
    for member in members:
        if member.health is Health.UNSTARTED and member.member.name:  # only its client URL is unknown
            member.health = Health.DOWN
    return members, failure


def _as_listed(member: KnownMember, substitute_id: int, endpoints: Sequence[str] = ()) -> Member:
    hosts = {address(url).rpartition(":")[0] for url in member.peer_urls}
    on_its_host = [url for url in endpoints if address(url).rpartition(":")[0] in hosts]
    return Member(
        ID=int(member.id, 16) if member.id else substitute_id,
        name=member.name,
        peerURLs=list(member.peer_urls),
        clientURLs=list(member.client_urls) or (on_its_host if member.name and len(on_its_host) == 1 else []),
        isLearner=member.is_learner,
    )


def recorded_members(sources: Sources, error: str) -> list[MemberStatus]:
    """The recorded members, each with this error in place of a status."""
    known = sources.session.recorded[-1].members if sources.session.recorded else ()
    return [
        MemberStatus(_as_listed(member, 0), endpoint=next(iter(member.client_urls), ""), error=error)
        for member in known
    ]


# ---- what the API shows


def initial_facts(sources: Sources) -> Facts:
    """The facts that are known before any member is contacted."""
    connection, cluster = sources.session.connection, sources.session.connection.cluster
    obstacle = connection.detected.obstacle if connection.detected else None
    return Facts(
        local_obstacle=sources.output.text(f"problem.{obstacle.id}", **obstacle.facts) if obstacle else "",
        now=time.time(),
        title=connection.label,
        recorded_id=sources.session.recorded_id,
        host_names=() if cluster is None else tuple(cluster.settings.get("hosts", {})),
        endpoints=connection.endpoints,
        credentials=connection.etcdctl_credentials,
        repair=_open_repair(sources),
    )


def _open_repair(sources: Sources) -> OpenRepair | None:
    """An unfinished repair of the cluster, which may explain other findings."""
    try:
        known = unfinished(state_dir(os.environ, "repairs"), sources.session.connection.title)
    except (OSError, Problem):
        return None  # a user who cannot read the journals has started no repair
    if not known:
        return None
    names = known[-1].facts.get(CHANGED_MEMBERS)
    changed = frozenset(map(str, names)) if isinstance(names, list) else None
    return OpenRepair(
        id=known[-1].id, is_running=known[-1].is_held, admits_renewal=known[-1].admits_renewal, changed_members=changed
    )


def _facts_of(sources: Sources, members: Sequence[MemberStatus], depth: Depth) -> Facts:
    session, facts = sources.session, initial_facts(sources)
    if not members:
        return facts
    health = cluster_health(members)
    # Where a member has both alarms, CORRUPT is the one to keep.
    alarms = {f"{member_id:x}": alarm for member_id, alarm in sorted(health.alarms, reverse=True)}
    zombies = {f"{zombie.member.ID:x}" for zombie in find_zombies(members, session.recorded)}
    described = tuple(replace(member, is_zombie=member.id in zombies) for member in members_of(members))
    facts = replace(facts, state=health.state, alarms=alarms, members=_with_unique_names(described))
    facts = replace(
        facts, missing_members=find_missing_members(session, members), removed_here=_removed(session, facts)
    )
    if facts.responding:
        facts = with_rivals(facts, session, asks_former=depth.asks_former)
    if depth.is_thorough:
        facts = with_members_ahead(facts, session, members)
    if facts.missing_members or facts.rivals or facts.removed_here:
        facts = replace(facts, state=LOWERED_STATES.get(health.state, health.state))
    return _with_replicas(sources, facts)


def _with_unique_names(members: Sequence[MemberFacts]) -> tuple[MemberFacts, ...]:
    """Members that share a name go by their IDs. One that runs on a copy of another's data renames that one."""
    names = [member.name for member in members if not member.is_zombie]
    return tuple(replace(member, name=member.id) if names.count(member.name) > 1 else member for member in members)


def _removed(session: ClusterSession, facts: Facts) -> KnownMember | None:
    """The member through which the cluster was found, if the cluster does not list it, and it still has data."""
    detected = session.connection.detected
    if detected is None or not facts.has_quorum or not detected.peer_urls or not detected.has_data:
        return None
    is_listed = any(
        member.name == detected.member or not set(member.peer_urls).isdisjoint(detected.peer_urls)
        for member in facts.members
    )
    return None if is_listed else KnownMember(name=detected.member, peer_urls=detected.peer_urls)


def _with_replicas(sources: Sources, facts: Facts) -> Facts:
    if (statefulset := sources.session.connection.statefulset) is None:
        return facts
    from balsad.balsadm.hosts.supervisors.statefulset.replicas import crash_loop, replica_findings

    members = [KnownMember(name=member.name, peer_urls=member.peer_urls) for member in facts.members]

    def with_crashes(member: MemberFacts, known: KnownMember) -> MemberFacts:
        crashes, command = crash_loop(statefulset, known) if member.health in (Health.STOPPED, Health.DOWN) else (0, "")
        return replace(member, crashes=crashes, crash_log=command)

    try:
        described = tuple(map(with_crashes, facts.members, members))
        return replace(facts, members=described, replica_findings=tuple(replica_findings(statefulset, members)))
    except Problem as problem:
        reason = sources.output.text.reason(problem.id, problem.facts)
        return replace(facts, unread=(*facts.unread, Unread(source="hosts", about=statefulset.title, reason=reason)))


# ---- what the hosts show


def _visit_hosts(sources: Sources, facts: Facts, statuses: Sequence[MemberStatus], depth: Depth) -> dict[str, Visit]:
    from balsad.balsadm.hosts.inspection import start_of, surveying_once
    from balsad.balsadm.hosts.transport.machine import on_all
    from balsad.balsadm.hosts.transport.ssh import ssh_to
    from balsad.balsadm.survey.host_visits.examiner import HostExaminer, closed_peer_port, with_skipped_entries

    session = sources.session
    cluster_id = next((f"{status.cluster_id:x}" for status in statuses if status.cluster_id), "")
    peer_urls = frozenset(url for member in facts.members for url in member.peer_urls)
    examiner = HostExaminer(
        texts=sources.output.text,
        cluster_id=cluster_id,
        peer_urls=peer_urls,
        reads_data=depth.is_thorough,
        has_quorum=facts.has_quorum,
        announce_helper=(lambda pod: sources.output.note("pods.reads-volume", pod=pod))
        if depth.starts_helpers
        else None,
    )
    # A member that has never started has no name in the member list, and a clone gives its name to its original.
    records = [record for record in session.recorded if len(set(record.names)) == len(record.names)]
    recorded = {known.peer_urls: known.name for record in records for known in record.members}

    def visit(member: MemberFacts) -> Visit:
        name = recorded.get(member.peer_urls, member.name) if member.name == member.id else member.name
        settings = session.connection.host_settings(name)
        if new_address := depth.new_addresses.get(name, ""):
            settings["ssh"] = new_address if "@" in new_address else ssh_to(new_address)
        elif "ssh" not in settings and len(facts.members) == 1 and facts.rivals and member.responds:
            settings["endpoints"] = member.endpoint  # its peer URL may be the default, and the others lead to rivals
        found = examiner.visit(replace(member, name=name), settings, has_new_address=bool(new_address))
        runs = found.evidence.is_running or member.health is Health.HUNG or member.health.is_running
        return replace(found, start=found.start or start_of(found.installation, settings, runs=runs))

    present = [member for member in facts.members if not member.is_zombie and member.name not in depth.skipped]
    failing = [member for member in present if member.health not in _SERVING]
    waiting = [member for member in failing if member.health in (Health.PARTITIONED, Health.NO_QUORUM)]
    selected = present if depth.is_thorough or (waiting and facts.has_quorum) else failing
    if facts.responding or not _reads_roster(session, depth):  # or `find_members` has announced them
        _announce(sources, depth, [url for member in failing for url in member.peer_urls[:1]])
    with surveying_once():
        visits = dict(zip((member.name for member in selected), on_all(selected, visit), strict=True))

    def check_port(member: MemberFacts) -> None:
        own = visits[member.name]
        if own.evidence.obstacle is None and (obstacle := closed_peer_port(member, own, list(visits.values()))):
            visits[member.name] = replace(own, evidence=replace(own.evidence, obstacle=obstacle))

    on_all(waiting, check_port)
    return {member.name: with_skipped_entries(session, member, visits[member.name]) for member in selected}


def _announce(sources: Sources, depth: Depth, urls: Sequence[str]) -> None:
    """A host that is off does not refuse the connection, so the command would seem to hang."""
    from balsad.balsadm.hosts.model.host import hostname_of
    from balsad.balsadm.hosts.transport.ssh import ssh_to

    if depth.uses_ssh and sources.session.connection.statefulset is None:
        if hosts := [host for host in dict.fromkeys(map(hostname_of, urls)) if ssh_to(host)]:
            sources.output.status("survey.waiting", hosts=", ".join(hosts), seconds=round(depth.deadline_s))


def _is_hidden_and_stopped(member: MemberFacts) -> bool:
    return (
        member.health is Health.UNREACHABLE and member.host.access is HostAccess.EXAMINED and not member.host.is_running
    )


def _with_visits(facts: Facts, visits: Mapping[str, Visit]) -> Facts:
    members = tuple(
        replace(member, host=visit.evidence, start=visit.start) if (visit := visits.get(member.name)) else member
        for member in facts.members
    )
    if facts.state is not None and any(map(_is_hidden_and_stopped, members)):
        members = tuple(
            replace(item, health=Health.STOPPED) if _is_hidden_and_stopped(item) else item for item in members
        )
        facts = replace(facts, state=LOWERED_STATES.get(facts.state, facts.state))
    diagnoses = tuple(visit.diagnosis for visit in visits.values() if visit.diagnosis is not None)
    unreached = (HostAccess.UNREACHABLE, HostAccess.DENIED, HostAccess.CHANGED_KEY)
    unread = [
        Unread(source="hosts", about=member.name, reason=member.host.reason)
        for member in members
        if member.host.access in unreached
    ]
    # Members that run, but cannot be asked, may well have a quorum.
    running = [member for member in members if member.host.is_running and not member.is_learner]
    is_hidden = any(member.host.is_hidden_from_clients for member in running)
    if facts.state is ClusterState.NO_QUORUM and is_hidden and len(running) >= quorum_of(len(facts.voters)):
        facts = replace(facts, state=ClusterState.UNKNOWN)
    return replace(facts, members=members, diagnoses=diagnoses, unread=(*facts.unread, *unread))
