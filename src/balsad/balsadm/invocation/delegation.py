"""`DelegatedContext`: one command that runs as a step of another, on the same cluster and the same terminal."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pkgutil import resolve_name
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.invocation.context import Context, Done
from balsad.ctl.command import Command

_SAID_BY_PARENT: Final = frozenset(
    {"member.silent", "member.others", "quorum.lost", "recover.data", "recover.data-lost", "protect.after-restore"}
)
"""Messages with which an operation describes the outage, or the state afterwards."""


class DelegatedContext(Context):
    """It gets each of the parent's flags that it also has, except those in `own_flags`."""

    def __init__(self, parent: Context, root: Command, arguments: Sequence[str], own_flags: Sequence[str]) -> None:
        """`root` is a new command tree. `arguments` are the words after `balsadm`."""
        command, rest = root.find(list(arguments))
        shared = [name for name in command.merged_flags.flags if name not in own_flags]
        command.merged_flags.parse([*rest, *parent.given(*shared)])
        super().__init__(command, parent.output.console, parent.text, command.path.partition(" ")[2])
        self.session.connection = parent.session.connection
        self.session.cluster_name, self.session.runs_in_pods = parent.session.cluster_name, parent.session.runs_in_pods
        self.line = command_line("balsadm", *arguments)
        self._has_announced = True
        self.output.omitted = _SAID_BY_PARENT
        self.output.backup_flags = parent.output.backup_flags
        # With --gone alone, the choice is the data of the survivors: not a backup, and not what can be salvaged.
        is_from_survivors = self.name == "recover quorum" and "--gone" in arguments
        self._yes_accepts_loss = bool(parent.given("from") or (is_from_survivors and parent.given("gone")))

    def run(self, *, may_be_outdated: bool = False) -> bool:
        """A failure is reported, and becomes `output.code`.

        With `may_be_outdated`, it returns False instead if the cluster has changed between the plan and its first step.
        """
        try:
            with ATTENDANCE.printing_to(self.output), self.reporting(), suppress(Done):
                try:
                    resolve_name(self.command.run)(self)
                except Problem as problem:
                    if may_be_outdated and problem.id == "plan-changed":
                        return False
                    raise
        finally:
            self.session.close()
        return True
