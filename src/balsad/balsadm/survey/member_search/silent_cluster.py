"""Finds and probes the members of a cluster whose endpoints do not supply the member list.

`search.py` calls `find_members`, and passes the result to `probe_known`. Example: the only endpoint is n1,
which is stopped. Its files, or the record (the list that balsadm has last seen), also name n2 and n3. If one of those
responds, it is added to the session's endpoints, and supplies the current list.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.member_records import KnownMember, Membership, as_listed
from balsad.balsadm.cluster.members import MemberStatus, probe_members
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.inputs import Depth, SurveyInputs, announce_visits
from balsad.balsadm.survey.readings.cluster import (
    address,
)


def find_members(sources: SurveyInputs, depth: Depth, gone: Collection[str] = ()) -> Membership:
    """Take the members from their files, else from the record, else from their settings. There may be none."""
    session = sources.session
    recorded = session.recorded[-1] if session.recorded else Membership()
    if not searches_hosts(session, depth):
        return recorded
    # Imported late, so that `status` of a serving cluster starts quickly.
    from balsad.balsadm.cluster.cluster_client import ClusterClient
    from balsad.balsadm.survey.member_search.roster import Roster, choose_members, take_roster

    urls = session.connection.endpoints
    announce_visits(sources, depth, [url for url in urls if not (gone and routes.is_unreachable(url))])
    roster = Roster()
    with suppress(Problem, OSError):  # the visit to each member's host follows, and reports what cannot be read there
        roster = take_roster(session, ClusterClient(session.client, session.loop, session), gone)
    known = choose_members(session, roster, lambda: recorded)
    return replace(known, members=(*known.members, *roster.unstarted))


def searches_hosts(session: ClusterSession, depth: Depth) -> bool:
    """Whether `find_members` reads the members' files. That takes seconds on hosts, and needs helpers for pods."""
    if session.connection.statefulset is not None:
        return False
    if session.recorded:
        return depth.is_thorough  # a quick survey relies on the record
    return True


def probe_known(
    session: ClusterSession, known: Membership, failure: Problem
) -> tuple[list[MemberStatus], Problem | None]:
    """Probe these members at their own addresses. Returns them, and `failure` unless one has supplied the list."""
    entries = []
    for number, member in enumerate(known.members, 1):
        # Verdicts are kept by ID, and settings have none. No real ID is negative.
        entries.append(as_listed(_with_endpoint(member, session.connection.endpoints), substitute_id=-number))
    cluster_id = int(known.cluster_id or "0", 16)
    statuses = session.call(probe_members(session.client, entries, cluster_id, session.timeout_s))

    responding_urls = [status.endpoint for status in statuses if status.is_alive]
    if responding_urls and failure.code != USAGE:  # other endpoints do not correct the operator's settings
        session.add_endpoints(responding_urls)
        with suppress(Problem):  # the first failure is reported
            return session.probe(), None
    for status in statuses:
        if status.health is Health.UNSTARTED and status.member.name:  # only its client URL is unknown
            status.health = Health.DOWN
    return statuses, failure


def _with_endpoint(member: KnownMember, endpoints: Sequence[str]) -> KnownMember:
    """Give a named member without a client URL the endpoint on its host, if there is exactly one."""
    if member.client_urls or not member.name:
        return member
    hosts = {_host_of(url) for url in member.peer_urls}
    on_its_host = tuple(url for url in endpoints if _host_of(url) in hosts)
    return replace(member, client_urls=on_its_host) if len(on_its_host) == 1 else member


def _host_of(url: str) -> str:
    return address(url).rpartition(":")[0]


def recorded_members(sources: SurveyInputs, error: str) -> list[MemberStatus]:
    """List the recorded members, each with this error in place of a status. The web UI starts with them."""
    if not sources.session.recorded:
        return []
    statuses = []
    for member in sources.session.recorded[-1].members:
        endpoint = routes.member_urls(member.client_urls)[0] if member.client_urls else ""
        statuses.append(MemberStatus(as_listed(member), endpoint=endpoint, error=error))
    return statuses
