"""The host of a member: how it is reached, where its data is, and what starts and stops its etcd.

    cluster file > the etcd that runs there > static pods, containers and units that would run it

A host may run several etcds. Only what fits the member, by address or name, is taken; where two fit, both are named.

Hosts are inspected each time, not recorded with the members. A record could predate the last move of the data, so a
repair would have to inspect the host anyway, and an unreachable host cannot be repaired from a record.
"""

from __future__ import annotations

import ipaddress
import re
import shlex
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.problem import REFUSED, Problem, ignored
from balsad.balsadm.hosts.machine import Machine, ssh_to
from balsad.balsadm.hosts.servers import DEFAULT_SERVICE, MANIFESTS, EtcdServer, all_of_member

DEFAULT_DIR: Final = "/var/lib/etcd"
_DEFAULT_PEER_PORT: Final = 2380
_DEFAULT_QUOTA_BYTES: Final = 2 << 30

# The service manager, and the state of a service in systemd's words; fails where there is no such service.
_STATE: Final = """if command -v systemctl > /dev/null; then
    systemctl cat {service} > /dev/null 2>&1 && echo systemctl "$(systemctl is-active {service})"
else
    test -e /etc/init.d/{script} && case "$(rc-service {script} status 2>&1)" in
        *"status: stopped"*) echo rc-service inactive ;;
        *) echo rc-service active ;;
    esac
fi"""
_MANAGER: Final = "command -v systemctl > /dev/null || ! command -v rc-service > /dev/null || echo rc-service"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberHost:
    """A member and its host. What is stopped and started is `stop` and `start`, else `manifest`, else `service`."""

    name: str
    peer_urls: tuple[str, ...] = ()
    client_urls: tuple[str, ...] = ()
    ssh: str = ""
    """The name for the system's ssh; empty for this machine."""
    data_dir: str = ""
    """Empty if the host has not been inspected; its own settings then determine it."""
    wal_dir: str = ""
    service: str = DEFAULT_SERVICE
    manifest: str = ""
    """The file of its static pod."""
    user: str = ""
    """The owner of its data, where a unit says so."""
    stop: str = ""
    start: str = ""
    is_certain: bool = False
    """Whether the host was inspected for what runs its etcd; otherwise the script detects that on the host."""
    source: str = ""
    """The source of the data dir; empty if it is the cluster file, "-" if it is unknown."""
    is_lost: bool = False
    """Whether its data dir is gone as a whole."""
    is_stopped: bool = False
    """Whether an operator stopped its service or its container; `service` is the name of a container, too."""
    has_openrc: bool = False
    """Whether OpenRC runs the kubelet of its static pod."""
    quota_bytes: int = 0
    """Its `--quota-backend-bytes`; 0 if that is unknown or unlimited."""

    @property
    def machine(self) -> Machine:
        return Machine(self.ssh, self.name)

    @property
    def place(self) -> str:
        """The name of the machine in messages."""
        return self.machine.place

    @property
    def start_command(self) -> str:
        """The command that starts it from this machine. Only what is known to run it may be started so."""
        return self._from_here(self.start, "start")

    @property
    def restart_command(self) -> str:
        """The same for one that runs; empty for a static pod, which restarts when its manifest is changed."""
        if self.manifest and not self.start:
            return ""
        return self._from_here(f"{self.stop} && {self.start}" if self.stop and self.start else self.start, "restart")

    def _from_here(self, own: str, action: str) -> str:
        unit = "kubelet" if self.manifest else self.service.removesuffix(".service")
        if self.has_openrc and not own:
            own = f"rc-service {unit} {action}"
        command = own or f"systemctl {action} {shlex.quote(unit)}"
        if self.ssh:
            command = f"ssh {shlex.quote(self.ssh)} {shlex.quote(command) if own else command}"
        return command


def noted_host(name: str, peer_urls: Sequence[str], settings: Mapping[str, str]) -> MemberHost:
    """A member's host from its peer URL and the cluster file, without contacting the host."""
    address = urlsplit(peer_urls[0]).hostname or "localhost" if peer_urls else "localhost"
    named = {key.replace("-", "_"): value for key, value in settings.items()}
    for key in ("data_dir", "wal_dir"):
        named[key] = named.get(key, "").rstrip("/")
    endpoints = named.pop("endpoints", "").split(",")
    if "ssh" in named:
        ssh = named.pop("ssh")
    elif _is_loopback(address):
        # Such a peer URL says nothing about the machine, except that all members share it.
        machines = [ssh_to(_hostname(endpoint)) for endpoint in endpoints if not endpoint.startswith("unix")]
        ssh = next(filter(None, machines), "")
    else:
        ssh = ssh_to(address)
    return MemberHost(name=name, peer_urls=tuple(peer_urls), ssh=ssh, **named)  # type: ignore[arg-type]


def _hostname(url: str) -> str:
    return urlsplit(url if "//" in url else f"//{url}").hostname or "localhost"


def _is_loopback(address: str) -> bool:
    try:
        parsed = ipaddress.ip_address(address)
    except ValueError:
        return address == "localhost"
    return parsed.is_loopback or parsed.is_unspecified


def start_of(
    name: str,
    peer_urls: Sequence[str],
    settings: Mapping[str, str],
    are_pods: Callable[[], bool],
    *,
    runs: bool = False,
) -> str:
    """The command that starts a member from this machine, or restarts one that runs; empty where it is not known.

    No other machine is asked. `are_pods`: whether the members of this cluster are static pods.
    """
    host = noted_host(name, peer_urls, settings)
    is_known = bool(host.start) or "service" in settings
    if not host.ssh and not host.start:
        with suppress(Problem):  # this machine may not have that information
            host, is_known = _with_service(host, _find(host), is_named=is_known), True
    if not is_known:
        if not are_pods():
            return ""
        host = replace(host, manifest=f"/{MANIFESTS}/etcd.yaml")
    return host.restart_command if runs else host.start_command


def find_host(name: str, peer_urls: Sequence[str], settings: Mapping[str, str]) -> MemberHost:
    """A member's host with all that a repair needs, found by inspecting the host. Raises Problem."""
    host = noted_host(name, peer_urls, settings)
    server = _find(host)
    if not host.data_dir and "ssh" not in settings:
        _refuse_other_local_etcd(host, server, settings.get("endpoints", "").split(","))
    if not host.data_dir:
        host = _with_data(host, server or EtcdServer(name=name, endpoints=(), data_dir=DEFAULT_DIR, source="-"))
    if not (host.stop and host.start):
        host = _with_service(host, server, is_named="service" in settings)
    return replace(_with_detected_settings(host, server), is_certain=True)


def _refuse_other_local_etcd(host: MemberHost, server: EtcdServer | None, endpoints: Sequence[str]) -> None:
    """Raises Problem if only a loopback peer URL, which every default etcd has, suggests that `server` is the member.

    The endpoints may be a tunnel or a forwarded port, and this machine may have an etcd of its own.
    """
    if host.ssh or not host.peer_urls or not _is_loopback(_hostname(host.peer_urls[0])):
        return
    if server is not None:
        has_name = host.name == server.name.replace("%H", socket.gethostname())
        has_own_port = server.peer_urls and urlsplit(host.peer_urls[0]).port != _DEFAULT_PEER_PORT
        ports = {urlsplit(url if "//" in url else f"//{url}").port for url in endpoints if url}
        has_port = not ports or any(urlsplit(url).port in ports for url in server.endpoints)
        if has_own_port or (has_name and (has_port or server.container)):
            return
    raise Problem("loopback-host", code=REFUSED, member=host.name, url=host.peer_urls[0])


def _with_detected_settings(host: MemberHost, server: EtcdServer | None) -> MemberHost:
    """Add what the cluster file does not say: it may name the data dir alone, though the log is elsewhere."""
    if server is None:
        return host
    wal_dir = host.wal_dir or server.wal_dir.rstrip("/")
    quota = server.flags.get("quota-backend-bytes", "")
    quota_bytes = int(quota) if quota.isdecimal() else 0
    if server.pid and quota in ("", "0"):  # only a running process shows all of its settings
        quota_bytes = _DEFAULT_QUOTA_BYTES
    return replace(host, wal_dir=wal_dir, user=server.user, client_urls=server.endpoints, quota_bytes=quota_bytes)


def _find(host: MemberHost) -> EtcdServer | None:
    """Detect the member's etcd on its host; None if the host has none. Raises Problem."""
    servers = host.machine.servers(host.service, lambda detected: _is_known(detected, host))
    return _at_data_dir(servers, host) if host.data_dir else _select_server(servers, host)


def find_any_data(name: str, peer_urls: Sequence[str], settings: Mapping[str, str]) -> list[MemberHost]:
    """Every place on a member's host where an etcd has its data, to read it. Raises Problem."""
    host = noted_host(name, peer_urls, settings)
    if host.data_dir:
        return [_with_detected_settings(host, _find(host))]
    servers = host.machine.servers(host.service, lambda detected: _is_known(detected, host))
    by_data_dir = {server.data_dir: server for server in all_of_member(servers, name, peer_urls) or servers}
    return [replace(host, data_dir=path, wal_dir=server.wal_dir) for path, server in by_data_dir.items()]


def _is_known(servers: Sequence[EtcdServer], host: MemberHost) -> bool:
    """Whether the member runs in no container but a static pod's, or it is known what runs it.

    Containers are not asked for then: it takes time, and podman changes files of its own.
    """
    if host.stop and host.start:
        return True
    matches = all_of_member(servers, host.name, host.peer_urls)
    return any((server.pid or server.peer_urls) and (server.manifest or not server.container_id) for server in matches)


def _select_server(servers: Sequence[EtcdServer], host: MemberHost) -> EtcdServer | None:
    """The member's etcd; None on a host without any. Raises Problem where others are there, or two fit."""
    matches = all_of_member(servers, host.name, host.peer_urls)
    matches = [server for server in matches if server.pid] or matches
    if servers and not matches:
        raise Problem(
            "data-of-others", code=REFUSED, member=host.name, host=host.place, others=_format_servers(servers)
        )
    if len({server.data_dir for server in matches}) > 1:
        raise Problem("two-etcds", code=REFUSED, member=host.name, host=host.place, found=_format_servers(matches))
    return next(iter(matches), None)


def _format_servers(servers: Sequence[EtcdServer]) -> str:
    return ", ".join(f"{server.name} ({server.source}, {server.data_dir})" for server in servers)


def _at_data_dir(servers: Sequence[EtcdServer], host: MemberHost) -> EtcdServer | None:
    """The etcd with the data dir that the cluster file names; one that does not say where its data is may be it."""
    matches = [server for server in servers if server.data_dir.rstrip("/") == host.data_dir]
    return next(
        iter(
            matches or [server for server in servers if server.unit == host.service and "data-dir" not in server.flags]
        ),
        None,
    )


def _with_data(host: MemberHost, server: EtcdServer) -> MemberHost:
    """Raises Problem if the data dir does not exist and was not one before either."""
    here, inside = shlex.quote(server.data_dir), shlex.quote(f"/proc/{server.pid}/root{server.data_dir}")
    is_lost = f"! test -e {here}"
    if server.pid and not server.manifest and not server.container:
        # A container's data dir may be another directory on the host.
        is_there, is_lost = f"test {inside} -ef {here}", f"{is_lost} && ! test -e {inside}"
    else:
        is_there = f"test -d {here}"
    # It was guessed, or has a variable or one of systemd's specifiers in it.
    if "data-dir" not in server.flags or re.search("[$%]", server.data_dir):
        is_lost = "false"
    output = host.machine.run(f"if {is_there}; then echo there; elif {is_lost}; then echo lost; fi")
    if not output:
        raise Problem("no-data-dir", code=REFUSED, member=host.name, host=host.place, path=server.data_dir)
    return replace(
        host,
        data_dir=server.data_dir.rstrip("/"),
        source=server.source,
        is_lost=output == "lost",
    )


def _with_service(host: MemberHost, server: EtcdServer | None, *, is_named: bool) -> MemberHost:
    """Add the unit or manifest that starts this etcd. Raises Problem without one: a repair would end half-way."""
    facts = {"member": host.name, "host": host.place}
    if server is not None and server.manifest:
        return replace(host, manifest=server.manifest, has_openrc=bool(host.machine.run(_MANAGER)))
    if server is not None and server.stop and not is_named:
        return replace(
            host, service=server.container, stop=server.stop, start=server.start, is_stopped=server.is_stopped
        )
    service = host.service if is_named or server is None else server.unit
    if not service:
        raise Problem("no-service", code=REFUSED, service=server.source if server else "-", **facts)
    script, output = shlex.quote(service.removesuffix(".service")), ""
    with ignored("host-failed"):
        output = host.machine.run(_STATE.format(service=shlex.quote(service), script=script))
    manager, _, state = output.partition(" ")
    # A service that is not active does not run the process that was found.
    is_idle = server is not None and bool(server.pid) and state in ("inactive", "failed")
    if not manager or state == "unknown" or is_idle:
        raise Problem("no-service", code=REFUSED, service=service, **facts)
    host = replace(host, service=service, is_stopped=state == "inactive")
    if manager == "rc-service" and not (host.stop or host.start):
        return replace(host, stop=f"rc-service {script} stop", start=f"rc-service {script} start")
    return host
