"""Looks for a second cluster, by asking the addresses that no healthy member explains.

Those are the endpoints that no member advertises, the addresses of suspect members, and those of former members.
`second_cluster_reports.py` decides which of the servers there are second clusters, such as a member restarted with
--force-new-cluster.
It also marks *foreign servers*, which were added with `member add`, but run another cluster at that address.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.server_reports import ServerReport, ask_servers, likely_client_urls
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.member_search.leads import recent_members, unadvertised
from balsad.balsadm.survey.member_search.second_cluster_reports import with_reports
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    Unread,
)


def with_second_clusters(
    facts: Facts, session: ClusterSession, *, asks_former: bool, related: Sequence[str] = ()
) -> Facts:
    """Add the second clusters, the foreign servers, and the result for each unexplained endpoint.

    `asks_former`: also ask at the addresses of former members, which is slow if their hosts are off.
    `related` are the endpoints of servers whose settings or files name this cluster's members.
    """
    unexplained = unadvertised(facts.endpoints, facts.members)
    urls = [*unexplained, *_suspect_endpoints(facts), *unadvertised(related, facts.members)]
    if asks_former:
        urls += unadvertised(_former_endpoints(session), facts.members)
    if not urls:
        return facts
    results = session.call(ask_servers(session.client, urls))
    reports = [result for result in results.values() if isinstance(result, ServerReport)]

    # A server that lists this machine's member belongs here, even if that member's own data has forgotten it.
    detected = session.connection.detected  # this machine's member, if the cluster was found through it
    if detected is not None:
        related = [*related, *(report.endpoint for report in reports if report.member_at(detected.peer_urls))]
    facts = with_reports(facts, reports, related)
    return _with_unexplained_endpoints(facts, results, are_given_by_operator=detected is None)


def _with_unexplained_endpoints(
    facts: Facts, results: Mapping[str, ServerReport | Unknown], *, are_given_by_operator: bool
) -> Facts:
    """Record for the doctor what is at each endpoint that leads to neither a member's URL nor a second cluster."""
    # A second cluster may respond at several addresses, so it is recognized by its IDs too.
    second_cluster_endpoints = {second_cluster.endpoint for second_cluster in facts.second_clusters}
    reports = [result for result in results.values() if isinstance(result, ServerReport)]
    second_cluster_ids = [report.id for report in reports if report.endpoint in second_cluster_endpoints]

    cluster_ids, unread = {}, list(facts.unread)
    for url in unadvertised(facts.endpoints, facts.members):
        result = results[url]
        if isinstance(result, ServerReport):
            if result.id not in second_cluster_ids:
                cluster_ids[url] = result.cluster_id
        elif are_given_by_operator:
            unread.append(Unread(source="endpoints", about=url, reason=result.reason, is_fault=False))
    return replace(facts, foreign_endpoints=cluster_ids, unread=tuple(unread))


# ---- where to ask


def _suspect_endpoints(facts: Facts) -> list[str]:
    """List the members' addresses at which something other than the member may run."""
    known_urls = [url for member in facts.members for url in member.client_urls]
    urls = []
    for member in facts.members:
        if member.health is Health.FOREIGN:
            urls.append(member.endpoint)
        elif member.health is Health.UNSTARTED:
            urls += likely_client_urls(member.peer_urls, known_urls)
    # Two leaders may mean two clusters with one ID.
    leaders = [member.endpoint for member in facts.members if member.role == "leader"]
    return urls + leaders if len(leaders) > 1 else urls


def _former_endpoints(session: ClusterSession) -> list[str]:
    """List where earlier members have served."""
    urls = [url for member in recent_members(session) for url in member.client_urls[:1]]
    if session.connection.detected is not None:
        urls += session.connection.detected.initial_endpoints
    return urls
