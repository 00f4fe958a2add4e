"""Tests whether a member can use its ports. Raises Problem.

`cause_search.py` runs these independent tests for a member that does not serve. Each returns the cause with a command
for the operator (an `Obstacle`), or None if it proves no fault. `survey/links` checks the URLs themselves.
"""

from __future__ import annotations

from typing import Final

from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.urls import bracketed
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.local_clusters import DEFAULT_LISTEN_URLS, find_installed, listen_addresses, port_conflicts
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.processes import count_clients, count_sockets
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.survey.readings.host import Obstacle

_RESERVED_FILES: Final = 150
"""How many of its open files etcd does not use for client connections."""


def taken_port(installation: Installation, message_id: str) -> Obstacle | None:
    """Find a second etcd on a stopped member's port or, if the member has logged that, any other program."""
    host, server = installation.host, installation.server
    if server is None or not supervisor_of(host).runs_on_host(server):
        return None
    for conflict in port_conflicts(find_installed(host, with_containers=False)):
        if conflict.member.data_dir == server.data_dir:
            finding = conflict.finding
            return Obstacle(id="second-etcd", command=host.command_from_here(str(finding.remedy)), facts=finding.facts)
    if message_id != "address-in-use":
        return None
    taken = {}
    for address, port in listen_addresses(server):
        listener = f"{bracketed(address)}:{port}"
        if machine_of(host).can_connect(f"//{listener}"):
            taken[listener] = port
    if not taken:
        return None
    ports = " or ".join(f"sport = {port}" for port in dict.fromkeys(taken.values()))
    command = host.command_from_here(command_line("ss", "-ltnp", *ports.split()))
    return Obstacle(id="port-taken", command=command, facts={"address": ", ".join(taken)})


def connection_limit(installation: Installation, *, is_responding: bool = False) -> Obstacle | None:
    """Test whether a running member has as many connections as it accepts. etcd logs nothing about that.

    The limit applies to each listener, so a member can be full and still respond on the loopback address.
    """
    host, process = installation.host, installation.running
    if process is None:
        return None
    count, limit = count_sockets(machine_of(host), process.pid)
    if not limit or count < limit - _RESERVED_FILES:
        return None
    listen_urls = process.flags.get("listen-client-urls", DEFAULT_LISTEN_URLS["listen-client-urls"]).split(",")
    clients = count_clients(machine_of(host), process.pid, list(filter(None, map(_port_of, listen_urls))))
    if is_responding and clients.total() < limit - _RESERVED_FILES:  # the other sockets are those of its peers
        return None
    command = host.command_from_here(command_line("ss", "-tnp", "state", "established"))
    facts: dict[str, object] = {"count": count, "limit": limit, "reserved": _RESERVED_FILES}
    for client, connections in clients.most_common(1):
        facts |= {"variant": "client", "client": client, "connections": connections}
    return Obstacle(id="connection-limit", command=command, facts=facts)


def _port_of(url: str) -> int | None:
    port = url.rstrip("/").rpartition(":")[2]
    return int(port) if url.startswith("http") and port.isdecimal() else None
