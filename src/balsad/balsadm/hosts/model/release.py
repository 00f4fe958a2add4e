"""Releases of etcd and balsad, as a program or an image reports them."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

_IMAGE: Final = re.compile(r"([a-z0-9][\w.:/-]*):(\w[\w.-]*)(@sha256:[0-9a-f]{64})?", re.ASCII)


def numbers(version: str) -> tuple[int, ...]:
    """(3, 6, 18) for "3.6.18" and "3.6.18-rc.0"."""
    return tuple(int(part) for part in re.findall(r"\d+", version)[:3])


def series_of(version: str) -> tuple[int, ...]:
    """(3, 6) for "3.6.18"."""
    return numbers(version)[:2]


def series_name(series: tuple[int, ...]) -> str:
    return ".".join(map(str, series))


def intermediate_series(lowest: tuple[int, ...], highest: tuple[int, ...], wanted: tuple[int, ...]) -> tuple[int, ...]:
    """The series that members from `lowest` to `highest` must run before `wanted`; empty if there is none.

    etcd's cluster version changes by one minor release at a time.
    """
    if wanted[1] > lowest[1] + 1:
        return lowest[0], lowest[1] + 1
    if wanted[1] < highest[1] - 1:
        return highest[0], highest[1] - 1
    return ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    version: str
    """The etcd version, or only its series. For balsad, its *level*: the etcd release that it reports."""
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


def release_of_image(image: str) -> Release | None:
    """What an image's name and tag say; None without a version in the tag. A balsad image has no level yet."""
    match = _IMAGE.fullmatch(image)
    if match is None:
        return None
    repository, tag, _digest = match.groups()
    if "balsad" in repository:
        return Release(version="", balsad=tag, image=image)
    version = re.match(r"v?(3\.\d+\.\d+)", tag)
    return None if version is None else Release(version=version[1], image=image)
