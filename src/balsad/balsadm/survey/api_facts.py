"""Builds the facts that need no visit to a host: from this machine's records, the members' API and Kubernetes.

`cluster_survey.py` calls `facts_from_probes` after it has probed the members. That adds what their statuses hide:

    missing_members   members of the cluster file that `etcd --force-new-cluster` has dropped
    removed_here      this machine's member has data, but is no longer listed
    second clusters   running servers that belong to this cluster, but have a history of their own
    setback           the cluster is behind a state in which balsadm has seen it
    silent_callers    servers that take this machine's only member for their peer, and do not respond

With any of these, the cluster is not called healthy. A reading that fails is added to `Facts.unread`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.journal import CHANGED_MEMBERS, Journal, unfinished
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_root
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.failed_repairs import read_failures
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.cluster.zombies import find_zombies
from balsad.balsadm.survey.inputs import Depth, SurveyInputs
from balsad.balsadm.survey.member_search.missing_members import LOWERED_STATES, find_missing_members
from balsad.balsadm.survey.member_search.revision_gaps import with_revision_gaps
from balsad.balsadm.survey.member_search.second_clusters import with_second_clusters
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    OpenRepair,
    Server,
    Unread,
    members_of,
)
from balsad.base.go.errors import reason


def initial_facts(sources: SurveyInputs) -> Facts:
    """Collect the facts that are known before any member is contacted."""
    connection, cluster = sources.session.connection, sources.session.connection.cluster
    obstacle = connection.detected.obstacle if connection.detected else None
    repair, unread = find_open_repair(connection.title, connection.local_peer_urls)
    return Facts(
        local_obstacle=sources.output.text(f"problem.{obstacle.id}", **obstacle.facts) if obstacle else "",
        load_balancer=connection.detected.load_balancer if connection.detected else "",
        now=time.time(),
        title=connection.label,
        recorded_id=sources.session.recorded_id,
        has_record=bool(sources.session.recorded or sources.session.recorded_id),
        host_names=() if cluster is None else tuple(cluster.settings.get("hosts", {})),
        endpoints=connection.endpoints,
        credentials=connection.etcdctl_credentials,
        repair=repair,
        failed_repairs=read_failures(),
        unread=tuple(unread),
    )


def find_open_repair(cluster: str, local_peer_urls: Sequence[str] = ()) -> tuple[OpenRepair | None, list[Unread]]:
    """Find the cluster's unfinished operation in this machine's journals. Also returns those that are unreadable."""
    directory = os.path.join(state_root(os.environ), "repairs")
    unread: list[Unread] = []

    def record(error: OSError) -> None:
        unread.append(Unread(source="journals", about=str(error.filename or directory), reason=reason(error)))

    try:
        journals = unfinished(directory, on_error=record)
    except (FileNotFoundError, NotADirectoryError):  # no operation has run on this machine
        return None, []
    except OSError as error:
        record(error)
        return None, unread
    journals = [journal for journal in journals if journal.belongs_to(cluster, local_peer_urls)]
    return (_describe_repair(journals[-1]) if journals else None), unread


def _describe_repair(journal: Journal) -> OpenRepair:
    names = journal.facts.get(CHANGED_MEMBERS)
    changed = frozenset(map(str, names)) if isinstance(names, list) else None
    return OpenRepair(
        id=journal.id, is_running=journal.is_held, admits_renewal=journal.admits_renewal, changed_members=changed
    )


def facts_from_probes(sources: SurveyInputs, members: Sequence[MemberStatus], depth: Depth) -> Facts:
    """Describe the probed members, and look for servers that their list does not explain."""
    session, facts = sources.session, initial_facts(sources)
    if not members:
        return facts
    health = cluster_health(members)
    # Where a member has both alarms, CORRUPT comes last and is kept.
    alarms = {f"{member_id:x}": alarm for member_id, alarm in sorted(health.alarms, reverse=True)}
    facts = replace(facts, state=health.state, alarms=alarms, members=_describe_members(session, members))
    facts = _with_missing_members(facts, session, members)
    facts = replace(facts, removed_here=_removed_local_member(session, facts))

    if facts.has_quorum:
        facts = _with_callers(replace(facts, setback=session.setback), sources)
    if facts.responding:
        facts = with_second_clusters(facts, session, asks_former=_should_ask_former_members(depth, members))
    if depth.is_thorough:
        facts = with_revision_gaps(facts, session, members)
    rejects_tokens = any(member.rejects_tokens for member in facts.members)
    may_lack_data = facts.second_clusters or facts.setback or facts.silent_callers
    if facts.missing_members or facts.removed_here or may_lack_data or rejects_tokens:
        facts = replace(facts, state=LOWERED_STATES.get(health.state, health.state))
    return _with_replicas(sources, facts)


def _with_missing_members(facts: Facts, session: ClusterSession, members: Sequence[MemberStatus]) -> Facts:
    missing = find_missing_members(session, members)
    if isinstance(missing, Unknown):
        unread = Unread(source="removal", about=facts.title, reason=missing.reason)
        return replace(facts, unread=(*facts.unread, unread))
    return replace(facts, missing_members=missing)


def _with_callers(facts: Facts, sources: SurveyInputs) -> Facts:
    """Add the servers that take this machine's only member for their peer.

    A member that balsadm has rebuilt is expected to get calls from those that were left behind.
    """
    detected = sources.session.connection.detected
    if detected is None or len(facts.members) > 1 or facts.may_be_rebuilt:
        return facts
    reason = sources.output.text("survey.other-caller")
    named = (Unread(source="callers", about=host, reason=reason, is_fault=False) for host in detected.other_callers)
    return replace(facts, silent_callers=detected.silent_callers, unread=(*facts.unread, *named))


def _should_ask_former_members(depth: Depth, members: Sequence[MemberStatus]) -> bool:
    """Whether to look for second clusters at former addresses. A host that is off would delay every `status`."""
    is_status_command = depth is Depth.FAILED_HOSTS
    may_follow_manual_fix = len(members) == 1  # a fix such as --force-new-cluster leaves a single member
    return not is_status_command or may_follow_manual_fix


def _describe_members(session: ClusterSession, statuses: Sequence[MemberStatus]) -> tuple[Server, ...]:
    """Convert the probes, mark the zombies (removed members that are listed again), and make the names unique."""
    members = members_of(statuses)
    zombie_ids = {f"{zombie.member.ID:x}" for zombie in find_zombies(statuses, session.recorded)}
    names = [member.name for member in members if member.id not in zombie_ids]
    described = []
    for member in members:
        # A server that runs on a copy of another member's data gives that member its own name.
        name = member.id if names.count(member.name) > 1 else member.name
        described.append(replace(member, name=name, is_zombie=member.id in zombie_ids))
    return tuple(described)


def _removed_local_member(session: ClusterSession, facts: Facts) -> KnownMember | None:
    """Return the member through which the cluster was found, if it still has data and is not in the member list."""
    detected = session.connection.detected
    if detected is None or not detected.peer_urls or not detected.has_data:
        return None
    if not facts.has_quorum:  # the list may be out of date
        return None
    for member in facts.members:
        if member.name == detected.member or set(member.peer_urls).intersection(detected.peer_urls):
            return None
    return KnownMember(name=detected.member, peer_urls=detected.peer_urls)


def _with_replicas(sources: SurveyInputs, facts: Facts) -> Facts:
    """For a StatefulSet, add its crash loops, and how its pods differ from the members."""
    if (statefulset := sources.session.connection.statefulset) is None:
        return facts
    from balsad.balsadm.hosts.supervisors.statefulset.replicas import crash_loop, replica_findings

    try:
        members = []
        for member in facts.members:
            if member.health in (Health.STOPPED, Health.DOWN):
                crashes, log_command = crash_loop(statefulset, member)
                members.append(replace(member, crashes=crashes, crash_log=log_command))
            else:
                members.append(member)
        findings = tuple(replica_findings(statefulset, facts.members))
        return replace(facts, members=tuple(members), replica_findings=findings)
    except Problem as problem:
        reason = sources.output.text.reason(problem.id, problem.facts)
        return replace(facts, unread=(*facts.unread, Unread(source="hosts", about=statefulset.title, reason=reason)))
