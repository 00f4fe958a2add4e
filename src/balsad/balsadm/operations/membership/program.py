"""Copies the server program to a host: an etcd release, or the balsad archive with its own Python.

The program is packed into the journal's directory when the plan is made, and unpacked on each host into a new
directory, so no existing program is ever replaced. All functions raise Problem.
"""

from __future__ import annotations

import os
import shlex
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from balsad.balsadm.base.files import create_private
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, ignored
from balsad.balsadm.hosts.machine import Machine
from balsad.balsadm.operations.engine.journal import Journal

ARCHIVE: Final = "program.tar"
# Prints a tar archive with the file `etcd`, or fails: a script depends on files that are installed elsewhere.
_PACK: Final = """set -e; program=$(readlink -f {program}); cd "${{program%/*}}"
if [ -d lib ] && [ -d licenses ] && [ -f balsadm ]; then exec tar -cf - .; fi
head -c 4 "$program" | grep -q ELF
t=$(mktemp -d); trap 'rm -rf "$t"' EXIT
ln -s "$program" "$t/etcd"
for tool in etcdctl etcdutl; do if [ -f $tool ]; then ln -s "$PWD/$tool" "$t"; fi; done
tar -C "$t" -chf - ."""
_UNPACK: Final = """set -e; umask 022; directory={directory}
if [ -d "$directory" ]; then cat > /dev/null; exit; fi
new="$directory.new.$$"; trap 'rm -rf "$new"' EXIT
mkdir -p "$new"
tar -xf - -C "$new"
chmod -R go=rX "$new"
"$new/etcd" --version > /dev/null
sync
mv "$new" "$directory"
"""


def installed_path(stamp: str) -> str:
    return f"/opt/etcd-{stamp}/etcd"


def pack_from_host(machine: Machine, program: str, journal: Journal) -> bool:
    """Pack a host's program. Returns False if it is neither a single executable nor the balsad archive."""
    with tempfile.TemporaryDirectory(dir=journal.folder) as scratch, ignored("host-failed"):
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
    with tempfile.TemporaryDirectory(dir=journal.folder) as scratch:
        with ignored("host-failed"):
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


def install_program(machine: Machine, journal: Journal) -> None:
    """Unpack the packed program at `installed_path`, if it runs on that host."""
    directory = os.path.dirname(installed_path(journal.stamp))
    machine.run(_UNPACK.format(directory=shlex.quote(directory)), send=journal.path(ARCHIVE))


def require_same_architecture(source: Machine, target: Machine) -> None:
    architectures = [machine.run("uname -m") for machine in (source, target)]
    if architectures[0] != architectures[1]:
        raise Problem("other-architecture", code=REFUSED, host=target.place, found=architectures[1], model=source.place)
