"""Releases of etcd and balsad, as a program or an image reports them. All functions raise Problem."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import ignored
from balsad.balsadm.hosts.machine import Machine

_IMAGE: Final = re.compile(r"([a-z0-9][\w.:/-]*):(\w[\w.-]*)(@sha256:[0-9a-f]{64})?", re.ASCII)


def numbers(version: str) -> tuple[int, ...]:
    """(3, 6, 17) for "3.6.17" and "3.6.17-rc.0"."""
    return tuple(int(part) for part in re.findall(r"\d+", version)[:3])


def series_of(version: str) -> tuple[int, ...]:
    """(3, 6) for "3.6.17"."""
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


def version_of(machine: Machine, command: Sequence[str]) -> str:
    """What a program prints for --version; empty if it does not run."""
    with ignored("host-failed"):
        return machine.run(f"{shlex.join(command)} --version")
    return ""


def release_of_program(machine: Machine, path: str) -> Release | None:
    """What a program reports for --version; None if it does not run, or is neither etcd nor balsad."""
    printed = version_of(machine, [path])
    version = re.search(r"(?m)^etcd Version: (\d+\.\d+\.\d+\S*)", printed)
    own = re.search(r"\(balsad (\S+)\)", printed)
    return None if version is None else Release(version=version[1], balsad=own[1] if own else "")


def release_of_service(machine: Machine, path: str) -> Release | None:
    """Like `release_of_program`, for what a unit starts. A start script is not run: it may ignore --version."""
    is_server = os.path.basename(path) in ("etcd", "balsad")  # balsad's own launcher is a script
    if not is_server and machine.run(f"head -c 2 {shlex.quote(path)} 2> /dev/null || :") == "#!":
        return None
    return release_of_program(machine, path)


def release_of_image(image: str) -> Release | None:
    """What an image's name and tag say; None without a version in the tag. A balsad image has no level yet."""
    match = _IMAGE.fullmatch(image)
    if match is None:
        return None
    if "balsad" in match[1]:
        return Release(version="", balsad=match[2], image=image)
    version = re.match(r"v?(3\.\d+\.\d+)", match[2])
    return None if version is None else Release(version=version[1], image=image)
