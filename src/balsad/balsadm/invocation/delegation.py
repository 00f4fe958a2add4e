"""The contexts of the commands that `balsadm recover` runs as its steps.

A `Context` has one command's flags, output and session. Each step gets its own, derived from that of `recover`, the
`parent`. recovery.py makes a `DelegatedContext` for an action that a survey has selected. The dialog in
cli/repair/recover_dispatch.py makes a `ChosenContext` for a command that the operator has picked at a prompt.
"""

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
"""The flags of `recover` that a step does not inherit: their values are already part of its action."""


class _StepContext(Context):
    """The context of one step. It uses the parent's cluster, and continues the parent's report."""

    line: NextCommand

    def __init__(self, parent: Context, command: Command, line: NextCommand) -> None:
        """`command` is the declaration of the step's subcommand, and `line` is its command line."""
        flags = command.merged_flags.flags
        # A flag is `changed` if it was given on the step's own line. The others take the values given to `recover`.
        has_own_login = flags["user"].changed
        for name, flag in flags.items():
            if name not in _ANSWERS and not flag.changed and parent.given(name):
                flag.value, flag.changed = parent.flags.flags[name].value, True
        super().__init__(command, parent.output.console, parent.text, name_of(command))
        connection = parent.session.connection
        self.session.connection = connection.of_user(self.flag("user"), "") if has_own_login else connection
        self.session.cluster_name, self.session.runs_in_pods = parent.session.cluster_name, parent.session.runs_in_pods
        self.line = line
        self._has_announced = True  # the parent has already printed which cluster it has detected
        self.output.continue_report(parent.output)
        self.output.backup_flags = parent.output.backup_flags

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the step in this block, and then close its session. A failure is reported, and becomes `output.code`."""
        with closing(self.session), ATTENDANCE.printing_to(self.output), self.reporting(), suppress(Done):
            yield


class DelegatedContext(_StepContext):
    """The context of an action. It is named after the action's subcommand, for messages and the journal."""

    def __init__(self, parent: Context, action: Operate) -> None:
        command, _ = make_root().find(action.command.split())
        super().__init__(parent, command, action.line)
        # The action's values take the place of a parsed command line. An empty option counts as not given.
        self.args = list(action.operands)
        self.options = {
            name: list(value) if isinstance(value, tuple) else value for name, value in action.options.items() if value
        }
        # --yes confirms a loss of writes only if the operator has chosen the data to keep. --from is such a choice. So
        # is --gone, but only for a rebuild from the surviving members: not for a backup, and not for a salvage.
        is_from_survivors = isinstance(action, RecoverQuorum) and bool(action.gone)
        self._yes_accepts_loss = bool(parent.given("from") or (is_from_survivors and parent.given("gone")))

    def repeated(self, *arguments: str, without: str = "") -> NextCommand:
        """An action whose values no flags can express is repeated by its own line, and not by its subcommand."""
        has_subcommand = " ".join(self.line.words).startswith(self.name)
        return super().repeated(*arguments, without=without) if has_subcommand else self.line.with_arguments(*arguments)


class ChosenContext(_StepContext):
    """The context of a printed command that the operator has selected in a terminal, such as a merge."""

    def __init__(self, parent: Context, line: NextCommand) -> None:
        command, arguments = make_root().find(line.words)
        command.merged_flags.parse(arguments)
        super().__init__(parent, command, line)
        self.changes = line.changes
        """False if the command is known to change nothing, so that the question that offered it is still open."""
