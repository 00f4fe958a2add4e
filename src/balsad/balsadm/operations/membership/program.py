"""Copies the server program to a host: an etcd release, or the balsad archive with its own Python.

The program is packed into the journal's directory when the plan is made, and unpacked on each host into a new
directory, so no existing program is ever replaced. All functions raise Problem.
"""

from __future__ import annotations

import os
import re
import shlex
import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from balsad.balsadm.base.files import create_private
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import HostFailed, Machine, machine_of
from balsad.balsadm.operations.engine.journal import Journal

ARCHIVE: Final = "program.tar"
# Prints a tar archive with the file `etcd`, or fails: a script depends on files that are installed elsewhere.
_PACK: Final = """set -e; program=$(readlink -f {program}); cd "${{program%/*}}"
if [ -d lib ] && [ -d licenses ] && [ -f balsadm ]; then exec tar -cf - .; fi
head -c 4 "$program" | grep -q ELF
t=$(mktemp -d); trap 'rm -rf "$t"' EXIT
ln -s "$program" "$t/etcd"
for tool in etcdctl etcdutl; do if [ -f $tool ]; then ln -s "$PWD/$tool" "$t"; fi; done
# The program of balsad's packages is a launcher for the Python in /usr/lib/balsad.
if [ -d ../lib/balsad ] && grep -q /lib/balsad "$program"; then
    mkdir "$t/lib" "$t/licenses"; ln -s "$PWD/../lib/balsad" "$t/lib"; ln -s "$PWD/balsadm" "$t"
fi
tar -C "$t" -chf - ."""
_PLAIN_PATH: Final = re.compile(r"/[\w./+-]*")
_FILE_SYSTEM: Final = """p={path}; while [ ! -e "$p" ]; do p=$(dirname "$p"); done
set -- $(df -Pk "$p" 2> /dev/null | tail -n 1)
echo "$4"; awk -v point="$6" '$2 == point {{ options = $4 }} END {{ print options }}' /proc/mounts"""
_UNPACK: Final = """set -e; directory={directory}
if [ -d "$directory" ]; then cat > /dev/null; exit; fi
new="$directory.new.$$"; trap 'rm -rf "$new"' EXIT
mkdir -p "$new"
tar -xf - -C "$new"
chmod -R go=rX "$new"
"$new/etcd" --version > /dev/null
sync
mv "$new" "$directory"
"""


def installed_path(host: MemberHost, stamp: str) -> str:
    return os.path.join(host.program_dir, f"etcd-{stamp}", "etcd")


def require_installable(host: MemberHost, archive: str) -> None:
    """Refuse a host whose program directory cannot hold the packed program, or cannot run it."""
    facts = {"member": host.name, "host": host.place, "path": host.program_dir}
    if not _PLAIN_PATH.fullmatch(host.program_dir):
        raise Problem("program-dir-invalid", code=USAGE, **facts)
    free_kib, _, options = machine_of(host).run(_FILE_SYSTEM.format(path=host.program_dir)).partition("\n")
    if forbidden := {"noexec", "ro"}.intersection(options.split(",")):
        raise Problem("program-dir-unusable", code=REFUSED, option=min(forbidden), **facts)
    size = os.path.getsize(archive) if os.path.exists(archive) else 0  # a check of a version number has no archive
    if free_kib.isdecimal() and 1024 * int(free_kib) <= size:
        raise Problem("program-dir-full", code=REFUSED, **facts)


def pack_from_host(machine: Machine, program: str, journal: Journal) -> bool:
    """Pack a host's program. Returns False if it is neither a single executable nor the balsad archive."""
    with tempfile.TemporaryDirectory(dir=journal.directory) as scratch, suppress(HostFailed):
        machine.fetch(_PACK.format(program=f'"$(command -v {shlex.quote(program)})"'), scratch)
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
            here.fetch(f"gzip -dc {shlex.quote(path)}", scratch)
            programs = [
                file for pattern in ("etcd", "*/etcd") for file in Path(scratch).glob(pattern) if file.is_file()
            ]
            if len(programs) == 1:
                _pack(programs[0].parent, journal)
                return
        raise Problem("not-a-release", code=USAGE, path=path)


def _pack(directory: Path, journal: Journal) -> None:
    def owned_by_root(info: tarfile.TarInfo) -> tarfile.TarInfo:
        info.uid = info.gid = 0
        info.uname = info.gname = "root"
        return info

    with create_private(journal.path(ARCHIVE)) as file, tarfile.open(fileobj=file, mode="w") as archive:
        archive.add(directory, ".", filter=owned_by_root)
        file.flush()
        os.fsync(file.fileno())


def install_program(host: MemberHost, journal: Journal) -> None:
    """Unpack the packed program at `installed_path`, if it runs on that host."""
    directory = os.path.dirname(installed_path(host, journal.stamp))
    machine_of(host).run(_UNPACK.format(directory=shlex.quote(directory)), send=journal.path(ARCHIVE))


def require_same_architecture(source: Machine, target: Machine) -> None:
    architectures = [machine.run("uname -m") for machine in (source, target)]
    if architectures[0] != architectures[1]:
        raise Problem("other-architecture", code=REFUSED, host=target.place, found=architectures[1], model=source.place)
