"""Runs the check of the URLs (`survey/links`) on what the visits have found, and adds its result to the facts.

A wrong URL may keep a visit from recognizing the member's server. So a member without one takes the only server on its
host that no other member has, and this machine's own server is always included.

A link becomes the `Obstacle` of the members that it keeps from serving, so that no repair of data is offered for them.
Any other link is a finding of its own.

A *link* (`BrokenLink`) is one fault on the way to a URL. A *node* is a member with its host and its server's
settings, as that check needs it. A cluster is *unformed* if none of its members has ever served.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.next_command import Advice, balsadm, chain
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.identity import shares_peer_url
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of, survey_host
from balsad.balsadm.hosts.local_clusters import find_installed
from balsad.balsadm.hosts.model.host import DEFAULT_SERVICE, MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.host_visits.bootstrap import read_bootstrap
from balsad.balsadm.survey.inputs import SurveyInputs
from balsad.balsadm.survey.links.check import follow_urls
from balsad.balsadm.survey.links.identity import with_intended_list
from balsad.balsadm.survey.links.nodes import Node, port_of, read_nodes, shares_network, tcp_urls
from balsad.balsadm.survey.links.wanted import wanted_for_first_start, wanted_settings
from balsad.balsadm.survey.member_search.installation_search import find_unclaimed_servers
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.readings.corrections import Correction
from balsad.balsadm.survey.readings.host import EMPTY_REVISION, DataState, HostAccess, Obstacle
from balsad.balsadm.survey.readings.links import BrokenLink, Cause
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.balsadm.texts import Texts

_OF_CLIENT_URLS: Final = (Cause.CLIENT_URL_UNSERVED, Cause.CLIENT_URL_COPIED)
_OF_FIRST_START: Final = (Cause.FIRST_START, Cause.OTHER_PEER_URL, Cause.NOT_ADDED)


def with_broken_links(sources: SurveyInputs, facts: Facts, answered: Collection[str]) -> Facts:
    """Check the members' URLs, and add each broken link to the facts.

    `answered` are the members that the operator has declared lost or moved: their old URLs no longer matter.
    """
    if sources.session.connection.statefulset is not None:  # its settings and its network are Kubernetes' matter
        return facts
    texts, detected = sources.output.text, sources.session.connection.detected
    has_local_data = detected is not None and detected.has_data
    is_unformed = _is_unformed(facts) and not has_local_data

    # Describe each member as a node, and read its host.
    members = [member for member in facts.members if not member.is_zombie]
    nodes = on_all(members, lambda member: _node(member, facts, is_unformed=is_unformed))
    nodes = [Node(name=node.name) if node.name in answered else node for node in nodes]
    nodes = _without_duplicates(read_nodes(_with_local_server(sources, nodes)), members)
    if is_unformed and not answered:
        nodes = with_intended_list(nodes)

    # Follow the URLs, and record the results.
    links = follow_urls(nodes, texts)
    links += _unresolved_here([member for member in members if member.name not in answered], links)

    facts = _with_reached_members(facts, nodes)
    by_name = {node.name: node for node in nodes}
    for link in links:
        if link.cause in _OF_FIRST_START and (facts.repair is not None or answered):
            continue  # the operation writes those settings
        if link.cause is Cause.CERTIFICATE_DATE and not by_name[link.member].is_new:
            continue  # `certs` has the rule for the dates, which include those of the CA
        facts = _with_link(facts, link, _remedy(link, by_name.get(link.member), facts, texts), by_name)
    if facts.repair is not None or answered:
        return facts
    return replace(
        facts, is_unformed=is_unformed, corrections=_corrections(facts, nodes, links, is_unformed=is_unformed)
    )


def _corrections(
    facts: Facts, nodes: Sequence[Node], links: Sequence[BrokenLink], *, is_unformed: bool
) -> tuple[Correction, ...]:
    """Describe the members whose wanted settings are known, each under the name that it has afterwards."""
    wanted = wanted_for_first_start(nodes) if is_unformed else wanted_settings(nodes, links)
    if is_unformed and not any(wanted.values()) and not any(link.setting for link in links):
        return ()  # `table/first_start.py` says what else keeps it from forming
    corrections = []
    for node in nodes:
        if node.name not in wanted or node.host is None or node.stored is None:
            continue
        member, values = _member_of(facts, node), wanted[node.name]
        has_files = member is not None and member.host.data is not DataState.MISSING
        name = values.get("name", node.stored.name) if node.is_new else node.name
        correction = Correction(
            host=replace(node.host, name=name, peer_urls=node.peer_urls),
            settings=tuple(values.items()),
            is_new=node.is_new,
            has_failed_start=node.is_new and not node.has_own_log and (has_files or node.is_running),
        )
        corrections.append(correction)
    return tuple(corrections)


def _with_reached_members(facts: Facts, nodes: Sequence[Node]) -> Facts:
    """Record for each member whether the host of another one can connect to its peer port."""

    def is_reached(member: Server) -> bool:
        ports = [port_of(url) for url in tcp_urls(member.peer_urls)]
        return any(node.view.connects.get(port) for node in nodes if node.name != member.name for port in ports)

    members = tuple(replace(member, is_reached_by_peer=is_reached(member)) for member in facts.members)
    return replace(facts, members=members)


def _is_unformed(facts: Facts) -> bool:
    """Whether no member is known to have served."""
    if facts.has_quorum or facts.has_record or any(member.revision > EMPTY_REVISION for member in facts.responding):
        return False
    return all(_is_empty(member) for member in facts.members if member.host.access is HostAccess.EXAMINED)


def _is_empty(member: Server) -> bool:
    host = member.host
    return host.data is DataState.MISSING or host.has_only_bootstrap_data or host.waits_without_data


def _node(member: Server, facts: Facts, *, is_unformed: bool) -> Node:
    """Describe a member for the check. The node gets a host and a server only if its visit has found usable ones."""
    evidence = member.host
    has_no_keys = _is_empty(member) or evidence.has_empty_store or evidence.access is not HostAccess.EXAMINED
    has_log = evidence.position is not None and evidence.position.has_log
    node = Node(
        name=member.name,
        id=member.id,
        peer_urls=member.peer_urls,
        serves=member.health.is_serving,
        is_running=evidence.is_running,
        is_new=is_unformed or (member.health is Health.UNSTARTED and has_no_keys and not evidence.is_retired),
        has_own_log=has_log and not evidence.data_of and not is_unformed,
        is_rejected=member.health is Health.TLS_REJECTED,
        logs_unknown_ca=member.diagnosis is not None and member.diagnosis.message_id == "authority-unknown",
    )
    installation = member.installation
    if installation is None or evidence.access not in (HostAccess.EXAMINED, HostAccess.UNCLEAR):
        return node
    if isinstance(installation.problem, HostUnreachable) or installation.installer.owns_files:
        return node
    host, server = installation.host, installation.server
    if server is None:
        return _with_only_server(node, host, facts)
    if not shares_network(host, server):
        return node
    # Prefer the stored settings, unless the process runs with others.
    stored = installation.next_start
    if stored is not None and not (evidence.is_running and installation.unapplied_settings()):
        server = stored = replace(stored, pid=server.pid)  # only those have the files in which they are set
    has_moved = bool(evidence.addresses_after_move) and not node.is_new
    return replace(node, host=host, server=server, stored=stored, has_moved=has_moved)


def _with_only_server(node: Node, host: MemberHost, facts: Facts) -> Node:
    """Take the one server on the host whose `initial-cluster` has a member of this cluster."""
    with suppress(Problem):  # the visit has reported that
        related = find_unclaimed_servers(node, host, facts.members)
        if len(related) == 1 and shares_network(host, server := _with_files(related[0], host)):
            return _with_server(node, _host_of(server, host), server, is_running=related[0].is_running)
    return node


def _with_server(node: Node, host: MemberHost, server: EtcdServer, *, is_running: bool) -> Node:
    """`server` is from `_with_files`, and so is a process only if its stored settings differ or are unknown."""
    stored = None if server.source == f"pid {server.pid}" else server
    return replace(node, host=host, server=server, stored=stored, is_running=is_running)


def _with_files(server: EtcdServer, host: MemberHost) -> EtcdServer:
    """Replace a process by its unit or manifest, which shows where the settings are stored. Raises Problem."""
    origins = (
        stored for stored in survey_host(host).servers if stored.is_origin_of(server) and stored.flags == server.flags
    )
    return replace(next(origins, server), pid=server.pid)


def _host_of(server: EtcdServer, host: MemberHost) -> MemberHost:
    service, is_certain = server.unit or DEFAULT_SERVICE, bool(server.unit or server.manifest)
    return replace(host, data_dir=server.data_dir, service=service, manifest=server.manifest, is_certain=is_certain)


def _with_local_server(sources: SurveyInputs, nodes: Sequence[Node]) -> list[Node]:
    """Add the server through which the cluster was found, if it is new and no visit has reached it.

    If the member list has its peer URL, that node gets the server. Otherwise it becomes a further, unlisted node.
    """
    detected = sources.session.connection.detected
    if detected is None or detected.has_data or any(node.host is not None and not node.host.ssh for node in nodes):
        return list(nodes)
    with suppress(Problem):  # this machine has no shell
        for installed in find_installed(with_containers=False):
            server = _with_files(installed, MemberHost(name="-"))
            host = _host_of(server, MemberHost(name=server.name, peer_urls=server.peer_urls))
            # balsadm retires a server with a blocking file in the place of its `member` directory.
            is_retired = os.path.isfile(f"{server.data_dir}/member")
            if server.name != detected.member or not installed.is_configured or is_retired:
                continue
            if not shares_network(host, server):
                break
            listed = next((node for node in nodes if shares_peer_url(node, server)), None)
            if listed is not None and listed.host is None and not listed.serves:
                local = _with_server(listed, host, server, is_running=installed.is_running)
                return [local if node is listed else node for node in nodes]
            if listed is None:
                local = Node(name=server.name, peer_urls=server.peer_urls, is_new=True, is_listed=False)
                return [*nodes, _with_server(local, host, server, is_running=installed.is_running)]
    return list(nodes)


def _without_duplicates(nodes: Sequence[Node], members: Sequence[Server]) -> list[Node]:
    """Leave each server to one node, and sort the nodes by name.

    A wrong name or URL may lead two visits to one server. It belongs to the member that was recognized there.
    """
    recognized = {member.name for member in members if member.server is not None}
    kept: list[Node] = []
    for node in sorted(nodes, key=lambda node: node.name not in recognized):
        if any(_have_one_server(node, other) for other in kept):
            if node.is_listed:
                kept.append(Node(name=node.name, id=node.id, peer_urls=node.peer_urls, is_new=node.is_new))
        else:
            kept.append(node)
    return sorted(kept, key=lambda node: node.name)


def _have_one_server(node: Node, other: Node) -> bool:
    """Whether two nodes describe the same server: one host, one name and one data directory.

    The path alone does not show it: servers that share a network may each have their own file system.
    """
    if node.server is None or other.server is None or not node.is_beside(other):
        return False
    return (node.server.name, node.server.data_dir) == (other.server.name, other.server.data_dir)


def _unresolved_here(members: Sequence[Server], links: Sequence[BrokenLink]) -> list[BrokenLink]:
    """Report the members whose host name this machine cannot resolve, unless `links` already has a fault for them."""
    unresolved = []
    for member in members:
        host, has_link = member.host, any(link.member == member.name for link in links)
        is_unresolved = host.access is HostAccess.UNREACHABLE and "could not resolve hostname" in host.reason.lower()
        if is_unresolved and not has_link and not member.health.is_running:
            name = hostname_of(host.host)
            facts = {"name": name, "other": socket.gethostname(), "member": member.name}
            test = command_line("getent", "hosts", name)
            unresolved.append(BrokenLink(cause=Cause.UNRESOLVED, member=member.name, facts=facts, test=test))
    return unresolved


def _remedy(link: BrokenLink, node: Node | None, facts: Facts, texts: Texts) -> Advice:
    """Return what to run once the operator has corrected the cause, or what shows it."""
    if link.test or node is None or node.host is None:
        return link.test
    name, url = str(link.facts.get("name")), str(link.facts.get("url"))
    if link.is_renewable:
        return balsadm("certs renew")
    if link.cause is Cause.NOT_ADDED:
        return balsadm("recover member", name, "--peer-url", url)
    if link.cause is Cause.OTHER_PEER_URL and facts.has_quorum:
        return chain(balsadm("member remove", node.id, "--gone"), balsadm("recover member", name, "--peer-url", url))
    return _restart_advice(link, node, node.host, facts, texts)


def _restart_advice(link: BrokenLink, node: Node, host: MemberHost, facts: Facts, texts: Texts) -> Advice:
    """Return the command that makes the node's server use its corrected settings."""
    supervisor = supervisor_of(host)
    if node.serves:  # `balsadm restart` needs the member's client URL
        restart = supervisor.restart_command() if link.cause in _OF_CLIENT_URLS else ""
        return restart or balsadm("restart", node.name)
    start, member = supervisor.background_start_command(), _member_of(facts, node)
    if not start or not (node.is_new or node.is_running):
        return RECOVER
    has_stored_list = member is not None and member.host.has_only_bootstrap_data and member.host.log_index
    if has_stored_list and link.cause is Cause.FIRST_START:  # its WAL has the wrong list, and must be moved aside
        bootstrap = read_bootstrap(Installation(host=host, next_start=node.server), texts)
        return RECOVER if bootstrap is None else chain(bootstrap.reset_command, start)
    if not node.is_running:
        return start
    if not supervisor.restart_command():  # the kubelet restarts a pod whose manifest changes
        return RECOVER
    # A restart would wait for the quorum, and so keep the other members from being restarted.
    return supervisor.restart_command() if facts.has_quorum else chain(supervisor.stop_command(), start)


def _member_of(facts: Facts, node: Node) -> Server | None:
    """Find the node's member by its name, or else by a peer URL.

    The list of a cluster that has never formed comes from one member's settings, and may have other names.
    """
    by_url = (member for member in facts.members if shares_peer_url(member, node))
    return next((member for member in facts.members if member.name == node.name), next(by_url, None))


def _with_link(facts: Facts, link: BrokenLink, command: Advice, nodes: Mapping[str, Node]) -> Facts:
    """Make the link the obstacle of the members that it keeps from serving, or else add it to `facts.broken_links`.

    Those are the member whose URL is broken or, if that one works, the members that cannot reach it.
    """
    obstacle = Obstacle(id=link.cause.value, command=command, facts=link.facts, link=link)

    def failing(names: Sequence[str]) -> list[Server]:
        members = (_member_of(facts, nodes.get(name, Node(name=name))) for name in names)
        return [member for member in members if member is not None and _is_failing(member, link)]

    is_listed = nodes.get(link.member, Node(name="")).is_listed
    affected = (failing([link.member]) or failing(link.sources)) if is_listed else []
    # ID and name together identify a member, because one that only settings name has no ID.
    blocked = {member.id + member.name for member in affected if member.host.obstacle is None}
    if not blocked:
        return replace(facts, broken_links=(*facts.broken_links, obstacle))
    members = []
    for member in facts.members:
        is_dump = link.cause in _OF_FIRST_START and member in affected  # etcd then logs the whole member list
        if is_dump and member.diagnosis is not None:
            member = replace(member, diagnosis=replace(member.diagnosis, log_line=""))
        is_blocked = member.id + member.name in blocked
        members.append(member.with_evidence(obstacle=obstacle, addresses_after_move=()) if is_blocked else member)
    return replace(facts, members=tuple(members))


def _is_failing(member: Server, link: BrokenLink) -> bool:
    """Whether the member has a failure that this kind of link can explain."""
    if link.cause in _OF_CLIENT_URLS:  # it may serve, and only be reached here
        return not member.health.is_serving
    return not member.health.is_serving and not member.leader_id
