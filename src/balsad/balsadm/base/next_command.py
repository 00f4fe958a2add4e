"""The commands that balsadm suggests, as values. `Output.advice` writes them as the operator must type them.

balsadm("recover member", "n 3")                    balsadm recover member 'n 3'
chain("mount /data", balsadm("recover"))            mount /data && balsadm recover
for_cluster(balsadm("doctor"), ["-C", "prod"])      balsadm -C prod doctor
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, Final, Self, TypeAlias

from balsad.balsadm.base.shell import Quoted, command_line
from balsad.balsadm.commands import declared

_WITHOUT_CLUSTER: Final = ("cluster", "demo", "explain", "completion", "version")
"""The command groups to which the selection of a cluster is not added."""
_TAKE_BACKUP: Final = "backup run"
_LIST_BACKUPS: Final = ("backup list", "backup show")
READ_BACKUPS: Final = ("recover", "restore", "backup verify", *_LIST_BACKUPS)
"""These commands pass the flags that select the backups on to each other, and to `backup run`."""


@dataclass(frozen=True)
class NextCommand:
    """One call of balsadm. It is false if it cannot be typed, because an argument contains a NUL byte."""

    subcommand: str
    """Such as `recover member`; empty for `balsadm` alone."""
    arguments: tuple[str, ...] = ()
    selection: tuple[str, ...] = ()
    """The flags that select its cluster; empty for the cluster of the running command."""
    sudo: str = ""
    """What is typed in place of `balsadm` to run it as root."""

    @classmethod
    def of(cls, subcommand: str, *arguments: str | bytes) -> Self:
        return cls(subcommand).with_arguments(*arguments)

    def __str__(self) -> str:
        return command_line(Quoted(self.sudo or "balsadm"), *self.words)

    def __bool__(self) -> bool:
        return bool(str(self))

    @property
    def words(self) -> list[str]:
        """Everything after the program."""
        return [*self.selection, *self.subcommand.split(), *self.arguments]

    @property
    def group(self) -> str:
        """The first word of the subcommand."""
        return self.subcommand.partition(" ")[0]

    @property
    def changes(self) -> bool:
        """False only if it is known to change nothing."""
        return declared()[self.subcommand].changes and {"--dry-run", "--check", "--help"}.isdisjoint(self.arguments)

    def with_arguments(self, *arguments: str | bytes) -> Self:
        return replace(self, arguments=(*self.arguments, *map(os.fsdecode, arguments)))

    def with_backup_flags(self, flags: Sequence[str]) -> Self:
        """A command that uses backups gets those of the words `--NAME=VALUE` that it accepts and lacks."""
        if not flags or not self.subcommand.startswith((*READ_BACKUPS, _TAKE_BACKUP)):
            return self
        accepted = {f"--{name}" for name in declared()[self.subcommand].merged_flags.flags}
        if self.subcommand in (*_LIST_BACKUPS, _TAKE_BACKUP):
            accepted.discard("--identity")  # they do not need it, and may warn about it
        missing = accepted - {word.partition("=")[0] for word in self.arguments}
        return self.with_arguments(*(flag for flag in flags if flag.partition("=")[0] in missing))


@dataclass(frozen=True)
class Chain:
    """Several commands on one line."""

    parts: tuple[Advice, ...]
    separator: str

    def __str__(self) -> str:
        return self.separator.join(map(str, self.parts))

    def map(self, change: Callable[[Advice], Advice]) -> Chain:
        return replace(self, parts=tuple(map(change, self.parts)))


Advice: TypeAlias = NextCommand | Chain | str
"""A string is printed as it is: a command of another program, or a line of a file. It is empty for no advice."""

balsadm: Final = NextCommand.of


def chain(*commands: Advice, separator: str = " && ") -> Advice:
    """Join the commands that are not empty."""
    if all(isinstance(command, str) for command in commands):
        return separator.join(str(command) for command in commands if command)
    parts = tuple(command for command in commands if command)
    return parts[0] if len(parts) == 1 else Chain(parts, separator)


def first_command(advice: Advice) -> NextCommand | str:
    return first_command(advice.parts[0]) if isinstance(advice, Chain) else advice


def for_cluster(advice: Advice, selection: Sequence[str]) -> Advice:
    """Give these flags to each call of balsadm that works on a cluster and has not selected one."""
    if isinstance(advice, Chain):
        return advice.map(lambda part: for_cluster(part, selection))
    if isinstance(advice, str) or advice.selection or advice.group in _WITHOUT_CLUSTER:
        return advice
    return replace(advice, selection=tuple(selection))


def of_cluster(advice: Advice, name: str) -> Advice:
    """Return it for the cluster with this name, wherever it is typed."""
    return for_cluster(advice, ["-C", name] if name else [])


class HostChange(NextCommand):
    """A command that changes what a chart or an operator owns, if the members run in pods."""

    pods_text_id: ClassVar[str]
    """The text that takes its place there."""
    etcd_flags = ""
    """The flags of etcd that it sets."""


class CertificateChange(HostChange):
    pods_text_id = "pods.advice.certificates"


class ReleaseChange(HostChange):
    pods_text_id = "pods.advice.image"


class ReplicaChange(HostChange):
    pods_text_id = "pods.advice.replicas"


@dataclass(frozen=True)
class SettingChange(HostChange):
    pods_text_id = "pods.advice.settings"
    etcd_flags: str = ""


def restart_with(values: Mapping[str, object], *arguments: str) -> SettingChange:
    """The command that restarts the members in `arguments`, or all, with other settings."""
    settings = [word for name, value in values.items() for word in ("--set", f"{name}={value}")]
    etcd_flags = command_line(*(f"--{name}={value}" for name, value in values.items()))
    return SettingChange("restart", (*arguments, *settings), etcd_flags=etcd_flags)


class MembershipEdit(str):
    """A command of etcdctl, or a line of a file, that concerns the member list or the cluster's ID."""

    __slots__ = ()
