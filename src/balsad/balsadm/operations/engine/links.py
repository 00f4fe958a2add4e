"""Applies the check of the members' URLs (`survey/links`) to an operation. All functions raise Problem.

Before it changes anything, an operation is refused for the links that would keep a member from joining. Afterwards the
members must reach each other's peer ports: one with a closed port seems healthy, because it connects to the others.
A host cannot test that if it was not inspected, is outside the members' network, or has neither bash nor nc. Then the
first of these counts, and is reported as what it is:

    1. a connection from another member's host
    2. a connection that the member's process has accepted on that port
    3. if that process is not visible, a connection from this machine

A *link* is the path from some members, its *sources*, to one member's URL. A `Node` is a member with what its host
has found out about those URLs.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import permutations
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.base.problem import FAILED, REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.pki import read_pem
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.survey.links.check import follow_urls
from balsad.balsadm.survey.links.nodes import (
    PATIENT_CONNECT_S,
    Node,
    as_address,
    port_of,
    read_nodes,
    shares_network,
    tcp_urls,
)
from balsad.balsadm.survey.readings.links import BrokenLink, Cause
from balsad.balsadm.texts import Texts

_NAMES: Final = (Cause.UNRESOLVED, Cause.MISRESOLVED)
_CLOSED: Final = (Cause.PORT_BLOCKED, Cause.ADDRESS_FOREIGN)
_DISTRUST: Final = (Cause.CERTIFICATE_ISSUER, Cause.CA_FILE)
_PREVENT_JOINING: Final = (*_NAMES, *_CLOSED, *_DISTRUST, Cause.CERTIFICATE_USAGE, Cause.CLIENT_URL_COPIED)
"""The causes for which an operation is refused. The others are about settings that it rewrites or checks itself."""
_OF_PEERS: Final = (
    *(*_NAMES, *_CLOSED, *_DISTRUST, Cause.PEER_URL_UNSERVED),
    *(Cause.CERTIFICATE_NAME, Cause.CERTIFICATE_USAGE, Cause.COMMON_NAME),
)


def refuse_broken_links(
    texts: Texts, hosts: Sequence[MemberHost], joining: Collection[str], retry: NextCommand | None = None
) -> None:
    """Refuse unless the `joining` members can join the others. `retry` is a rebuild that can leave a member out."""
    if len(hosts) < 2 or not all(map(_has_reachable_files, hosts)):
        return
    nodes = read_nodes(on_all(hosts, lambda host: _planned_node(host, serves=host.name not in joining)))
    links = follow_urls(nodes, texts, _PREVENT_JOINING)
    for link in links:
        is_involved = link.member in joining or any(name in joining for name in link.sources)
        if link.cause in _DISTRUST:  # each member must accept each other
            name = link.member if link.member in joining else next(iter(joining))
            others = ",".join(other for other in joining if other != name)
            problem = Problem("peer-untrusted", code=REFUSED, member=name, reason=_describe(texts, link))
            raise problem.suggest(balsadm("certs"), *([retry.with_arguments(f"--only={others}")] if retry else []))
        if link.cause not in _CLOSED and is_involved:
            problem = Problem("broken-link", code=REFUSED, member=link.member, reason=_describe(texts, link))
            command = balsadm("certs renew") if link.is_renewable else link.test
            raise problem.suggest(command) if command else problem
    _refuse_separated(nodes, joining, {(source, link.member) for link in links for source in link.sources})


def require_peer_links(texts: Texts, hosts: Sequence[MemberHost], name: str) -> None:
    """Require that no link to or from a serving member is broken. Its health shows only that to the leader."""
    if len(hosts) < 2 or not all(map(_has_reachable_files, hosts)):
        return
    nodes = read_nodes(on_all(hosts, lambda host: _planned_node(host, serves=True)))
    for link in follow_urls(nodes, texts, _OF_PEERS):
        if link.member == name or name in link.sources or link.is_about_trust or link.cause is Cause.COMMON_NAME:
            raise Problem("peer-url-broken", code=FAILED, member=link.member, reason=_describe(texts, link))


def refuse_unresolved_names(texts: Texts, hosts: Sequence[MemberHost]) -> None:
    """Refuse peer URLs whose host names resolve wrongly. Nothing more can be checked before a member is installed."""
    nodes = [Node(name=host.name, peer_urls=host.peer_urls, host=host) for host in hosts]
    if all(as_address(hostname_of(url)) for node in nodes for url in tcp_urls(node.peer_urls)):
        return
    for link in follow_urls(read_nodes(nodes), texts, _NAMES):
        raise Problem("broken-link", code=REFUSED, member=link.member, reason=_describe(texts, link)).suggest(link.test)


def refuse_unverifiable(connection: Connection, hosts: Sequence[MemberHost]) -> None:
    """Refuse to start members whose certificates this machine would then reject, so that it could check nothing."""
    ca_file = connection.cacert or ssl.get_default_verify_paths().cafile
    used = {hostname_of(url) for url in connection.endpoints if url.startswith("https")}
    direct = [host for host in hosts if host.is_certain and not used.isdisjoint(map(hostname_of, host.client_urls))]
    if connection.insecure_skip_tls_verify or not ca_file or not direct or not _has_reachable_files(direct[0]):
        return
    host, server = direct[0], reinspect(direct[0]).next_start
    if server is None or not (path := server.path("cert-file")):
        return
    try:  # late: a cluster without TLS does not need cryptography
        from balsad.balsadm.base import pem

        chain = pem.parse(read_pem(machine_of(host).without_data(), path))
        trusted = pem.parse(Path(ca_file).read_text(errors="replace"))
    except (ImportError, Problem, OSError, ValueError):  # a file that cannot be read proves nothing
        return
    if not any(map(pem.has_obsolete_signature, chain)) and not pem.is_trusted(chain, trusted):
        issuer = printable(chain[0].issuer.rfc4514_string(), keep="")
        raise Problem("server-unverifiable", code=REFUSED, member=host.name, file=path, issuer=issuer)


def _has_reachable_files(host: MemberHost) -> bool:
    """False for a pod: its certificates are in a Secret, and Kubernetes manages its network."""
    return supervisor_of(host).is_data_reachable_while_running


def _planned_node(host: MemberHost, *, serves: bool) -> Node:
    """Describe a member by the settings of its next start, not by a process that may still run with others."""
    node = Node(name=host.name, peer_urls=host.peer_urls, host=host, serves=serves, is_running=True)
    server = reinspect(host).next_start if host.is_certain else None
    with suppress(Problem):
        server = supervisor_of(host).read_start_command() or server
    return replace(node, server=server, is_in_container=not shares_network(host, server))


def _refuse_separated(nodes: Sequence[Node], joining: Collection[str], closed: Collection[tuple[str, str]]) -> None:
    """Refuse if closed ports would keep a member from joining. `closed` has pairs of source and target names.

    Closed ports that do not prevent the repair are left to its verification.
    """
    peers = [node for node in nodes if node.name not in joining and node.host is not None]
    for node, other in permutations(nodes, 2):
        if node.name not in joining or (other.name, node.name) not in closed:
            continue
        facts = {"member": node.name, "url": node.peer_urls[0], "other": other.name, "other_url": other.peer_urls[0]}
        # A member without data learns the others' addresses only from their requests.
        if peers and all((peer.name, node.name) in closed for peer in peers):
            raise Problem("member-separated", code=REFUSED, **facts)
        if other.name in joining and (node.name, other.name) in closed:  # one direction is enough for a new cluster
            raise Problem("members-separated", code=REFUSED, **facts)


def _describe(texts: Texts, link: BrokenLink) -> str:
    fields = {"id": link.cause.value, **link.facts}
    return texts(texts.variant("evidence", fields), **fields)


def require_peer_ports(
    output: Reporter, hosts: Sequence[MemberHost], urls: Mapping[str, Sequence[str]], changed: Collection[str]
) -> None:
    """Check the peer `urls` of each pair of members of which one has `changed`."""
    by_name = {host.name: host for host in hosts}
    pairs = [pair for pair in permutations(urls, 2) if tcp_urls(urls[pair[1]]) and not set(pair).isdisjoint(changed)]
    if not pairs:
        return
    members = [Node(name=name, peer_urls=tuple(urls[name]), host=by_name.get(name), is_running=True) for name in urls]
    nodes = _await_connections(output.text, members, pairs)
    for target in dict.fromkeys(target for _, target in pairs):
        sources = [nodes[source] for source, other in pairs if other == target]
        if unobserved := [source.name for source in sources if not _reaches(source, nodes[target])]:
            witnesses = [by_name[source.name].place for source in sources if source.name not in unobserved]
            _require_other_evidence(output, target, by_name.get(target), tcp_urls(urls[target]), unobserved, witnesses)


def _await_connections(texts: Texts, members: Sequence[Node], pairs: Sequence[tuple[str, str]]) -> dict[str, Node]:
    """Test the (source, target) pairs until none fails, and return the nodes by name.

    A host may remember a pod's old address, so a failure is retried for a while before it raises Problem.
    """
    deadline = None
    while True:
        nodes = {node.name: node for node in read_nodes(members, connect_s=PATIENT_CONNECT_S, connects_to_all=True)}
        closed = [(nodes[source], nodes[target]) for source, target in pairs if _fails(nodes[source], nodes[target])]
        if not closed:
            return nodes
        source, target = closed[0]
        assert source.host is not None
        if deadline is None:
            deadline = time.monotonic() + supervisor_of(source.host).stale_address_s
        elif time.monotonic() >= deadline:
            break
        time.sleep(1)
    for link in follow_urls(list(nodes.values()), texts, (*_NAMES, Cause.ADDRESS_FOREIGN)):
        if link.member == target.name:
            problem = Problem("peer-url-broken", code=FAILED, member=target.name, reason=_describe(texts, link))
            raise problem.suggest(link.test)
    url = tcp_urls(target.peer_urls)[0]
    raise Problem("peer-port-closed", code=FAILED, member=target.name, url=url, host=source.host.place)


def _reaches(source: Node, target: Node) -> bool:
    """Whether the host of `source` has connected to a peer URL of `target`."""
    return any(source.view.connects.get(port_of(url)) for url in tcp_urls(target.peer_urls))


def _fails(source: Node, target: Node) -> bool:
    """Whether `source` cannot connect to `target`, although it reaches itself and so is in the members' network."""
    return not _reaches(source, target) and _reaches(source, source)


def _require_other_evidence(
    output: Reporter,
    name: str,
    host: MemberHost | None,
    urls: Sequence[str],
    unobserved: Sequence[str],
    witnesses: Sequence[str],
) -> None:
    """Require substitute evidence for a peer port that the `unobserved` members could not test.

    The module's docstring lists what counts. `witnesses` are the hosts that did connect.
    """
    sources = ", ".join(unobserved)
    report = partial(output.find, about=name, url=urls[0], sources=sources)
    if witnesses:
        report("peer-port-checked-elsewhere", host=", ".join(witnesses))
        return
    has_connections = None if host is None else supervisor_of(host).has_peer_connections()
    if has_connections:
        report("peer-port-checked-in-process")
    elif has_connections is None and any(map(accepts_connections, urls)):
        report("peer-port-checked-elsewhere", host="localhost")
    else:
        problem = Problem("peer-port-unobserved", member=name, url=urls[0], sources=sources)
        raise problem.suggest(balsadm("doctor"))


def accepts_connections(url: str) -> bool:
    parts = urlsplit(url)
    with suppress(OSError), routes.connect(parts.hostname or "", parts.port or 0, PATIENT_CONNECT_S):
        return True
    return False
