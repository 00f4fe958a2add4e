"""The servers that run on a host, according to /proc."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.hosts.probe import Probe
from balsad.balsadm.hosts.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.settings import MemberSettings, server_arguments

# Only etcd's variables are transferred, because the others may hold secrets.
PROBE: Final = r"""
units=
for process in $(cd "$proc" && grep -l -e etcd -e balsad [0-9]*/cmdline); do
    pid=${process%/*}; process=$proc/$pid
    name=; read -r name < "$process/comm"
    case $name in etcdctl | etcdutl | balsadm) continue ;; '' | etcd* | balsad* | python*) ;; *) continue ;; esac
    section cmdline "$pid"; cat "$process/cmdline"
    if is_denied "$process/environ"; then section denied "$process/environ"; fi
    section environ "$pid"; tr '\0\n' '\n\1' < "$process/environ" | grep -a ^ETCD_
    section cwd "$pid"; readlink "$process/cwd"
    section fd "$pid"; ls -ln "$process/fd" | grep '/member/snap/db$'
    section cgroup "$pid"
    while read -r line; do
        printf '%s\n' "$line"
        case $line in *.service) units="$units ${line##*/}" ;; esac
    done < "$process/cgroup"
    line=; read -r line < "$process/cmdline"
    if [ -z "$line" ]; then section ended "$pid"; fi
done"""
"""Reads the directory `$proc`, and sets `$units` to the units in which the processes run."""
# The systemd of a user or of a container has units too, which the host's does not know.
_UNIT: Final = re.compile(r"(?m)^\d+:(?:name=systemd)?:(?:/[^/]+\.slice)*/([^/]+\.service)$")


@dataclass(frozen=True, slots=True, kw_only=True)
class Process:
    pid: str
    settings: MemberSettings
    unit: str
    container_id: str
    open_db: str
    """The link in /proc to the database that it has open; empty if there is none."""
    data_dir: str
    """The directory of that database, as the process sees it."""

    def describe(self, probe: Probe, mounts: Mapping[str, str]) -> EtcdServer:
        settings = replace(self.settings, mounts=mounts)
        if path := settings.config_path:
            source = f"/proc/{self.pid}/root{path}" if self.container_id and not mounts else path
            if files := probe.read(source):
                settings = replace(settings, files={path: files[source]})
        server = describe_server(
            settings, source=f"pid {self.pid}", pid=self.pid, container_id=self.container_id, open_db=self.open_db
        )
        if not server.data_dir and self.data_dir:  # its config file has become invalid
            return replace(server, data_dir=settings.host_path(self.data_dir))
        return server


def read_processes(probe: Probe) -> Iterator[Process]:
    """A process that ended while it was read, as in a crash loop, would seem to have the default settings."""
    for pid in sorted(probe.sections["cmdline"].keys() - probe.sections["ended"].keys(), key=int):
        # balsad shows etcd's command line in place of its own, which was longer.
        arguments = tuple(probe.sections["cmdline"][pid].rstrip("\0").split("\0"))
        if server_arguments(arguments) is None or "--version" in arguments:
            continue
        lines = probe.sections["environ"][pid].split("\n")
        settings = MemberSettings(
            arguments=arguments,
            environment=dict(line.replace("\1", "\n").split("=", 1) for line in lines if "=" in line),
            directory=probe.text("cwd", pid).removesuffix(" (deleted)") or os.sep,
        )
        groups, descriptor = (
            probe.text("cgroup", pid),
            re.search(r"(\d+) -> (.*)/member/snap/db", probe.text("fd", pid)),
        )
        yield Process(
            pid=pid,
            settings=settings,
            unit="".join(_UNIT.findall(groups)[:1]),
            container_id="".join(re.findall("[0-9a-f]{64}", groups)[-1:]),
            open_db=f"/proc/{pid}/fd/{descriptor[1]}" if descriptor else "",
            data_dir=descriptor[2] if descriptor else "",
        )
