"""Leftovers of finished repairs: old data on the hosts, snapshots and copies beside their journals.

    on a host    DATA_DIR/member.20261218-151200, DATA_DIR/repair.20261218-151200, WAL_DIR.20261218-151200
    here         repairs/20261218-151200-prod/: all but the journal itself

Only directories with the time of a repair in their names are listed, so nothing that another user moved aside is
removed.
"""

from __future__ import annotations

import os
import re
import shlex
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final

from balsad.balsadm.operations.engine.journal import END, FILE, Journal, time_of

if TYPE_CHECKING:
    from balsad.balsadm.hosts.host import MemberHost

_OF_REPAIR: Final = re.compile(r"\.(\d{8}-\d{6})$")
_LIST: Final = """for live in {paths}; do
    if [ -L "$live" ]; then live=$(readlink -f "$live") || continue; fi
    for path in "$live".*; do if [ -d "$path" ]; then du -sk "$path"; fi; done
done"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Leftover:
    """`host` is None for this machine's own files of a repair."""

    host: MemberHost | None = None
    path: str
    size: int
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
            self.host.machine.run(f"rm -rf {shlex.quote(self.path)}")
            return
        import shutil

        for name in _files(self.path):
            path = os.path.join(self.path, name)
            if os.path.isdir(path):
                shutil.rmtree(path)
            else:
                os.unlink(path)


def on_host(host: MemberHost) -> list[Leftover]:
    """Raises Problem."""
    member = f"{host.data_dir}/member"
    paths = [
        f"{host.repair_dir}/member",
        f"{host.repair_dir}/repair",
        f"{member}/snap",
        host.wal_dir or f"{member}/wal",
    ]
    output = host.machine.run(_LIST.format(paths=shlex.join(paths)))
    leftovers = []
    for line in output.splitlines():
        size, _, path = line.partition("\t")
        if stamp := _OF_REPAIR.search(path):
            with suppress(ValueError):  # no time of a repair
                leftovers.append(Leftover(host=host, path=path, size=1024 * int(size), at=time_of(stamp[1])))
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
                leftovers.append(Leftover(path=journal.directory, size=size, at=time_of(journal.stamp)))
    return leftovers


def _files(directory: str) -> list[str]:
    return [name for name in os.listdir(directory) if name != FILE]


def _size(path: str) -> int:
    """Disk space of a file, or of all files below a directory."""
    files = [os.path.join(above, name) for above, _, names in os.walk(path) for name in names] or [path]
    return sum(512 * os.lstat(file).st_blocks for file in files)
