"""`DelegatedContext`: the output and the session of one repair that `balsadm recover` carries out."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

from balsad.balsadm.commands import make_root
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.invocation.context import Context, Done
from balsad.balsadm.survey.table.actions import Operate, RecoverQuorum
from balsad.ctl.command import Command

_ANSWERS: Final = ("gone", "from", "address", "members")
"""The flags of `recover` that have gone into the action."""


class DelegatedContext(Context):
    """It has the name of the action's subcommand, so that messages and the journal name that command."""

    def __init__(self, parent: Context, action: Operate) -> None:
        super().__init__(_equivalent_command(parent, action), parent.output.console, parent.text, action.command)
        self.session.connection = parent.session.connection
        self.session.cluster_name, self.session.runs_in_pods = parent.session.cluster_name, parent.session.runs_in_pods
        self.line, self.args = action.line, list(action.operands)
        self.options = {
            name: list(value) if isinstance(value, tuple) else value for name, value in action.options.items() if value
        }
        self._has_announced = True
        self.output.continue_report(parent.output)
        self.output.backup_flags = parent.output.backup_flags
        # With --gone alone, the choice is the data of the survivors: not a backup, and not what can be salvaged.
        is_from_survivors = isinstance(action, RecoverQuorum) and bool(action.gone)
        self._yes_accepts_loss = bool(parent.given("from") or (is_from_survivors and parent.given("gone")))

    @contextmanager
    def running(self) -> Iterator[None]:
        """A failure of the block is reported, and becomes `output.code`."""
        with closing(self.session), ATTENDANCE.printing_to(self.output), self.reporting(), suppress(Done):
            yield


def _equivalent_command(parent: Context, action: Operate) -> Command:
    """Return the action's subcommand, with the flags that it shares with `recover`."""
    command, _ = make_root().find(action.command.split())
    for name, flag in command.merged_flags.flags.items():
        if name not in _ANSWERS and parent.given(name):
            flag.value, flag.changed = parent.flags.flags[name].value, True
    return command
