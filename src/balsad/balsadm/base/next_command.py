"""`NextCommand`: a command that balsadm suggests, with what it is and whether it changes anything."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Sequence
from typing import Final

from balsad.balsadm.base.shell import quote
from balsad.balsadm.commands import declared

_WITHOUT_CLUSTER: Final = ("cluster", "demo", "explain", "completion", "version")
_TAKE_BACKUP: Final = "backup run"
_LIST_BACKUPS: Final = ("backup list", "backup show")
READ_BACKUPS: Final = ("recover", "restore", "backup verify", *_LIST_BACKUPS)
"""These commands pass the flags that select the backups on to each other, and to `backup run`."""


class NextCommand(str):
    """A shell command. It is a string, because JSON output, journals and alerts store it as one."""

    __slots__ = ()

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

    def render(self, select_cluster: Callable[[str], str]) -> str:
        """The command as it must be typed. `select_cluster` adds -C or the connection flags."""
        if "&&" in self._words and len(parts := re.split(r" && (?=balsadm )", self)) > 1:
            return " && ".join(NextCommand(part).render(select_cluster) for part in parts)
        return str(self) if self.subcommand.partition(" ")[0] in _WITHOUT_CLUSTER else select_cluster(str(self))

    @property
    def _words(self) -> list[str]:
        try:
            return shlex.split(re.sub(r"^sudo (\S*/)?balsadm ", "balsadm ", self))
        except ValueError:  # an operator's own command need not be one that shlex accepts
            return []
