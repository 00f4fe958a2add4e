"""Finds members that the cluster file lists but the cluster has lost, as after `etcd --force-new-cluster`.

That flag keeps the cluster ID and removes all members but one, so the rest looks like a healthy cluster. The API does
not show how members were removed. A removal counts as deliberate if balsadm made it, if more than one member remained,
or if the remaining member has not been restarted since the others were recorded.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from http.client import HTTPException
from itertools import pairwise
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.member_records import KnownMember, Membership, membership_of
from balsad.balsadm.cluster.members import MemberStatus, call_endpoint, reach, run_concurrently
from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import ClusterState
from balsad.balsadm.survey.readings.cluster import address
from balsad.client.client import Client
from balsad.errors import RequestError

_REMOVING_COMMANDS: Final = ("member ", "recover ", "restore")
LOWERED_STATES: Final = {ClusterState.HEALTHY: ClusterState.DEGRADED, ClusterState.SINGLE: ClusterState.AT_RISK}
"""What a cluster is called instead of healthy while members are missing."""


def find_missing_members(session: ClusterSession, members: Sequence[MemberStatus]) -> Finding | None:
    config, current = session.connection.cluster, membership_of(members, "")
    if config is None or session.connection.statefulset is not None or not any(peer.is_healthy for peer in members):
        return None
    advertised = {address(url) for member in current.members for url in member.client_urls}
    endpoints = [url for url in config.endpoints if address(url) not in advertised]
    names = [name for name in config.settings.get("hosts", {}) if name not in current.names]
    if not (endpoints or names) or session.recorded_id not in ("", current.cluster_id):
        return None
    removed = _removed_at_once(session, members, current)
    if not removed and not _is_unrecorded_single(session.recorded, current):
        return None
    endpoints = _without_member(session, endpoints, members)
    if removed:
        missing = [member.name for member in removed] if endpoints or names else []
        arguments = (removed[0].name, "--peer-url", removed[0].peer_urls[0])
    else:  # One stray entry is more likely an unused address than half of a cluster of two.
        missing = next((listed for listed in (names, endpoints) if len(listed) > 1), [])
        arguments = ("NAME", "--peer-url", "URL")
    if not missing:
        return None
    kept = [url for url in config.endpoints if url not in endpoints] or [peer.endpoint for peer in members]
    facts = {"members": ", ".join(missing), "path": config.path, "endpoints": json.dumps(kept)}
    remedy = command_line("balsadm", "recover", "member", *arguments)
    return Finding(id="members-missing", about=config.name, severity="error", remedy=remedy, facts=facts)


def _removed_at_once(
    session: ClusterSession, members: Sequence[MemberStatus], current: Membership
) -> list[KnownMember]:
    """The members that the last removal took out and that have not returned, unless it was deliberate."""
    history = [record for record in session.recorded if record.cluster_id == current.cluster_id]
    for after, before in pairwise([current, *reversed(history)]):
        remaining = {member.id for member in before.members} & {member.id for member in after.members}
        if len(remaining) == len(before.members):
            continue
        if len(remaining) != 1 or after.source.startswith(_REMOVING_COMMANDS):
            return []
        survivor = next((member for member in members if f"{member.member.ID:x}" in remaining), None)
        if survivor is None or _runs_since(session, survivor, before.at):
            return []
        places = {url for member in current.members for url in member.peer_urls}
        return [
            member
            for member in before.members
            if member.name not in current.names and member.peer_urls and places.isdisjoint(member.peer_urls)
        ]
    return []


def _runs_since(session: ClusterSession, member: MemberStatus, time: str) -> bool:
    """False if that is unknown."""
    with suppress(OSError, HTTPException, ValueError):
        metrics, _ = fetch_metrics(member.endpoint, page_tls(session.connection))
        started_at = metrics.value("process_start_time_seconds")
        return started_at is not None and started_at <= datetime.fromisoformat(time).timestamp()
    return False


def _is_unrecorded_single(recorded: Sequence[Membership], current: Membership) -> bool:
    """Whether the cluster file was written by hand, and balsadm has never seen more than this one member."""
    return all(
        len(record.members) == 1 and record.cluster_id == current.cluster_id and not record.source.startswith("cluster")
        for record in (*recorded, current)
    )


def _without_member(session: ClusterSession, endpoints: Sequence[str], members: Sequence[MemberStatus]) -> list[str]:
    """The endpoints that lead to no member. A load balancer or a DNS name leads to one without being advertised."""
    member_ids = {member.member.ID for member in members}

    async def member_id_at(client: Client) -> int:
        await reach(client, session.timeout_s)
        return (await client.cluster.members(linearizable=False, timeout=session.timeout_s)).header.member_id

    async def stray(endpoint: str) -> str:
        with suppress(RequestError):
            if await call_endpoint(session.client, endpoint, member_id_at) in member_ids:
                return ""
        return endpoint

    return list(filter(None, session.call(run_concurrently(session.client, map(stray, endpoints)))))
