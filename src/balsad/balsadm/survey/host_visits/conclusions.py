"""Adds the results of the visits to the facts, for `cluster_survey.py`. It contacts no host.

A host can disprove what the members' API has suggested. For example, a member is UNREACHABLE if it seems to serve
behind a firewall. If its host has no process, it is STOPPED, and the cluster no longer counts as healthy.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from balsad.balsadm.cluster.verdict import ClusterState, Health, quorum_of
from balsad.balsadm.survey.member_search.missing_members import LOWERED_STATES
from balsad.balsadm.survey.readings.cluster import Facts, Server, Unread
from balsad.balsadm.survey.readings.host import ForeignServer, HostAccess


def with_visits(facts: Facts, visits: Mapping[str, Server]) -> Facts:
    """Add the evidence of the hosts, and correct the verdicts that it contradicts."""
    # A zombie is never visited, and may have the name of the member that has replaced it.
    members = tuple(item if item.is_zombie else _corrected(visits.get(item.name, item)) for item in facts.members)
    unread = list(facts.unread)
    for member in members:
        if member.host.access.has_failed:
            unread.append(Unread(source="hosts", about=member.name, reason=member.host.reason))
        elif member.host.unread_files is not None:
            unread.append(Unread(source="hosts", about=member.name, reason=member.host.unread_files.reason))
    return replace(facts, state=_corrected_state(facts, members), members=members, unread=tuple(unread))


def _corrected(member: Server) -> Server:
    host = member.host
    is_seen_stopped = host.access is HostAccess.EXAMINED and not host.is_running
    if member.health is Health.UNREACHABLE and is_seen_stopped:
        return replace(member, health=Health.STOPPED)  # the probes have only assumed that it runs
    if member.health is Health.UNSTARTED and host.is_running and host.other_cluster_id is not None:
        # The server that should have joined runs with the data of another cluster.
        return replace(member, foreign_server=ForeignServer(name=host.installed_name, cluster_id=host.other_cluster_id))
    return member


def _corrected_state(facts: Facts, visited: Sequence[Server]) -> ClusterState | None:
    """Return the verdict on the cluster, given its members as they are after the visits."""
    if facts.state is None:
        return None
    if any(before.health is not after.health for before, after in zip(facts.members, visited, strict=True)):
        # A member that was assumed to serve is stopped.
        return LOWERED_STATES.get(facts.state, facts.state)
    return facts.state


def with_hidden_quorum(facts: Facts) -> Facts:
    """Change NO_QUORUM to UNKNOWN if a majority runs, and one of those members cannot be asked by clients."""
    running = [member for member in facts.members if member.host.is_running and not member.is_learner]
    is_any_hidden = any(member.host.is_hidden_from_clients for member in running)
    may_have_hidden_quorum = is_any_hidden and len(running) >= quorum_of(len(facts.voters))
    if facts.state is ClusterState.NO_QUORUM and may_have_hidden_quorum:
        return replace(facts, state=ClusterState.UNKNOWN)
    return facts
