"""Runs the check of the URLs (`survey/links`) on what the visits have found, and adds its result to the facts.

A wrong URL may keep a visit from recognizing the member's server. So a member without one takes the only server on its
host that no other member has, and this machine's own server is always included.

A link becomes the `Obstacle` of the members that it keeps from serving, so that no repair of data is offered for them.
Any other link is a finding of its own.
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
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of, survey_host
from balsad.balsadm.hosts.local_clusters import InstalledMember, find_installed
from balsad.balsadm.hosts.model.host import DEFAULT_SERVICE, MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.host_visits.bootstrap import read_bootstrap
from balsad.balsadm.survey.host_visits.examiner import Visit
from balsad.balsadm.survey.inputs import SurveyInputs
from balsad.balsadm.survey.links.check import follow_urls
from balsad.balsadm.survey.links.identity import with_intended_list
from balsad.balsadm.survey.links.nodes import Node, port_of, read_nodes, shares_network, tcp_urls
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts
from balsad.balsadm.survey.readings.host import EMPTY_REVISION, DataState, HostAccess, Obstacle
from balsad.balsadm.survey.readings.links import BrokenLink, Cause
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.balsadm.texts import Texts

_OF_CLIENT_URLS: Final = (Cause.CLIENT_URL_UNSERVED, Cause.CLIENT_URL_COPIED)
_OF_FIRST_START: Final = (Cause.FIRST_START, Cause.OTHER_PEER_URL, Cause.NOT_ADDED)


def with_broken_links(
    sources: SurveyInputs, facts: Facts, visits: Mapping[str, Visit], answered: Collection[str]
) -> Facts:
    """`answered` are the members that the operator has declared lost or moved: their old URLs no longer matter."""
    if sources.session.connection.statefulset is not None:  # its settings and its network are Kubernetes' matter
        return facts
    texts, detected = sources.output.text, sources.session.connection.detected
    is_unformed = _is_unformed(facts) and not (detected is not None and detected.has_data)
    members = [member for member in facts.members if not member.is_zombie]
    nodes = on_all(members, lambda member: _node(member, visits.get(member.name), facts, is_unformed=is_unformed))
    nodes = [Node(name=node.name) if node.name in answered else node for node in nodes]
    nodes = _without_duplicates(read_nodes(_with_local_server(sources, nodes)), visits)
    if is_unformed and not answered:
        nodes = with_intended_list(nodes)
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
    return facts


def _with_reached_members(facts: Facts, nodes: Sequence[Node]) -> Facts:
    def is_reached(member: MemberFacts) -> bool:
        ports = [port_of(url) for url in tcp_urls(member.peer_urls)]
        return any(node.view.connects.get(port) for node in nodes if node.name != member.name for port in ports)

    return replace(facts, members=tuple(replace(own, is_reached_by_peer=is_reached(own)) for own in facts.members))


def _is_unformed(facts: Facts) -> bool:
    """Whether no member is known to have served."""
    if facts.has_quorum or facts.has_record or any(member.revision > EMPTY_REVISION for member in facts.responding):
        return False
    return all(_is_empty(member) for member in facts.members if member.host.access is HostAccess.EXAMINED)


def _is_empty(member: MemberFacts) -> bool:
    host = member.host
    return host.data is DataState.MISSING or host.has_only_bootstrap_data or host.waits_without_data


def _node(member: MemberFacts, visit: Visit | None, facts: Facts, *, is_unformed: bool) -> Node:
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
        logs_unknown_ca=any(
            (own.member, own.message_id) == (member.name, "authority-unknown") for own in facts.diagnoses
        ),
    )
    if visit is None or evidence.access not in (HostAccess.EXAMINED, HostAccess.UNCLEAR):
        return node
    installation = visit.installation
    if isinstance(installation.problem, HostUnreachable) or installation.installer.owns_files:
        return node
    host, server = installation.host, installation.server
    if server is None:
        return _with_only_server(node, host, facts)
    if not shares_network(host, server):
        return node
    stored = installation.next_start
    if stored is not None and not (evidence.is_running and installation.unapplied_settings()):
        server = replace(stored, pid=server.pid)  # only those have the files in which they are set
    has_moved = bool(evidence.addresses_after_move) and not node.is_new
    return replace(node, host=host, server=server, has_moved=has_moved)


def _with_only_server(node: Node, host: MemberHost, facts: Facts) -> Node:
    """Take the one server on the host whose `initial-cluster` has a member of this cluster."""
    listed = {url for member in facts.members for url in member.peer_urls}
    with suppress(Problem):  # the visit has reported that
        found = find_installed(host, with_containers=False)
        related = [own for own in found if any(url in listed for _, url in own.initial_peers)]
        related = [own for own in related if not any(_is_server_of(other, own, node) for other in facts.members)]
        if len(related) == 1 and shares_network(host, server := _with_files(related[0].server, host)):
            return replace(node, host=_host_of(server, host), server=server, is_running=related[0].is_running)
    return node


def _is_server_of(other: MemberFacts, found: InstalledMember, node: Node) -> bool:
    """Whether a server on the node's host is another member, and not a copy of that member's settings."""
    if other.name == node.name or set(other.peer_urls).isdisjoint(found.server.peer_urls):
        return False
    shares_host = not set(map(hostname_of, other.peer_urls)).isdisjoint(map(hostname_of, node.peer_urls))
    return shares_host or found.is_running


def _with_files(server: EtcdServer, host: MemberHost) -> EtcdServer:
    """Replace a process by its unit or manifest, which shows where the settings are stored. Raises Problem."""
    origins = (own for own in survey_host(host).servers if own.is_origin_of(server) and own.flags == server.flags)
    return replace(next(origins, server), pid=server.pid)


def _host_of(server: EtcdServer, host: MemberHost) -> MemberHost:
    service, is_certain = server.unit or DEFAULT_SERVICE, bool(server.unit or server.manifest)
    return replace(host, data_dir=server.data_dir, service=service, manifest=server.manifest, is_certain=is_certain)


def _with_local_server(sources: SurveyInputs, nodes: Sequence[Node]) -> list[Node]:
    """Add the server through which the cluster was found, if it is new and no visit has reached it."""
    detected = sources.session.connection.detected
    if detected is None or detected.has_data or any(node.host is not None and not node.host.ssh for node in nodes):
        return list(nodes)
    with suppress(Problem):  # this machine has no shell
        for found in find_installed(with_containers=False):
            server = _with_files(found.server, MemberHost(name="-"))
            host = _host_of(server, MemberHost(name=server.name, peer_urls=server.peer_urls))
            is_retired = os.path.isfile(f"{server.data_dir}/member")
            if server.name != detected.member or not found.is_configured or is_retired:
                continue
            if not shares_network(host, server):
                break
            listed = next((node for node in nodes if set(node.peer_urls).intersection(server.peer_urls)), None)
            if listed is not None and listed.host is None and not listed.serves:
                own = replace(listed, host=host, server=server, is_running=found.is_running)
                return [own if node is listed else node for node in nodes]
            if listed is None:
                own = Node(name=server.name, peer_urls=server.peer_urls, is_new=True, is_listed=False)
                return [*nodes, replace(own, host=host, server=server, is_running=found.is_running)]
    return list(nodes)


def _without_duplicates(nodes: Sequence[Node], visits: Mapping[str, Visit]) -> list[Node]:
    """A wrong name or URL may lead two visits to one server. It belongs to the member that was recognized there."""

    def is_recognized(node: Node) -> bool:
        return node.name in visits and visits[node.name].installation.server is not None

    kept: list[Node] = []
    for node in sorted(nodes, key=lambda node: not is_recognized(node)):
        if any(_have_one_server(node, other) for other in kept):
            if node.is_listed:
                kept.append(Node(name=node.name, id=node.id, peer_urls=node.peer_urls, is_new=node.is_new))
        else:
            kept.append(node)
    return sorted(kept, key=lambda node: node.name)


def _have_one_server(node: Node, other: Node) -> bool:
    """The path alone does not show it: servers that share a network may each have their own file system."""
    if node.server is None or other.server is None or not node.is_beside(other):
        return False
    return (node.server.name, node.server.data_dir) == (other.server.name, other.server.data_dir)


def _unresolved_here(members: Sequence[MemberFacts], links: Sequence[BrokenLink]) -> list[BrokenLink]:
    """Name the hosts that ssh has not even tried to reach."""
    found = []
    for member in members:
        host, is_named = member.host, any(link.member == member.name for link in links)
        is_unresolved = host.access is HostAccess.UNREACHABLE and "could not resolve hostname" in host.reason.lower()
        if is_unresolved and not is_named and not member.health.is_running:
            name = hostname_of(host.host)
            facts = {"name": name, "other": socket.gethostname(), "member": member.name}
            test = command_line("getent", "hosts", name)
            found.append(BrokenLink(cause=Cause.UNRESOLVED, member=member.name, facts=facts, test=test))
    return found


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
    supervisor = supervisor_of(node.host)
    if node.serves:  # `balsadm restart` needs the member's client URL
        own = supervisor.restart_command() if link.cause in _OF_CLIENT_URLS else ""
        return own or balsadm("restart", node.name)
    start, member = supervisor.background_start_command(), _member_of(facts, node)
    if not start or not (node.is_new or node.is_running):
        return RECOVER
    has_stored_list = member is not None and member.host.has_only_bootstrap_data and member.host.log_index
    if has_stored_list and link.cause is Cause.FIRST_START:
        bootstrap = read_bootstrap(Installation(host=node.host, next_start=node.server), texts)
        return RECOVER if bootstrap is None else chain(bootstrap.reset_command, start)
    if not node.is_running:
        return start
    if not supervisor.restart_command():  # the kubelet restarts a pod whose manifest changes
        return RECOVER
    # A restart would wait for the quorum, and so keep the other members from being restarted.
    return supervisor.restart_command() if facts.has_quorum else chain(supervisor.stop_command(), start)


def _member_of(facts: Facts, node: Node) -> MemberFacts | None:
    """The list of a cluster that has never formed comes from one member's settings, and may have other names."""
    by_url = (member for member in facts.members if set(member.peer_urls).intersection(node.peer_urls))
    return next((member for member in facts.members if member.name == node.name), next(by_url, None))


def _with_link(facts: Facts, link: BrokenLink, command: Advice, nodes: Mapping[str, Node]) -> Facts:
    obstacle = Obstacle(id=link.cause.value, command=command, facts=link.facts, link=link)

    def failing(names: Sequence[str]) -> list[MemberFacts]:
        members = (_member_of(facts, nodes.get(name, Node(name=name))) for name in names)
        return [member for member in members if member is not None and _is_failing(member, link)]

    is_listed = nodes.get(link.member, Node(name="")).is_listed
    victims = (failing([link.member]) or failing(link.sources)) if is_listed else []
    blocked = {member.id + member.name for member in victims if member.host.obstacle is None}
    if not blocked:
        return replace(facts, broken_links=(*facts.broken_links, obstacle))
    members = [
        replace(member, host=replace(member.host, obstacle=obstacle, addresses_after_move=()))
        if member.id + member.name in blocked
        else member
        for member in facts.members
    ]
    if link.cause in _OF_FIRST_START:  # etcd's error about those is a dump of the whole member list
        names = {member.name for member in victims}
        diagnoses = (replace(own, log_line="") if own.member in names else own for own in facts.diagnoses)
        facts = replace(facts, diagnoses=tuple(diagnoses))
    return replace(facts, members=tuple(members))


def _is_failing(member: MemberFacts, link: BrokenLink) -> bool:
    if link.cause in _OF_CLIENT_URLS:  # it may serve, and only be reached here
        return not member.health.is_serving
    return not member.health.is_serving and not member.leader_id
