"""What code below `invocation` may do with a command's output: add values to its report, and report progress.

It cannot print a line, ask a question or set the exit code. `Output` implements these protocols, and decides when and
where each value appears. An import contract keeps `Output` and the renderer away from that code.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from typing import Literal, Protocol

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import Advice, NextCommand
from balsad.balsadm.output.progress import ProgressMeter
from balsad.balsadm.output.report import Item, Report
from balsad.balsadm.texts import Texts


class Reporter(Protocol):
    """For surveys, checks, readers of old keys, planners and steps."""

    text: Texts
    result: dict[str, object]
    """The `result` of the JSON output."""
    retry_command: NextCommand | None
    """The command that repeats the running operation; None outside of operations."""

    @property
    def shows_details(self) -> bool: ...

    def advice(self, command: Advice) -> str:
        """A suggested command as it must be typed for the selected cluster."""

    def retry_with(self, *arguments: str) -> NextCommand:
        """`retry_command` with more arguments."""

    # ---- the report: its parts are printed in this order

    def add_situation(self, *items: Item) -> None: ...

    def add_plan(self, *items: Item) -> None: ...

    def add_cost(self, *items: Item) -> None: ...

    def add_result(self, *items: Item) -> None: ...

    # ---- notes and findings

    def add_note(self, text_id: str, /, **facts: object) -> None:
        """A message for standard error, which the JSON object lacks."""

    def note_once(self, text_id: str, /, **facts: object) -> None:
        """`add_note`, unless this command has already said the same."""

    def note_detail(self, text_id: str, /, **facts: object) -> None:
        """`add_note`, only with --verbose or `-w json`."""

    def find(
        self, finding: str, /, *, severity: str = ..., about: str = ..., remedy: Advice = ..., **facts: object
    ) -> None:
        """`report` a new finding with this ID."""

    def report(self, *findings: Finding) -> None:
        """Show findings and add them to the JSON object. One of severity `error` makes the command fail."""

    def record(self, *findings: Finding) -> None:
        """`report` without showing them."""

    def muted(self) -> AbstractContextManager[None]:
        """The block prints nothing, and its findings are dropped unless it fails."""

    # ---- progress

    def status(self, text_id: str, /, **facts: object) -> None:
        """Say what the command is doing now. On a terminal, the next output replaces it."""

    def progress(
        self, text_id: str, total_bytes: int = 0, /, **facts: object
    ) -> AbstractContextManager[ProgressMeter]: ...

    def end_progress(self) -> None: ...


class StepReporter(Protocol):
    """The progress of an operation's steps. `StepProgress` in steps.py implements and describes it."""

    def begin(self, number: int, step: str) -> None: ...

    def end(self, *, is_listed: bool = True) -> None: ...

    def naming_failure(self) -> AbstractContextManager[None]: ...


class OperationReporter(Reporter, Protocol):
    """For the engine's runner, which alone knows when a plan or a result is complete."""

    has_risk: bool

    def findings_as(self, part: Literal["cost", "result"]) -> AbstractContextManager[None]: ...

    def outline_plan(self, outline: object) -> None: ...

    def show_plan(self, steps: Sequence[str]) -> None: ...

    def show(self, report: Report) -> None: ...

    def show_failure(self, items: Iterable[Item]) -> None: ...

    def suggest(self, commands: Sequence[Advice]) -> None: ...

    def step_progress(self, count: int) -> StepReporter: ...
