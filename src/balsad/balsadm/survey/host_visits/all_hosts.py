"""Visits the members' hosts, all at once. `examiner.py` does each visit.

Two tests follow that need more than one host's evidence: for a firewall between two members, and for a db file that
is ahead of what its member reports.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus, call_endpoint
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import start_of
from balsad.balsadm.hosts.survey_cache import surveying_once
from balsad.balsadm.hosts.transport.machine import (
    machine_of,
    on_all,
)
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.survey.host_visits.data_check import DataCheck
from balsad.balsadm.survey.host_visits.examiner import HostExaminer, Visit
from balsad.balsadm.survey.host_visits.failed_visits import unknown_because
from balsad.balsadm.survey.inputs import Depth, Sources, announce_visits
from balsad.balsadm.survey.member_search.silent_cluster import searches_hosts
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    MemberFacts,
)
from balsad.balsadm.survey.readings.host import (
    HostAccess,
    Obstacle,
)


def visit_hosts(
    sources: Sources,
    facts: Facts,
    statuses: Sequence[MemberStatus],
    depth: Depth,
    new_addresses: Mapping[str, str],
    skipped: Collection[str],
) -> dict[str, Visit]:
    """Visit the hosts that this depth needs. Returns the visits by member name."""
    session = sources.session
    members = [member for member in facts.members if not member.is_zombie and member.name not in skipped]
    failing = [member for member in members if not member.health.is_serving]
    cut_off = [member for member in failing if member.health in (Health.PARTITIONED, Health.NO_QUORUM)]
    # The peer port of a member that is cut off is tested from another member's host.
    needs_all = depth.is_thorough or (cut_off and facts.has_quorum)
    selected = members if needs_all else failing
    if facts.responding or not searches_hosts(session, depth):  # otherwise `find_members` has announced them
        announce_visits(sources, depth, [member.peer_urls[0] for member in failing if member.peer_urls])

    cluster_id = statuses[0].cluster_id if statuses else 0
    data_check = DataCheck(output=sources.output, depth=depth, cluster_id=cluster_id, has_quorum=facts.has_quorum)
    examiner = HostExaminer(texts=sources.output.text, depth=depth, facts=facts, data_check=data_check)
    with surveying_once():
        results = on_all(selected, lambda member: _visit(session, examiner, member, new_addresses))
    visits = {member.name: visit for member, visit in zip(selected, results, strict=True)}

    closed_ports = on_all(cut_off, lambda member: _closed_peer_port(member, visits))
    for member, obstacle in zip(cut_off, closed_ports, strict=True):
        if obstacle is not None:
            visits[member.name] = visits[member.name].with_evidence(obstacle=obstacle)
    return {member.name: _with_skipped_entries(sources, member, visits[member.name]) for member in selected}


def _visit(
    session: ClusterSession, examiner: HostExaminer, member: MemberFacts, new_addresses: Mapping[str, str]
) -> Visit:
    """Determine where a member's host is, and examine it."""
    name, facts = _recorded_name(session, member), examiner.facts
    settings = session.connection.host_settings(name)
    new_address = new_addresses.get(name)
    is_one_of_several_clusters = len(facts.members) == 1 and bool(facts.rivals)
    if new_address:
        settings["ssh"] = new_address if "@" in new_address else ssh_to(new_address)
    elif is_one_of_several_clusters and member.responds and "ssh" not in settings:
        # Only this endpoint identifies its host. Its peer URL may be localhost:2380, as after a package's first
        # start, and the other endpoints lead to the other clusters.
        settings["endpoints"] = member.endpoint

    visit = examiner.visit(replace(member, name=name), settings, has_new_address=bool(new_address))
    if visit.start:
        return visit
    runs = visit.evidence.is_running or member.health is Health.HUNG or member.health.is_running
    return replace(visit, start=start_of(visit.installation, settings, runs=runs))


def _recorded_name(session: ClusterSession, member: MemberFacts) -> str:
    """Return the member's name or, if the list has none, the last one that was recorded for its peer URLs."""
    if member.has_name:
        return member.name
    for record in reversed(session.recorded):
        if len(set(record.names)) < len(record.names):
            continue  # unreliable: a server on a copy of another member's data had given that member its name
        for known in record.members:
            if known.peer_urls == member.peer_urls:
                return known.name
    return member.name


def _closed_peer_port(member: MemberFacts, visits: Mapping[str, Visit]) -> Obstacle | None:
    """Find a peer port that the member's own host can connect to, and another member's host cannot."""
    evidence, host = visits[member.name].evidence, visits[member.name].installation.host
    if evidence.obstacle is not None or evidence.access is not HostAccess.EXAMINED or host.pod:
        return None
    examined = [visit.installation.host for visit in visits.values() if visit.evidence.access is HostAccess.EXAMINED]
    other_host = next((other for other in examined if other.ssh != host.ssh), None)
    url = next((url for url in member.peer_urls if url.startswith("http")), None)
    if url is None or other_host is None:
        return None
    with suppress(Problem):  # the member then counts as cut off for an unknown reason
        if machine_of(host).can_connect(url) and not machine_of(other_host).can_connect(url):
            command = "; ".join(end.command_from_here("iptables-save") for end in (host, other_host))
            return Obstacle(id="peer-port", command=command, facts={"url": url, "other": other_host.place})
    return None


def _with_skipped_entries(sources: Sources, member: MemberFacts, visit: Visit) -> Visit:
    """Mark a serving member whose db file is ahead of its log.

    etcd starts a new log beside an old db file if its WAL was deleted. It then serves reads, and applies nothing.
    """
    if member.health is not Health.HEALTHY or visit.db_index is None or visit.db_index <= member.applied:
        return visit
    session = sources.session
    try:  # ask again, because it may have applied entries since its probe
        status = session.call(
            call_endpoint(
                session.client, member.endpoint, lambda own: own.maintenance.status(timeout=session.timeout_s)
            )
        )
        if visit.db_index <= max(status.raftIndex, status.raftAppliedIndex):
            return visit
        stop_command = supervisor_of(visit.installation.host).stop_command()
    except Problem as problem:
        return visit.with_evidence(unread_files=unknown_because(sources.output.text, problem))
    return visit.with_evidence(skips_entries=True, stop_command=stop_command)
