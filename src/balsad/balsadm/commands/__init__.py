"""The declaration of every command: its flags, its JSON result, and whether it changes anything.

Each module here is one group of the help, and `cli` has a directory of the same name with the functions that run.
Texts are found by name: `help.COMMAND`, `example.COMMAND`, and `flag.COMMAND.NAME` or `flag.NAME`.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Final

from balsad.balsadm.commands import backup, diagnosis, keys, kubernetes, maintenance, monitoring, repair, setup
from balsad.balsadm.commands.declaration import Subcommand, name_of, subcommands_in
from balsad.balsadm.commands.flags import common_flags, switch

GROUPS: Final = {
    "diagnosis": diagnosis.commands,
    "backup": backup.commands,
    "repair": repair.commands,
    "maintenance": maintenance.commands,
    "keys": keys.commands,
    "kubernetes": kubernetes.commands,
    "monitoring": monitoring.commands,
    "setup": setup.commands,
}
"""The title of each is the text `group.NAME`."""
FIRST: Final = ("doctor", "recover", "protect", "restore")
"""The commands that the short help describes."""


def make_root() -> Subcommand:
    """Build the command tree. Each run needs a new one, because flags hold their values."""
    return Subcommand(
        "balsadm",
        "diagnosis.status:front",
        switch("all"),
        changes=False,
        result={},
        persistent_flags=common_flags(),
        commands=[command for group in GROUPS.values() for command in group()],
    )


@cache
def declared() -> Mapping[str, Subcommand]:
    """Every command that runs, by its name: "backup run". Do not parse a command line with them."""
    commands = {name_of(command): command for command in subcommands_in(make_root())}
    resume = commands["recover resume"]
    for command in commands.values():
        if command.operations:
            resume.result = command.result | resume.result
    return commands


def operation_kinds() -> dict[str, str]:
    """The class that resumes a journal, as "module:Class", by `Operation.KIND`."""
    return {
        kind: f"balsad.balsadm.operations.{name}"
        for command in declared().values()
        for kind, name in command.operations.items()
    }
