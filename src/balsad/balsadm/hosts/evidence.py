"""Confirms a member's data directory. There is no default: without evidence, the command is refused.

    a running member    its process uses the directory, and its next start would too
    a stopped member    the settings name the member's peer URL, or the WAL in the directory has the member's ID
    the cluster file    its `data-dir` is accepted unless the member's process or settings contradict it

All functions raise Problem.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.files import is_same_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script
from balsad.base.wire import WireError
from balsad.server.storage.wal import record
from balsad.server.storage.wal.record import decode_metadata

_SCRIPT: Final = load_script(__name__, "evidence.sh")


class NotInstalled(Problem):
    """The host has no server at all."""


class UnitMasked(NotInstalled):
    """systemd hides the settings of a masked unit, whose data may remain."""


class PermissionMissing(Problem):
    def __init__(self, host: MemberHost, path: str) -> None:
        super().__init__("host-permission", code=REFUSED, member=host.name, host=host.place, path=path)


def member_id_in_wal(machine: Machine, server: EtcdServer) -> str:
    """Read the hexadecimal member ID from the start of a server's WAL; empty if it has no readable one.

    The ID is derived from the cluster's token too, so it tells apart members with the same URL.
    """
    directory = server.wal_dir or f"{server.data_dir}/member/wal"
    with suppress(WireError, IndexError, ValueError):
        head, position = bytes.fromhex(machine.read(_SCRIPT.call("wal_head", directory))), 0
        while position < len(head):
            size, padding = record.decode_frame_head(head, position)
            position += record.FRAME_HEAD_BYTES
            kind, _, data = record.decode_record(head, position, position + size)
            if kind == record.METADATA:
                member_id, _cluster_id = decode_metadata(data)
                return f"{member_id:x}"
            position += size + padding
    return ""


def confirm_directories(installation: Installation) -> MemberHost:
    """Return the member's host with its data and WAL directories, by the rules above. `inspection.py` calls it."""
    host, running = installation.host, installation.running
    servers = [server for server in (running, installation.next_start) if server and _has_host_paths(server)]

    # Fill in what the cluster file does not say.
    if not host.data_dir:
        if not servers:
            source = installation.server.source if installation.server else "-"
            raise Problem("no-data-dir", code=REFUSED, member=host.name, host=host.place, source=source)
        host = replace(host, data_dir=servers[0].data_dir, source=servers[0].source)
    if servers and not host.wal_dir:
        host = replace(host, wal_dir=servers[0].wal_dir)

    # All sources must agree. The paths of a process in an unknown container are compared on the host instead.
    for server in servers:
        if server is not running or not _is_unmapped(server):
            _require_same(host, host.data_dir, server.data_dir, server.source)
    if len(servers) > 1 and not installation.host.wal_dir:
        first, second = (server.wal_dir or f"{host.data_dir}/member/wal" for server in servers)
        _require_same(host, first, second, servers[1].source)
    return _check_on_host(host, running)


def _has_host_paths(server: EtcdServer) -> bool:
    """Whether its data directory is absolute, and its directories have no unexpanded variable or specifier."""
    is_resolved = bool(server.pid) or not re.search("[$%]", server.data_dir + server.wal_dir)
    return server.data_dir.startswith("/") and is_resolved


def _is_unmapped(process: EtcdServer) -> bool:
    """Whether it may run in a container whose mounts are unknown."""
    return not (process.container or process.manifest) and (bool(process.container_id) or not process.unit)


def _require_same(host: MemberHost, path: str, other: str, source: str) -> None:
    if not is_same_file(machine_of(host), path, other):
        raise _differs(host, path, other, source)


def _differs(host: MemberHost, path: str, other: str, source: str) -> Problem:
    facts = {"member": host.name, "host": host.place, "path": path, "other": other, "other_source": source}
    return Problem("data-dir-differs", code=REFUSED, source=host.source or "clusters.toml", **facts)


def _check_on_host(host: MemberHost, running: EtcdServer | None) -> MemberHost:
    """Check that the directory is accessible, and is the one that the process uses. Sets `is_lost` if it is gone.

    The script prints `denied`, `elsewhere` (the process sees another directory), the path of another db file that
    the process has open, `lost`, or nothing if all agrees.
    """
    paths = {"data": host.data_dir, "inside": "", "open_db": ""}
    if running is not None and running.data_dir and _is_unmapped(running):
        paths["inside"] = f"/proc/{running.pid}/root{running.data_dir}"
    if running is not None and running.settings is not None and running.settings.config_path:
        paths["open_db"] = running.open_db  # the config file may have been edited since the start
    state = Probe(machine_of(host)).ask(_SCRIPT.call("probe_data_dir", **paths)).text("state")
    if state == "denied":
        raise PermissionMissing(host, host.data_dir)
    if running is None or state in ("", "lost"):
        return replace(host, is_lost=state == "lost")
    used_dir = running.data_dir if state == "elsewhere" else state.removesuffix("/member/snap/db")
    if used_dir == host.data_dir:  # the same path in a container is another directory
        raise Problem("no-data-dir", code=REFUSED, member=host.name, host=host.place, source=running.source)
    raise _differs(host, host.data_dir, used_dir, running.source)
