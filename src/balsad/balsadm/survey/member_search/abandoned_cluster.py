"""Finds the cluster that still lists this machine's member, if the member's own data lists no peer.

That is the state after a restore on this host alone, and after a loss of its data. Its endpoints are added, so that
commands see the cluster that the other hosts see. It is looked for at the hosts in `initial-cluster`, and then at those
that connect to the peer port: under kubeadm, that setting may name only the member itself.
Such a host is a *caller*. One that does not respond to clients is passed on to the survey, which visits or names it.

`connection.detected` describes this machine's member, if the cluster was found through it. The first endpoint is then
that member's own. A *report* is a server's response with its IDs, its revision and its member list.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.urls import bracketed
from balsad.balsadm.cluster.connection import Connection, Detected, make_client
from balsad.balsadm.cluster.identity import Occupant, identify
from balsad.balsadm.cluster.server_reports import ServerReport, ask_servers, likely_client_urls
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.survey.member_search.callers import find_callers, find_open_peer_urls
from balsad.client.loops import SmallLoop
from balsad.ctl.console import Console


def with_abandoned_cluster(connection: Connection, console: Console) -> Connection:
    """Return the connection with the servers that still list this machine's member, if there are any.

    They are always recorded in `detected`. They also become the first endpoints if their cluster is the real one.
    """
    detected = connection.detected
    if detected is None or len(detected.stored_members) > 1:
        return connection
    own_url, *other_endpoints = connection.endpoints
    # 1. Ask the hosts in `initial-cluster`, and the other endpoints.
    known = [*detected.initial_endpoints, *_on_other_hosts(other_endpoints, own_url)]
    own_report, reports, _ = _ask(connection, detected, console, known)

    # 2. If no known address has led to another member, ask the callers.
    if not reports:
        is_one_of_several = bool(detected.load_balancer)  # a control plane behind a shared endpoint
        callers = find_callers(
            detected.peer_urls,
            is_running=detected.is_running,
            expects_peers=is_one_of_several,
            may_be_restarting=is_one_of_several and not detected.has_data,
        )
        # Assume that they serve at this member's client port. The port 0 only gives each host the form HOST:PORT.
        urls = likely_client_urls([f"{bracketed(host)}:0" for host in callers], [own_url])
        own_report, reports, responding = _ask(connection, detected, console, urls)
        if not reports and (silent := [host for host in callers if host not in responding]):
            # A silent caller with an open peer port is probably an etcd. The rest may be monitoring systems.
            servers = find_open_peer_urls(silent, detected.peer_urls[0])
            rest = tuple(host for host in silent if host not in servers)
            detected = replace(detected, silent_callers=tuple(servers.values()), other_callers=rest)

    # 3. Record the servers that were found, and the members that they list, in `initial_endpoints`. A rebuild and the
    # search for second clusters ask at those, whichever cluster is selected.
    listed = [url for report in reports for member in report.members for url in member.client_urls[:1]]
    found = _on_other_hosts([*(report.endpoint for report in reports), *listed], own_url)
    to_ask = tuple(url for url in dict.fromkeys([*detected.initial_endpoints, *found]) if url not in other_endpoints)
    # `load_balancer` is set only for a member that knows no other member.
    load_balancer = "" if reports else detected.load_balancer
    connection = replace(connection, detected=replace(detected, initial_endpoints=to_ask, load_balancer=load_balancer))
    # 4. Switch to the other cluster if it is the real one.
    if not any(_prevails(report, own_report, detected) for report in reports):
        return connection
    # The first member of a cluster gets the same IDs when it starts empty. IDs then cannot tell the two clusters apart,
    # so this member's own endpoint is left out.
    has_same_id = own_report is not None and any(own_report.id.cluster_id == report.id.cluster_id for report in reports)
    endpoints = [*found, *(other_endpoints if has_same_id else connection.endpoints)]
    return replace(connection, endpoints=tuple(dict.fromkeys(endpoints)))


def _on_other_hosts(urls: Sequence[str], own_url: str) -> list[str]:
    return [url for url in urls if address_of(url) != address_of(own_url) and not is_loopback(hostname_of(url))]


def _ask(
    connection: Connection, detected: Detected, console: Console, urls: Sequence[str]
) -> tuple[ServerReport | None, list[ServerReport], set[str]]:
    """Return the report of this machine's member, those of the servers that list it, and all hosts that respond.

    No password is sent.
    """
    if not urls:
        return None, [], set()
    loop = SmallLoop()
    try:
        client = make_client(connection.of_user("", ""), loop, console)
    except Problem:  # the command reports it if it needs a connection
        return None, [], set()
    own, *others = loop.run(ask_servers(client, [connection.endpoints[0], *urls])).values()
    loop.run(client.close())

    # Without data and without another host in its settings, only the callers can name this member's cluster.
    is_newcomer = not detected.has_data and not detected.initial_endpoints
    listing = []
    for other in others:
        if isinstance(other, ServerReport) and len(other.members) > 1:
            entry = other.member_at(detected.peer_urls)
            if entry is not None and (entry.client_urls or is_newcomer):  # it has served there, or was just added
                listing.append(other)
    responding = {hostname_of(other.endpoint) for other in others if isinstance(other, ServerReport)}
    return own if isinstance(own, ServerReport) else None, listing, responding


def _prevails(other: ServerReport, own: ServerReport | None, detected: Detected) -> bool:
    """Whether the other server's cluster is the real one, and not what a rebuild on this machine has left behind.

    It is if it has a leader and another cluster ID, or if it has a higher revision than a member here that is down or
    may have started empty. `own` is None if this machine's member does not respond.
    """
    if own is None:
        return other.revision > (detected.stored_revision or 0)
    if other.leader_id and identify(own.id, other.id) is Occupant.OTHER_CLUSTER:
        return True
    may_have_started_empty = not detected.initial_endpoints  # otherwise it would have waited for its peers
    return may_have_started_empty and other.revision > own.revision
