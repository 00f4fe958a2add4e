"""Work on the host of a member: stop its etcd, fetch its data, put new data there, start it."""

from __future__ import annotations

import os
import shlex
import shutil
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.disk_space import check_space, require_space
from balsad.balsadm.base.files import create_private
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name, write_script
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import ArchiveBroken, FilesInUse, machine_of

# A log is a large file with little in it: where tar can leave out the holes, it does.
# Its exit code 1 only says that a file grew meanwhile. Links are followed: here they would lead to other data.
_PACK: Final = """test -d {source} || {{ echo "no such directory: "{source} >&2; exit 1; }}
s=; tar --help 2>&1 | grep -q -e --sparse && s=S
tar -C {source} -ch${{s}}f - . || test $? = 1"""
# BusyBox would send the zeros of the last segment, and of the preallocated next one, through the API server.
_PACK_IN_POD: Final = """cd {source} 2> /dev/null || {{ echo "no such directory: "{source} >&2; exit 1; }}
files=$(find . -follow -type f ! -name '[01].tmp')
tar -ch{z}f - ${{files:-.}} || test $? = 1"""
_FREE_KIB: Final = """p={path}; while [ ! -e "$p" ]; do p=$(dirname "$p"); done
df -Pk "$p" 2> /dev/null | awk 'NR == 2 {{ print $4 }}'; true"""


@dataclass(frozen=True, slots=True)
class HostWork:
    """A member's host. `stamp`, the ID of the operation, is in the names of what is moved aside.

    All calls raise Problem, OSError.
    """

    host: MemberHost
    stamp: str

    @property
    def name(self) -> str:
        return self.host.name

    @property
    def place(self) -> str:
        return self.host.place

    @property
    def old_data_dir(self) -> str:
        """The directory to which its old data is moved."""
        return os.path.join(self.host.repair_dir, f"member.{self.stamp}")

    def stop(self) -> None:
        """Returns once its member does not run any more, which then holds no lock on its data."""
        supervisor_of(self.host).stop()

    def is_replaced(self) -> bool:
        return supervisor_of(self.host).is_placed(self.stamp)

    def stop_again(self) -> None:
        """A reboot since the first stop has started the member on its old data, or has its supervisor trying to."""
        # An operator's own `stop` command may fail for a member that does not run.
        with suppress(FilesInUse):
            if self.is_replaced() or (self.host.stop and not supervisor_of(self.host).pid()):
                return
        self.stop()

    def serves_at(self) -> tuple[str, ...]:
        """The client URLs of its etcd, by the process that runs; empty until it does."""
        process = supervisor_of(self.host).running()
        return () if process is None else process.endpoints

    def write_files(self, archive: str, directory: str) -> None:
        """Write them to a local directory, for the operator to copy to the host."""
        os.makedirs(directory, mode=0o700, exist_ok=True)
        target = os.path.join(directory, archive_name(self.name))
        with open(archive, "rb") as source, create_private(target) as copy:
            shutil.copyfileobj(source, copy)
        write_script(self.host, directory, self.stamp)

    def fetch(self, below: str, directory: str) -> None:
        """Copy a path below its `member` directory ("wal" or ".") into a local directory."""
        wal = self.host.wal_dir
        source = wal if wal and below == "wal" else f"{self.host.data_dir}/member/{below}"
        os.makedirs(directory, mode=0o700, exist_ok=True)
        is_gzipped = bool(self.host.pod) and below == "wal"
        script = (_PACK_IN_POD if self.host.pod else _PACK).format(
            source=shlex.quote(source), z="z" if is_gzipped else ""
        )
        try:
            machine_of(self.host).fetch(script, directory, is_gzipped=is_gzipped)
        except ArchiveBroken:
            # BusyBox's tar stops at a file that shrinks, and etcd briefly truncates its WAL at each start.
            machine_of(self.host).fetch(script, directory, is_gzipped=is_gzipped)
        if wal and below == ".":
            shutil.rmtree(os.path.join(directory, "wal"), ignore_errors=True)
            if machine_of(self.host).run(f"test ! -d {shlex.quote(wal)} || echo present"):
                self.fetch("wal", os.path.join(directory, "wal"))

    def fetch_data_dir(self, data_dir: str) -> None:
        """Replace a local directory with a copy of the member's data dir."""
        shutil.rmtree(data_dir, ignore_errors=True)
        directories = shlex.join(filter(None, (f"{self.host.data_dir}/member/", self.host.wal_dir)))
        sizes_kib = machine_of(self.host).run(f"du -sk {directories} 2> /dev/null | cut -f 1").split()
        require_space(data_dir, 1024 * sum(int(size) for size in sizes_kib if size.isdecimal()))
        self.fetch(".", os.path.join(data_dir, "member"))

    def require_space(self, db_bytes: int) -> None:
        """Raises Problem unless the host has space for the archive of a db of this size and for its content."""
        try:
            free_kib = machine_of(self.host).run(_FREE_KIB.format(path=shlex.quote(self.host.data_dir)))
        except FilesInUse:
            return  # all new data is written before any is moved
        if free_kib.isdecimal():  # without `df`, the script still writes everything before it moves anything
            check_space(self.place, self.host.data_dir, 2 * db_bytes, 1024 * int(free_kib))
