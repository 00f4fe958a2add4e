"""Reads the etcd processes on a host from /proc: their settings, users, units, containers and sockets.

`detection.py` adds `process_questions` to its probe of a host, and passes the output to `read_processes`.
"""

from __future__ import annotations

import ipaddress
import os
import re
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.hosts.model.config_file import read_values
from balsad.balsadm.hosts.model.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS, MemberSettings, server_arguments
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "processes.sh")
_ESTABLISHED: Final = "01"
_PATH_LENGTH_MAX: Final = 4096
# The systemd of a user or of a container has units too, which the host's does not know.
_UNIT: Final = re.compile(r"(?m)^\d+:(?:name=systemd)?:(?:/[^/]+\.slice)*/([^/]+\.service)$")


@dataclass(frozen=True, slots=True, kw_only=True)
class Process:
    pid: str
    settings: MemberSettings
    user: str
    unit: str
    container_id: str
    open_db: str
    """The link in /proc to the database that it has open; empty if there is none."""
    data_dir: str
    """The directory of that database, as the process sees it."""

    def describe(self, probe: Probe, mounts: Mapping[str, str]) -> EtcdServer:
        """Build the server, with its config file.

        `mounts` translate the paths of its container to those of the host.
        """
        settings = replace(self.settings, mounts=mounts)
        if path := settings.config_path:
            source = f"/proc/{self.pid}/root{path}" if self.container_id and not mounts else path
            if (files := probe.read_config(source)) and not _is_impossible(files[source]):
                settings = replace(settings, files={path: files[source]})
        server = describe_server(
            settings,
            source=f"pid {self.pid}",
            pid=self.pid,
            user=self.user,
            container_id=self.container_id,
            open_db=self.open_db,
        )
        if not server.data_dir and self.data_dir:  # its config file has become invalid
            return replace(server, data_dir=settings.host_path(self.data_dir))
        return server


def _is_impossible(config_text: str) -> bool:
    """Whether no process can be running with this config file, because a path or URL in it is malformed.

    Any user can start a process named etcd. Its values must not reach the parsers and scripts that examine members.
    """
    try:
        values = read_values(config_text)
    except PARSE_ERRORS:  # its settings are unknown anyway
        return False
    for name, value in values.items():
        if "\0" in value or (name.endswith(("-dir", "-file")) and len(value) > _PATH_LENGTH_MAX):
            return True
        if name.endswith("-urls") or name == "initial-cluster":
            try:
                for url in map(urlsplit, re.findall(r"https?://[^,\s]*", value)):
                    url.port  # noqa: B018
            except ValueError:
                return True
    return False


def process_questions(proc: str = "/proc") -> str:
    """The probe for `read_processes`."""
    return _SCRIPT.call("probe_processes", proc)


def count_sockets(machine: Machine, pid: str) -> tuple[int, int]:
    """The sockets of a process, and its limit of open files; 0 for an unknown one. Raises Problem."""
    count, _, limit = machine.read(_SCRIPT.call("count_sockets", pid), is_live=True).partition("\n")
    return int(count), int(limit) if limit.isdecimal() else 0


def count_clients(machine: Machine, pid: str, ports: Sequence[int]) -> Counter[str]:
    """Count the open connections to these ports of a process, by the client's address. Raises Problem."""
    output = machine.read(_SCRIPT.call("count_clients", pid, "|".join(f"{port:04X}" for port in ports)), is_live=True)
    counts: Counter[str] = Counter()
    for count, digits in re.findall(r"(?m)^(\d+) ([0-9A-F]{8}|[0-9A-F]{32})$", output):
        # /proc prints each 32-bit word in the host's byte order.
        packed = b"".join(int(word, 16).to_bytes(4, sys.byteorder) for word in re.findall(".{8}", digits))
        address = ipaddress.ip_address(packed)
        counts[str(getattr(address, "ipv4_mapped", None) or address)] += int(count)
    return counts


def has_connections(machine: Machine, pid: str, ports: Sequence[int]) -> bool | None:
    """Whether a process has accepted a connection on one of these ports; None if it has no such socket."""
    states = machine.read(
        _SCRIPT.call("socket_states", pid, "|".join(f"{port:04X}" for port in ports)), is_live=True
    ).split()
    return _ESTABLISHED in states if states else None


def read_processes(probe: Probe) -> Iterator[Process]:
    """Yield the processes of etcd and balsad, except those that ended while they were read.

    Such a process, as in a crash loop, would seem to have the default settings.
    """
    for pid in sorted(probe.sections["cmdline"].keys() - probe.sections["ended"].keys(), key=int):
        # balsad shows etcd's command line in place of its own, which was longer.
        arguments = tuple(probe.sections["cmdline"][pid].rstrip("\0").split("\0"))
        if server_arguments(arguments) is None or "--version" in arguments:
            continue
        lines = probe.sections["environ"][pid].split("\n")  # \1 stands for a newline inside a value
        settings = MemberSettings(
            arguments=arguments,
            environment=dict(line.replace("\1", "\n").split("=", 1) for line in lines if "=" in line),
            directory=probe.text("cwd", pid).removesuffix(" (deleted)") or os.sep,
        )
        cgroups = probe.text("cgroup", pid)
        units, container_ids = _UNIT.findall(cgroups), re.findall("[0-9a-f]{64}", cgroups)
        open_db = re.search(r"(?P<fd>\d+) -> (?P<data_dir>.*)/member/snap/db", probe.text("fd", pid))
        yield Process(
            pid=pid,
            settings=settings,
            user=probe.text("owner", pid),
            unit=units[0] if units else "",
            container_id=container_ids[-1] if container_ids else "",
            open_db=f"/proc/{pid}/fd/{open_db['fd']}" if open_db else "",
            data_dir=open_db["data_dir"] if open_db else "",
        )
