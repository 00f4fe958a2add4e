"""Finds members that the cluster file lists but the cluster has lost, as after `etcd --force-new-cluster`.

That flag keeps the cluster ID and removes all members but one, so the rest looks like a healthy cluster. The API does
not show how members were removed. A removal counts as deliberate if balsadm made it, if more than one member remained,
or if the remaining member has not been restarted since the others were recorded.

The records are the member lists that balsadm has seen, oldest first. With records of {n1, n2, n3} and then {n1}, and
n1 restarted since the first, n2 and n3 are missing. Without such records, the cluster file's surplus entries decide.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import datetime
from http.client import HTTPException
from itertools import pairwise
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.identity import Occupant, identify
from balsad.balsadm.cluster.member_records import KnownMember, Membership, membership_of
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics
from balsad.balsadm.cluster.probing import why_unreachable
from balsad.balsadm.cluster.server_reports import ServerReport, ask_servers
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import ClusterState
from balsad.balsadm.survey.readings.cluster import address
from balsad.balsadm.survey.table.actions import RecoverMember

# The `source` of a record is the name of the command that has written it. These are prefixes of such names.
_REMOVING_COMMANDS: Final = ("member ", "recover ", "restore")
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
    is_other_cluster = session.recorded_id not in ("", current.cluster_id)
    if is_other_cluster or not any(member.is_healthy for member in members):
        return None  # `cluster-mismatch` or `no-leader` reports that

    advertised = {address(url) for member in current.members for url in member.client_urls}
    extra_endpoints = [url for url in config.endpoints if address(url) not in advertised]
    extra_names = [name for name in config.settings.get("hosts", {}) if name not in current.names]
    if not extra_endpoints and not extra_names:  # the cluster file agrees with the member list
        return None
    removed = _removed_by_force(session, members, current)
    if isinstance(removed, Unknown):
        return removed
    if not removed and not _is_unrecorded_single(session.recorded, current):
        return None

    extra_endpoints = _leading_nowhere(session, extra_endpoints, members)
    missing = _name_missing(removed, extra_names, extra_endpoints)
    if not missing:
        return None
    name, peer_url = (removed[0].name, removed[0].peer_urls[0]) if removed else ("NAME", "URL")
    remedy = RecoverMember(name, peer_url).line
    kept = [url for url in config.endpoints if url not in extra_endpoints] or [member.endpoint for member in members]
    facts = {"members": ", ".join(missing), "path": config.path, "endpoints": json.dumps(kept)}
    return Finding(id="members-missing", about=config.name, severity="error", remedy=remedy, facts=facts)


def _name_missing(removed: Sequence[KnownMember], extra_names: list[str], extra_endpoints: list[str]) -> list[str]:
    """Name the missing members by the record, or else by the cluster file's surplus entries."""
    if removed and (extra_names or extra_endpoints):
        return [member.name for member in removed]
    # A single surplus entry is more likely an unused address than half of a cluster of two.
    if len(extra_names) > 1:
        return extra_names
    return extra_endpoints if len(extra_endpoints) > 1 else []


def _removed_by_force(
    session: ClusterSession, members: Sequence[MemberStatus], current: Membership
) -> list[KnownMember] | Unknown:
    """List the members that the last removal took out and that have not returned, unless it was deliberate."""
    removal = _last_removal(session.recorded, current)
    if removal is None:
        return []
    before, after = removal
    remaining_ids = _ids_of(before) & _ids_of(after)
    if len(remaining_ids) != 1 or after.source.startswith(_REMOVING_COMMANDS):
        return []  # the flag leaves exactly one member, and balsadm removes members only on request
    survivor = next((member for member in members if f"{member.member.ID:x}" in remaining_ids), None)
    if survivor is None:
        return []
    was_restarted = _was_restarted(session, survivor, since=before.at)
    if isinstance(was_restarted, Unknown):
        return was_restarted
    if not was_restarted:  # the flag takes effect only at a start
        return []

    current_urls = {url for member in current.members for url in member.peer_urls}
    removed = []
    for member in before.members:
        has_returned = member.name in current.names or current_urls.intersection(member.peer_urls)
        if member.peer_urls and not has_returned:
            removed.append(member)
    return removed


def _last_removal(recorded: Sequence[Membership], current: Membership) -> tuple[Membership, Membership] | None:
    """Return the member lists before and after the last change that has removed a member."""
    history = [record for record in recorded if record.cluster_id == current.cluster_id]
    for after, before in pairwise([current, *reversed(history)]):
        if _ids_of(before) - _ids_of(after):
            return before, after
    return None


def _ids_of(membership: Membership) -> set[str]:
    return {member.id for member in membership.members}


def _was_restarted(session: ClusterSession, member: MemberStatus, *, since: str) -> bool | Unknown:
    """Read from the member's metrics whether it was started after this ISO time."""
    connection = session.connection
    try:
        metrics, _ = fetch_metrics(connection.metrics_url(member.name, member.endpoint), page_tls(connection))
        started_at = metrics.value("process_start_time_seconds")
        if started_at is None:
            return Unknown("no process_start_time_seconds")
        return started_at > datetime.fromisoformat(since).timestamp()
    except (OSError, HTTPException, ValueError) as error:
        return Unknown(why_unreachable(error))


def _is_unrecorded_single(recorded: Sequence[Membership], current: Membership) -> bool:
    """Whether the cluster file was written by hand, and balsadm has never seen more than this one member."""
    for record in (*recorded, current):
        if record.source.startswith(_FILE_WRITING_COMMANDS):
            return False
        if len(record.members) != 1 or record.cluster_id != current.cluster_id:
            return False
    return True


def _leading_nowhere(session: ClusterSession, endpoints: Sequence[str], members: Sequence[MemberStatus]) -> list[str]:
    """Select the endpoints at which no member responds. A load balancer leads to one without being advertised."""
    selected = []
    for url, report in session.call(ask_servers(session.client, endpoints)).items():
        if not isinstance(report, ServerReport) or not _is_member(report, members):
            selected.append(url)
    return selected


def _is_member(report: ServerReport, members: Sequence[MemberStatus]) -> bool:
    return any(identify(report.id, member.id) is Occupant.MEMBER for member in members)
