"""A member's address: in URLs, in its settings, and on its host. Functions that ask a host raise Problem."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.urls import format_url, host_of, is_host_specific, split_urls, with_host
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts import network
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.ssh import ssh_to

PEER_URLS: Final = "initial-advertise-peer-urls"
CLIENT_URLS: Final = "advertise-client-urls"
_LISTEN_URLS: Final = ("listen-peer-urls", "listen-client-urls", "listen-client-http-urls", "listen-metrics-urls")
_HOST_NAME: Final = re.compile(r"(?![\d.]+$)[A-Za-z0-9]([\w.-]*[A-Za-z0-9])?", re.ASCII)
_MEMBER_NAME: Final = re.compile(r"\w[\w.-]*")


def parse_address(text: str) -> str:
    """An IP address or a host name that other members can dial. Raises Problem."""
    address = _parse_ip(text.removeprefix("[").removesuffix("]"))
    if address is not None and not address.is_unspecified:
        return str(address)
    if address is not None or not _HOST_NAME.fullmatch(text):
        raise Problem("address-syntax", code=USAGE, text=text)
    return text.lower()


def parse_destination(text: str) -> tuple[str, str]:
    """The ssh destination (empty for this machine) and the address in `[USER@]HOST`. Raises Problem."""
    user, host = SshAddress.parse(text)
    address = parse_address(host)
    return f"{user}@{address}" if user else ssh_to(address), address


def normalize_destination(text: str) -> str:
    """`[USER@]HOST` with the host as `parse_address` returns it. Raises Problem."""
    ssh = SshAddress.parse(text)
    return ssh.with_host(parse_address(ssh.host))


def parse_member_name(text: str) -> str:
    """Raises Problem for a name that `initial-cluster` or a file name cannot hold."""
    if not _MEMBER_NAME.fullmatch(text):
        raise Problem("member-name", code=USAGE, name=text)
    return text


def _parse_ip(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None


def require_reachable_peer_urls(members: Sequence[MemberStatus]) -> None:
    """Raises Problem if a member has only a peer URL such as localhost, at which a new host could not reach it."""
    for member in members:
        if not any(map(is_host_specific, member.member.peerURLs)):
            raise Problem("peer-url-local", code=REFUSED, member=member.name, url=member.member.peerURLs[0])


def initial_cluster(members: Mapping[str, Sequence[str]]) -> str:
    """The value of `initial-cluster` for these peer URLs, by member name."""
    return ",".join(f"{name}={url}" for name, urls in members.items() for url in urls)


def readdressed(
    values: Mapping[str, str], peer_urls: Sequence[str], machine: Machine, *, is_new_host: bool = False
) -> dict[str, str | None]:
    """The settings that change when a member with these `values` gets other peer URLs. Raises Problem.

    URLs on the old peer address move to the new one. On a new host, every other URL of the old host moves to the
    new host's address in the same network, or else to the peer address.

    `values` are its settings by flag name, and `machine` is the host on which it will run.
    """
    old_urls, address = split_urls(values.get(PEER_URLS, "")), host_of(peer_urls[0])
    old_hosts = {host_of(url) for url in old_urls}
    old_hosts |= {ip for host in old_hosts for ip in _resolve(machine, host)}

    # `host` is the new peer address: as an IP address for listen URLs, and as given for advertised ones.
    def moved_url(url: str, host: str) -> str:
        if host_of(url) in old_hosts:
            return with_host(url, host)
        if is_new_host and is_host_specific(url):
            return with_host(url, _address_in_network_of(machine, host_of(url), listen_address) or host)
        return url

    def moved(name: str, host: str) -> list[str]:
        return [moved_url(url, host) for url in split_urls(values.get(name, ""))]

    # etcd listens only on IP addresses.
    listen_address = next(iter(_resolve(machine, address)), address)
    urls = {name: moved(name, listen_address) for name in _LISTEN_URLS}
    urls |= {CLIENT_URLS: moved(CLIENT_URLS, address), PEER_URLS: list(peer_urls)}
    # Local clients keep working when a member moves away from the loopback address.
    listened = split_urls(values.get("listen-client-urls", ""))
    urls["listen-client-urls"] += [url for url in listened if host_of(url) in ("localhost", "127.0.0.1", "::1")]
    # The peer listener follows a new scheme or port.
    old, new = urlsplit(next(iter(old_urls), "")), urlsplit(peer_urls[0])
    urls["listen-peer-urls"] = [
        format_url(new.scheme, host_of(url), new.port) if urlsplit(url).port == old.port else url
        for url in urls["listen-peer-urls"]
    ]
    client_ports = {urlsplit(url).port for url in urls["listen-client-urls"]} - {None, 0}
    if new.port != old.port and new.port in client_ports:
        raise Problem("peer-port-is-client-port", code=REFUSED, url=peer_urls[0], host=machine.place)
    all_listened = (url for name in _LISTEN_URLS for url in urls[name])
    if any(host_of(url) == listen_address and is_host_specific(url) for url in all_listened):
        require_assigned(machine, listen_address)
    changes = {name: ",".join(dict.fromkeys(listed)) for name, listed in urls.items() if listed}
    return {name: value for name, value in changes.items() if value != values.get(name)}


def _address_in_network_of(machine: Machine, other: str, peer_address: str) -> str:
    """The host's only address in the subnet of another host; empty if there is none, or if the peers use it."""
    targets = [ipaddress.ip_address(ip) for ip in _resolve(machine, other)]
    interfaces = map(ipaddress.ip_interface, network.interface_addresses(machine))
    own = [str(interface.ip) for interface in interfaces if any(target in interface.network for target in targets)]
    return own[0] if len(own) == 1 and own != [peer_address] else ""


def other_hosts(machine: Machine, urls: Sequence[str], peer_urls: Sequence[str]) -> set[str]:
    """The addresses in `urls` that are not those of the peer URLs."""

    def resolved(listed: Sequence[str]) -> set[str]:
        hosts = {host_of(url) for url in listed if is_host_specific(url)}
        return {ip for host in hosts for ip in _resolve(machine, host) or [host]}

    return resolved(urls) - resolved(peer_urls)


def listen_urls(values: Mapping[str, str | None]) -> list[str]:
    """Return all URLs at which a member with these settings listens."""
    return [url for name in _LISTEN_URLS for url in split_urls(values.get(name) or "")]


def require_free(machine: Machine, urls: Iterable[str], own: Iterable[str] = ()) -> None:
    """Raises Problem if a program already listens at one of these URLs. The member itself listens at `own`."""
    taken = {urlsplit(url).netloc for url in own}
    for url in urls:
        parts = urlsplit(url)
        if url.startswith("http") and parts.port and parts.netloc not in taken and machine.can_connect(url):
            raise Problem("address-in-use", code=REFUSED, host=machine.place, address=parts.netloc)


def require_assigned(machine: Machine, address: str) -> None:
    """Raises Problem unless a network interface of the host has this IP address."""
    assigned = network.assigned_addresses(machine)
    if address not in assigned:
        raise Problem(
            "address-not-assigned", code=REFUSED, host=machine.place, address=address, found=", ".join(assigned) or "-"
        )


def is_assigned(machine: Machine, address: str) -> bool:
    """Whether an IP address or a name belongs to a network interface of the host."""
    return not set(network.assigned_addresses(machine)).isdisjoint(_resolve(machine, address))


def listen_address_for(machine: Machine, address: str) -> str:
    """The IP address on which the host listens to be reached at `address`. Raises Problem if it has none."""
    resolved = next(iter(_resolve(machine, address)), address)
    require_assigned(machine, resolved)
    return resolved


def _resolve(machine: Machine, host: str) -> list[str]:
    """The IP addresses of a name as the machine sees them. Debian maps a host's own name to a loopback address."""
    if _parse_ip(host) is not None:
        return [host]
    resolved = network.resolve_name(machine, host)
    return [ip for ip in resolved if is_host_specific(format_url("http", ip, None))]


def source_addresses(machine: Machine, peer_urls: Iterable[str]) -> list[str]:
    """The addresses from which the host connects to these peers. They check them against its certificate."""
    return [ip for ip in network.route_sources(machine, list(dict.fromkeys(map(host_of, peer_urls)))) if _parse_ip(ip)]
