"""The addresses of a host. All functions raise Problem."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "network.sh")


def assigned_addresses(machine: Machine) -> list[str]:
    return list(dict.fromkeys(machine.run(_SCRIPT.call("assigned_addresses")).split()))


def interface_addresses(machine: Machine) -> list[str]:
    """As `ADDRESS/PREFIX`."""
    return re.findall(r"inet6? (\S+/\d+)", machine.run(_SCRIPT.call("list_interfaces")))


def resolve_name(machine: Machine, name: str) -> list[str]:
    return list(dict.fromkeys(machine.run(_SCRIPT.call("resolve_name", name)).split()))


def route_sources(machine: Machine, peers: Sequence[str]) -> list[str]:
    """The addresses from which the host connects to these hosts."""
    return list(dict.fromkeys(machine.run(_SCRIPT.call("route_sources", *peers)).split())) if peers else []


def host_name(machine: Machine) -> str:
    return machine.run(_SCRIPT.call("uname", "-n"))
