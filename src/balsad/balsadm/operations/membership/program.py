"""Copies the server program to a host: an etcd release, or the balsad archive with its own Python.

The program is packed into the journal's directory when the plan is made, and unpacked on each host into a new
directory, so no existing program is ever replaced. All functions raise Problem.
"""

from __future__ import annotations

import os
import re
import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from balsad.balsadm.base.files import create_private
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.hosts import programs
from balsad.balsadm.hosts.directories import free_bytes, mount_options
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.operations.engine.work_files import require_whole_archive

ARCHIVE: Final = "program.tar"
_PLAIN_PATH: Final = re.compile(r"/[\w./+-]*")


def installed_path(host: MemberHost, stamp: str) -> str:
    return os.path.join(host.program_dir, f"etcd-{stamp}", "etcd")


def require_installable(host: MemberHost, archive: str) -> None:
    """Refuse a host whose program directory cannot hold the packed program, or cannot run it."""
    facts = {"member": host.name, "host": host.place, "path": host.program_dir}
    if not _PLAIN_PATH.fullmatch(host.program_dir):
        raise Problem("program-dir-invalid", code=USAGE, **facts)
    if forbidden := {"noexec", "ro"}.intersection(mount_options(machine_of(host), host.program_dir)):
        raise Problem("program-dir-unusable", code=REFUSED, option=min(forbidden), **facts)
    size = os.path.getsize(archive) if os.path.exists(archive) else 0  # a check of a version number has no archive
    if (free := free_bytes(machine_of(host), host.program_dir)) is not None and free <= size:
        raise Problem("program-dir-full", code=REFUSED, **facts)


def pack_from_host(machine: Machine, program: str, journal: Journal) -> bool:
    """Pack a host's program. Returns False if it is neither a single executable nor the balsad archive."""
    with tempfile.TemporaryDirectory(dir=journal.directory) as scratch, suppress(HostFailed):
        programs.fetch_program(machine, program, scratch)
        _pack(Path(scratch), journal)
        return True
    return False


def pack_release(path: str, journal: Journal) -> None:
    """Pack a release on this machine: its .tar.gz, its unpacked directory, or the etcd executable."""
    here = Machine("", "-")
    if not path.endswith((".tar.gz", ".tgz")):
        program = os.path.join(path, "etcd") if os.path.isdir(path) else path
        if not pack_from_host(here, program, journal):
            raise Problem("not-a-release", code=USAGE, path=path)
        return
    with tempfile.TemporaryDirectory(dir=journal.directory) as scratch:
        with suppress(HostFailed):
            programs.fetch_archive(here, path, scratch)
            found = [file for pattern in ("etcd", "*/etcd") for file in Path(scratch).glob(pattern) if file.is_file()]
            if len(found) == 1:
                _pack(found[0].parent, journal)
                return
        raise Problem("not-a-release", code=USAGE, path=path)


def _pack(directory: Path, journal: Journal) -> None:
    def owned_by_root(info: tarfile.TarInfo) -> tarfile.TarInfo:
        info.uid = info.gid = 0
        info.uname = info.gname = "root"
        return info

    with create_private(journal.path(ARCHIVE)) as file, tarfile.open(fileobj=file, mode="w") as archive:
        archive.add(directory, ".", filter=owned_by_root)


def install_program(host: MemberHost, journal: Journal) -> None:
    """Unpack the packed program at `installed_path`, if it runs on that host."""
    directory = os.path.dirname(installed_path(host, journal.stamp))
    programs.install_archive(machine_of(host), require_whole_archive(journal.path(ARCHIVE)), directory)


def require_same_architecture(source: Machine, target: Machine) -> None:
    architectures = [programs.architecture(machine) for machine in (source, target)]
    if architectures[0] != architectures[1]:
        raise Problem("other-architecture", code=REFUSED, host=target.place, found=architectures[1], model=source.place)
