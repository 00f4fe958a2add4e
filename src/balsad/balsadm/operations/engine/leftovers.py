"""Leftovers of finished repairs: old data on the hosts, snapshots and copies beside their journals.

    on a host    DATA_DIR/member.STAMP, DATA_DIR/repair.STAMP, WAL_DIR.STAMP
    here         repairs/STAMP-prod/: all but the journal itself

Nothing that an operator moved aside is listed. A stamp without a random suffix is only a time, which an operator may
use too, so it counts only if a journal on this machine has it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.files import persist
from balsad.balsadm.base.journal import END, FILE, STAMP, Journal, time_of

if TYPE_CHECKING:
    from balsad.balsadm.hosts.model.host import MemberHost

_OF_REPAIR: Final = re.compile(rf"\.({STAMP})$")


@dataclass(frozen=True, slots=True, kw_only=True)
class Leftover:
    """`host` is None for this machine's own files of a repair."""

    host: MemberHost | None = None
    path: str
    size: int
    stamp: str
    at: datetime

    @property
    def place(self) -> str:
        return "localhost" if self.host is None else self.host.place

    @property
    def has_local_files(self) -> bool:
        return self.host is None and bool(_files(self.path))

    def remove(self) -> None:
        """Raises Problem, OSError."""
        if self.host is not None:
            from balsad.balsadm.hosts.directories import remove_tree
            from balsad.balsadm.hosts.transport.machine import machine_of

            remove_tree(machine_of(self.host), self.path)
            return
        import shutil

        for name in _files(self.path):
            path = os.path.join(self.path, name)
            if os.path.isdir(path):
                shutil.rmtree(path)
            else:
                os.unlink(path)
        persist(self.path)


def journaled_stamps(repairs: str) -> set[str]:
    return {Journal(name).stamp for name in os.listdir(repairs)}


def on_host(host: MemberHost, journaled: Collection[str] = ()) -> list[Leftover]:
    """List the old data that repairs have left on a host. Raises Problem.

    `journaled` are the stamps of the operations that this machine knows.
    """
    from balsad.balsadm.hosts.directories import sizes_beside  # `status` needs only this machine's files
    from balsad.balsadm.hosts.transport.machine import machine_of

    member = f"{host.data_dir}/member"
    paths = [
        f"{host.repair_dir}/member",
        f"{host.repair_dir}/repair",
        f"{member}/snap",
        host.wal_dir or f"{member}/wal",
    ]
    leftovers = []
    for path, size in sizes_beside(machine_of(host), paths).items():
        if (match := _OF_REPAIR.search(path)) is None:
            continue
        stamp = match[1]
        has_random_suffix = "_" in stamp
        if has_random_suffix or stamp in journaled:
            with suppress(ValueError):  # the digits are not a valid time
                leftovers.append(Leftover(host=host, path=path, size=size, stamp=stamp, at=time_of(stamp)))
    return leftovers


def of_journals(repairs: str, cluster: str) -> list[Leftover]:
    """Files of the cluster's repairs that are finished, on this machine."""
    leftovers = []
    for name in sorted(os.listdir(repairs)):
        journal = Journal(os.path.join(repairs, name))
        with suppress(OSError, ValueError, KeyError):
            is_over = END in journal.read().done and journal.cluster == cluster
            size = sum(_size(os.path.join(journal.directory, file)) for file in _files(journal.directory))
            if is_over and size:
                at = time_of(journal.stamp)
                leftovers.append(Leftover(path=journal.directory, size=size, stamp=journal.stamp, at=at))
    return leftovers


def _files(directory: str) -> list[str]:
    return [name for name in os.listdir(directory) if name != FILE]


def _size(path: str) -> int:
    """Disk space of a file, or of all files below a directory."""
    files = [os.path.join(above, name) for above, _, names in os.walk(path) for name in names] or [path]
    return sum(512 * os.lstat(file).st_blocks for file in files)
