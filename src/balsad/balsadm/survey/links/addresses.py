"""The links from a name to an open connection. Each rule is pure, and yields the faults of one node's URLs.

A URL need not have an address of its member's host, nor the port at which that listens: NAT, a proxy or a load
balancer may be between them. So such a difference is a fault only if no connection opens.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.survey.links.nodes import (
    ADVERTISE_CLIENT,
    ADVERTISE_PEER,
    LISTEN_CLIENT,
    LISTEN_PEER,
    Node,
    addresses_of,
    as_address,
    leads_to,
    may_serve,
    port_of,
    tcp_urls,
    with_host,
)
from balsad.balsadm.survey.readings.links import BrokenLink, Cause


def unresolved_names(target: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find the hosts on which the name in a peer URL does not resolve, or leads to the wrong host."""
    urls, sources = tcp_urls(target.peer_urls), _sources(target, nodes)
    if not urls or as_address(name := hostname_of(urls[0])):
        return
    known = _address_of(target, nodes)
    facts = {"name": name, "address": known, "variant": "known" if known else ""}
    unresolved = [node for node in sources if all(node.view.resolved.get(hostname_of(url)) == () for url in urls)]
    if unresolved:
        yield _on_the_way(Cause.UNRESOLVED, target, unresolved, ("getent", "hosts", name), facts)
    elif misled := [node for node in sources if all(_is_misresolved(url, node, target, nodes) for url in urls)]:
        found = dict.fromkeys(address for node in misled for address in node.resolve(urls[0]))
        facts |= {"found": ", ".join(found)}
        yield _on_the_way(Cause.MISRESOLVED, target, misled, ("getent", "hosts", name), facts)


def _is_misresolved(url: str, source: Node, target: Node, nodes: Sequence[Node]) -> bool:
    found = source.resolve(url)
    if not found or as_address(hostname_of(url)) or hostname_of(url) == "localhost" or source.is_beside(target):
        return False
    if not set(found).isdisjoint(target.addresses):
        return False
    for other in (node for node in nodes if node is not target and not node.is_beside(target)):
        is_there = not set(found).isdisjoint(other.addresses) or (other is source and all(map(is_loopback, found)))
        if is_there and any(_covers(own, found, url) for own in other.urls(LISTEN_PEER)):
            return True
    # With split DNS, another address is right if it leads to the member.
    is_closed = source.view.connects.get(port_of(url)) is False
    return is_closed and _listens(target, url, nodes) and leads_to(url, target, nodes)


def _address_of(target: Node, nodes: Sequence[Node]) -> str:
    """Return the address that its name should have; empty if no host shows it."""
    resolved = addresses_of(target.peer_urls[0], nodes)
    if target.addresses:
        listened = [hostname_of(url) for url in target.urls(LISTEN_PEER)]
        own = [address for address in target.addresses if address in resolved or address in listened]
    else:
        own = list(resolved - {address for node in nodes for address in node.addresses})
    own = own or target.addresses
    return own[0] if len(own) == 1 else ""


def missing_addresses(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find a listen URL with an address that the host lacks."""
    if not node.addresses or node.view.binds_any_address or node.serves:
        return
    is_in_place = any(leads_to(url, node, nodes) for url in tcp_urls(node.peer_urls))
    if node.has_moved and not is_in_place:
        return
    for setting in (LISTEN_PEER, LISTEN_CLIENT):
        if lacking := [url for url in node.urls(setting) if is_foreign(hostname_of(url), node)]:
            own = own_address(node, nodes) or "0.0.0.0"
            right = dict.fromkeys(with_host(url, own) if url in lacking else url for url in node.urls(setting))
            yield node.broken(Cause.ADDRESS_MISSING, setting, address=hostname_of(lacking[0]), right=",".join(right))


def is_foreign(host: str, node: Node) -> bool:
    """Whether this is an IP address that the node's host lacks."""
    address = as_address(host)
    return address is not None and not is_loopback(address) and address not in map(as_address, node.view.addresses)


def own_address(node: Node, nodes: Sequence[Node]) -> str | None:
    """Return the address of its host that its peer URL has, or else the only one."""
    listed = {address for url in tcp_urls(node.peer_urls) for address in addresses_of(url, nodes)}
    own = [address for address in node.addresses if address in listed] or node.addresses
    return own[0] if len(own) == 1 else None


def unserved_peer_urls(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find a member that listens at none of its listed peer URLs."""
    urls = tcp_urls(node.peer_urls)
    if not urls or not node.urls(LISTEN_PEER) or node.has_moved:
        return
    # A proxy may refuse connections while the member is stopped.
    may_have_proxy = not node.is_running and urls[0] in node.urls(ADVERTISE_PEER)
    if may_have_proxy or not all(_is_unserved(url, node, LISTEN_PEER, nodes) for url in urls):
        return
    right = with_host(urls[0], own_address(node, nodes) or "0.0.0.0")
    # If its own settings agree with each other, the list is the more likely to be wrong.
    is_consistent = any(may_serve(own, url) for own in node.urls(LISTEN_PEER) for url in node.urls(ADVERTISE_PEER))
    variant = "list" if is_consistent and urls[0] not in node.urls(ADVERTISE_PEER) and not node.is_new else ""
    facts = {"url": urls[0], "right": right, "member_id": node.id, "variant": variant}
    yield node.broken(Cause.PEER_URL_UNSERVED, LISTEN_PEER, **facts)


def unserved_client_urls(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find a running member that listens at none of the client URLs that it advertises, and has no proxy."""
    urls, listened = node.urls(ADVERTISE_CLIENT), node.urls(LISTEN_CLIENT)
    if not urls or not listened or not node.is_running or node.has_moved:
        return
    # The members' hosts need not reach a load balancer, so only a URL on the member's own host can be judged.
    peer_hosts = set(map(hostname_of, node.peer_urls))
    are_own = all(leads_to(url, node, nodes) or hostname_of(url) in peer_hosts for url in urls)
    if are_own and all(_is_unserved(url, node, LISTEN_CLIENT, nodes) for url in urls):
        right = [with_host(urls[0], own_address(node, nodes) or "0.0.0.0")]
        if hostname_of(right[0]) != "0.0.0.0":
            right += [url for url in listened if hostname_of(url) in ("127.0.0.1", "localhost", "::1")]
        yield node.broken(Cause.CLIENT_URL_UNSERVED, LISTEN_CLIENT, url=urls[0], right=",".join(right))


def _is_unserved(url: str, node: Node, setting: str, nodes: Sequence[Node]) -> bool:
    """Whether connections to a URL certainly do not arrive at the listeners of this setting."""
    local = addresses_of(url, nodes).intersection(node.addresses)
    if is_loopback(hostname_of(url)):
        local = set(node.resolve(url))
    direct = [own for name in (LISTEN_PEER, LISTEN_CLIENT) for own in node.urls(name) if _covers(own, local, url)]
    if direct:  # no proxy can have that port
        return not any(own in node.urls(setting) and urlsplit(own).scheme == urlsplit(url).scheme for own in direct)
    if not local and any(may_serve(own, url) for own in node.urls(setting)):
        return False
    results = {source.view.connects.get(port_of(url)) for source in nodes}
    return False in results and True not in results


def _covers(listen_url: str, addresses: Sequence[str] | set[str], url: str) -> bool:
    """Whether a listener gets the connections to these addresses of its host, at the port of `url`."""
    host, port = port_of(listen_url)
    if port != port_of(url)[1] or not addresses:
        return False
    return host in ("0.0.0.0", "::") or (as_address(host) or "127.0.0.1") in addresses


def closed_ports(target: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find the hosts that cannot connect to a member that listens."""
    urls = tcp_urls(target.peer_urls)
    if target.has_moved or not any(_listens(target, url, nodes) for url in urls):
        return
    sources = _sources(target, nodes)
    closed = [node for node in sources if urls and all(node.view.connects.get(port_of(url)) is False for url in urls)]
    if not closed:
        return
    url, is_reached = urls[0], any(node.view.connects.get(port_of(urls[0])) for node in nodes)
    if is_loopback(hostname_of(url)) or not all(node.resolve(url) for node in closed):
        return  # `doctor` reports a loopback address from the member list alone
    if is_reached or leads_to(url, target, nodes) or not target.addresses:
        link = _on_the_way(Cause.PORT_BLOCKED, target, closed, ("iptables-save",), {"url": url})
        assert target.host is not None
        yield replace(link, test=f"{target.host.command_from_here('iptables-save')}; {link.test}")
    else:
        facts = {"url": url, "addresses": ", ".join(target.addresses)}
        yield _on_the_way(Cause.ADDRESS_FOREIGN, target, closed, ("getent", "ahosts", hostname_of(url)), facts)


def _listens(node: Node, url: str, nodes: Sequence[Node]) -> bool:
    """Whether its host has a socket for the URL now. Behind NAT, any that other hosts could reach counts."""
    addresses = addresses_of(url, nodes).intersection(node.addresses) or node.addresses
    sockets = [(address, port_of(url)[1]) for address in ("0.0.0.0", "::", *addresses)]
    return node.is_running and not node.view.listeners.isdisjoint(sockets)


def _sources(target: Node, nodes: Sequence[Node]) -> list[Node]:
    asked = [node for node in nodes if node is not target and node.host is not None]
    return [node for node in asked if not node.has_moved and not node.uses_proxy]


def _on_the_way(
    cause: Cause, target: Node, sources: Sequence[Node], test: Sequence[str], facts: dict[str, str]
) -> BrokenLink:
    """Describe a fault that these sources have with the target's URL. `test` runs on the first of them."""
    assert sources[0].host is not None
    return BrokenLink(
        cause=cause,
        member=target.name,
        sources=tuple(node.name for node in sources),
        facts={"machine": target.place, "other": ", ".join(dict.fromkeys(node.place for node in sources)), **facts},
        test=sources[0].host.command_from_here(command_line(*test)),
    )
