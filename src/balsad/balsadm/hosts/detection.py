"""Finds the etcd servers on a host, and the supervisor that controls a member.

A *supervisor* is what starts and stops a member: systemd, the kubelet, a container runtime or the operator's
commands. `survey_host` puts the questions of all supervisors to a host in one call, and `inspection.py` selects a
member's server from the result. `supervisor_of` returns the object through which an operation controls the
member.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.hosts.distributions import read_distribution
from balsad.balsadm.hosts.model.host import POD_PREFIX, MemberHost, hostname_of
from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey
from balsad.balsadm.hosts.processes import Process, process_questions, read_processes
from balsad.balsadm.hosts.supervisors.commands import CommandSupervisor
from balsad.balsadm.hosts.supervisors.container import ContainerSupervisor
from balsad.balsadm.hosts.supervisors.interface import Scan, Supervisor
from balsad.balsadm.hosts.supervisors.statefulset.hold import PodSupervisor
from balsad.balsadm.hosts.supervisors.static_pod.supervisor import StaticPodSupervisor
from balsad.balsadm.hosts.supervisors.systemd.supervisor import SystemdSupervisor, masked_units
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.hosts.transport.ssh import ssh_to

SUPERVISORS: Final[tuple[type[Supervisor], ...]] = (
    PodSupervisor,
    ContainerSupervisor,
    CommandSupervisor,
    StaticPodSupervisor,
    SystemdSupervisor,
)
"""The first that controls a member is its supervisor."""
_SCRIPT: Final = load_script(__name__, "detection.sh")


def supervisor_of(host: MemberHost) -> Supervisor:
    """The supervisor of an inspected member. Does not contact the host."""
    return next(kind for kind in SUPERVISORS if kind.controls(host))(host, survey_host)


def survey_host(host: MemberHost, with_containers: bool = False, *, proc: str = "/proc") -> HostSurvey:
    """The servers that run on a host or are installed there, also those of other members. Raises Problem."""
    if (survey := supervisor_of(host).own_survey()) is not None:
        return survey
    reading, key = machine_of(host).reading, (host.service, with_containers, proc)
    surveys = {} if reading is None else reading.surveys
    if key not in surveys:
        surveys[key] = _probe_host(host, with_containers, proc)
    return surveys[key]


def _probe_host(host: MemberHost, with_containers: bool, proc: str) -> HostSurvey:
    """Put all questions to the host in one call, and build its survey from the answers. Raises Problem."""
    questions = (kind.questions(host) for kind in reversed(SUPERVISORS))
    probe = Probe(machine_of(host)).ask(_SCRIPT.call("probe_host"), process_questions(proc), *questions)
    sudo_user = probe.text("sudo") if host.ssh else ""
    processes = list(read_processes(probe))
    scan = Scan(host=host, probe=probe, processes=processes, with_containers=with_containers, uses_sudo=bool(sudo_user))
    # The servers that are defined in a unit, manifest or container, each with the supervisor that found it.
    stored: list[tuple[type[Supervisor], EtcdServer]] = []
    # Each supervisor sees what the more general ones have found. The result is in the order of SUPERVISORS.
    for kind in reversed(SUPERVISORS):
        detected = [(kind, server) for server in kind.detect(scan)]
        stored = [*detected, *stored]
        scan = replace(scan, found=[server for _, server in stored])
    distribution, service = read_distribution(probe)
    return HostSurvey(
        servers=(*(_describe_process(probe, process, stored) for process in processes), *_with_readers(scan.found)),
        distribution=distribution,
        distribution_service=service,
        has_systemd=probe.has("systemd"),
        masked_units=masked_units(probe),
        has_openrc=probe.has("openrc"),
        is_root=probe.text("uid") == "0",
        sudo_user=sudo_user,
        denied=tuple(probe.sections["denied"]),
    )


def with_defined_members(known: Membership) -> Membership:
    """The members of a new cluster. One that a supervisor starts but is left out would run on the old data."""
    for kind in SUPERVISORS:
        known = kind.with_defined_members(known)
    return known


def defined_peer_url(name: str) -> str:
    """The peer URL of a member that a supervisor starts although no member list has it; empty if there is none."""
    return next(filter(None, (kind.defined_peer_url(name) for kind in SUPERVISORS)), "")


def require_lasting(serving: Mapping[str, Sequence[str]], *, is_planned: bool) -> None:
    """Raises Problem if a supervisor is about to stop one of these members, which are given as peer URLs by name."""
    for kind in SUPERVISORS:
        kind.require_lasting(serving, is_planned=is_planned)


def find_local(root: str = "/") -> list[EtcdServer]:
    """The servers of this machine, running ones first. `root` is the directory that contains `proc`."""
    return list(survey_host(MemberHost(name="-"), proc=os.path.join(root, "proc")).servers)


def find_running(root: str = "/") -> list[EtcdServer]:
    """The processes of this machine, or else its static pods, whose processes this user may not see."""
    servers = find_local(root)
    return [server for server in servers if server.pid] or [server for server in servers if server.manifest]


def configured_host(name: str, peer_urls: Sequence[str], settings: Mapping[str, str]) -> MemberHost:
    """A member's host from its peer URL and the cluster file, without contacting the host."""
    peer_host = urlsplit(peer_urls[0]).hostname if peer_urls else None
    address = peer_host or "localhost"

    # The cluster file's settings become the fields of `MemberHost`, except for those that are removed here.
    fields = {key.replace("-", "_"): value for key, value in settings.items()}
    for key in ("data_dir", "wal_dir"):
        fields[key] = fields.get(key, "").rstrip("/")
    endpoints = fields.pop("endpoints", "").split(",")
    fields.pop("distribution", None)
    fields.pop("metrics_url", None)

    if statefulset := routes.selected():
        fields.pop("ssh", None)
        ssh = f"{POD_PREFIX}{statefulset.namespace}/{statefulset.pod_named_by(address) or name}"
    elif "ssh" in fields:
        ssh = fields.pop("ssh")
    elif is_loopback(address):
        # Such a peer URL says nothing about the machine, except that all members share it.
        machines = [ssh_to(hostname_of(endpoint)) for endpoint in endpoints if not endpoint.startswith("unix")]
        ssh = next(filter(None, machines), "")
    else:
        ssh = ssh_to(address)
    return MemberHost(name=name, peer_urls=tuple(peer_urls), ssh=ssh, **fields)  # type: ignore[arg-type]


def _describe_process(
    probe: Probe, process: Process, stored: Sequence[tuple[type[Supervisor], EtcdServer]]
) -> EtcdServer:
    """A process with the supervisor that started it, whose mounts translate its paths."""
    origin = next((server for kind, server in stored if kind.has_started(server, process)), None)
    mounts = origin.settings.mounts if origin is not None and origin.settings is not None else {}
    server = process.describe(probe, mounts)
    if origin is None:
        return server
    return replace(server, unit=origin.unit, manifest=origin.manifest, container=origin.container)


def _with_readers(servers: Sequence[EtcdServer]) -> Iterator[EtcdServer]:
    """Tell each server's settings which of its files another server reads too, so that no edit changes both.

    Servers with different data directories may share a settings file, whatever their supervisors are.
    """
    for server in servers:
        shared: dict[str, str] = {}  # by path: the unit, manifest or container that reads it
        for other in servers:
            has_other_data = bool(server.data_dir) and other.data_dir not in ("", server.data_dir)
            if other.settings is not None and has_other_data:
                shared |= dict.fromkeys(other.settings.files, other.source)
        if server.settings is not None and shared:
            readers = partial(_readers, shared, server.settings.other_readers)
            server = replace(server, settings=replace(server.settings, other_readers=readers))
        yield server


def _readers(shared: Mapping[str, str], ask_supervisor: Callable[[str], Sequence[str]], path: str) -> Sequence[str]:
    """Name the other servers that read a settings file: the one in `shared`, or else those its supervisor knows."""
    return [shared[path]] if path in shared else ask_supervisor(path)
