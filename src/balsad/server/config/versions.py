"""Levels (the etcd releases that balsad can emulate) and the output of `etcd --version`.

A member runs at one level from start to end (`ServerConfig.level`), which decides the version that it reports and its
behaviour.
"""

from __future__ import annotations

import os
import sys
from dataclasses import dataclass
from typing import Final

import balsad


@dataclass(frozen=True, slots=True, order=True)
class Level:
    """A release line of etcd: its newest release that balsad was compared with, and what this line does differently."""

    minor: int
    release: str  # plain x.y.z: members and Kubernetes accept nothing else
    oldest_peer: str  # earlier patch releases apply some entries that later ones, and balsad, refuse
    snapshot_count: int = 10_000  # the default
    discovery_fallback: str = "exit"

    @property
    def name(self) -> str:
        """The name that `--etcd-level` accepts."""
        return f"3.{self.minor}"

    @property
    def cluster_version(self) -> str:
        """The cluster version of such members, and the newest storage version that they can read."""
        return f"3.{self.minor}.0"

    @property
    def has_v2(self) -> bool:
        """Whether it serves /v2, applies v2 requests and keeps the whole v2 tree in .snap files."""
        return self.minor < 6

    @property
    def serves_clients_at_peer_urls(self) -> bool:
        """Whether it also serves gRPC at the peer URLs, without the certificates of the client URLs."""
        return self.minor < 6

    @property
    def has_storage_version(self) -> bool:
        """Whether it keeps `storageVersion` in the db, and responds with the fields that came with it."""
        return self.minor >= 6

    @property
    def has_members_in_db(self) -> bool:
        """Whether it reads the members from the db at a start, not from the v2 tree."""
        return self.minor >= 6

    @property
    def has_new_errors(self) -> bool:
        """Whether errors have the gRPC codes and the JSON of 3.6."""
        return self.minor >= 6

    @property
    def enforces_all_alarms(self) -> bool:
        """Whether every raised alarm refuses requests, not only the one that was raised last."""
        return self.minor >= 6

    @property
    def orders_grants_by_end(self) -> bool:
        """Whether its tree of a user's permissions orders those with the same key by their end."""
        return self.minor >= 7

    @property
    def exposes_auth_status(self) -> bool:
        """Whether AuthStatus needs no login."""
        return self.minor >= 7


AUTO: Final = "auto"
LEVEL_3_5: Final = Level(5, "3.5.37", "3.5.36", snapshot_count=100_000, discovery_fallback="proxy")
LEVEL_3_6: Final = Level(6, "3.6.18", "3.6.14")
LEVEL_3_7: Final = Level(7, "3.7.5", "3.7.1")
LEVELS: Final = {level.name: level for level in (LEVEL_3_5, LEVEL_3_6, LEVEL_3_7)}
"""The levels by name, oldest first. New clusters start at the oldest."""


def level_for(minor: int) -> Level:
    """The lowest level that supports cluster version 3.`minor`. If none does, the highest, which will be refused."""
    return next((level for level in LEVELS.values() if level.minor >= minor), LEVEL_3_7)


ETCD_VERSION: Final = LEVEL_3_5.release
"""The versions of programs without a level, such as the tools."""

CLUSTER_VERSION: Final = LEVEL_3_5.cluster_version

MIN_CLUSTER_VERSION: Final = "3.0.0"
"""The oldest cluster that a member of any level may join."""

API_VERSION: Final = "3.5"

PYTHON_VERSION: Final = sys.version.split()[0]

GIT_SHA: Final = f"none (balsad {balsad.__version__})"
GO_VERSION: Final = f"none (Python {PYTHON_VERSION})"
"""The labels are etcd's, because scripts parse them; the values describe balsad."""


def versions_page(server: str, cluster: str, storage: str | None) -> bytes:
    """The JSON of /version; `cluster` and `storage` may be unknown yet, and up to 3.5 there is no storage version."""
    page = f'{{"etcdserver":"{server}","etcdcluster":"{cluster or "not_decided"}"'
    if storage is not None:
        page += f',"storage":"{storage or "unknown"}"'
    return page.encode() + b"}"


_GO_ARCHITECTURES: Final = {
    "x86_64": "amd64",
    "aarch64": "arm64",
    "armv7l": "arm",
    "i686": "386",
    "ppc64le": "ppc64le",
    "s390x": "s390x",
    "riscv64": "riscv64",
}


def go_os() -> str:
    return os.uname().sysname.lower()


def go_arch() -> str:
    machine = os.uname().machine
    return _GO_ARCHITECTURES.get(machine, machine)


def version_lines(level: Level = LEVEL_3_5) -> str:
    """The output of `etcd --version`."""
    return (
        f"etcd Version: {level.release}\n"
        f"Git SHA: {GIT_SHA}\n"
        f"Go Version: {GO_VERSION}\n"
        f"Go OS/Arch: {go_os()}/{go_arch()}\n"
    )
