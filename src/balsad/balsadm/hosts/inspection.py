"""`inspect_installation`: the one function that describes how a member is installed.

A host may run several servers. The member's is selected by the cluster file's `data-dir`, else by its peer URL, else by
the member ID in a WAL. A name alone is no evidence, because members of different clusters are often named after their
host. Hosts are inspected for each command: a record could predate the last move of the data.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.detection import configured_host, supervisor_of, survey_host
from balsad.balsadm.hosts.evidence import (
    NotInstalled,
    PermissionMissing,
    UnitMasked,
    confirm_directories,
    member_id_in_wal,
)
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Installer, Task, recognize
from balsad.balsadm.hosts.model.release import Release, release_of_image
from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey
from balsad.balsadm.hosts.programs import release_of_process
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.ssh import without_prompts

_DEFAULT_PEER_PORT: Final = 2380
DEFAULT_QUOTA_BYTES: Final = 2 << 30


class NoSupervisor(Problem):
    """Nothing was found that could stop and start the member."""


def inspect_installation(
    member: KnownMember, settings: Mapping[str, str], *, has_new_address: bool = False
) -> Installation:
    """Find out how a member is installed on its host: its process, stored settings, directories and supervisor.

    It changes nothing and raises nothing: the result has a `problem` if something cannot be confirmed.

    `settings` are the cluster file's for the member's host. `has_new_address`: the operator has given the member
    its peer URL, so stored settings with its name and another address are its own.
    """
    host = configured_host(member.name, member.peer_urls, settings)
    if distribution := settings.get("distribution"):
        known = [installer for installer in Installer if installer.owns_files]
        if distribution not in known:
            return Installation(
                host=host, problem=Problem("distribution-unknown", name=distribution, known=", ".join(known))
            )
        return Installation(host=host, installer=Installer(distribution))
    return _Inspection(host, settings, member.id, has_new_address).run()


def reinspect(host: MemberHost) -> Installation:
    """The present state of a member that was inspected earlier."""
    return _Inspection(host, {}, "", has_new_address=False).run()


def has_program_on_host(member: Installation) -> bool:
    """Whether the program in its stored settings is a file of the host. A container need not have an image."""
    stored, server, supervisor = member.stored, member.next_start, supervisor_of(member.host)
    if stored is None or server is None or stored.image or supervisor.runs_image:
        return False
    return supervisor.runs_on_host(server)


def installed_release(member: Installation) -> Release | None:
    """The release of a member's next start; None if that is unknown. Raises Problem."""
    stored, supervisor = member.stored, supervisor_of(member.host)
    if stored is None:
        return None
    if not has_program_on_host(member):
        return release_of_image(stored.image)
    return supervisor.release_of(stored.program)


def running_release(member: Installation) -> Release | None:
    """The release of a member's process, even if the program file was replaced; None if unknown. Raises Problem."""
    if member.running is None or member.stored is None or not has_program_on_host(member):
        return None
    return release_of_process(machine_of(member.host), member.running.pid, member.stored.program)


def find_host(name: str, peer_urls: Sequence[str], settings: Mapping[str, str]) -> MemberHost:
    """The host of a member that balsadm may stop, start and change. Raises Problem."""
    member = KnownMember(name=name, peer_urls=tuple(peer_urls))
    return inspect_installation(member, settings).require_control(Task.REPLACE_MEMBER)


def host_for_script(member: KnownMember, settings: Mapping[str, str], task: Task) -> MemberHost:
    """The host for `--print`. If it cannot be inspected, the script detects the installation. Raises Problem.

    Only hosts of the selected cluster are contacted: the addresses in a backup may belong to others by now.
    """
    host = configured_host(member.name, member.peer_urls, settings)
    known = {"", settings.get("ssh"), *map(hostname_of, settings.get("endpoints", "").split(","))}
    if host.ssh not in known:
        return host
    with without_prompts():
        installation = inspect_installation(member, settings)
    installation.refuse_owned(task)
    return installation.host if installation.problem is None else host


def find_any_data(name: str, peer_urls: Sequence[str], settings: Mapping[str, str]) -> list[MemberHost]:
    """List the hosts with each data directory that may be the member's, for reading only. Raises Problem.

    If none is confirmed, any server with its name or port counts: a URL may name the host in another way than the
    settings do.
    """
    installation = inspect_installation(KnownMember(name=name, peer_urls=tuple(peer_urls)), settings)
    host = installation.host
    if isinstance(installation.problem, HostUnreachable):
        raise installation.problem
    if host.data_dir or installation.installer.owns_files:
        return [installation.host_with_data()]
    servers = [server for server in survey_host(host, with_containers=True).servers if server.data_dir]
    ports = _ports(peer_urls)
    similar = (
        server for server in servers if server.name == name or ports & _ports((*server.peer_urls, *server.endpoints))
    )
    wal_dirs = {server.data_dir: server.wal_dir for server in similar}
    return [replace(host, data_dir=data_dir, wal_dir=wal_dir) for data_dir, wal_dir in wal_dirs.items()]


def start_of(member: Installation, settings: Mapping[str, str], *, runs: bool = False) -> str:
    """The command that starts a member from this machine, or restarts one that runs; empty where it is not known."""
    host = member.host
    if not (host.is_certain or host.start or host.pod or "service" in settings):
        return ""
    return supervisor_of(host).restart_command() if runs else supervisor_of(host).start_command()


class _Inspection:
    """One inspection. `run` surveys the host, selects the member's servers, confirms the data and sets the supervisor.

    A host's survey has a server twice if it runs: as a *process* (with a `pid`), and as the *stored* settings of
    its unit, manifest or container. `configured` is the host as the cluster file describes it, and `has_commands`
    says that this file has both a stop and a start command. Each step adds to `result`, so that a refusal keeps
    what is known up to then. The `_refuse_*` methods raise Problem if their case applies.
    """

    def __init__(self, host: MemberHost, settings: Mapping[str, str], member_id: str, has_new_address: bool) -> None:
        self.configured = host
        self.settings = settings
        self.member_id = member_id
        self.has_new_address = has_new_address
        self.has_commands = bool(host.stop and host.start)
        self.survey = HostSurvey()
        self.result = Installation(host=host)

    def run(self) -> Installation:
        # A StatefulSet's pod defines its member, so there is nothing to select.
        if described := supervisor_of(self.configured).describe():
            return described
        try:
            self._select_servers()
            if self.result.installer.owns_files:
                return replace(self.result, distribution_service=self.survey.distribution_service)
            self._refuse_other_local_etcd()
            self._refuse_obstacle(self.result.next_start)
            self.result = replace(self.result, host=confirm_directories(self.result))
            self._select_supervisor()
        except PermissionMissing as problem:
            return Installation(host=self.configured, problem=problem)
        except Problem as problem:
            lacks_permission = bool(self.survey.denied) and not self.survey.is_root
            if lacks_permission and self.result.stored is None and not self.has_commands:
                # The settings that were not found may be in a file that this user cannot read.
                denial = PermissionMissing(self.configured, self.survey.denied[0])
                return Installation(host=self.configured, problem=denial)
            return replace(self.result, problem=problem)
        return self.result

    def _refusal(self, problem_id: str, **facts: object) -> Problem:
        return Problem(problem_id, code=REFUSED, member=self.configured.name, host=self.configured.place, **facts)

    def _select_servers(self) -> None:
        """Survey the host, and set the member's process, its next start and its installer."""
        host = self.configured
        self.survey = survey_host(host, with_containers=False)
        if self._needs_containers():
            self.survey = survey_host(host, with_containers=True)
        self.result = Installation(host=replace(host, uses_sudo=bool(self.survey.sudo_user)))
        matches = self._with_processes(self._matches())
        if self._belongs_to_distribution(matches):
            self.result = replace(self.result, installer=self.survey.distribution)
            return
        running = self._single([server for server in matches if server.pid])
        self.result = replace(self.result, running=running, next_start=self._next_start(running, matches))
        if (server := self.result.server) is not None:
            paths = (server.data_dir, *server.flags.values())
            installer = recognize(paths, is_static_pod=bool(server.manifest))
            if (service := self.survey.distribution_service) and service.data_dir == server.data_dir:
                installer = self.survey.distribution
            self.result = replace(self.result, installer=installer)
        elif not host.data_dir:
            self._refuse_unmatched()

    def _needs_containers(self) -> bool:
        """Whether the container runtimes must be asked too. That takes time, and podman changes files of its own."""
        host = self.configured
        may_start_container = host.start.endswith(f" start {host.service}")
        if self.has_commands and host.data_dir and not may_start_container:
            return False
        matches = [server for server in self.survey.servers if server.has_address(host.peer_urls)]
        # Ask if a process may be in a container that no static pod explains, or if nothing shows a data directory.
        if processes := [server for server in matches if server.pid]:
            return any(not server.manifest and (server.container_id or not server.unit) for server in processes)
        return not any(server.data_dir for server in matches)

    def _matches(self) -> list[EtcdServer]:
        """List the servers that may be the member: by its data directory, else its address, WAL, endpoint or name."""
        host, servers = self.configured, self.survey.servers
        by_address = [server for server in servers if server.has_address(host.peer_urls)]
        if by_data_dir := [server for server in servers if host.data_dir and server.data_dir == host.data_dir]:
            if any(server.pid for server in by_data_dir):
                return by_data_dir
            return [*by_data_dir, *(server for server in by_address if server.pid)]
        if host.data_dir and self._has_default_peer_url():
            by_address = [server for server in by_address if server.name == host.name]
        return by_address or self._by_wal() or self._by_endpoint() or self._by_name()

    def _with_processes(self, matches: list[EtcdServer]) -> list[EtcdServer]:
        """Add the process of a unit or pod whose settings were changed after it had started."""
        if any(server.pid for server in matches):
            return matches
        processes = [server for server in self.survey.servers if server.pid]
        return [*(process for process in processes if any(item.is_origin_of(process) for item in matches)), *matches]

    def _by_wal(self) -> list[EtcdServer]:
        """List the servers whose WAL has the member's ID."""
        machine = machine_of(self.configured)
        servers = [server for server in self.survey.servers if server.data_dir and self.member_id]
        return [server for server in servers if member_id_in_wal(machine, server) == self.member_id]

    def _by_endpoint(self) -> list[EtcdServer]:
        """Match a member that a restore without flags has listed at the default peer URL, once its WAL is lost."""
        if not self._has_default_peer_url():
            return []
        name, endpoints = self.configured.name, self.settings.get("endpoints", "").split(",")
        return [server for server in self.survey.servers if server.name == name and server.has_address(endpoints)]

    def _by_name(self) -> list[EtcdServer]:
        """Match stored settings by the member's name, but only if the operator has given it a new address."""
        if not self.has_new_address:
            return []
        servers = self.survey.servers
        name, ports = self.configured.name, _ports(self.configured.peer_urls)
        named = [server for server in servers if server.name == name and server.peer_urls and not server.pid]
        # Another cluster on this host, such as one for Kubernetes' events, often uses the same names.
        if on_same_port := [server for server in named if ports & _ports(server.peer_urls)]:
            return on_same_port
        self._single(named)  # raises if the name is ambiguous
        stopped = [server for server in named if not any(server.is_origin_of(other) for other in servers if other.pid)]
        return [server for server in stopped if not self._has_data_of_another(server)]

    def _has_data_of_another(self, server: EtcdServer) -> bool:
        if not (server.data_dir and self.member_id):
            return False
        return member_id_in_wal(machine_of(self.configured), server) not in ("", self.member_id)

    def _belongs_to_distribution(self, matches: Sequence[EtcdServer]) -> bool:
        """Whether the member is the etcd of a distribution such as k3s.

        An unused unit may have the same address. A process or a WAL shows that the member is a separate etcd.
        """
        if not self.survey.distribution.owns_files or any(server.pid for server in matches):
            return False
        is_described = "service" in self.settings or self.has_commands or self.configured.is_certain
        return not is_described and not self._by_wal()

    def _single(self, servers: Sequence[EtcdServer]) -> EtcdServer | None:
        """Return the one server that these entries describe, or None without any.

        Raises Problem if they are several.
        """
        if len({(server.data_dir, server.unit, server.manifest, server.container) for server in servers}) > 1:
            for server in servers:
                self._refuse_obstacle(server)
            raise self._refusal("two-etcds", found=_format_servers(servers))
        return next(iter(servers), None)

    def _next_start(self, running: EtcdServer | None, matches: Sequence[EtcdServer]) -> EtcdServer | None:
        """Select the stored settings of the member's next start: if possible, those that started its process."""
        host, candidates = self.configured, [server for server in matches if not server.pid]
        if running is not None:
            if origin := next((server for server in self.survey.servers if server.is_origin_of(running)), None):
                return origin
            candidates = [server for server in candidates if server.manifest]  # edited since the pod started
        if self.has_commands:  # they may have nothing to do with the host's units
            return self._best([server for server in candidates if host.data_dir in ("", server.data_dir)])
        unit = self._configured_unit()
        if unit is not None and (unit in matches or host.data_dir or running):
            # Use the unit if the cluster file names it, or if it shows no settings and nothing else matches.
            hides_settings = not unit.data_dir or bool(unit.start)
            if "service" in self.settings or (hides_settings and not candidates):
                return unit
        return self._best(candidates)

    def _configured_unit(self) -> EtcdServer | None:
        """The unit that the cluster file names, or else the default one, unless it runs another member."""
        names = (self.configured.service, f"{self.configured.service}.service")
        servers = [server for server in self.survey.servers if server.unit in names]
        return None if any(server.pid for server in servers) else next(iter(servers), None)

    def _best(self, candidates: list[EtcdServer]) -> EtcdServer | None:
        """Select one candidate: prefer those with a known data directory, and then those with the member's WAL."""
        candidates = [server for server in candidates if server.data_dir] or candidates
        if len(candidates) > 1:
            candidates = [server for server in self._by_wal() if server in candidates] or candidates
        return self._single(candidates)

    def _refuse_unmatched(self) -> None:
        """Raise the Problem that best explains why no server on the host is the member."""
        self._refuse_other_local_etcd()
        host, servers = self.configured, self.survey.servers
        for server in servers:
            self._refuse_obstacle(server)
        if hidden := [server for server in servers if not server.data_dir]:
            raise self._refusal("no-data-dir", source=hidden[0].source)
        if any(server.pid or server.peer_urls for server in servers):
            raise self._refusal("data-of-others", others=_format_servers(servers))
        self._refuse_masked(UnitMasked)
        raise NotInstalled("no-data-dir", code=REFUSED, member=host.name, host=host.place, source=host.service)

    def _has_default_peer_url(self) -> bool:
        """Whether the member is listed at etcd's default, port 2380 on loopback, which identifies no server."""
        urls = self.configured.peer_urls
        return bool(urls) and is_loopback(hostname_of(urls[0])) and urlsplit(urls[0]).port == _DEFAULT_PEER_PORT

    def _refuse_other_local_etcd(self) -> None:
        """Refuse a member with a loopback peer URL, unless this machine's server is evidently that member.

        Every default etcd has the same loopback peer URL. The endpoints may be a tunnel to another machine.
        """
        host, server = self.configured, self.result.server
        if host.ssh or host.data_dir or "ssh" in self.settings:
            return
        if not host.peer_urls or not is_loopback(hostname_of(host.peer_urls[0])):
            return
        if server is not None:
            ports = _ports(self.settings.get("endpoints", "").split(","))
            has_port = not ports or bool(ports & _ports(server.endpoints))
            is_same_server = host.name == server.name and (has_port or bool(server.container))
            if not self._has_default_peer_url() or is_same_server:
                return
        raise self._refusal("loopback-host", url=host.peer_urls[0])

    def _refuse_obstacle(self, server: EtcdServer | None) -> None:
        """Raise the server's `obstacle`, if it has one, with its command as the operator would type it here."""
        if server is not None and (obstacle := server.obstacle) is not None:
            command = self.result.host.command_from_here(str(obstacle.facts["command"]))
            raise self._refusal(obstacle.id, **obstacle.facts | {"command": command})

    def _refuse_masked(self, kind: type[Problem]) -> None:
        """Raise `kind` if the member's unit is masked.

        systemd shows no settings for it, so it looks like a missing one.
        """
        host, running = self.result.host, self.result.running
        masked, service = self.survey.masked_units, host.service
        if running is not None:
            service = next((name for name, pid in masked.items() if pid == running.pid), "")
        if service in masked:
            command = host.command_from_here(command_line("systemctl", "unmask", service))
            raise kind("unit-masked", code=REFUSED, member=host.name, host=host.place, service=service, command=command)

    def _select_supervisor(self) -> None:
        """Complete the host with what stops and starts the member, and with its user, client URLs and quota."""
        host, running, stored = self.result.host, self.result.running, self.result.next_start
        if (server := self.result.server) is not None:
            host = replace(host, client_urls=server.endpoints, quota_bytes=_quota_bytes(server))
        if not self.has_commands:
            host = self._with_detected(host, running, stored)
        user = host.user or supervisor_of(host).data_user(replace(self.result, next_start=stored), self.survey)
        self.result = replace(self.result, host=replace(host, user=user, is_certain=True))

    def _with_detected(self, host: MemberHost, running: EtcdServer | None, stored: EtcdServer | None) -> MemberHost:
        """Add the manifest or the service that controls the member. Raises NoSupervisor if there is none."""
        if stored is not None and stored.manifest:
            return replace(host, manifest=stored.manifest, has_openrc=self.survey.has_openrc)
        runs_outside_service = running is not None and stored is not None and stored.is_stopped
        if stored is None or not (stored.unit or stored.start) or runs_outside_service:
            self._refuse_masked(NoSupervisor)
            service = server.source if (server := running or stored) else host.service
            raise NoSupervisor("no-service", code=REFUSED, member=host.name, host=host.place, service=service)
        return self._with_service(host, stored)

    def _with_service(self, host: MemberHost, stored: EtcdServer) -> MemberHost:
        """Add the unit or the commands that control the member.

        A container that a unit runs is controlled by that unit.
        """
        name = stored.unit or (host.service if "service" in self.settings else "")
        units = (server for server in self.survey.servers if not server.pid and not server.container)
        service = next((unit for unit in units if name and unit.unit in (name, f"{name}.service")), stored)
        self._refuse_obstacle(service)
        if service.settings is not None and service.peer_urls:  # the unit passes its environment file on
            self.result = replace(self.result, next_start=service)
        return replace(
            host,
            service=service.unit or service.container,
            stop=host.stop or service.stop,
            start=host.start or service.start,
            is_stopped=service.is_stopped,
            dependents=service.dependents,
        )


def _ports(urls: Sequence[str]) -> set[str]:
    return {url.rstrip("/").rpartition(":")[2] for url in urls if url}


def _quota_bytes(server: EtcdServer) -> int:
    """Return the server's backend quota; 0 if it is unknown or unlimited."""
    quota = server.flags.get("quota-backend-bytes", "")
    if quota in ("", "0") and server.settings is not None and server.settings.is_direct and server.flags:
        return DEFAULT_QUOTA_BYTES
    return int(quota) if quota.isdecimal() else 0


def _format_servers(servers: Sequence[EtcdServer]) -> str:
    return ", ".join(f"{server.name} ({server.source}, {server.data_dir})" for server in servers)
