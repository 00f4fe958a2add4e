"""Reads a host's network: its addresses, listeners, name resolution and connections. All functions raise Problem."""

from __future__ import annotations

import ipaddress
import re
import shlex
import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.hosts.transport.machine import CONNECT, Machine
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "network.sh")

Port = tuple[str, int]
"""A name or an address, and a port number."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkView:
    """What one host sees. A question that it lacks the tools for has no entry."""

    identity: str = ""
    """It is the same only for the same network namespace of the same machine; empty if unknown."""
    has_process_outside: bool = False
    """Whether the process that was asked about has a network of its own."""
    addresses: tuple[str, ...] = ()
    binds_any_address: bool = False
    """Whether a process may listen at an address that the host lacks."""
    listeners: frozenset[Port] = frozenset()
    resolved: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The addresses of each name, as the process that was asked about finds them; none if it does not resolve."""
    lookup: tuple[str, ...] = ("getent", "hosts")
    """The command that resolves a name in the same way."""
    connects: Mapping[Port, bool] = field(default_factory=dict)
    certificates: Mapping[str, str] = field(default_factory=dict)
    """By path: the certificates in that file, as PEM."""
    now: int | None = None
    """The host's Unix time."""


def view_network(
    machine: Machine,
    *,
    names: Collection[str],
    ports: Collection[Port],
    files: Collection[str],
    connect_s: int,
    pid: str = "",
) -> NetworkView:
    """Resolve the names, connect to the ports and read the certificate files, all in one round trip."""
    attempts = [shlex.join(["print_resolved", name]) for name in sorted(names)]
    attempts += [shlex.join(["print_connection", host, str(port), str(connect_s)]) for host, port in sorted(ports)]
    probe = Probe(machine.without_data()).ask(
        (_SCRIPT + CONNECT).call("probe_certificates", *sorted(files)),
        "section attempts",
        *(f"{attempt} &" for attempt in attempts),
        "wait",
        shlex.join(["probe_network", pid]),
    )
    resolved, resolved_by_go, connects = {}, {}, {}
    is_static = bool(probe.text("static-process"))
    for kind, host, *rest in map(str.split, probe.text("attempts").splitlines()):
        if kind == "resolved":
            resolved[host] = tuple(dict.fromkeys(rest))
        elif kind == "resolved-by-go":
            resolved_by_go[host] = tuple(dict.fromkeys(rest))
        else:
            connects[host, int(rest[0])] = kind == "open"
    differing = {name: found for name, found in resolved_by_go.items() if is_static and found != resolved.get(name)}
    identity, process_network = probe.text("network"), probe.text("process-network")
    return NetworkView(
        identity=identity if "net:" in identity else "",
        has_process_outside=bool(process_network) and process_network not in identity,
        addresses=tuple(dict.fromkeys(probe.text("addresses").split())),
        binds_any_address=probe.text("binds-any") == "1",
        listeners=frozenset(_listener(line.split()[1]) for line in probe.text("listeners").splitlines()),
        resolved=resolved | differing,
        lookup=("getent", "-s", "hosts:files dns", "hosts") if differing else ("getent", "hosts"),
        connects=connects,
        certificates={path: probe.text("pem", path) for path in files},
        now=int(probe.text("time")) if probe.text("time").isdecimal() else None,
    )


def _listener(text: str) -> Port:
    """Decode `0100007F:094B` of /proc/net/tcp, whose words have the machine's byte order."""
    words, _, port = text.partition(":")
    packed = b"".join(int(words[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(words), 8))
    address = ipaddress.ip_address(packed)
    return str(getattr(address, "ipv4_mapped", None) or address), int(port, 16)


def assigned_addresses(machine: Machine) -> list[str]:
    return list(dict.fromkeys(machine.read(_SCRIPT.call("assigned_addresses")).split()))


def interface_addresses(machine: Machine) -> list[str]:
    """List the addresses of the host's interfaces, each as `ADDRESS/PREFIX`."""
    return re.findall(r"inet6? (\S+/\d+)", machine.read(_SCRIPT.call("list_interfaces")))


def resolve_name(machine: Machine, name: str) -> list[str]:
    return list(dict.fromkeys(machine.read(_SCRIPT.call("resolve_name", name)).split()))


def route_sources(machine: Machine, peers: Sequence[str]) -> list[str]:
    """The addresses from which the host connects to these hosts."""
    return list(dict.fromkeys(machine.read(_SCRIPT.call("route_sources", *peers)).split())) if peers else []


def host_name(machine: Machine) -> str:
    return machine.read(_SCRIPT.call("uname", "-n"))
