"""The platform of real hosts: this machine, and those that the system's `ssh` reaches.

A host needs a POSIX `sh` and BusyBox's tools. An ssh user other than root becomes root through `sudo -n` if possible.
"""

from __future__ import annotations

import atexit
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import cache
from typing import Final

from balsad.balsadm.hosts import commands, containers, installers, processes, static_pods, systemd
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.platform import Platform
from balsad.balsadm.hosts.probe import Probe
from balsad.balsadm.hosts.processes import Process
from balsad.balsadm.hosts.servers import EtcdServer, HostSurvey
from balsad.balsadm.hosts.supervisor import ShellSupervisor

_SSH: Final = ("ssh", "-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=15")
# On Red Hat's systems, sudo removes /usr/local/bin from the PATH.
_AS_ROOT: Final = (
    'script={script}; if [ "$(id -u)" != 0 ] && sudo -n sh -c : < /dev/null 2> /dev/null; '
    'then exec sudo -n sh -c "PATH=\\$PATH:/usr/local/bin; $script"; fi; exec sh -c "$script"'
)
_LOGIN: Final = 'section uid; id -u; section sudo; echo "${SUDO_UID:+$SUDO_UID:$SUDO_GID}"'
_batch_options: list[str] = []


@contextmanager
def without_prompts() -> Iterator[None]:
    """During the block, ssh fails instead of asking for a password or about a host key. Applies to all threads."""
    _batch_options.append("-oBatchMode=yes")
    try:
        yield
    finally:
        _batch_options.pop()


class LinuxPlatform(Platform):
    def command_line(self, ssh: str, script: str, *, as_root: bool) -> list[str]:
        if not ssh:
            return ["sh", "-c", script]
        if as_root:
            script = _AS_ROOT.format(script=shlex.quote(script))
        return [*_SSH, *_batch_options, *_shared(ssh), "--", ssh, script]

    def survey(self, host: MemberHost, *, with_containers: bool = False, proc: str = "/proc") -> HostSurvey:
        variables = f"proc={shlex.quote(proc)} service={shlex.quote(host.service)}"
        questions = (_LOGIN, installers.PROBE, processes.PROBE, systemd.PROBE, static_pods.PROBE, commands.PROBE)
        probe = Probe(host.machine).ask(variables, *questions)
        sudo_user = probe.text("sudo") if host.ssh else ""
        running = list(processes.read_processes(probe))
        units = systemd.read_units(probe, host.service, running)
        stored = [*static_pods.read_pods(probe)]
        if with_containers:
            stored += containers.read_containers(probe, units, uses_sudo=bool(sudo_user))
        stored += units or commands.read_services(probe, host.service)
        return HostSurvey(
            servers=(*(_describe_process(probe, process, stored) for process in running), *stored),
            distribution=installers.Installer(probe.text("distribution") or "none"),
            has_systemd="" in probe.sections["systemd"],
            masked_units=systemd.masked_units(probe),
            has_openrc="" in probe.sections["openrc"],
            is_root=probe.text("uid") == "0",
            sudo_user=sudo_user,
            denied=tuple(probe.sections["denied"]),
        )

    def supervisor(self, host: MemberHost) -> ShellSupervisor:
        detected = static_pods.StaticPodSupervisor(host) if host.manifest else systemd.SystemdSupervisor(host)
        return commands.CommandSupervisor(host, detected) if host.stop or host.start else detected


def find_local(root: str = "/") -> list[EtcdServer]:
    """The servers of this machine, running ones first. `root` is the directory that contains `proc`."""
    return list(LinuxPlatform().survey(MemberHost(name="-"), proc=os.path.join(root, "proc")).servers)


def find_running(root: str = "/") -> list[EtcdServer]:
    """The processes of this machine, or else its static pods, whose processes this user may not see."""
    servers = find_local(root)
    return [server for server in servers if server.pid] or [server for server in servers if server.manifest]


def _describe_process(probe: Probe, process: Process, stored: Sequence[EtcdServer]) -> EtcdServer:
    """A process with the supervisor that started it, whose mounts translate its paths."""
    origin = next((server for server in stored if _has_started(server, process)), None)
    mounts = origin.settings.mounts if origin is not None and origin.settings is not None else {}
    server = process.describe(probe, mounts)
    if origin is None:
        return server
    return replace(server, unit=origin.unit, manifest=origin.manifest, container=origin.container)


def _has_started(stored: EtcdServer, process: Process) -> bool:
    if stored.container:
        return bool(process.container_id) and stored.container_id == process.container_id
    if not stored.manifest:
        return bool(process.unit) and stored.unit == process.unit
    if stored.settings is None or re.search("etcd|balsad", process.unit):
        return False
    identifying = ("name", "data-dir", "initial-advertise-peer-urls", "config-file")
    own, running = stored.settings.given, process.settings.given
    return all(own.get(name) == running.get(name) or "$(" in own.get(name, "") for name in identifying)


@cache
def _shared(ssh: str) -> tuple[str, ...]:
    """Options by which all commands of a host use one connection; none where the operator's own config has some."""
    output = subprocess.run(["ssh", "-G", "--", ssh], stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout
    if re.search(r"^controlpath (?!none$)", output, re.MULTILINE):
        return ()
    options = ("ControlMaster=auto", f"ControlPath={_sockets()}/%C", "ControlPersist=15")
    return tuple(word for option in options for word in ("-o", option))


@cache
def _sockets() -> str:
    """A directory that lasts as long as this process. Its path is short, as Unix sockets require."""
    directory = tempfile.mkdtemp(prefix="balsadm-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return directory
