"""`MemberHost`: what an operation records about a member's host, so that it can resume without the cluster."""

from __future__ import annotations

import ipaddress
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from balsad.balsadm.cluster import routes
from balsad.balsadm.hosts.machine import Machine, ssh_to
from balsad.balsadm.hosts.platform import POD_PREFIX, current_platform

if TYPE_CHECKING:
    from balsad.balsadm.hosts.servers import HostSurvey
    from balsad.balsadm.hosts.supervisor import Supervisor

DEFAULT_SERVICE: Final = "etcd.service"
DEFAULT_PROGRAM_DIR: Final = "/opt"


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
    """The source of the data dir; empty if it is the cluster file."""
    is_lost: bool = False
    """Whether its data dir is gone as a whole."""
    is_stopped: bool = False
    """Whether an operator stopped its service or its container; `service` is the name of a container, too."""
    has_openrc: bool = False
    """Whether OpenRC runs the kubelet of its static pod."""
    quota_bytes: int = 0
    """Its `--quota-backend-bytes`; 0 if that is unknown or unlimited."""
    dependents: tuple[str, ...] = ()
    """The units that stop with the member and were active when the host was inspected."""
    uses_sudo: bool = False
    program_dir: str = DEFAULT_PROGRAM_DIR
    """The directory below which new releases are installed."""
    side_dir: str = ""
    """Replaces the data dir as `repair_dir` where a start script may empty that. It is on the same file system."""

    @property
    def repair_dir(self) -> str:
        """The directory of its lock, and of the data that repairs move aside."""
        return self.side_dir or self.data_dir

    @property
    def pod(self) -> str:
        """The name of its pod in a StatefulSet; empty for any other host."""
        return self.ssh.partition("/")[2] if self.ssh.startswith(POD_PREFIX) else ""

    @property
    def supervisor(self) -> Supervisor:
        return current_platform(self.ssh).supervisor(self)

    def survey(self, *, with_containers: bool = False) -> HostSurvey:
        """All servers on the host, including those of other members. Raises Problem."""
        return current_platform(self.ssh).survey(self, with_containers=with_containers)

    def command_from_here(self, command: str) -> str:
        """What the operator types on this machine to run one program as root on the host."""
        return self._over_ssh(f"sudo {command}" if self.uses_sudo else command)

    def _over_ssh(self, command: str, *, is_quoted: bool = False) -> str:
        if not self.ssh:
            return command
        is_plain = not is_quoted and re.fullmatch(r"[\w@+=:,./ -]*", command)
        return f"ssh {shlex.quote(self.ssh)} {command if is_plain else shlex.quote(command)}"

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
        if self.pod and (statefulset := routes.selected()):
            return statefulset.kubectl.typed("delete", "pod", self.pod)
        unit = "kubelet" if self.manifest else self.service.removesuffix(".service")
        if own:
            return self._over_ssh(own, is_quoted=True)
        unit = shlex.quote(unit)
        return self.command_from_here(
            f"rc-service {unit} {action}" if self.has_openrc else f"systemctl {action} {unit}"
        )


def configured_host(name: str, peer_urls: Sequence[str], settings: Mapping[str, str]) -> MemberHost:
    """A member's host from its peer URL and the cluster file, without contacting the host."""
    address = urlsplit(peer_urls[0]).hostname or "localhost" if peer_urls else "localhost"
    named = {key.replace("-", "_"): value for key, value in settings.items()}
    for key in ("data_dir", "wal_dir"):
        named[key] = named.get(key, "").rstrip("/")
    endpoints = named.pop("endpoints", "").split(",")
    named.pop("distribution", None)
    named.pop("metrics_url", None)
    if statefulset := routes.selected():
        named.pop("ssh", None)
        ssh = f"{POD_PREFIX}{statefulset.namespace}/{statefulset.pod_named_by(address) or name}"
    elif "ssh" in named:
        ssh = named.pop("ssh")
    elif is_loopback(address):
        # Such a peer URL says nothing about the machine, except that all members share it.
        machines = [ssh_to(hostname_of(endpoint)) for endpoint in endpoints if not endpoint.startswith("unix")]
        ssh = next(filter(None, machines), "")
    else:
        ssh = ssh_to(address)
    return MemberHost(name=name, peer_urls=tuple(peer_urls), ssh=ssh, **named)  # type: ignore[arg-type]


def hostname_of(url: str) -> str:
    return urlsplit(url if "//" in url else f"//{url}").hostname or "localhost"


def is_loopback(address: str) -> bool:
    try:
        parsed = ipaddress.ip_address(address)
    except ValueError:
        return address == "localhost"
    return parsed.is_loopback or parsed.is_unspecified
