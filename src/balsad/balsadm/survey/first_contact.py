"""Asks the endpoints for the member list, and says what a failure to get it means for the rest of a survey."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from balsad.balsadm.base.problem import USAGE, NoTunnel, Outage, Problem, UserWanted
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.probing import LEARNER_REFUSAL
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health

if TYPE_CHECKING:
    from balsad.balsadm.hosts.transport.interface import Refusal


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


def may_find_members_elsewhere(failure: Problem) -> bool:
    """Whether to search the hosts and the record: the cluster is down, or the endpoint is a learner."""
    return isinstance(failure, Outage) or failure.facts.get("reason") == LEARNER_REFUSAL


def blocking_refusal(
    refusals: Sequence[Refusal], members: Sequence[MemberStatus], failure: Problem, *, lacks_tls_files: bool
) -> Refusal | None:
    """Return the first refusal of ssh or sudo, if access to a host would have overcome `failure`."""
    if not refusals or not isinstance(failure, Outage):
        return None
    is_rejected = failure.code == USAGE or any(member.health is Health.TLS_REJECTED for member in members)
    if is_rejected:
        would_access_help = lacks_tls_files  # to borrow a member's certificates
    else:
        would_access_help = not members  # to read the member list from its files
    return refusals[0] if would_access_help else None
