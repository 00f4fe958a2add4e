"""Releases of etcd and balsad, as a program or an image reports them. All functions raise Problem."""

from __future__ import annotations

import os
import re
import shlex
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.hosts.machine import Machine
from balsad.balsadm.hosts.settings import SERVER_NAME

_INSTALLED: Final = re.compile(r"/etcd-\d{8}-\d{6}(_[0-9a-f]{8})?/etcd$")
_PROGRAM_FILE: Final = re.compile(r"\A\x7fELF|^from balsad[. ]|^balsad_script=", re.MULTILINE)
"""An executable, or one of the scripts that balsad's wheel installs."""
# /proc/PID/exe still leads to a program that has been deleted or renamed. It will be run as root, so it must be an etcd
# that belongs to root or to the owner of the installed program.
_RUNNING_PROGRAM: Final = """exe=/proc/{pid}/exe
name=$(readlink "$exe") || exit 0
case "${{name##*/}}" in etcd*) ;; *) exit 0 ;; esac
case "$(stat -L -c %u "$exe")" in 0 | "$(stat -L -c %u {program})") echo "$exe" ;; esac"""
_IMAGE: Final = re.compile(r"([a-z0-9][\w.:/-]*):(\w[\w.-]*)(@sha256:[0-9a-f]{64})?", re.ASCII)


def numbers(version: str) -> tuple[int, ...]:
    """(3, 6, 18) for "3.6.18" and "3.6.18-rc.0"."""
    return tuple(int(part) for part in re.findall(r"\d+", version)[:3])


def series_of(version: str) -> tuple[int, ...]:
    """(3, 6) for "3.6.18"."""
    return numbers(version)[:2]


def series_name(series: tuple[int, ...]) -> str:
    return ".".join(map(str, series))


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    version: str
    """The etcd version, or only its series. For balsad, its level."""
    balsad: str = ""
    """balsad's own version; empty for etcd, "-" if it is unknown."""
    image: str = ""

    @property
    def series(self) -> tuple[int, ...]:
        return series_of(self.version)

    def __str__(self) -> str:
        if not self.balsad:
            return f"etcd {self.version}"
        name = "balsad" if self.balsad == "-" else f"balsad {self.balsad}"
        return f"{name} (etcd {series_name(self.series)})"


def release_of_program(machine: Machine, path: str) -> Release | None:
    """What a program reports for --version; None if it does not run, or is neither etcd nor balsad."""
    printed = machine.run(f"timeout 60 {shlex.quote(path)} --version 2> /dev/null || :")
    version = re.search(r"(?m)^etcd Version: (\d+\.\d+\.\d+\S*)", printed)
    own = re.search(r"\(balsad (\S+)\)", printed)
    return None if version is None else Release(version=version[1], balsad=own[1] if own else "")


def release_of_service(machine: Machine, path: str) -> Release | None:
    """Like `release_of_program`, for what a supervisor starts. Only a server's program file is run.

    A start script or a shell may ignore --version and start a second server.
    """
    if not SERVER_NAME.fullmatch(os.path.basename(path)):
        return None
    head = machine.run(f'head -c 2048 "$(command -v {shlex.quote(path)})" 2> /dev/null || :')
    return release_of_program(machine, path) if is_program_file(path, head) else None


def is_program_file(path: str, head: str) -> bool:
    """Whether a file that begins with `head` is no start script. balsadm has tried the releases that it installed."""
    return bool(_PROGRAM_FILE.search(head) or _INSTALLED.search(path))


def release_of_process(machine: Machine, pid: str, program: str) -> Release | None:
    """The release of a running etcd that was started as `program`, even if that file has been replaced."""
    path = machine.run(_RUNNING_PROGRAM.format(pid=pid, program=shlex.quote(program)))
    return release_of_program(machine, path) if path else None


def release_of_image(image: str) -> Release | None:
    """What an image's name and tag say; None without a version in the tag. A balsad image has no level yet."""
    match = _IMAGE.fullmatch(image)
    if match is None:
        return None
    if "balsad" in match[1]:
        return Release(version="", balsad=match[2], image=image)
    version = re.match(r"v?(3\.\d+\.\d+)", match[2])
    return None if version is None else Release(version=version[1], image=image)
