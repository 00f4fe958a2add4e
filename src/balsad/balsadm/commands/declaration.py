"""`Subcommand`: everything that balsadm knows about one of its commands, apart from its texts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from balsad.balsadm.commands.shapes import Shape
from balsad.ctl.command import Command
from balsad.ctl.flags import Flag


class Subcommand(Command):
    """A command that runs. One that only has commands below it is a plain `Command`."""

    def __init__(
        self,
        use: str,
        run: str,
        *flags: Flag,
        changes: bool,
        result: Shape,
        part_of: str = "",
        operations: Mapping[str, str] | None = None,
        commands: Sequence[Command] = (),
        persistent_flags: Sequence[Flag] = (),
    ) -> None:
        """
        use       its name and its arguments: "member NAME"
        run       "module:function" below `cli`, which is imported only when the command runs
        changes   whether it may change a cluster, its hosts, its backups, the cluster file or certificates
        result    the fields of `result` in its JSON output; one that ended early may lack any of them
        part_of   the command that the manual teaches for the same job; its help names that one
        operations  by `Operation.KIND`, the "module:Class" below `operations` with which `recover resume` finishes
                  its journal; its result fields are added to that command's. A shared kind is declared once.
        """
        run = f"balsad.balsadm.cli.{run}"
        super().__init__(use, run=run, flags=flags, commands=commands, persistent_flags=persistent_flags)
        self.changes = changes
        self.result = result
        self.part_of = part_of
        self.operations = operations or {}


def subcommands_in(command: Command) -> Iterator[Subcommand]:
    """This command and all below it, as far as they run."""
    if isinstance(command, Subcommand):
        yield command
    for below in command.commands:
        yield from subcommands_in(below)


def name_of(command: Command) -> str:
    """The command as its JSON output and its texts name it: "backup run"."""
    return command.path.partition(" ")[2] or command.path
