"""`HostWork`: the steps with which an operation stops a member, fetches its data, and checks the space for new data.

`staging.py` sends the new data to the host, and `placement.py` puts it in place of the old.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from balsad.balsadm.base.disk_space import RESERVE_BYTES, check_space, require_space
from balsad.balsadm.base.files import create_private, make_private_directory
from balsad.balsadm.base.problem import REFUSED, DiskTooFull, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import free_bytes, nonempty_directories
from balsad.balsadm.hosts.host_script import archive_name, write_script
from balsad.balsadm.hosts.last_segment import fetching_last_segment
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.mounts import require_mounted
from balsad.balsadm.hosts.rounds import in_one_round
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, ArchiveBroken, machine_of
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.output.progress import Advance, stage
from balsad.base.go.sizes import humanize_bytes

_SCRIPT: Final = load_script(__name__, "data_transfer.sh")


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

    def may_have_old_data(self) -> bool:
        """False only if `old_data_dir` is seen to hold nothing. Raises no Problem."""
        if supervisor_of(self.host).is_data_reachable_while_running:
            with suppress(Problem):
                return bool(nonempty_directories(machine_of(self.host), [self.old_data_dir]))
        return True

    def stop(self) -> None:
        """Stop the member. Returns once it no longer runs, and so holds no lock on its data."""
        supervisor_of(self.host).stop()

    def is_replaced(self) -> bool:
        """Whether this operation has already put the new data in place."""
        return supervisor_of(self.host).is_placed(self.stamp)

    def stop_again(self) -> None:
        """Stop the member unless its data is already replaced.

        A reboot since the first stop may have started it again.
        """
        # An operator's own `stop` command may fail for a member that does not run.
        supervisor = supervisor_of(self.host)
        with in_one_round([self.host], lambda _: [self.is_replaced, supervisor.pid]):
            with suppress(FilesInUse):
                if self.is_replaced() or (self.host.stop and not supervisor.pid()):
                    return
            self.stop()

    def can_stage(self) -> bool:
        """Whether files can be sent to the member's disk now, before it is stopped."""
        return supervisor_of(self.host).is_data_reachable_while_running

    def is_ready_for_staging(self) -> bool:
        """Whether the old data is still in place. First stops a pod that has been started again."""
        if not self.can_stage():  # an eviction has started the pod again
            self.stop_again()
        return not supervisor_of(self.host).is_moved_aside(self.stamp)

    def serves_at(self) -> tuple[str, ...]:
        """The client URLs of its etcd, by the process that runs; empty until it does."""
        process = supervisor_of(self.host).running()
        return () if process is None else process.endpoints

    def write_files(self, archive: str, directory: str) -> None:
        """Write the new data's archive and its script to a local directory, for the operator to copy to the host."""
        make_private_directory(directory)
        target = os.path.join(directory, archive_name(self.name))
        with open(archive, "rb") as source, create_private(target) as copy:
            shutil.copyfileobj(source, copy)
        write_script(self.host, directory, self.stamp)

    def fetch(self, below: str, directory: str, advance: Advance = int) -> None:
        """Copy a path below its `member` directory ("wal" or ".") into a local directory.

        `advance` receives the progress in bytes; its default does nothing. A WAL that the member keeps in a separate
        directory is copied to `wal` in the local one.
        """
        wal = self.host.wal_dir
        source = wal if wal and below == "wal" else f"{self.host.data_dir}/member/{below}"
        os.makedirs(directory, mode=0o700, exist_ok=True)
        machine = machine_of(self.host)
        if self.host.pod:
            self._unpack(_SCRIPT.call("pack_files", source, below), directory, advance, is_gzipped=below == "wal")
        else:
            # The last WAL segment is fetched separately, without its reserved space, and omitted from the archive.
            to_log = "" if below == "wal" else "/wal"
            with fetching_last_segment(machine, source + to_log, directory + to_log) as last_segment:
                omitted = f".{to_log}/{last_segment}" if last_segment else ""
                self._unpack(_SCRIPT.call("pack_sparse", source, omitted), directory, advance)
        if wal and below == ".":
            shutil.rmtree(os.path.join(directory, "wal"), ignore_errors=True)
            if machine.run(_SCRIPT.call("has_directory", wal)):
                self.fetch("wal", os.path.join(directory, "wal"), advance)

    def _unpack(self, script: str, directory: str, advance: Advance, *, is_gzipped: bool = False) -> None:
        """Run a script that prints an archive, and unpack that here. A broken archive is fetched once more."""
        machine = machine_of(self.host)
        try:
            machine.fetch(script, directory, is_gzipped=is_gzipped, advance=advance)
        except ArchiveBroken:
            # BusyBox's tar stops at a file that shrinks, and etcd briefly truncates its WAL at each start.
            machine.fetch(script, directory, is_gzipped=is_gzipped, advance=advance)

    def fetch_data_dir(self, data_dir: str) -> None:
        """Replace a local directory with a copy of the member's data dir."""
        shutil.rmtree(data_dir, ignore_errors=True)
        size_bytes = data_bytes(self.host)
        require_space(data_dir, size_bytes)
        with stage("progress.fetch", size_bytes) as advance:
            self.fetch(".", os.path.join(data_dir, "member"), advance)

    def require_space_to_replace(self, db_bytes: int) -> None:
        """`require_space` for one member of a running cluster, whose own data may be what takes the space."""
        try:
            self.require_space(db_bytes)
        except DiskTooFull as problem:
            host = self.host
            path = f"{host.data_dir}/member"
            own_bytes, free = _used_bytes(host, f"{path}/"), free_bytes(machine_of(host), host.data_dir) or 0
            if free + own_bytes < db_bytes + RESERVE_BYTES:
                raise
            move = host.command_from_here(command_line("mv", path, "DIRECTORY-ON-ANOTHER-DISK"))
            commands = " && ".join(filter(None, (supervisor_of(host).stop_command(), move)))
            facts = problem.facts | {"member": host.name, "own": humanize_bytes(own_bytes), "commands": commands}
            raise Problem("old-data-takes-space", code=REFUSED, **facts) from problem

    def require_space(self, db_bytes: int) -> None:
        """Raises Problem unless the host has space for a db of this size beside its present data."""
        host = self.host
        measure = partial(free_bytes, machine_of(host), host.data_dir)
        with in_one_round([host], lambda _: [partial(require_mounted, host), measure]):
            require_mounted(host)  # or else the space of another disk would be measured
            # If the free space is unknown, all new data is still written before any is moved.
            with suppress(FilesInUse):
                if (free := measure()) is not None:
                    check_space(self.place, host.data_dir, db_bytes, free)


def data_bytes(host: MemberHost) -> int:
    """The disk space that the member's db and log use. Raises Problem."""
    return _used_bytes(host, *filter(None, (f"{host.data_dir}/member/", host.wal_dir)))


def _used_bytes(host: MemberHost, *directories: str) -> int:
    sizes_kib = machine_of(host).run(_SCRIPT.call("used_kib", *directories), timeout_s=DISK_WORK_S).split()
    return 1024 * sum(int(size) for size in sizes_kib if size.isdecimal())
