"""`NextCommand`: a command that balsadm suggests, with what it is and whether it changes anything."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import ClassVar, Final

from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.commands import declared

_WITHOUT_CLUSTER: Final = ("cluster", "demo", "explain", "completion", "version")
_PROGRAM: Final = re.compile(r"(?:^|&& |; )(?:sudo .*?[ /]|sudo )?balsadm ")
_TAKE_BACKUP: Final = "backup run"
_LIST_BACKUPS: Final = ("backup list", "backup show")
READ_BACKUPS: Final = ("recover", "restore", "backup verify", *_LIST_BACKUPS)
"""These commands pass the flags that select the backups on to each other, and to `backup run`."""


class NextCommand(str):
    """A shell command. It is a string, because JSON output, journals and alerts store it as one."""

    __slots__ = ()

    @classmethod
    def of(cls, command: str) -> NextCommand:
        """Keep the type of a command that has one."""
        return command if isinstance(command, NextCommand) else cls(command)

    @property
    def subcommand(self) -> str:
        """Such as `recover member`; empty unless this is a single balsadm command."""
        words = self._words
        if words[:1] != ["balsadm"] or "&&" in words:
            return ""
        words = words[3:] if words[1:2] == ["-C"] else words[1:]
        words = [word for word in words if not word.startswith("-")]
        return next((name for count in (2, 1) if (name := " ".join(words[:count])) in declared()), "")

    @property
    def group(self) -> str:
        """The first word of the subcommand; of a chain, that of its first command."""
        return NextCommand(self.partition(" && ")[0]).subcommand.partition(" ")[0]

    @property
    def description_id(self) -> str:
        """The text that describes it; empty for another program."""
        return f"help.{self.subcommand}" if self.subcommand else ""

    @property
    def changes(self) -> bool:
        """False only if it is known to change nothing."""
        if not self.subcommand:
            return True
        return declared()[self.subcommand].changes and {"--dry-run", "--check", "--help"}.isdisjoint(self._words)

    def with_flags(self, flags: Sequence[str]) -> NextCommand:
        """A command that uses backups gets those of the words `--NAME=VALUE` that it accepts and lacks."""
        if not flags or not self.subcommand.startswith((*READ_BACKUPS, _TAKE_BACKUP)):
            return self
        accepted = {f"--{name}" for name in declared()[self.subcommand].merged_flags.flags}
        if self.subcommand in (*_LIST_BACKUPS, _TAKE_BACKUP):
            accepted.discard("--identity")  # they do not need it, and may warn about it
        missing = accepted - {word.partition("=")[0] for word in self._words}
        return NextCommand(" ".join([self, *(quote(flag) for flag in flags if flag.partition("=")[0] in missing)]))

    def for_cluster(self, selection: Sequence[str]) -> NextCommand:
        """Put the flags that select a cluster after the program, unless it is another one or has them already."""
        program = _PROGRAM.search(self)
        if program is None or not selection:
            return self
        start, arguments, flags = self[: program.end()], self[program.end() :], shlex.join(selection)
        return self if arguments.startswith(("-C ", f"{flags} ")) else NextCommand(f"{start}{flags} {arguments}")

    def render(self, select_cluster: Callable[[str], str]) -> str:
        """The command as it must be typed. `select_cluster` adds -C or the connection flags."""
        if "&&" in self._words and len(parts := re.split(r" && (?=balsadm )", self)) > 1:
            return " && ".join(NextCommand(part).render(select_cluster) for part in parts)
        return str(self) if self.group in _WITHOUT_CLUSTER else select_cluster(str(self))

    @property
    def _words(self) -> list[str]:
        try:
            return shlex.split(re.sub(r"^sudo (\S*/)?balsadm ", "balsadm ", self))
        except ValueError:  # an operator's own command need not be one that shlex accepts
            return []


class HostChange(NextCommand):
    """A command that changes what a chart or an operator owns, if the members run in pods."""

    pods_text_id: ClassVar[str]
    """The text that takes its place there."""
    flags = ""
    """The flags of etcd that it sets."""


class CertificateChange(HostChange):
    pods_text_id = "pods.advice.certificates"


class ReleaseChange(HostChange):
    pods_text_id = "pods.advice.image"


class ReplicaChange(HostChange):
    pods_text_id = "pods.advice.replicas"


class SettingChange(HostChange):
    pods_text_id = "pods.advice.settings"

    def setting(self, values: Mapping[str, object]) -> SettingChange:
        self.flags = " ".join(quote(f"--{name}={value}") for name, value in values.items())
        return self


def restart_with(values: Mapping[str, object], *members: str) -> SettingChange:
    """The command that restarts these members, or all, with other settings."""
    arguments = [word for name, value in values.items() for word in ("--set", f"{name}={value}")]
    return SettingChange(command_line("balsadm", "restart", *members, *arguments)).setting(values)


class MembershipEdit(NextCommand):
    """A command of etcdctl, or a line of a file, that concerns the member list or the cluster's ID."""
