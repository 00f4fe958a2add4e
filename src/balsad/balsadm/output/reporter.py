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
    retry_command: NextCommand | None

    @property
    def shows_details(self) -> bool: ...

    def advice(self, command: Advice) -> str: ...

    def retry_with(self, *arguments: str) -> NextCommand: ...

    # ---- the report

    def add_situation(self, *items: Item) -> None: ...

    def add_plan(self, *items: Item) -> None: ...

    def add_cost(self, *items: Item) -> None: ...

    def add_result(self, *items: Item) -> None: ...

    def add_note(self, text_id: str, /, **facts: object) -> None: ...

    def note_once(self, text_id: str, /, **facts: object) -> None: ...

    def note_detail(self, text_id: str, /, **facts: object) -> None: ...

    def find(
        self, finding: str, /, *, severity: str = ..., about: str = ..., remedy: Advice = ..., **facts: object
    ) -> None: ...

    def report(self, *findings: Finding) -> None: ...

    def record(self, *findings: Finding) -> None: ...

    def muted(self) -> AbstractContextManager[None]: ...

    # ---- progress

    def status(self, text_id: str, /, **facts: object) -> None: ...

    def progress(
        self, text_id: str, total_bytes: int = 0, /, **facts: object
    ) -> AbstractContextManager[ProgressMeter]: ...

    def end_progress(self) -> None: ...


class StepReporter(Protocol):
    def begin(self, number: int, step: str) -> None: ...

    def end(self, *, is_listed: bool = True) -> None: ...

    def naming_failure(self) -> AbstractContextManager[None]: ...


class OperationReporter(Reporter, Protocol):
    """For the engine's runner, which alone knows when a plan or a result is complete."""

    def findings_as(self, part: Literal["cost", "result"]) -> AbstractContextManager[None]: ...

    def outline_plan(self, outline: object) -> None: ...

    def show_plan(self, steps: Sequence[str]) -> None: ...

    def show(self, report: Report) -> None: ...

    def show_failure(self, items: Iterable[Item]) -> None: ...

    def suggest(self, commands: Sequence[Advice]) -> None: ...

    def step_progress(self, count: int) -> StepReporter: ...
