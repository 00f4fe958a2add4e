"""The search for a cluster's servers. A survey calls its steps in this order, and `Facts` has the result.

    1. probe_endpoints         the list of any member that responds
    2. probe_elsewhere         if none does: the roster from the hosts, or the record, or the settings
    3. with_servers            a `Server` for each member, and what their statuses hide:
                                   missing_members   members of the cluster file that --force-new-cluster has dropped
                                   removed_here      this machine's member has data, but is no longer listed
                                   second_clusters   running servers that belong here, but have a history of their own
                                   setback           the cluster is behind a state in which balsadm has seen it
                                   silent_callers    servers that call the only member as its peers, and do not respond
    4. with_recorded_servers   after the visits: the members that a rebuild has stopped and not added

With any of the findings of step 3, the cluster is not called healthy. A reading that fails is added to `Facts.unread`.
A thorough survey continues with `unlisted_servers.py`, which needs the files on the hosts.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from balsad.balsadm.base.problem import NoTunnel, Outage, Problem, UserWanted
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.probing import LEARNER_REFUSAL
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.cluster.zombies import find_zombies
from balsad.balsadm.survey.inputs import Depth, SurveyInputs, visiting_hosts
from balsad.balsadm.survey.member_search.leads import unlisted_here
from balsad.balsadm.survey.member_search.missing_members import LOWERED_STATES, find_missing_members
from balsad.balsadm.survey.member_search.revision_gaps import with_revision_gaps
from balsad.balsadm.survey.member_search.second_clusters import with_second_clusters
from balsad.balsadm.survey.member_search.silent_cluster import find_members, probe_known
from balsad.balsadm.survey.readings.cluster import Facts, Server, Unread, members_of

# ---- 1 and 2: the member list


def probe_endpoints(session: ClusterSession) -> tuple[list[MemberStatus], Problem | None]:
    """Return the probed members, or why no endpoint lists them. Prompts for a login if etcd demands one.

    From here on, the session continues without a user if its login fails: that needs a quorum, and a survey does not.
    Raises Problem if the failure says nothing about the cluster, as with invalid settings.
    """
    session.needs_login = False
    members, failure = _probe(session)
    if _needs_login(members, failure) and session.ask_for_login():
        return _probe(session)
    return members, failure


def _probe(session: ClusterSession) -> tuple[list[MemberStatus], Problem | None]:
    try:
        return session.probe(), None
    except Problem as problem:
        if not session.has_client or isinstance(problem, NoTunnel):
            raise
        return [], problem


def _needs_login(members: Sequence[MemberStatus], failure: Problem | None) -> bool:
    if failure is not None:
        return isinstance(failure, UserWanted)
    return any(member.health is Health.ACCESS_DENIED for member in members)


def probe_elsewhere(
    sources: SurveyInputs, depth: Depth, failure: Problem, gone: Collection[str]
) -> tuple[list[MemberStatus], Problem | None]:
    """Search the hosts and the record, if the cluster is down or the endpoint is a learner.

    Returns the members, and the `failure` of `probe_endpoints` unless one of them has supplied the list.
    """
    if not isinstance(failure, Outage) and failure.facts.get("reason") != LEARNER_REFUSAL:
        return [], failure
    return probe_known(sources.session, find_members(sources, depth, gone), failure)


# ---- 3: the servers


def with_servers(sources: SurveyInputs, facts: Facts, members: Sequence[MemberStatus], depth: Depth) -> Facts:
    """Add the probed members, of which there is at least one, and the servers that their list does not explain."""
    session = sources.session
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
    return facts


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
    """Return this machine's member if it still has data, and a quorum confirms that it is not listed."""
    detected = session.connection.detected
    if detected is None or not detected.has_data or not facts.has_quorum:
        return None
    return unlisted_here(session, facts.members)


# ---- 4: the hosts' records


def with_recorded_servers(sources: SurveyInputs, facts: Facts, depth: Depth) -> Facts:
    """Add what the hosts' records say. `status` reads them only after a sign of a missing member, to stay quick."""
    connection = sources.session.connection
    if connection.statefulset is not None or not facts.members:
        return facts
    if depth is Depth.FAILED_HOSTS and not _may_lack_members(facts, connection):
        return facts
    from balsad.balsadm.hosts.transport.reading import reading_hosts
    from balsad.balsadm.survey.member_search.waiting_members import with_waiting_members

    with visiting_hosts(depth), reading_hosts():
        return with_waiting_members(sources, facts, depth)


def _may_lack_members(facts: Facts, connection: Connection) -> bool:
    """Whether there is a sign that a rebuild has left out members, which wait to be added."""
    if connection.detected is not None:
        return connection.detected.may_have_waiting_member
    return facts.may_be_rebuilt and max(len(facts.members), len(facts.endpoints)) > len(facts.voters)
