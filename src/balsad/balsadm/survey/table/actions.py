"""What `balsadm recover` can do. Command lines are rendered from these values, and never parsed back."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import ClassVar, Self, TypeAlias

from balsad.balsadm.base.next_command import (
    CertificateChange,
    NextCommand,
    ReplicaChange,
)
from balsad.balsadm.base.plain import of_plain
from balsad.balsadm.survey.readings.corrections import Correction


def option(name: str, *values: str) -> tuple[str, ...]:
    """A flag with its values; nothing without any."""
    return (f"--{name}", ",".join(values)) if any(values) else ()


@dataclass(frozen=True)
class StartMembers:
    """Start these members. Those that hang are restarted."""

    members: tuple[str, ...]


@dataclass(frozen=True)
class ReloadUnits:
    """Have systemd read the edited units of these members. It precedes the table, which needs their settings."""

    members: tuple[str, ...]


@dataclass(frozen=True)
class KeepCurrent:
    """Record that the operator does not want the writes that only files and backups have."""


@dataclass(frozen=True)
class RestartControlPlanes:
    """Restart Kubernetes on the hosts of these members, as their rebuild would have done."""

    members: tuple[str, ...]


Options: TypeAlias = dict[str, str | tuple[str, ...] | bool]
"""The values of a command's flags, by name. An empty or false value stands for a flag that is not given."""


@dataclass(frozen=True)
class Operate:
    """An action that is planned, confirmed and journaled. A subcommand builds the same value from its flags."""

    command: ClassVar[str]
    """The name of that subcommand."""
    needs_root: ClassVar[bool] = False
    """Whether it needs etcd's user root, if authentication is enabled."""
    line_type: ClassVar[type[NextCommand]] = NextCommand

    @property
    def operands(self) -> tuple[str, ...]:
        return ()

    @property
    def options(self) -> Options:
        return {}

    @property
    def line(self) -> NextCommand:
        """The command that requests it."""
        words = list(self.operands)
        for name, value in self.options.items():
            if isinstance(value, tuple):
                words += option(name, *value)
            elif isinstance(value, str):
                words += option(name, value)
            elif value:
                words.append(f"--{name}")
        return self.line_type.of(self.command, *words)

    def as_result(self) -> dict[str, object]:
        """Return its form in JSON output."""
        return {"kind": self.command, **asdict(self)}

    @classmethod
    def of_result(cls, fields: Mapping[str, object]) -> Self | None:
        """Read the JSON form of an action; None if that is of another kind."""
        return of_plain(cls, fields) if fields.get("kind") == cls.command else None


RecoveryAction: TypeAlias = StartMembers | KeepCurrent | RestartControlPlanes | Operate


@dataclass(frozen=True)
class Resume(Operate):
    """Run the remaining steps of the interrupted operation."""

    command = "recover resume"


@dataclass(frozen=True)
class Abandon(Operate):
    """Give up the interrupted operation."""

    command = "recover abandon"


@dataclass(frozen=True)
class RenewCertificates(Operate):
    """Reissue the members' certificates."""

    command = "certs renew"
    line_type = CertificateChange
    includes_ca: bool = False

    @property
    def options(self) -> Options:
        return {"ca": self.includes_ca}


@dataclass(frozen=True)
class MoveToTls(Operate):
    """Give the members TLS or, if it `closes`, end plain HTTP."""

    command = "secure"
    needs_root = True
    closes: bool = False

    @property
    def options(self) -> Options:
        return {"close": self.closes}


@dataclass(frozen=True)
class UnsetForce(Operate):
    """Restart a member without the setting force-new-cluster."""

    command = "restart"
    member: str

    @property
    def operands(self) -> tuple[str, ...]:
        return (self.member,)

    @property
    def options(self) -> Options:
        return {"unset": ("force-new-cluster",)}


@dataclass(frozen=True)
class CorrectSettings(Operate):
    """Give members their wanted settings, as `restart --set` would. Only `recover` knows them for all hosts."""

    command = "restart"
    corrections: tuple[Correction, ...]
    started: tuple[str, ...]
    """Those that are expected to serve afterwards. The others only get their files."""
    founds_cluster: bool = False

    @property
    def line(self) -> NextCommand:
        return NextCommand.of("recover", *(["--new-cluster"] if self.founds_cluster else []))

    def as_result(self) -> dict[str, object]:
        """Name the settings without their values, of which the token is a secret."""
        settings = {correction.name: [name for name, _ in correction.settings] for correction in self.corrections}
        return {"kind": self.command, "settings": settings}


@dataclass(frozen=True)
class RecoverSpace(Operate):
    """Compact and defragment. `keep` is the history to retain: a duration, or "all"."""

    command = "recover space"
    needs_root = True
    keep: str = ""

    @property
    def options(self) -> Options:
        return {"keep": self.keep}


@dataclass(frozen=True)
class RecoverMember(Operate):
    """Replace a member's data with the leader's. `peer_url` is for one that the cluster does not list by this name."""

    command = "recover member"
    needs_root = True
    member: str
    peer_url: str = ""

    @property
    def operands(self) -> tuple[str, ...]:
        return (self.member,)

    @property
    def options(self) -> Options:
        return {"peer-url": self.peer_url}


@dataclass(frozen=True)
class RemoveLost(Operate):
    """Remove a member without contacting its host."""

    command = "member remove"
    needs_root = True
    member: str

    @property
    def operands(self) -> tuple[str, ...]:
        return (self.member,)

    @property
    def options(self) -> Options:
        return {"gone": True}


@dataclass(frozen=True)
class AddOnHost(Operate):
    """Install a new member on a host."""

    command = "member add"
    line_type = ReplicaChange
    needs_root = True
    member: str
    host: str

    @property
    def operands(self) -> tuple[str, ...]:
        return (self.member,)

    @property
    def options(self) -> Options:
        return {"host": self.host}


@dataclass(frozen=True)
class MoveToAddress(Operate):
    """Give a member the new address of its host."""

    command = "member move"
    member: str
    address: str

    @property
    def operands(self) -> tuple[str, ...]:
        return (self.member,)

    @property
    def options(self) -> Options:
        return {"to": self.address}


@dataclass(frozen=True)
class Rebuild(Operate):
    """Create a new cluster with the data of one source. Without a `source`, that is the member with the newest log."""

    needs_outage: ClassVar[bool] = False
    """Whether it is refused while the cluster has a quorum."""
    source: str = ""
    gone: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    """As NAME=URL, or empty for the present members."""

    @property
    def options(self) -> Options:
        return {"from": self.source, "members": self.members, "gone": self.gone}


@dataclass(frozen=True)
class RecoverQuorum(Rebuild):
    """Rebuild a cluster that has lost its majority."""

    command = "recover quorum"
    needs_outage = True

    @property
    def options(self) -> Options:
        return {"members": self.members, "gone": self.gone, "from": self.source}


@dataclass(frozen=True)
class Reset(Rebuild):
    """Rebuild a cluster, even one that serves."""

    command = "recover reset"


@dataclass(frozen=True)
class SalvageData(Rebuild):
    """Rebuild from what can be read of a member's damaged files."""

    command = "recover data"
    needs_outage = True


@dataclass(frozen=True)
class RestoreCopy(Rebuild):
    """Rebuild from a backup or a file. `ssh` is the host that has the path `source`, if it must be fetched first."""

    command = "restore"
    timeline: str = ""
    ssh: str = ""

    @property
    def copy_name(self) -> str:
        return f"{self.ssh}:{self.source}" if self.ssh else self.source

    @property
    def operands(self) -> tuple[str, ...]:
        return (self.copy_name,)

    @property
    def options(self) -> Options:
        return {"timeline": self.timeline, "members": self.members, "gone": self.gone}
