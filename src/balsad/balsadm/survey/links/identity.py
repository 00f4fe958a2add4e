"""Whether a member's settings are its own, and those for its first start fit the member list. The rules are pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.survey.links.addresses import is_foreign
from balsad.balsadm.survey.links.nodes import (
    ADVERTISE_CLIENT,
    ADVERTISE_PEER,
    LISTEN_CLIENT,
    LISTEN_PEER,
    Node,
    leads_to,
    may_serve,
    port_of,
    tcp_urls,
    with_host,
)
from balsad.balsadm.survey.readings.links import BrokenLink, Cause
from balsad.server.membership.ids import format_id, member_id


def copied_settings(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find a member that would listen at, or advertise, the peer address of another one, and has its name."""
    urls = tcp_urls(node.peer_urls)
    if node.serves or not urls or not leads_to(urls[0], node, nodes):
        return
    for other in _on_other_hosts(node, nodes):
        foreign = [url for url in node.urls(LISTEN_PEER) if is_foreign(hostname_of(url), node)]
        is_copy = bool(foreign) or any(url in other.peer_urls for url in node.urls(ADVERTISE_PEER))
        if is_copy and node.value("name") == other.name:
            yield node.broken(Cause.COPIED_SETTINGS, "name", other=other.name, url=urls[0])


def copied_client_url(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find a member whose only client URLs are at another member's own listener. A load balancer has neither."""
    urls, peer_urls = node.urls(ADVERTISE_CLIENT), tcp_urls(node.peer_urls)
    if not urls or not peer_urls:
        return
    own_host = hostname_of(peer_urls[0])
    for other in _on_other_hosts(node, nodes):
        hosts = {host for host in map(hostname_of, other.peer_urls) if not is_loopback(host)} - {own_host}
        listened = other.urls(LISTEN_CLIENT) or node.urls(LISTEN_CLIENT)
        # With the same address and port, a proxy on the other host and its member would exclude each other.
        is_its_own = other.server is None or set(urls) <= set(other.urls(ADVERTISE_CLIENT))
        is_there = all(hostname_of(url) in hosts and any(may_serve(own, url) for own in listened) for url in urls)
        if is_there and is_its_own:
            right = with_host(urls[0], own_host)
            yield node.broken(Cause.CLIENT_URL_COPIED, ADVERTISE_CLIENT, other=other.name, right=right)


def _on_other_hosts(node: Node, nodes: Sequence[Node]) -> list[Node]:
    return [other for other in nodes if other is not node and not other.is_beside(node)]


def with_intended_list(nodes: Sequence[Node]) -> list[Node]:
    """Give the servers of a cluster that has never formed the names and URLs on which most of their settings agree.

    Without such a majority there is no list that the settings could be held against.
    """
    lists = [frozenset(node.server.initial_peers) for node in nodes if node.server is not None]
    agreed, count = next(iter(Counter(lists).most_common(1)), (frozenset(), 0))
    entries = sorted(agreed)
    if 2 * count <= len(lists) or len(dict(entries)) < len(entries) or not entries:
        return [replace(node, is_new=False) for node in nodes]
    intended = []
    for node in (node for node in nodes if node.server is not None):
        own = [entry for entry in entries if leads_to(entry[1], node, nodes)]
        if len(own) != 1:  # NAT, or several members on one host
            own = [entry for entry in entries if entry[1] in node.urls(ADVERTISE_PEER)]
        own = own or [entry for entry in entries if entry[0] == node.value("name")]
        if own:
            intended.append(replace(node, name=own[0][0], peer_urls=(own[0][1],), is_listed=True))
    found = {node.name for node in intended}
    return [*intended, *(Node(name=name, peer_urls=(url,), is_new=True) for name, url in entries if name not in found)]


def wrong_peer_url(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find a newcomer that advertises other peer URLs than it is listed with."""
    listed, own = tcp_urls(node.peer_urls), node.urls(ADVERTISE_PEER)
    if not node.is_new or node.has_own_log:
        return
    if not own or not listed or _canonical(own, node) == _canonical(listed, node):
        return
    right = ",".join(listed)
    is_in_own_list = node.server is not None and any(url in listed for _, url in node.server.initial_peers)
    is_listened = any(may_serve(url, listed[0]) for url in node.urls(LISTEN_PEER))
    schemes = {urlsplit(url).scheme for other in nodes if other is not node for url in other.peer_urls}
    has_odd_scheme = urlsplit(listed[0]).scheme in schemes and urlsplit(own[0]).scheme not in schemes
    is_list_right = has_odd_scheme or (is_in_own_list and is_listened and leads_to(listed[0], node, nodes))
    if is_list_right or not _is_formed(nodes):
        yield node.broken(Cause.FIRST_START, ADVERTISE_PEER, right=right, variant="listed")
    else:
        yield node.broken(Cause.OTHER_PEER_URL, ADVERTISE_PEER, listed=right, name=node.value("name"), url=own[0])


def wrong_first_start(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Compare a newcomer's name, `initial-cluster`, state and token with the member list."""
    name, initial = node.value("name"), node.value("initial-cluster")
    if not node.is_new or node.has_own_log:
        return
    if node.server is None or name is None or initial is None or _uses_discovery(node):
        return
    members = [other for other in nodes if other.is_listed]
    given = {url: entry for entry, url in node.server.initial_peers}
    if not node.is_listed:
        if any(url in given for other in members for url in other.peer_urls):
            yield node.broken(Cause.NOT_ADDED, name=name, url=",".join(node.peer_urls))
        return
    entries = [item.partition("=")[0] for item in initial.split(",")]
    if name not in entries and name in map(str.strip, entries):
        yield node.broken(Cause.FIRST_START, "initial-cluster", variant="spaces")
    own_entry = next((given[url] for url in node.peer_urls if url in given), name)
    if own_entry != name:
        yield node.broken(Cause.FIRST_START, "name", right=own_entry, variant="name")

    if _canonical(given, node) != _canonical((url for other in members for url in other.peer_urls), node):
        right = [f"{_name_in_list(other, url, given)}={url}" for other in members for url in other.peer_urls]
        yield node.broken(Cause.FIRST_START, "initial-cluster", right=",".join(sorted(right)), variant="list")
    if _is_formed(nodes) and node.value("initial-cluster-state") == "new" and not _is_founder(node, node):
        if founder := next((other for other in nodes if _is_founder(node, other)), None):
            # The token is not shown.
            yield node.broken(Cause.FIRST_START, "initial-cluster-token", value="", other=founder.name, variant="token")
        else:
            yield node.broken(Cause.FIRST_START, "initial-cluster-state", right="existing", variant="state")


def _uses_discovery(node: Node) -> bool:
    return node.server is not None and any(name.startswith("discovery") for name in node.server.flags)


def _is_formed(nodes: Sequence[Node]) -> bool:
    return not all(node.is_new for node in nodes)


def _name_in_list(member: Node, url: str, given: dict[str, str]) -> str:
    """A member that has not started is listed without a name."""
    return member.name if member.name != member.id else given.get(url) or member.value("name") or member.name


def _is_founder(node: Node, witness: Node) -> bool:
    """Whether the node has the ID that a new cluster with the witness's token gives it. `member add` makes another."""
    token = witness.value("initial-cluster-token")
    return token is not None and format_id(member_id(node.peer_urls, token)) == node.id


def _canonical(urls: Iterable[str], node: Node) -> set[object]:
    """etcd also takes two URLs for equal if their names resolve to the same address."""
    canonical: set[object] = set()
    for url in urls:
        if tcp_urls([url]):
            canonical.add((urlsplit(url).scheme, next(iter(node.resolve(url)), hostname_of(url)), port_of(url)[1]))
        else:
            canonical.add(url)
    return canonical
