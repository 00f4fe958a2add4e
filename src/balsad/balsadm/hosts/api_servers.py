"""The Kubernetes API servers that run on a member's host, and how they reach etcd. All functions raise Problem."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "api_servers.sh")


@dataclass(frozen=True, slots=True)
class ApiServer:
    etcd_urls: tuple[str, ...]
    """Its --etcd-servers."""


def parse_api_servers(output: str) -> list[ApiServer]:
    return [ApiServer(tuple(filter(None, line.split(",")))) for line in dict.fromkeys(output.splitlines())]


def read_api_servers(host: MemberHost) -> list[ApiServer]:
    return [] if host.pod else parse_api_servers(machine_of(host).read(_SCRIPT.call("etcd_servers_of_api_servers")))
