"""Checks that a member's next start keeps it in its cluster, and at the addresses at which it is reached."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.urls import bracketed
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.settings import Changes
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script

_Address = tuple[str, int]
_SCRIPT: Final = load_script(__name__, "rejoining.sh")
UNFORCED: Final[Changes] = {"force-new-cluster": None}
_DEFAULTS: Final = {"listen-client-urls": "http://localhost:2379", "listen-peer-urls": "http://localhost:2380"}


def require_rejoins(
    member: Installation, changes: Changes, endpoints: Sequence[str], *, may_move: bool = False
) -> None:
    """Refuse stored settings that, after `changes`, force a new cluster or drop a listener in use. Raises Problem.

    `may_move` says that the operation sets the member's addresses, so that its listeners are not checked.
    """
    stored = member.next_start
    if stored is None or stored.settings is None or not stored.flags:
        return  # its settings are unknown
    if not supervisor_of(member.host).starts_stored_settings:
        return
    values = {name: value for name, value in {**stored.flags, **changes}.items() if value}
    if _is_forced(values):
        raise Problem("forces-new-cluster", code=REFUSED, member=member.name)
    if member.running is not None and not may_move:
        defaults = _DEFAULTS if stored.settings.is_direct else {}
        with suppress(FilesInUse):  # its sockets cannot be seen either
            _require_listeners(member.host, member.running.pid, defaults | values, endpoints)


def forces_new_cluster(member: Installation) -> bool:
    """Whether its next start would remove all other members. If its settings are hidden, its process stands in."""
    stored = member.next_start
    is_known = stored is not None and stored.flags and supervisor_of(member.host).starts_stored_settings
    server = stored if is_known else member.running
    return server is not None and _is_forced(server.flags)


def _is_forced(settings: Mapping[str, str]) -> bool:
    return settings.get("force-new-cluster", "").lower() in ("1", "t", "true")


def require_intact_files(member: Installation) -> None:
    """Raises Problem if a running member's db file or log was deleted or replaced. It serves until it is stopped."""
    if member.running is None:
        return
    host = member.host
    paths = {"db": f"{host.data_dir}/member/snap/db", "wal": host.log_dir}
    try:
        missing = machine_of(host).read(_SCRIPT.call("deleted_files", member.running.pid, paths["db"], paths["wal"]))
    except FilesInUse:
        return  # the operations that stop such a member save a snapshot first
    if missing:
        # A defragmentation writes the open database to a new file. The repair of a log depends on the other members.
        command = balsadm("recover space", "--keep", "all") if missing == "db" else balsadm("recover")
        facts = {"member": host.name, "host": host.place, "path": paths[missing]}
        raise Problem("files-deleted", code=REFUSED, command=command, **facts)


def _require_listeners(host: MemberHost, pid: str, values: Mapping[str, str], endpoints: Sequence[str]) -> None:
    """Raises Problem if the process serves an advertised URL or an endpoint, but would not with these settings.

    The sockets are the evidence: a config file shows only the edited values, and a URL may lead through a proxy.
    """
    advertised = values.get("advertise-client-urls", "").split(",")
    own_hosts = {name for name, _ in _addresses([*advertised, *host.peer_urls])}
    used_endpoints = [
        (name, port)
        for name, port in _addresses(endpoints)
        if name in own_hosts or (is_loopback(name) and not host.ssh)
    ]
    needed = {
        "listen-client-urls": [*_addresses(advertised), *used_endpoints],
        "listen-peer-urls": _addresses(host.peer_urls),
    }
    for setting, addresses in needed.items():
        value = values.get(setting)
        if not value or re.search("[$%]", value):  # unknown, or it has an unexpanded variable
            continue
        listeners = _addresses([*value.split(","), *values.get("listen-client-http-urls", "").split(",")])
        for name, port in addresses:
            if not _serves(listeners, name, port) and _serves(list(_sockets(host, pid)), name, port):
                address = f"{bracketed(name)}:{port}"
                facts = {"member": host.name, "host": host.place, "address": address, "name": setting, "value": value}
                raise Problem("listener-dropped", code=REFUSED, **facts)


def _addresses(urls: Sequence[str]) -> list[_Address]:
    addresses = []
    for url in urls:
        with suppress(ValueError):  # an unresolved variable
            parts = urlsplit(url.strip() if "//" in url else f"//{url}")
            if parts.port:
                addresses.append((parts.hostname or "::", parts.port))
    return addresses


def _serves(listeners: Sequence[_Address], name: str, port: int) -> bool:
    """Whether one of the listeners gets connections to this host and port.

    A name may resolve to any of the addresses.
    """
    wanted = _ip_address(name)
    bound = [_ip_address(listen_host) for listen_host, listen_port in listeners if listen_port == port]
    return any(not wanted or address in ("", "0.0.0.0", "::", wanted) for address in bound)


def _ip_address(name: str) -> str:
    """Normalize an IP address or `localhost`; empty for any other name."""
    try:
        return str(ipaddress.ip_address("127.0.0.1" if name == "localhost" else name))
    except ValueError:
        return ""


def _sockets(host: MemberHost, pid: str) -> Iterator[_Address]:
    """The listening TCP sockets of a process. The kernel prints an address as 32-bit words in the host's byte order."""
    probe = Probe(machine_of(host)).ask(_SCRIPT.call("probe_sockets", pid))
    inodes = re.findall(r"socket:\[(\d+)\]", probe.text("fd"))
    for fields in map(str.split, probe.text("tcp").splitlines()):
        local_address, inode = fields[1], fields[9]  # the columns of /proc/net/tcp
        if inode in inodes:
            words, _, port = local_address.partition(":")
            packed = b"".join(bytes.fromhex(word)[::-1] for word in re.findall(".{8}", words))
            yield str(ipaddress.ip_address(packed)), int(port, 16)


def is_published_in_snapshot(host: MemberHost, member_id: int) -> bool | None:
    """Whether the leader's snapshot has the member's own client URLs; None until it is adopted. Raises Problem."""
    state = machine_of(host).run(_SCRIPT.call("snapshot_state", f"{host.data_dir}/member/snap", f"{member_id:x}"))
    return state == "published" if state else None
