"""`NextCommand`: a command that balsadm suggests, with what it is and whether it changes anything."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from typing import Final

READING: Final = frozenset(
    {
        *("status", "doctor", "top", "explain", "du", "certs", "audit", "completion", "version"),
        *("get", "ls", "diff", "history", "k8s ls", "k8s get"),
        *("backup list", "backup show", "guard status", "cluster list", "cluster show"),
    }
)
"""The subcommands that change nothing."""
CHANGING: Final = frozenset(
    {
        *("protect", "restore", "restart", "upgrade", "rollback", "check-disk", "ui", "demo", "demo break"),
        *("backup run", "backup follow", "backup check", "backup verify", "backup schedule", "backup prune"),
        *(
            "recover",
            "recover member",
            "recover quorum",
            "recover reset",
            "recover data",
            "recover space",
            "recover leader",
        ),
        *("recover resume", "recover abandon", "recover clean", "certs renew", "certs install"),
        *("member add", "member remove", "member move", "k8s delete", "k8s undo"),
        *("guard", "guard pause", "guard resume", "guard test", "guard install"),
        *("cluster add", "cluster create", "cluster use", "cluster remove"),
    }
)
"""The subcommands that may change a cluster, its hosts, its backups or the cluster file."""
_WITHOUT_CLUSTER: Final = ("cluster", "demo", "explain", "completion", "version")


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
        return next((name for count in (2, 1) if (name := " ".join(words[:count])) in READING | CHANGING), "")

    @property
    def description_id(self) -> str:
        """The text that describes it; empty for another program."""
        return f"help.{self.subcommand}" if self.subcommand else ""

    @property
    def changes(self) -> bool:
        """False only if it is known to change nothing."""
        if not self.subcommand:
            return True
        return self.subcommand in CHANGING and {"--dry-run", "--check", "--help"}.isdisjoint(self._words)

    def render(self, select_cluster: Callable[[str], str]) -> str:
        """The command as it must be typed. `select_cluster` adds -C or the connection flags."""
        return str(self) if self.subcommand.partition(" ")[0] in _WITHOUT_CLUSTER else select_cluster(str(self))

    @property
    def _words(self) -> list[str]:
        try:
            return shlex.split(self)
        except ValueError:  # an operator's own command need not be one that shlex accepts
            return []
