"""Observes the causes outside a member's data that keep it from working. All functions raise Problem."""

from __future__ import annotations

import ipaddress
import itertools
import posixpath
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import free_bytes, has_foreign_files, nonempty_directories, usual_data_dirs
from balsad.balsadm.hosts.evidence import member_id_in_wal
from balsad.balsadm.hosts.local_clusters import DEFAULT_LISTEN_URLS, find_installed, listen_addresses, port_conflicts
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of, is_loopback
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.mounts import check_mounts
from balsad.balsadm.hosts.placement import denied_file
from balsad.balsadm.hosts.processes import count_sockets
from balsad.balsadm.hosts.programs import program_error
from balsad.balsadm.hosts.supervisors.statefulset.ownership import chown_command
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.survey.member_files.positions import stored_members
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.balsadm.survey.readings.cluster import MemberFacts
from balsad.balsadm.survey.readings.host import Obstacle

_FULL_BYTES: Final = 1 << 20
_GROWTH_BYTES: Final = 16 << 20
"""The step by which a db file grows."""
_WAL_SEGMENT_BYTES: Final = 64_000_000
"""etcd preallocates one, so it can fail for lack of space while less than this is free."""
_RESERVED_FILES: Final = 150
"""etcd keeps these of its limit from clients."""


def is_global(text: str) -> bool:
    """Whether it is an IP address at which other hosts can reach this one."""
    with suppress(ValueError):
        address = ipaddress.ip_address(text)
        return not (address.is_loopback or address.is_unspecified or address.is_link_local)
    return False


def other_settings(member: MemberFacts, installation: Installation) -> Obstacle:
    server, host = installation.server, installation.host
    assert server is not None
    listened = dict.fromkeys(address for address, _ in listen_addresses(server) if is_global(address))
    facts = {"name": server.name, "listened": ", ".join(listened), "url": member.peer_urls[0], "source": server.source}
    return Obstacle(id="other-settings", command=supervisor_of(host).log_command(), facts=facts)


def unmounted(installation: Installation) -> Obstacle | None:
    host = installation.host
    check = check_mounts(host)
    if not check.missing:
        return None
    first = check.missing[0]
    facts = {"path": first.point, "source": first.source, "origin": first.origin}
    if installation.running is None:
        return Obstacle(id="unmounted", command=check.command, facts=facts)
    command = " && ".join(filter(None, [supervisor_of(host).stop_command(), check.command]))
    return Obstacle(id="unmounted-running", command=command, facts=facts)


def full_disk(host: MemberHost, *, is_logged: bool = False, is_serving: bool = False) -> Obstacle | None:
    needed_bytes = _GROWTH_BYTES if is_serving else _FULL_BYTES
    for path in filter(None, (host.data_dir, host.wal_dir)):
        free = free_bytes(machine_of(host), path)
        if free is not None and free < (2 * _WAL_SEGMENT_BYTES if is_logged else needed_bytes):
            command = host.command_from_here(command_line("df", "-h", path))
            return Obstacle(id="disk-full", command=command, facts={"path": path, "free": humanize_bytes(free)})
    return None


def taken_port(installation: Installation, message: str) -> Obstacle | None:
    host, server = installation.host, installation.server
    if server is None or not supervisor_of(host).runs_on_host(server):
        return None
    for conflict in port_conflicts(find_installed(host, with_containers=False)):
        if conflict.member.server.data_dir == server.data_dir:
            finding = conflict.finding
            return Obstacle(id="second-etcd", command=host.command_from_here(finding.remedy), facts=finding.facts)
    for address, number in listen_addresses(server) if message == "address-in-use" else ():
        place = f"[{address}]:{number}" if ":" in address else f"{address}:{number}"
        if machine_of(host).can_connect(f"//{place}"):
            command = host.command_from_here(command_line("ss", "-ltnp", "sport", "=", str(number)))
            return Obstacle(id="port-taken", command=command, facts={"address": place})
    return None


def foreign_owner(host: MemberHost, message: str) -> Obstacle | None:
    if message not in ("data-dir-not-accessible", "file-not-accessible") or not host.user:
        return None
    for path in filter(None, (host.data_dir, host.wal_dir)):
        if has_foreign_files(machine_of(host), path, host.user):
            owner = host.user if ":" in host.user else f"{host.user}:"
            command = host.command_from_here(command_line("chown", "-R", owner, path))
            return Obstacle(id="ownership", command=command, facts={"path": path, "user": host.user})
    return None


def denied_in_pod(host: MemberHost) -> Obstacle | None:
    """A helper pod runs as the member's user, so such files would seem to be missing."""
    if (denied := denied_file(host)) is None:
        return None
    user, path = denied
    return Obstacle(id="pod-ownership", command=chown_command(host, user), facts={"path": path, "user": user})


def broken_program(installation: Installation) -> Obstacle | None:
    host, server = installation.host, installation.next_start
    if server is None or not server.unit or not supervisor_of(host).runs_on_host(server):
        return None
    if reason := program_error(machine_of(host), server.program):
        command = host.command_from_here(command_line("ls", "-lL", server.program))
        return Obstacle(id="program-broken", command=command, facts={"program": server.program, "reason": reason})
    return None


def unserved_peer_url(member: MemberFacts, installation: Installation, *, is_running: bool) -> Obstacle | None:
    """The member list has a peer URL at which its settings do not listen, and to which no proxy leads either."""
    host, server = installation.host, installation.server
    listened = _other_listeners(installation, "listen-peer-urls", member.peer_urls)
    if server is None or not listened:
        return None
    url = member.peer_urls[0]
    if not is_running and url in server.peer_urls:  # a proxy may refuse connections while the member is stopped
        return None
    is_own_port = _port(url) in (number for _, number in listen_addresses(server))
    if not is_own_port and machine_of(host).can_connect(url):
        return None
    facts = {"url": url, "listened": listened, "source": server.source, "member_id": member.id}
    return Obstacle(id="peer-url-unserved", command=supervisor_of(host).log_command(), facts=facts)


def unserved_client_url(member: MemberFacts, installation: Installation) -> Obstacle | None:
    """Of a running member that refuses connections."""
    if not (listened := _other_listeners(installation, "listen-client-urls", member.client_urls)):
        return None
    facts = {"url": member.client_urls[0], "listened": listened}
    return Obstacle(id="client-url-unserved", command=supervisor_of(installation.host).log_command(), facts=facts)


def _other_listeners(installation: Installation, setting: str, urls: Sequence[str]) -> str:
    """The value of a listen setting, if it serves none of these URLs. Behind address translation, addresses differ."""
    server = installation.server
    if server is None or server.settings is None or not supervisor_of(installation.host).runs_on_host(server):
        return ""
    value = server.flags.get(setting, DEFAULT_LISTEN_URLS[setting] if server.settings.is_direct else "")
    listened = [url.strip() for url in value.split(",")]
    if not urls or re.search("[$%]", value) or not all(map(_port, (*listened, *urls))):
        return ""
    for url, own in itertools.product(urls, listened):
        is_same = (urlsplit(own).scheme, _port(own)) == (urlsplit(url).scheme, _port(url))
        if is_same and (is_loopback(hostname_of(url)) or not _is_loopback_only(own)):
            return ""
    return value


def connection_limit(installation: Installation) -> Obstacle | None:
    """Of a running member that does not respond. etcd logs nothing when it stops accepting connections."""
    host, process = installation.host, installation.running
    count, limit = (0, 0) if process is None else count_sockets(machine_of(host), process.pid)
    if not limit or count < limit - _RESERVED_FILES:
        return None
    command = host.command_from_here(command_line("ss", "-tnp", "state", "established"))
    facts = {"count": count, "limit": limit, "reserved": _RESERVED_FILES}
    return Obstacle(id="connection-limit", command=command, facts=facts)


def _port(url: str) -> int:
    """0 if it has none."""
    port = url.rstrip("/").rpartition(":")[2]
    return int(port) if url.startswith("http") and port.isdecimal() else 0


def _is_loopback_only(url: str) -> bool:
    return hostname_of(url) not in ("0.0.0.0", "::", "") and is_loopback(hostname_of(url))


def data_nearby(host: MemberHost) -> str:
    """Another data directory where an edited `data-dir` setting, or that of a package, would have left it.

    Raises Problem.
    """
    own = host.data_dir.rstrip("/")
    places = [posixpath.dirname(own), f"{own}/default", f"{own}/default.etcd", "/var/lib/etcd"]
    logs = [f"{place}/member/wal" for place in dict.fromkeys(places) if place != own]
    return "".join(nonempty_directories(machine_of(host), logs)[:1]).removesuffix("/member/wal")


def log_elsewhere(host: MemberHost) -> Obstacle | None:
    """Of a member without a WAL: its `wal-dir` may have been set without moving the files."""
    default = f"{host.data_dir}/member/wal"
    if host.wal_dir.rstrip("/") in ("", default) or not nonempty_directories(machine_of(host), [default]):
        return None
    command = host.command_from_here(command_line("ls", "-l", default))
    return Obstacle(id="log-elsewhere", command=command, facts={"path": host.wal_dir, "other": default})


def data_without_settings(member: MemberFacts, host: MemberHost) -> Obstacle | None:
    """On a host where no server has the member's settings. Raises Problem."""
    for path in usual_data_dirs(machine_of(host)):
        if _is_data_of(member, host, path):
            facts = {"path": path, "member": member.name, "url": ",".join(member.peer_urls)}
            command = host.command_from_here(command_line("systemctl", "cat", host.service))
            return Obstacle(id="settings-lost", command=command, facts=facts)
    return None


def _is_data_of(member: MemberFacts, host: MemberHost, path: str) -> bool:
    """A host may have other members too. A new cluster at the same peer URL gives the member another ID."""
    owner_id = member_id_in_wal(machine_of(host), EtcdServer(name="", endpoints=(), data_dir=path))
    if owner_id in ("", member.id):
        return bool(owner_id)
    listed = read_db(replace(host, data_dir=path), stored_members)
    owners = [known for known in listed.members if known.id == owner_id] if listed else []
    return any(not set(owner.peer_urls).isdisjoint(member.peer_urls) for owner in owners)
