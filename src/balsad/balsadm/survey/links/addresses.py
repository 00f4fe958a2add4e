"""The rules for names, addresses, listeners and connections, which `check.py` applies to each member. Pure functions.

A `Node` is a member with what its host shows (`node.view`). Each rule yields the faults (`BrokenLink`) of one
node's URLs. The *target* owns a URL, and the *sources* are the other nodes, which connect to it. In the facts of
a fault, `right` is the corrected setting, and `variant` selects the wording of the message.

A URL need not have an address of its member's host, nor the port at which that listens: NAT, a proxy or a load
balancer may be between them. So such a difference is a fault only if no connection opens.

    node.peer_urls       its URLs in the member list
    node.urls(SETTING)   the URLs in its own settings
    node.addresses       the addresses at which other hosts may reach its host; empty if unknown
    node.has_moved       its host may have a new address. A repair corrects that, so most rules skip it
    a.is_beside(b)       both are on one host
    view.connects        by host and port: whether a connection has opened; absent if none was tried
    leads_to(url, node)  the URL has an address of the node's host
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.urls import with_host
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
)
from balsad.balsadm.survey.readings.links import BrokenLink, Cause


def unresolved_names(target: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find the hosts on which the name in a peer URL does not resolve, or leads to the wrong host."""
    urls, sources = tcp_urls(target.peer_urls), _sources(target, nodes)
    if not urls or as_address(name := hostname_of(urls[0])):  # an IP address needs no resolution
        return
    right_address = _address_of(target, nodes)
    facts = {"name": name, "address": right_address, "variant": "known" if right_address else ""}
    unresolved = [node for node in sources if all(node.view.resolved.get(hostname_of(url)) == () for url in urls)]
    if unresolved:
        yield _on_the_way(Cause.UNRESOLVED, target, unresolved, (*unresolved[0].view.lookup, name), facts)
    elif misled := [node for node in sources if all(_is_misresolved(url, node, target, nodes) for url in urls)]:
        found = dict.fromkeys(address for node in misled for address in node.resolve(urls[0]))
        facts |= {"found": ", ".join(found)}
        yield _on_the_way(Cause.MISRESOLVED, target, misled, (*misled[0].view.lookup, name), facts)


def _is_misresolved(url: str, source: Node, target: Node, nodes: Sequence[Node]) -> bool:
    """Whether the source resolves the URL's name to another member, or to an address that it cannot reach."""
    resolved = source.resolve(url)
    # Only a real name that resolves can be wrong. On the target's own host, any local address is acceptable.
    if not resolved or as_address(hostname_of(url)) or hostname_of(url) == "localhost" or source.is_beside(target):
        return False
    if not set(resolved).isdisjoint(target.addresses):
        return False
    # The name may lead to another member's peer listener, or through the loopback address to the source's own.
    for other in (node for node in nodes if node is not target and not node.is_beside(target)):
        is_there = not set(resolved).isdisjoint(other.addresses) or (
            other is source and all(map(is_loopback, resolved))
        )
        if is_there and any(_covers(listen_url, resolved, url) for listen_url in other.urls(LISTEN_PEER)):
            return True
    # With split DNS, another address is right if it leads to the member.
    is_closed = source.view.connects.get(port_of(url)) is False
    return is_closed and _listens(target, url, nodes) and leads_to(url, target, nodes)


def _address_of(target: Node, nodes: Sequence[Node]) -> str:
    """Return the address that its name should have; empty if no host shows it."""
    resolved = addresses_of(target.peer_urls[0], nodes)
    # Prefer the host's addresses that the name has somewhere, or at which the member listens. If the host's addresses
    # are unknown, take those of the name that belong to no other member.
    if target.addresses:
        listened = [hostname_of(url) for url in target.urls(LISTEN_PEER)]
        candidates = [address for address in target.addresses if address in resolved or address in listened]
    else:
        candidates = list(resolved - {address for node in nodes for address in node.addresses})
    candidates = candidates or target.addresses
    return candidates[0] if len(candidates) == 1 else ""


def missing_addresses(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Find a listen URL with an address that the host lacks."""
    if not node.addresses or node.view.binds_any_address or node.serves:
        return
    # A host that may have moved is judged only if its listed peer URL still leads to it.
    is_in_place = any(leads_to(url, node, nodes) for url in tcp_urls(node.peer_urls))
    if node.has_moved and not is_in_place:
        return
    for setting in (LISTEN_PEER, LISTEN_CLIENT):
        if foreign_urls := [url for url in node.urls(setting) if is_foreign(hostname_of(url), node)]:
            address = own_address(node, nodes)
            urls = (with_host(url, address or "0.0.0.0") if url in foreign_urls else url for url in node.urls(setting))
            right = ",".join(dict.fromkeys(urls))
            correction = {setting: right} if address else None  # of several addresses, the operator must choose
            yield node.broken(
                Cause.ADDRESS_MISSING, setting, correction, address=hostname_of(foreign_urls[0]), right=right
            )


def is_foreign(host: str, node: Node) -> bool:
    """Whether this is an IP address that the node's host lacks."""
    address = as_address(host)
    return address is not None and not is_loopback(address) and address not in map(as_address, node.view.addresses)


def own_address(node: Node, nodes: Sequence[Node]) -> str | None:
    """Return the address of its host that its peer URL has, or else the only one."""
    listed = {address for url in tcp_urls(node.peer_urls) for address in addresses_of(url, nodes)}
    candidates = [address for address in node.addresses if address in listed] or node.addresses
    return candidates[0] if len(candidates) == 1 else None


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
    is_consistent = any(
        may_serve(listen_url, url) for listen_url in node.urls(LISTEN_PEER) for url in node.urls(ADVERTISE_PEER)
    )
    is_list_wrong = is_consistent and urls[0] not in node.urls(ADVERTISE_PEER) and not node.is_new
    variant = "list" if is_list_wrong else ""
    facts = {"url": urls[0], "right": right, "member_id": node.id, "variant": variant}
    # An operator who has listed a plain URL beside a listener with TLS may not want to give that up.
    drops_tls = right.startswith("http:") and any(url.startswith("https:") for url in node.urls(LISTEN_PEER))
    is_certain = not is_list_wrong and not drops_tls and own_address(node, nodes) is not None
    yield node.broken(Cause.PEER_URL_UNSERVED, LISTEN_PEER, {LISTEN_PEER: right} if is_certain else None, **facts)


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
            # Keep its loopback listeners, unless the corrected URL already listens on all addresses.
            right += [url for url in listened if hostname_of(url) in ("127.0.0.1", "localhost", "::1")]
        is_certain = own_address(node, nodes) is not None and not _exposes_keys(node, right[0])
        correction = {LISTEN_CLIENT: ",".join(right)} if is_certain else None
        yield node.broken(Cause.CLIENT_URL_UNSERVED, LISTEN_CLIENT, correction, url=urls[0], right=",".join(right))


def _exposes_keys(node: Node, url: str) -> bool:
    """Whether a listener at this URL would admit clients without a certificate that none admits from outside now."""
    if url.startswith("https:") and node.value("trusted-ca-file"):
        return False
    outside = [other for other in node.urls(LISTEN_CLIENT) if not is_loopback(hostname_of(other))]
    return not any(urlsplit(other).scheme == urlsplit(url).scheme for other in outside)


def _is_unserved(url: str, node: Node, setting: str, nodes: Sequence[Node]) -> bool:
    """Whether connections to a URL certainly do not arrive at the listeners of this setting."""
    # `port_owners` are the member's listen URLs, of either setting, that get the connections to the URL.
    local_addresses = addresses_of(url, nodes).intersection(node.addresses)
    if is_loopback(hostname_of(url)):
        local_addresses = set(node.resolve(url))
    port_owners = [
        listen_url
        for name in (LISTEN_PEER, LISTEN_CLIENT)
        for listen_url in node.urls(name)
        if _covers(listen_url, local_addresses, url)
    ]
    if port_owners:  # no proxy can have that port, so one of them must be of this setting, with the right scheme
        return not any(
            listen_url in node.urls(setting) and urlsplit(listen_url).scheme == urlsplit(url).scheme
            for listen_url in port_owners
        )
    # The URL has no address of this host, but NAT may lead it to a listener with its scheme and port.
    if not local_addresses and any(may_serve(listen_url, url) for listen_url in node.urls(setting)):
        return False
    # The settings do not decide it, so the attempts to connect do.
    results = {source.view.connects.get(port_of(url)) for source in nodes}
    has_failed, has_connected = False in results, True in results  # None: that host has not tried
    return has_failed and not has_connected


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
    # `is_reached`: some other host, or the member's own, can connect to the URL.
    url, is_reached = urls[0], any(node.view.connects.get(port_of(urls[0])) for node in nodes)
    if is_loopback(hostname_of(url)) or not all(node.resolve(url) for node in closed):
        return  # `doctor` reports a loopback address from the member list alone
    # Unless the URL evidently leads elsewhere, something on the way blocks the port.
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
    """List the other nodes whose view of the target counts: their host is known, has not moved, and uses no proxy."""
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
