"""Two tests that follow the visits, because one host's evidence is not enough for them.

A firewall shows only from another member's host. A db file that is ahead of its log shows only beside the member's API.
`all_hosts.py` runs both. A `Visit` is the result for one host, and its `db_index` is the db file's consistent index.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import call_endpoint
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.transport.machine import (
    machine_of,
)
from balsad.balsadm.survey.host_visits.examiner import Visit
from balsad.balsadm.survey.host_visits.failed_visits import unknown_because
from balsad.balsadm.survey.inputs import Sources
from balsad.balsadm.survey.readings.cluster import (
    MemberFacts,
)
from balsad.balsadm.survey.readings.host import (
    HostAccess,
    Obstacle,
)


def closed_peer_port(member: MemberFacts, visits: Mapping[str, Visit]) -> Obstacle | None:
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


def with_skipped_entries(sources: Sources, member: MemberFacts, visit: Visit) -> Visit:
    """Mark a serving member whose db file is ahead of its log.

    etcd starts a new log beside an old db file if its WAL was deleted. It then serves reads, and applies nothing.
    """
    if member.health is not Health.HEALTHY:
        return visit
    if visit.db_index is None or visit.db_index <= member.applied:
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
