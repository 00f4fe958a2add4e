"""The output and the session of each command that `balsadm recover` carries out."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.commands import make_root
from balsad.balsadm.commands.declaration import name_of
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.invocation.context import Context, Done
from balsad.balsadm.survey.table.actions import Operate, RecoverQuorum
from balsad.ctl.command import Command

_ANSWERS: Final = ("gone", "from", "address", "members")
"""The flags of `recover` that have gone into the action."""


class _StepContext(Context):
    """It shares the cluster, the report and the common flags with `recover`."""

    def __init__(self, parent: Context, command: Command, line: NextCommand) -> None:
        flags = command.merged_flags.flags
        has_own_login = flags["user"].changed
        for name, flag in flags.items():
            if name not in _ANSWERS and not flag.changed and parent.given(name):
                flag.value, flag.changed = parent.flags.flags[name].value, True
        super().__init__(command, parent.output.console, parent.text, name_of(command))
        connection = parent.session.connection
        self.session.connection = connection.of_user(self.flag("user"), "") if has_own_login else connection
        self.session.cluster_name, self.session.runs_in_pods = parent.session.cluster_name, parent.session.runs_in_pods
        self.line = line
        self._has_announced = True
        self.output.continue_report(parent.output)
        self.output.backup_flags = parent.output.backup_flags

    @contextmanager
    def running(self) -> Iterator[None]:
        """A failure of the block is reported, and becomes `output.code`."""
        with closing(self.session), ATTENDANCE.printing_to(self.output), self.reporting(), suppress(Done):
            yield


class DelegatedContext(_StepContext):
    """It has the name of the action's subcommand, so that messages and the journal name that command."""

    def __init__(self, parent: Context, action: Operate) -> None:
        command, _ = make_root().find(action.command.split())
        super().__init__(parent, command, action.line)
        self.args = list(action.operands)
        self.options = {
            name: list(value) if isinstance(value, tuple) else value for name, value in action.options.items() if value
        }
        # With --gone alone, the choice is the data of the survivors: not a backup, and not what can be salvaged.
        is_from_survivors = isinstance(action, RecoverQuorum) and bool(action.gone)
        self._yes_accepts_loss = bool(parent.given("from") or (is_from_survivors and parent.given("gone")))


class ChosenContext(_StepContext):
    """A printed command that the operator has selected in a terminal, such as a merge."""

    def __init__(self, parent: Context, line: NextCommand) -> None:
        command, arguments = make_root().find(line.words)
        command.merged_flags.parse(arguments)
        super().__init__(parent, command, line)
        self.changes = line.changes
