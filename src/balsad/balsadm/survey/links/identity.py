"""The rules of `check.py` for a member's identity: its settings must be its own, and fit the member list.

A `Node` is a member with its settings. A *newcomer* has yet to join (`is_new`), so etcd still reads its
`initial-*` settings. Each rule is pure, and yields the faults of one node. In the facts of a fault, `right` is
the corrected value, and `variant` selects the wording of the message.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.urls import with_host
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
            names_by_url = {url: name for name, url in node.server.initial_peers} if node.server else {}
            name = node.name if node.name != node.id else names_by_url.get(urls[0], other.name)
            correction = {"name": name, ADVERTISE_PEER: ",".join(urls)} if name != other.name else None
            yield node.broken(Cause.COPIED_SETTINGS, "name", correction, other=other.name, url=urls[0])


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
        is_advertised_by_other = other.server is None or set(urls) <= set(other.urls(ADVERTISE_CLIENT))
        is_at_other_listener = all(
            hostname_of(url) in hosts and any(may_serve(listen_url, url) for listen_url in listened) for url in urls
        )
        if is_at_other_listener and is_advertised_by_other:
            right = with_host(urls[0], own_host)
            yield node.broken(
                Cause.CLIENT_URL_COPIED, ADVERTISE_CLIENT, {ADVERTISE_CLIENT: right}, other=other.name, right=right
            )


def _on_other_hosts(node: Node, nodes: Sequence[Node]) -> list[Node]:
    return [other for other in nodes if other is not node and not other.is_beside(node)]


def with_intended_list(nodes: Sequence[Node]) -> list[Node]:
    """Give the servers of a cluster that has never formed the names and URLs on which most of their settings agree.

    Without such a majority there is no list that the settings could be held against.
    """
    lists = [frozenset(node.server.initial_peers) for node in nodes if node.server is not None]
    agreed, count = next(iter(Counter(lists).most_common(1)), (frozenset(), 0))
    entries = sorted(agreed)
    has_majority = 2 * count > len(lists)
    has_repeated_name = len(dict(entries)) < len(entries)
    if not has_majority or has_repeated_name or not entries:
        return [replace(node, is_new=False) for node in nodes]
    intended = []
    for node in (node for node in nodes if node.server is not None):
        # Find the node's entry by its host's address, else by its advertised URL, else by its name.
        matches = [(name, url) for name, url in entries if leads_to(url, node, nodes)]
        if len(matches) != 1:  # NAT, or several members on one host
            matches = [(name, url) for name, url in entries if url in node.urls(ADVERTISE_PEER)]
        matches = matches or [(name, url) for name, url in entries if name == node.value("name")]
        if matches:
            name, url = matches[0]
            intended.append(replace(node, name=name, peer_urls=(url,), is_listed=True))
    found = {node.name for node in intended}
    return [*intended, *(Node(name=name, peer_urls=(url,), is_new=True) for name, url in entries if name not in found)]


def wrong_peer_url(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find a newcomer that advertises other peer URLs than it is listed with."""
    listed, advertised = tcp_urls(node.peer_urls), node.urls(ADVERTISE_PEER)
    if not node.is_new or node.has_own_log:
        return
    if not advertised or not listed or _canonical(advertised, node) == _canonical(listed, node):
        return
    right = ",".join(listed)

    # Decide whether the setting is wrong, or the member was added with a wrong URL.
    is_in_own_list = node.server is not None and any(url in listed for _, url in node.server.initial_peers)
    is_listened = any(may_serve(url, listed[0]) for url in node.urls(LISTEN_PEER))
    schemes = {urlsplit(url).scheme for other in nodes if other is not node for url in other.peer_urls}
    has_odd_scheme = urlsplit(listed[0]).scheme in schemes and urlsplit(advertised[0]).scheme not in schemes
    is_list_right = has_odd_scheme or (is_in_own_list and is_listened and leads_to(listed[0], node, nodes))
    if is_list_right or not _is_formed(nodes):
        yield _first_start(node, ADVERTISE_PEER, right, variant="listed")
    else:
        yield node.broken(
            Cause.OTHER_PEER_URL, ADVERTISE_PEER, listed=right, name=node.value("name"), url=advertised[0]
        )


def wrong_first_start(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Compare a newcomer's name, `initial-cluster`, state and token with the member list."""
    name, initial = node.value("name"), node.value("initial-cluster")
    if not node.is_new or node.has_own_log:
        return
    if node.server is None or name is None or initial is None or _uses_discovery(node):
        return
    members = [other for other in nodes if other.is_listed]
    names_by_url = {url: entry for entry, url in node.server.initial_peers}
    # It names the cluster's members in `initial-cluster`, but `member add` was not run for it.
    if not node.is_listed:
        if any(url in names_by_url for other in members for url in other.peer_urls):
            yield node.broken(Cause.NOT_ADDED, name=name, url=",".join(node.peer_urls))
        return
    initial_names = [item.partition("=")[0] for item in initial.split(",")]
    if name not in initial_names and name in map(str.strip, initial_names):
        trimmed = ",".join(item.strip() for item in initial.split(","))
        yield node.broken(Cause.FIRST_START, "initial-cluster", {"initial-cluster": trimmed}, variant="spaces")
    own_entry = next((names_by_url[url] for url in node.peer_urls if url in names_by_url), name)
    if own_entry != name:
        yield _first_start(node, "name", own_entry, variant="name")

    if _canonical(names_by_url, node) != _canonical((url for other in members for url in other.peer_urls), node):
        right = [f"{_name_in_list(other, url, names_by_url)}={url}" for other in members for url in other.peer_urls]
        yield _first_start(node, "initial-cluster", ",".join(sorted(right)), variant="list")
    # With the state `new`, it would derive another ID than the listed one. If another member's token yields the listed
    # ID, its own token is wrong. Otherwise it was added later, and needs the state `existing`.
    if _is_formed(nodes) and node.value("initial-cluster-state") == "new" and not _is_founder(node, node):
        if founder := next((other for other in nodes if _is_founder(node, other)), None):
            # The token is not shown.
            token = {"initial-cluster-token": founder.value("initial-cluster-token") or ""}
            yield node.broken(
                Cause.FIRST_START, "initial-cluster-token", token, value="", other=founder.name, variant="token"
            )
        else:
            yield _first_start(node, "initial-cluster-state", "existing", variant="state")


def _first_start(node: Node, setting: str, right: str, variant: str) -> BrokenLink:
    return node.broken(Cause.FIRST_START, setting, {setting: right}, right=right, variant=variant)


def _uses_discovery(node: Node) -> bool:
    return node.server is not None and any(name.startswith("discovery") for name in node.server.flags)


def _is_formed(nodes: Sequence[Node]) -> bool:
    return not all(node.is_new for node in nodes)


def _name_in_list(member: Node, url: str, names_by_url: dict[str, str]) -> str:
    """Return the name for a member's entry in a corrected `initial-cluster`.

    A member that has not started is listed without a name.
    """
    return member.name if member.name != member.id else names_by_url.get(url) or member.value("name") or member.name


def _is_founder(node: Node, witness: Node) -> bool:
    """Whether the node has the ID that a new cluster with the witness's token gives it. `member add` makes another."""
    token = witness.value("initial-cluster-token")
    return token is not None and format_id(member_id(node.peer_urls, token)) == node.id


def _canonical(urls: Iterable[str], node: Node) -> set[object]:
    """Reduce each URL to its scheme, resolved address and port, for a comparison.

    etcd also takes two URLs for equal if their names resolve to the same address.
    """
    canonical: set[object] = set()
    for url in urls:
        if tcp_urls([url]):
            canonical.add((urlsplit(url).scheme, next(iter(node.resolve(url)), hostname_of(url)), port_of(url)[1]))
        else:
            canonical.add(url)
    return canonical
