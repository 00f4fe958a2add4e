"""Whether the disks of a member's data and WAL are mounted, as /etc/fstab and systemd's mount units expect.

Data that is written below an empty mount point disappears at the next boot, and the old data returns. Every entry
counts, also with `noauto` or `nofail`, unless the data is on another disk that is mounted below it.
Links are followed, and so are bind mounts to the disk of their source.
The scripts that write data make the same check, with the same shell functions.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.directories import PATHS
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import CALL_S, machine_of

_FSTAB: Final = "/etc/fstab"


@dataclass(frozen=True, slots=True, kw_only=True)
class MissingMount:
    point: str
    source: str
    """As configured: a device, `UUID=...`, or the directory of a bind mount."""
    origin: str
    """`/etc/fstab`, or the name of a mount unit."""
    command: str
    """What the operator types on this machine to mount it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MountCheck:
    """All disks are mounted if both fields are empty."""

    missing: tuple[MissingMount, ...] = ()
    """In the order in which to mount them."""
    unchecked: str = ""
    """Why the check is incomplete."""

    @property
    def command(self) -> str:
        """Mounts all that are missing."""
        return " && ".join(mount.command for mount in self.missing)


def check_mounts(host: MemberHost, *, timeout_s: float = CALL_S) -> MountCheck:
    """Find the missing mounts for `host.data_dir` and `host.wal_dir`, which need not exist.

    Changes and raises nothing.
    """
    try:
        return _ask_host(host, timeout_s)
    except Problem as problem:
        return MountCheck(unchecked=str(problem.facts.get("reason", problem.id)))


def require_mounted(host: MemberHost) -> MountCheck:
    """Raises Problem if a disk is missing, or the host cannot be asked."""
    check = _ask_host(host, CALL_S)
    if check.missing:
        first = check.missing[0]
        facts = {"path": first.point, "source": first.source, "origin": first.origin, "command": check.command}
        raise Problem("disk-not-mounted", code=REFUSED, member=host.name, host=host.place, **facts)
    return check


def _ask_host(host: MemberHost, timeout_s: float) -> MountCheck:
    if host.pod:
        return MountCheck()  # kubelet starts no container before its volumes are mounted
    if not host.data_dir:
        return MountCheck(unchecked="its data directory is unknown")
    command = PATHS.call("missing_member_mounts", host.data_dir, host.wal_dir)
    return _parse_mounts(host, machine_of(host).read(command, timeout_s=timeout_s))


def _parse_mounts(host: MemberHost, output: str) -> MountCheck:
    missing, unchecked = [], ""
    for row in dict.fromkeys(output.splitlines()):
        state, *fields = row.split("\t")
        if state == "unreadable":
            unchecked = f"{fields[0]} cannot be read"
            continue
        point, source, origin = fields
        if state == "stale":
            command = command_line("mount", "--bind", source, point)
        elif origin == _FSTAB:
            command = command_line("mount", point)
        else:
            command = command_line("systemctl", "start", origin)
        missing.append(MissingMount(point=point, source=source, origin=origin, command=host.command_from_here(command)))
    return MountCheck(missing=tuple(missing), unchecked=unchecked)
