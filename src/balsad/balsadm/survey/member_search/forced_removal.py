"""Distinguishes the members that `etcd --force-new-cluster` has dropped from those that were removed deliberately.

The API does not show how members were removed. A removal counts as deliberate if balsadm made it, if more than one
member remained, or if the remaining member has not been restarted since the others were recorded.

The records are the member lists that balsadm has seen, oldest first. With records of {n1, n2, n3} and then {n1}, and
n1 restarted since the first, n2 and n3 were removed by force.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from itertools import pairwise
from typing import Final

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.probing import why_unreachable
from balsad.balsadm.cluster.session import ClusterSession

# The `source` of a record is the name of the command that has written it. These are prefixes of such names.
_REMOVING_COMMANDS: Final = ("member ", "recover ", "restore")


def removed_by_force(
    session: ClusterSession, members: Sequence[MemberStatus], current: Membership
) -> list[KnownMember] | Unknown:
    """List the members that the last removal took out and that have not returned, unless it was deliberate."""
    removal = _last_removal(session.recorded, current)
    if removal is None:
        return []
    before, after = removal
    if after.source.startswith(_REMOVING_COMMANDS):
        return []  # balsadm removes members only on request
    remaining_ids = _ids_of(before) & _ids_of(after)
    if len(remaining_ids) != 1:
        return []  # the flag leaves exactly one member
    survivor = next((member for member in members if f"{member.member.ID:x}" in remaining_ids), None)
    if survivor is None:
        return []
    from http.client import HTTPException

    from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics

    connection = session.connection
    try:
        metrics, _ = fetch_metrics(connection.metrics_url(survivor.name, survivor.endpoint), page_tls(connection))
        recorded_at = datetime.fromisoformat(before.at).timestamp()
    except (OSError, HTTPException, ValueError) as error:
        return Unknown(why_unreachable(error))
    if (started_at := metrics.value("process_start_time_seconds")) is None:
        return Unknown("no process_start_time_seconds")
    if started_at <= recorded_at:
        return []  # the flag takes effect only at a start
    # A member that has returned has a new ID, but its name or peer URL.
    return [member for member in before.members if member.peer_urls and not is_among(member, current.members)]


def _last_removal(recorded: Sequence[Membership], current: Membership) -> tuple[Membership, Membership] | None:
    """Return the member lists before and after the last change that has removed a member."""
    history = [record for record in recorded if record.cluster_id == current.cluster_id]
    for after, before in pairwise([current, *reversed(history)]):
        if _ids_of(before) - _ids_of(after):
            return before, after
    return None


def _ids_of(membership: Membership) -> set[str]:
    return {member.id for member in membership.members}
