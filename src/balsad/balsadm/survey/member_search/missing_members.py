"""Finds members that the cluster file lists but the cluster has lost, as after `etcd --force-new-cluster`.

That flag keeps the cluster ID and removes all members but one, so the rest looks like a healthy cluster. Endpoints or
hosts in the cluster file that belong to no member are reported in two cases:

    balsadm's records of the member list show such a removal (`forced_removal.py`)
    balsadm has only ever seen one member, but a cluster file that was written by hand has at least two more
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.identity import Occupant, identify
from balsad.balsadm.cluster.member_records import KnownMember, Membership, membership_of
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.server_reports import ServerReport, ask_servers
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import ClusterState
from balsad.balsadm.survey.member_search.forced_removal import removed_by_force
from balsad.balsadm.survey.member_search.leads import unadvertised
from balsad.balsadm.survey.table.actions import RecoverMember

# The `source` of a record is the name of the command that has written it. These are prefixes of such names.
_FILE_WRITING_COMMANDS: Final = ("cluster",)

LOWERED_STATES: Final = {ClusterState.HEALTHY: ClusterState.DEGRADED, ClusterState.SINGLE: ClusterState.AT_RISK}
"""What a cluster is called instead of healthy while members are missing."""


def find_missing_members(session: ClusterSession, members: Sequence[MemberStatus]) -> Finding | Unknown | None:
    """Compare a serving cluster with the endpoints and hosts of its cluster file.

    Returns Unknown if members were removed, and it cannot be read whether that was deliberate.
    """
    config, current = session.connection.cluster, membership_of(members, "")
    if config is None or session.connection.statefulset is not None:
        return None
    if session.recorded_id not in ("", current.cluster_id):
        return None  # `cluster-mismatch` reports that
    if not any(member.is_healthy for member in members):
        return None  # `no-leader` reports that

    extra_endpoints = unadvertised(config.endpoints, current.members)
    extra_names = [name for name in config.settings.get("hosts", {}) if name not in current.names]
    file_lists_more = bool(extra_endpoints or extra_names)
    if not file_lists_more:
        return None
    removed = removed_by_force(session, members, current)
    if isinstance(removed, Unknown):
        return removed
    may_have_lost_members = bool(removed) or _is_unrecorded_single(session.recorded, current)
    if not may_have_lost_members:
        return None

    dead_endpoints = _probe_for_dead_endpoints(session, extra_endpoints, members)
    missing_names = _name_missing(removed, extra_names, dead_endpoints)
    if not missing_names:
        return None
    # The finding offers two ways out: add the first member again, or keep only the working endpoints in the file.
    # Without a record, the operator must fill in NAME and URL.
    name, peer_url = (removed[0].name, removed[0].peer_urls[0]) if removed else ("NAME", "URL")
    remedy = RecoverMember(name, peer_url).line
    kept = [url for url in config.endpoints if url not in dead_endpoints] or [member.endpoint for member in members]
    facts = {"members": ", ".join(missing_names), "path": config.path, "endpoints": json.dumps(kept)}
    return Finding(id="members-missing", about=config.name, severity="error", remedy=remedy, facts=facts)


def _name_missing(removed: Sequence[KnownMember], extra_names: list[str], extra_endpoints: list[str]) -> list[str]:
    """Name the missing members by the record, or else by the cluster file's surplus entries."""
    if removed and (extra_names or extra_endpoints):
        return [member.name for member in removed]
    # A single surplus entry is more likely an unused address than half of a cluster of two.
    if len(extra_names) > 1:
        return extra_names
    return extra_endpoints if len(extra_endpoints) > 1 else []


def _is_unrecorded_single(recorded: Sequence[Membership], current: Membership) -> bool:
    """Whether the cluster file was written by hand, and balsadm has never seen more than this one member."""
    for record in (*recorded, current):
        if record.source.startswith(_FILE_WRITING_COMMANDS):
            return False
        if len(record.members) != 1 or record.cluster_id != current.cluster_id:
            return False
    return True


def _probe_for_dead_endpoints(
    session: ClusterSession, endpoints: Sequence[str], members: Sequence[MemberStatus]
) -> list[str]:
    """Select the endpoints at which no member responds. A load balancer leads to one without being advertised."""
    selected = []
    for url, report in session.call(ask_servers(session.client, endpoints)).items():
        leads_to_member = isinstance(report, ServerReport) and _is_member(report, members)
        if not leads_to_member:
            selected.append(url)
    return selected


def _is_member(report: ServerReport, members: Sequence[MemberStatus]) -> bool:
    return any(identify(report.id, member.id) is Occupant.MEMBER for member in members)
