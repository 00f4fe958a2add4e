"""`Problem`: why a command cannot continue, as an ID and fields. The message comes from `texts`."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import Any, Final, Self

from balsad.balsadm.base.next_command import Advice, Chain, NextCommand
from balsad.base.go.errors import reason as reason

FAILED: Final = 1
USAGE: Final = 2
REFUSED: Final = 3
PARTLY: Final = 4
EXIT_CODES: Final = {
    0: "Success. There may be warnings, except from `doctor`.",
    FAILED: "The command failed, or it found a problem of severity `error`. For `doctor`, a warning counts too.",
    USAGE: "The command line, the cluster file or a credential is missing or wrong.",
    REFUSED: "Refused because it is unsafe, would lose data or was not confirmed. Nothing was changed.",
    PARTLY: "Interrupted or only partly done. The output says what is left to do, such as `balsadm recover resume`.",
}


class Problem(Exception):
    """`id` names the text `problem.ID` in `balsad/balsadm/texts`; `facts` fill its placeholders."""

    def __init__(self, id: str, *, code: int = FAILED, **facts: object) -> None:
        super().__init__(f"{id}: " + ", ".join(f"{name}={value}" for name, value in facts.items()))
        self.id = id
        self.code = code
        self.commands = {name: value for name, value in facts.items() if isinstance(value, NextCommand | Chain)}
        """The facts that are commands. `facts` has them as lines, because it is stored as JSON."""
        self.facts = facts | {name: str(command) for name, command in self.commands.items()}
        self.next_commands: tuple[Advice, ...] = ()
        self.way_out: Mapping[str, object] = {}
        """The fields of the situation from which the next commands come; empty if they are the problem's own."""
        self.knows_cause = False
        """Whether its next commands rest on more than a survey sees, so that no situation replaces them."""

    def suggest(self, *commands: Advice) -> Self:
        """Name the commands to run next, best first, in place of those in `texts/commands.py`."""
        self.next_commands = commands
        return self


class ConsentMissing(Problem):
    """The plan was shown, and only the operator's consent is missing."""


class PlanChanged(Problem):
    def __init__(self) -> None:
        super().__init__("plan-changed", code=REFUSED)


class UserWanted(Problem):
    def __init__(self, reason: object) -> None:
        super().__init__("user-wanted", code=USAGE, reason=reason)


def unknown(id: str, name: str, known: Collection[str], **facts: object) -> Problem:
    """The problem for an unknown name: `ID-near` with the closest valid name, or `ID` with all of them."""
    import difflib

    if near := difflib.get_close_matches(name, known, 1):
        return Problem(f"{id}-near", code=USAGE, name=name, near=near[0], **facts)
    return Problem(id, code=USAGE, name=name, known=", ".join(known), **facts)


def extra_package(package: str, extra: str, purpose: str) -> Any:
    """Import an optional dependency. Raises Problem if it is not installed."""
    try:
        return import_module(package)
    except ImportError as error:
        raise Problem("missing-package", code=USAGE, package=package, extra=extra, purpose=purpose) from error


@contextmanager
def os_errors_as(id: str, *, code: int = FAILED, **facts: object) -> Iterator[None]:
    """Raise an OSError of the block as this Problem, with its `reason`."""
    try:
        yield
    except OSError as error:
        raise Problem(id, code=code, **facts, reason=reason(error)) from error


@contextmanager
def ignored(*ids: str) -> Iterator[None]:
    """Suppress the problems with these IDs."""
    try:
        yield
    except Problem as problem:
        if problem.id not in ids:
            raise
