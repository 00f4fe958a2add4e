"""What `balsadm recover` can do. Command lines are rendered from these values, and never parsed back."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import ClassVar, TypeAlias

from balsad.balsadm.base.shell import command_line


def option(name: str, *values: str) -> tuple[str, ...]:
    """A flag with its values; nothing without any."""
    return (f"--{name}", ",".join(values)) if any(values) else ()


@dataclass(frozen=True)
class StartMembers:
    """Those that hang are restarted."""

    members: tuple[str, ...]


@dataclass(frozen=True)
class KeepCurrent:
    """Record that the operator does not want the writes that only files and backups have."""


class Operate(ABC):
    """An action that a balsadm command plans and carries out."""

    needs_root: ClassVar[bool] = False
    """Whether it needs etcd's user root, if authentication is enabled."""

    @property
    @abstractmethod
    def arguments(self) -> tuple[str, ...]:
        """The words after `balsadm`."""

    @property
    def line(self) -> str:
        return command_line("balsadm", *self.arguments)


RecoveryAction: TypeAlias = StartMembers | KeepCurrent | Operate


@dataclass(frozen=True)
class Resume(Operate):
    @property
    def arguments(self) -> tuple[str, ...]:
        return ("recover", "resume")


@dataclass(frozen=True)
class Abandon(Operate):
    @property
    def arguments(self) -> tuple[str, ...]:
        return ("recover", "abandon")


@dataclass(frozen=True)
class RenewCertificates(Operate):
    includes_ca: bool = False

    @property
    def arguments(self) -> tuple[str, ...]:
        return ("certs", "renew", "--ca") if self.includes_ca else ("certs", "renew")


@dataclass(frozen=True)
class UnsetForce(Operate):
    member: str

    @property
    def arguments(self) -> tuple[str, ...]:
        return ("restart", self.member, "--unset", "force-new-cluster")


@dataclass(frozen=True)
class RecoverSpace(Operate):
    needs_root = True
    keep: str = ""

    @property
    def arguments(self) -> tuple[str, ...]:
        return ("recover", "space", *option("keep", self.keep))


@dataclass(frozen=True)
class RecoverMember(Operate):
    """`peer_url` is for a member that the cluster does not list by this name."""

    needs_root = True
    member: str
    peer_url: str = ""

    @property
    def arguments(self) -> tuple[str, ...]:
        return ("recover", "member", self.member, *option("peer-url", self.peer_url))


@dataclass(frozen=True)
class RemoveLost(Operate):
    needs_root = True
    member: str

    @property
    def arguments(self) -> tuple[str, ...]:
        return ("member", "remove", self.member, "--gone")


@dataclass(frozen=True)
class AddOnHost(Operate):
    needs_root = True
    member: str
    host: str

    @property
    def arguments(self) -> tuple[str, ...]:
        return ("member", "add", self.member, "--host", self.host)


@dataclass(frozen=True)
class MoveToAddress(Operate):
    member: str
    address: str

    @property
    def arguments(self) -> tuple[str, ...]:
        return ("member", "move", self.member, "--to", self.address)


@dataclass(frozen=True)
class Rebuild(Operate):
    """A new cluster with the data of one source."""

    source: str = ""
    gone: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    """As NAME=URL; empty for the present members."""

    @property
    def _hosts(self) -> tuple[str, ...]:
        return (*option("members", *self.members), *option("gone", *self.gone))


@dataclass(frozen=True)
class RecoverQuorum(Rebuild):
    @property
    def arguments(self) -> tuple[str, ...]:
        return ("recover", "quorum", *self._hosts, *option("from", self.source))


@dataclass(frozen=True)
class Reset(Rebuild):
    """Also while a cluster serves."""

    @property
    def arguments(self) -> tuple[str, ...]:
        return ("recover", "reset", *option("from", self.source), *self._hosts)


@dataclass(frozen=True)
class SalvageData(Rebuild):
    @property
    def arguments(self) -> tuple[str, ...]:
        return ("recover", "data", *option("from", self.source), *self._hosts)


@dataclass(frozen=True)
class RestoreCopy(Rebuild):
    """`ssh` is the host that has the path `source`, if it must be fetched first."""

    timeline: str = ""
    ssh: str = ""

    @property
    def arguments(self) -> tuple[str, ...]:
        name = f"{self.ssh}:{self.source}" if self.ssh else self.source
        return ("restore", name, *option("timeline", self.timeline), *self._hosts)
