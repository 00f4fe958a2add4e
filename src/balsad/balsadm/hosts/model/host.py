"""`MemberHost`: what an operation records about a member's host, so that it can resume without the cluster."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.hosts.model.typed_logins import ssh_command

POD_PREFIX: Final = "pod:"
"""A pod has `pod:NAMESPACE/NAME` in place of a name for ssh."""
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
    """The user that runs it, by name or as `UID:GID`; empty for root, and if that is unknown."""
    stop: str = ""
    start: str = ""
    """Shell commands: those of the cluster file, of a container runtime or of OpenRC."""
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
    """Whether the ssh user is not root, and becomes root through sudo."""
    program_dir: str = DEFAULT_PROGRAM_DIR
    """The directory below which new releases are installed."""
    side_dir: str = ""
    """Replaces the data dir as `repair_dir` where a start script may empty that. It is on the same file system."""

    @property
    def log_dir(self) -> str:
        """The directory of its WAL, also if that is in its usual place."""
        return self.wal_dir or f"{self.data_dir}/member/wal"

    @property
    def repair_dir(self) -> str:
        """The directory of its lock, and of the data that repairs move aside."""
        return self.side_dir or self.data_dir

    @property
    def pod(self) -> str:
        """The name of its pod in a StatefulSet; empty for any other host."""
        return self.ssh.partition("/")[2] if self.ssh.startswith(POD_PREFIX) else ""

    def command_from_here(self, command: str) -> str:
        """What the operator types on this machine to run one program as root on the host."""
        return self.over_ssh(f"sudo {command}" if self.uses_sudo else command)

    def over_ssh(self, command: str, *, is_quoted: bool = False) -> str:
        """Return the command that runs a shell command on the host.

        `is_quoted` quotes it even if it has no special character.
        """
        if not self.ssh:
            return command
        is_plain = not is_quoted and re.fullmatch(r"[\w@+=:,./ -]*", command)
        ssh = ssh_command(self.ssh, runs_sudo="sudo" in command.split())
        return f"{ssh} {command if is_plain else shlex.quote(command)}"

    @property
    def place(self) -> str:
        """The name of the machine in messages."""
        return place_of(self.ssh)


def place_of(ssh: str) -> str:
    """The name of a host in messages."""
    return ssh or "localhost"


def hostname_of(url: str) -> str:
    return urlsplit(url if "//" in url else f"//{url}").hostname or "localhost"
