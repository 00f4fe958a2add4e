"""Queries and changes of a host's directories and disks, for the survey and for operations.

Each function runs one shell function from `scripts/` on the host, and raises Problem if that fails.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Final

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, Machine, machine_of
from balsad.balsadm.hosts.transport.script import load_script

PERSIST: Final = load_script(__name__, "persist.sh")
PATHS: Final = PERSIST + load_script(__name__, "paths.sh") + load_script(__name__, "mounts.sh")
_SCRIPT: Final = PATHS + load_script(__name__, "directories.sh")


def nonempty_directories(machine: Machine, paths: Sequence[str]) -> list[str]:
    return machine.read(_SCRIPT.call("nonempty_directories", *paths)).splitlines()


def usual_data_dirs(machine: Machine) -> list[str]:
    """List the data directories that have a WAL, in the places where packages and guides put them."""
    return machine.read(_SCRIPT.call("usual_data_dirs")).splitlines()


def free_bytes(machine: Machine, path: str) -> int | None:
    """Return the free space of the disk where a path is or would be; None if the host has no `df`."""
    kib = machine.read(_SCRIPT.call("free_kib", path), is_live=True)
    return 1024 * int(kib) if kib.isdecimal() else None


def has_foreign_files(machine: Machine, path: str, user: str) -> bool:
    """Whether a directory, or a member's file in it, belongs to another user than this name or `UID:GID`."""
    return bool(machine.read(_SCRIPT.call("foreign_file", path, user.partition(":")[0])))


def is_mount_point(machine: Machine, path: str) -> bool:
    return bool(machine.read(_SCRIPT.call("print_mount_point", path)))


def mount_options(machine: Machine, path: str) -> list[str]:
    return machine.read(_SCRIPT.call("mount_options", path)).split(",")


def locate(machine: Machine, path: str) -> str:
    """Return a text that is equal only for the same directory of the same machine; empty if that is unknown."""
    return machine.read(_SCRIPT.call("locate_directory", path))


def boot_id(machine: Machine) -> str:
    """A text that changes with each boot; empty if the host has none."""
    return machine.read(_SCRIPT.call("boot_id"))


def sync_renames(machine: Machine, path: str) -> None:
    """Make the renames in a directory, and in its new subdirectories, durable if its file system supports that."""
    machine.run(_SCRIPT.call("sync_renames", path))


def may_lose_renames(machine: Machine, path: str) -> bool:
    """Whether `sync_renames` has no effect on the disk where a path is or would be."""
    return bool(machine.read(_SCRIPT.call("may_lose_renames", path)))


def persist(machine: Machine, path: str) -> None:
    """Flush a path to the host's disk."""
    machine.run(_SCRIPT.call("persist", path), timeout_s=DISK_WORK_S)


def sizes_beside(machine: Machine, paths: Sequence[str]) -> dict[str, int]:
    """The bytes in each directory whose name is one of these paths with a suffix."""
    rows = machine.run(_SCRIPT.call("sizes_beside", *paths), timeout_s=DISK_WORK_S).splitlines()
    return {path: 1024 * int(size) for size, _, path in (row.partition("\t") for row in rows) if size.isdecimal()}


def remove_tree(machine: Machine, path: str) -> None:
    machine.run(_SCRIPT.call("remove_durably", "-rf", path), timeout_s=DISK_WORK_S)


def make_directory(machine: Machine, path: str) -> None:
    machine.run(_SCRIPT.call("make_directory", path))


def fetch_by_suffix(machine: Machine, source: str, suffix: str, directory: str) -> None:
    """Copy the files `*.SUFFIX` of a directory into one on this machine. Raises OSError too."""
    machine.fetch(_SCRIPT.call("pack_by_suffix", source, suffix), directory)


def create_directories(host: MemberHost) -> None:
    """Create a new member's user and the directories for its data."""
    # etcd creates the WAL directory by renaming a temporary one beside it.
    is_separate = host.wal_dir and not host.wal_dir.startswith(f"{host.data_dir}/")
    wal_parent = os.path.dirname(host.wal_dir) if is_separate else ""
    machine_of(host).run(_SCRIPT.call("create_directories", host.user, host.data_dir, wal_parent, host.wal_dir))
