"""Identifies, tests, fetches and installs the etcd and balsad programs on a host. All functions raise Problem.

A service may start a *program file*, which is the server itself, or a *start script*, which wraps it. Only a program
file is safe to run for a test. The two are told apart by the file's *head*, its first bytes. `_SCRIPT.call` runs a
function of programs.sh, or a plain command.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from typing import Final

from balsad.balsadm.hosts.directories import PERSIST
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.settings import SERVER_NAME
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, Machine
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = PERSIST + load_script(__name__, "programs.sh")
_INSTALLED: Final = re.compile(r"/etcd-\d{8}-\d{6}(_[0-9a-f]{8})?/etcd$")
"""The path of a release that balsadm has installed."""
_REJECTED_FLAG: Final = re.compile(r"(?:not defined:|for flag|for) -([\w-]+)")
"""Finds the flag's name in Go's errors for an unknown flag, and for an invalid value."""
_PROGRAM_FILE: Final = re.compile(r"\A\x7fELF|^from balsad[. ]|^balsad_script=", re.MULTILINE)
"""An executable, or one of the scripts that balsad's wheel installs."""


def release_of_program(machine: Machine, path: str) -> Release | None:
    """What a program reports for --version; None if it does not run, or is neither etcd nor balsad."""
    return _parse_release(machine.read(_SCRIPT.call("print_version", path)))


def _parse_release(printed: str) -> Release | None:
    version = re.search(r"(?m)^etcd Version: (\d+\.\d+\.\d+\S*)", printed)
    balsad_version = re.search(r"\(balsad (\S+)\)", printed)
    return None if version is None else Release(version=version[1], balsad=balsad_version[1] if balsad_version else "")


def release_of_service(machine: Machine, path: str) -> Release | None:
    """Like `release_of_program`, for what a supervisor starts. Only a server's program file is run.

    A start script or a shell may ignore --version and start a second server.
    """
    if not SERVER_NAME.fullmatch(os.path.basename(path)):
        return None
    head = machine.read(_SCRIPT.call("print_head", path))
    return release_of_program(machine, path) if is_program_file(path, head) else None


def program_error(machine: Machine, path: str) -> str:
    """Why a server's program file does not run; empty if it does, and for a start script, which is never run."""
    head = machine.read(_SCRIPT.call("print_head", path)) if SERVER_NAME.fullmatch(os.path.basename(path)) else ""
    if is_program_file(path, head):
        return machine.read(_SCRIPT.call("version_error", path))
    # A file that is neither an executable nor a script cannot be started at all.
    return "exec format error" if head and not head.startswith("#!") else ""


def is_program_file(path: str, head: str) -> bool:
    """Whether a file that begins with `head` is the server itself, and no start script.

    The path of a release that balsadm has installed is enough, because balsadm has run that file before.
    """
    return bool(_PROGRAM_FILE.search(head) or _INSTALLED.search(path))


def release_of_process(machine: Machine, pid: str, program: str) -> Release | None:
    """The release of a running etcd that was started as `program`, even if that file has been replaced."""
    return _parse_release(machine.read(_SCRIPT.call("print_running_version", pid, program)))


def flag_error(machine: Machine, program: str, flags: Sequence[str]) -> str:
    """What etcd says against these flags; empty if it accepts them."""
    return machine.read(_SCRIPT.call("flag_error", program, *flags))


def unknown_flags(machine: Machine, path: str, flags: Mapping[str, str]) -> list[str]:
    """All of these flags that a server's program does not have; etcd names only the first. A script is never run."""
    if release_of_service(machine, path) is None:
        return []
    remaining = {name: value for name, value in flags.items() if name != "version"}
    unknown = []
    # Try the flags, drop the one that etcd rejects, and repeat. A flag with an invalid value is dropped but not listed.
    while error := flag_error(machine, path, [f"--{name}={value}" for name, value in remaining.items()]):
        rejected = _REJECTED_FLAG.search(error)
        if rejected is None or rejected[1] not in remaining:
            break
        del remaining[rejected[1]]
        if error.startswith("flag provided but not defined"):
            unknown.append(rejected[1])
    return unknown


def config_keys(machine: Machine, program: str) -> list[str]:
    """Return words from the program's file, among which are all keys that it reads from its config file."""
    return machine.read(_SCRIPT.call("config_keys", program)).split()


def architecture(machine: Machine) -> str:
    return machine.read(_SCRIPT.call("uname", "-m"))


def fetch_program(machine: Machine, program: str, directory: str) -> None:
    """Copy a single executable or the balsad archive to this machine. Raises HostFailed for anything else."""
    machine.fetch(_SCRIPT.call("pack_program", program), directory)


def fetch_archive(machine: Machine, path: str, directory: str) -> None:
    """Unpack a host's .tar.gz into a directory on this machine."""
    machine.fetch(_SCRIPT.call("gzip", "-dc", path), directory)


def unpack_archive(machine: Machine, archive: str, directory: str) -> None:
    """Unpack a local .tar into a directory of the host."""
    machine.run(_SCRIPT.call("tar", "-xf", "-", "-C", directory), send=archive)


def install_archive(machine: Machine, archive: str, directory: str) -> None:
    """Unpack a local .tar into a new directory of the host, which appears only if the `etcd` in it runs there."""
    machine.run(_SCRIPT.call("install_program", directory), send=archive, timeout_s=DISK_WORK_S)
