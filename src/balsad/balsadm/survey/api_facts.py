"""Builds the facts that need no visit to a host: from this machine's records, the members' API and Kubernetes.

`cluster_survey.py` calls `facts_from_probes` after it has probed the members. `member_search` says which servers there
are. A reading that fails is added to `Facts.unread`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.journal import CHANGED_MEMBERS, Journal, unfinished
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_root
from balsad.balsadm.cluster.failed_repairs import read_failures
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.inputs import Depth, SurveyInputs
from balsad.balsadm.survey.member_search.search import with_servers
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    OpenRepair,
    Unread,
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
    facts = initial_facts(sources)
    return _with_replicas(sources, with_servers(sources, facts, members, depth)) if members else facts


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
