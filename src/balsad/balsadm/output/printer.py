"""`Output`: what one command prints, as text or as a JSON object, and its exit code.

A report has these *parts*, which are printed in this order with a blank line between them: situation, plan, cost,
result, next (steps) and later (steps). A failure is a part of its own, on standard error. `show` takes whole parts,
while `say`, `line` and `note` print single messages at once. `Output` implements the `Reporter` of reporter.py.

A suggested command is *typed* once it has the flags that select this cluster, so that it can be pasted into a shell.
"""

from __future__ import annotations

import base64
import json
import os
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal, Protocol

from balsad.balsadm.base.change_tracking import has_changed
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import (
    Advice,
    Chain,
    HostChange,
    NextCommand,
    first_command,
    for_cluster,
)
from balsad.balsadm.base.problem import FAILED, USAGE, ConsentMissing, Problem
from balsad.balsadm.base.redaction import redact, redact_all, redact_passwords
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.output.columns import terminal_width
from balsad.balsadm.output.failure import alternatives, way_out
from balsad.balsadm.output.progress import ProgressMeter
from balsad.balsadm.output.render import Renderer
from balsad.balsadm.output.report import Brief, Detail, Indented, Item, NextStep, Report, Steps, Table
from balsad.balsadm.output.status_line import StatusLine
from balsad.balsadm.output.steps import StepProgress
from balsad.balsadm.output.terminal import Color, paint, printable, printable_json, wants_color
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.texts.commands import commands_by_field
from balsad.balsadm.texts.message import statement_of
from balsad.ctl.console import Console

FORMAT: Final = 1
"""The version of the JSON object. Fields are added, never renamed."""


class SelectedCluster(Protocol):
    """What the output needs to know about the cluster that a command works on."""

    cluster_name: str

    def for_this_cluster(self, command: str) -> str: ...


@dataclass(slots=True)
class _Page:
    """What a command has yet to print, and where it is. All repairs of one run share it."""

    status_line: StatusLine
    plan: list[Item] = field(default_factory=list)
    cost: list[Item] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)
    """Those of the plan. They follow its cost, on standard error."""
    next_steps: list[NextStep | Finding] = field(default_factory=list)
    later_steps: list[NextStep | Finding] = field(default_factory=list)
    """What a finished repair has left to do. It follows the way out of a fault that remains."""
    outline: object = None
    """What the latest plan does, apart from its member: see `outline_plan`."""
    repeats_steps: bool = False
    """Whether the plan before it had the same outline."""
    part: str = ""
    """The part of a report to which the last line belongs; empty before the first line."""
    printed: list[Item] = field(default_factory=list)
    """What is not to be repeated."""
    slow_status: threading.Timer | None = None
    """The timer that logs the latest status if no other output follows in time."""


class Output:
    """Messages, tables and findings of one command. With `-w json`, `finish` prints `result` and the findings."""

    def __init__(self, console: Console, texts: Texts, *, format: str, command: str, session: SelectedCluster) -> None:
        self.console = console
        self.text = texts
        self.format = format
        self.is_verbose = False
        self._page = _Page(StatusLine(console, texts))
        self.code = 0
        self.result: dict[str, object] = {}
        self.findings: list[dict[str, object]] = []
        self.has_risk = False
        self.retry_command: NextCommand | None = None
        """Set by operations, whose failures always name a next command: this one, if there is no other."""
        self._findings_go_to = ""
        """`cost` or `result` within `findings_as`; otherwise empty, and findings are printed at once."""
        self.backup_flags: Sequence[str] = ()
        """Those that were given to a command that reads backups. The next commands need them too."""
        self.next_commands: list[str] = []
        self._next_details: list[dict[str, object]] = []
        self._is_muted = False
        self._command = command
        self._session = session
        self._is_terminal = console.is_terminal
        self._has_color = wants_color(self._is_terminal, os.environ)
        self._meters: list[ProgressMeter] = []
        """Stages may overlap. Only the one that began last is drawn."""

    # ---- reports

    @property
    def renderer(self) -> Renderer:
        cells = terminal_width() if self._is_terminal else None
        return Renderer(self.text, self.is_verbose, cells, self._has_color, has_boxes=self.format == "table")

    @property
    def _error_renderer(self) -> Renderer:
        return Renderer(self.text, self.shows_details, terminal_width() if self.console.is_error_terminal else None)

    def show(self, report: Report) -> None:
        """Add to the command's report. The JSON object does not change.

        The situation and the result are printed now. The plan and its cost wait for `show_plan`, and the next steps
        for `finish`, so the order on the screen does not depend on the order of the calls.
        """
        if self.format == "json":
            return
        page = self._page
        self._print_part("situation", report.situation)
        page.plan += report.plan
        page.cost += [self.as_typed(item) if isinstance(item, NextStep | Finding) else item for item in report.cost]
        if report.result:
            self.show_plan(())
            self._print_part("result", report.result)
            self.console.flush()  # the operation may continue for minutes
        for step in (*report.next_steps, *report.later_steps):
            can_wait = step in report.later_steps or (isinstance(step, NextStep) and step.can_wait)
            if (typed := self.as_typed(step)) not in (*page.next_steps, *page.later_steps):
                _add_step(page.later_steps if can_wait else page.next_steps, typed)

    def add_situation(self, *items: Item) -> None:
        self.show(Report(situation=items))

    def add_plan(self, *items: Item) -> None:
        self.show(Report(plan=items))

    def add_cost(self, *items: Item) -> None:
        self.show(Report(cost=items))

    def add_result(self, *items: Item) -> None:
        self.show(Report(result=items))

    def add_note(self, text_id: str, /, **facts: object) -> None:
        """Add a message that the JSON object lacks. That of a plan waits for the cost, right above the question."""
        if self._findings_go_to != "cost" or self.format == "json":
            self.note(text_id, **facts)
        elif (note := Note(text_id, facts)) not in self._page.notes:
            self._page.notes.append(note)

    def show_plan(self, steps: Sequence[str]) -> None:
        """Print the plan with these steps, and then what it costs."""
        if self.format == "json":
            return
        page = self._page
        listed: list[Item] = [Steps(steps)]
        if steps and page.repeats_steps:
            listed, page.repeats_steps = [Brief(Indented(Note("plan.same-steps", {}))), Detail(Steps(steps))], False
        self._print_part("plan", [*page.plan, *listed])
        self._print_part("cost", page.cost)
        if page.notes:
            self._log_part("cost", page.notes)
        page.plan, page.cost, page.notes = [], [], []

    def step_progress(self, count: int) -> StepProgress:
        return StepProgress(self, count)

    @property
    def status_line(self) -> StatusLine:
        return self._page.status_line

    def outline_plan(self, outline: object) -> None:
        """Tell what the next plan does, apart from its member. Steps like the last plan's are not listed again."""
        self._page.repeats_steps, self._page.outline = outline == self._page.outline, outline

    def show_next_steps(self) -> None:
        """Print what is left to do. Only a command that does not end, or that asks about it, needs to call this."""
        self.show_plan(())
        page = self._page
        self._print_part("next", page.next_steps)
        has_step = any(not isinstance(step, NextStep) or step.command for step in page.later_steps)
        heading = [Note("next.later", {})] if has_step and page.part == "next" else []
        self._print_part("later", [*heading, *page.later_steps])
        page.next_steps, page.later_steps = [], []

    def show_choices(self, choices: Sequence[NextStep]) -> None:
        """Print the commands above a terminal's question. Without an answer, they are the first next steps."""
        self.show_plan(())
        self._print_part("next", map(self.as_typed, choices))

    def withdraw(self, command: Advice) -> None:
        """Drop the next steps with a command that this run now carries out itself."""
        steps, typed = self._page.later_steps, self.advice(command)
        steps[:] = [step for step in steps if (step.remedy if isinstance(step, Finding) else step.command) != typed]

    def show_failure(self, items: Iterable[Item]) -> None:
        """Print on standard error, in every format, why the command ends. A plan that it has not shown is void."""
        self._page.plan = []
        self.show_plan(())
        new = [item for item in items if item not in self._page.printed]  # members may fail for one reason
        self._page.printed += new
        self._log_part("failure", new)

    def _log_part(self, part: str, items: Iterable[Item]) -> None:
        """Print items on standard error. In an operation, a blank line separates them from another part."""
        if self.format != "json":
            if self._page.part not in ("", part) and self.retry_command:
                self.log("")
            self._page.part = part
        for item in items:
            if isinstance(item, Note):
                self.note(item.text_id, **item.facts)
                continue
            for line in self._error_renderer.lines([self.as_typed(item) if isinstance(item, NextStep) else item]):
                self.log(line)

    def continue_report(self, parent: Output) -> None:
        """Make this the output of a step of another command, which prints the next steps."""
        self._page = parent._page

    def as_typed(self, step: NextStep | Finding) -> NextStep | Finding:
        """Return it with its commands for the selected cluster."""
        if isinstance(step, Finding):
            return replace(step, remedy=self.advice(step.remedy), otherwise=self.advice(step.otherwise))
        return replace(step, command=self.advice(step.command))

    def _print_part(self, part: str, items: Iterable[Item]) -> None:
        """Print items on standard output, after a blank line if they begin another part."""
        if lines := self.renderer.lines(items):
            if self._page.part not in ("", part):
                self._print("")
            self._page.part = part
            for line in lines:
                self._print(line)

    # ---- single messages

    @property
    def shows_details(self) -> bool:
        return self.is_verbose or self.format == "json"

    def say_detail(self, text_id: str, /, **facts: object) -> None:
        """`say` for evidence, which the brief output leaves out."""
        if self.shows_details:
            self.say(text_id, **facts)

    def note_detail(self, text_id: str, /, **facts: object) -> None:
        """`add_note` for evidence, which the brief output leaves out."""
        if self.shows_details:
            self.add_note(text_id, **facts)

    def note_once(self, text_id: str, /, **facts: object) -> None:
        """`add_note`, unless this command has already said the same."""
        if not self._is_muted and (note := Note(text_id, facts)) not in self._page.printed:
            self._page.printed.append(note)
            self.add_note(text_id, **facts)

    def say(self, text_id: str, /, **facts: object) -> None:
        """Print a line of the result. With `-w json` nothing is printed, because `result` has the same content."""
        self.line("\n".join(self.renderer.prose(self.text(text_id, **facts))))

    def line(self, text: str = "", color: Color | None = None) -> None:
        """Print text that needs no translation, such as a value. It is escaped but not redacted."""
        if self.format != "json":
            self._print(self._paint(printable(text), color))

    def note(self, text_id: str, /, **facts: object) -> None:
        """Print a message on standard error, in every format."""
        renderer = self._error_renderer
        self.log("\n".join(renderer.prose(redact(renderer.laid_out(self.text(text_id, **facts))))))

    @property
    def is_live(self) -> bool:
        """Whether progress is updated in place."""
        return self.format != "json" and self.console.is_error_terminal and os.environ.get("TERM") != "dumb"

    def status(self, text_id: str, /, **facts: object) -> None:
        """`note` for what the command is doing now. On a terminal, the next output replaces it.

        A brief log gets it only if it lasts.
        """
        if not self.is_live and self.shows_details:
            self.note(text_id, **facts)
            return
        line = printable(redact(self.text(text_id, **facts)), keep="")
        self.end_progress()
        self.console.flush()
        if self.is_live:
            self.status_line.show(line)
            return
        timer = self._page.slow_status = threading.Timer(TIMING.log_quiet_s, self.console.error_from_thread, [line])
        timer.daemon = True
        timer.start()

    def log(self, text: str) -> None:
        """`note` for text that is already translated."""
        if not self._is_muted:
            self.end_progress()
            self.console.error(printable(redact(text)))

    def ask(self, text_id: str, /, **facts: object) -> None:
        """Print a question on standard error. The caller reads the answer."""
        self.clear_status_line()
        self.console.write_error("\n".join(self._error_renderer.prose(self.text(text_id, **facts))) + " ")

    @contextmanager
    def muted(self) -> Iterator[None]:
        """For work that is repeated: nothing is printed, and its findings are dropped unless it fails."""
        output_format, count = self.format, len(self.findings)
        self.status_line.resume()
        self.format, self._is_muted = "json", True
        try:
            yield
            del self.findings[count:]
        finally:
            self.format, self._is_muted = output_format, False

    def table(self, names: Sequence[str], rows: Sequence[Sequence[str]], *, header: bool = False) -> None:
        """Print rows in columns. `names` select the headers `column.NAME`. A cell may be `Colored`."""
        if self.format == "json" or not rows:
            return
        for line in self.renderer.table(Table(rows, names if header or self.format == "table" else ())):
            self._print(line)

    @contextmanager
    def progress(self, text_id: str, total_bytes: int = 0, /, **facts: object) -> Iterator[ProgressMeter]:
        """A progress line on standard error, if that is a terminal. Pass `meter.advance` to the code that transfers."""
        label = printable(redact(self.text(text_id, **facts)), keep="")

        def draw(line: str) -> None:
            if meter in self._meters[-1:]:
                self.status_line.draw_meter(line)

        meter = ProgressMeter(label, total_bytes, self.text, draw if self.is_live else None)
        self.end_progress()
        self._meters.append(meter)
        try:
            yield meter
        finally:
            meter.clear()
            self._meters.remove(meter)

    def clear_status_line(self) -> None:
        """Call it before anything else writes to the terminal. The line stays empty until the next output."""
        self.end_progress()
        self.status_line.pause()
        self.console.flush()

    def _paint(self, text: str, color: Color | None) -> str:
        return paint(text, color) if self._has_color else text

    def _print(self, line: str) -> None:
        self.end_progress()
        self._page.part = self._page.part or "situation"
        self.console.print(line)
        if self._is_terminal:
            self.console.flush()

    def end_progress(self) -> None:
        """Erase the status line and the progress meter, and cancel a status that has not been logged yet."""
        if (timer := self._page.slow_status) is not None:
            timer.cancel()
        self.status_line.erase()
        for meter in self._meters[-1:]:
            meter.clear()

    def find(
        self, finding: str, /, *, severity: str = "warning", about: str = "", remedy: Advice = "", **facts: object
    ) -> None:
        """Something is wrong or soon will be; `remedy` is the command that fixes it."""
        self.report(Finding(id=finding, severity=severity, about=about, remedy=remedy, facts=facts))

    def find_errors(self, failures: Iterable[tuple[str, Mapping[str, Any]]], about: str = "") -> None:
        """Report findings for which the command fails, each with its facts."""
        for finding, facts in failures:
            self.find(finding, severity="error", about=about, **facts)

    def report(self, *findings: Finding) -> None:
        """Print findings and add them to the JSON object. A finding of severity `error` makes the command fail."""
        self.record(*findings)
        if self.format == "json":
            return
        for finding in findings:
            if self._findings_go_to == "cost":
                self.show(Report(cost=[finding]))
            elif self._findings_go_to == "result":
                self.show(Report(later_steps=[finding]) if finding.remedy else Report(result=[finding]))
            else:
                for line in self.renderer.lines([self.as_typed(finding)]):
                    self._print(line)

    @contextmanager
    def findings_as(self, part: Literal["cost", "result"]) -> Iterator[None]:
        """The findings of the block belong to this part of the report. The remedies of a result are next steps."""
        outer, self._findings_go_to = self._findings_go_to, part
        try:
            yield
        finally:
            self._findings_go_to = outer

    def record(self, *findings: Finding) -> None:
        """`report` without printing, for findings that a `Report` describes."""
        for finding in findings:
            self._record(finding)
            for symptom in finding.symptoms:
                self._record(symptom, cause={"id": finding.id, "about": finding.about})

    def _record(self, finding: Finding, **more: object) -> None:
        if finding.severity == "error":
            self.code = self.code or FAILED
        self.has_risk |= finding.is_risk
        remedy = self.advice(finding.remedy)
        otherwise = self.advice(finding.otherwise)
        fields = {"id": finding.id, "severity": finding.severity, "about": finding.about, "facts": finding.facts}
        self.findings.append({**fields, "remedy": remedy, **({"otherwise": otherwise} if otherwise else {}), **more})

    def advice(self, command: Advice) -> str:
        """Write a suggested command as it must be typed for the selected cluster."""
        if change := self._refused_by_pods(command):
            return self.text(change.pods_text_id, flags=change.etcd_flags)
        return str(self._typed(command))

    def _refused_by_pods(self, command: Advice) -> HostChange | None:
        """Return the advice's first command if it is one that cannot be used because the members run in pods."""
        runs_in_pods = getattr(self._session, "runs_in_pods", False)  # not in the released `SelectedCluster`
        first = first_command(command)
        return first if runs_in_pods and isinstance(first, HostChange) else None

    def _typed(self, command: Advice) -> Advice:
        """Add the backup flags, sudo and the selection of the cluster to a command, or to each one of a chain."""
        if isinstance(command, Chain):
            return command.map(self._typed)
        if isinstance(command, NextCommand):
            command = command.with_backup_flags(self.backup_flags)
            if "SUDO_COMMAND" in os.environ and self.format != "json":
                from balsad.balsadm.base.sudo import typed_sudo

                command = replace(command, sudo=command.sudo or typed_sudo())
        if select := getattr(self._session, "selection", None):  # the released `SelectedCluster` works on lines
            return for_cluster(command, select())
        return self._session.for_this_cluster(str(command))

    def retry_with(self, *arguments: str) -> NextCommand:
        """The running operation's command, with more arguments."""
        assert self.retry_command is not None, "only an operation suggests its own repetition"
        return self.retry_command.with_arguments(*arguments)

    def record_failure(self, problem: Problem) -> None:
        """Set the exit code and add the problem to the JSON object, without printing it."""
        self.code = problem.code
        self.findings.append(
            {"id": problem.id, "severity": "error", "about": "", "facts": problem.facts, "remedy": ""},
        )

    def adopt(self, step: Output) -> None:
        """Take over the findings, the next commands and the exit code of a command that ran as a step of this one."""
        step.end_progress()
        self.findings += step.findings
        self.code, self.next_commands, self._next_details = step.code, step.next_commands, step._next_details

    def fail(self, problem: Problem) -> None:
        """Record and print the problem that ends the command. An operation also prints its next steps."""
        self.show_failure(())
        self.record_failure(problem)
        # `declared` has the commands that the message itself names, by the field of its text.
        declared = commands_by_field(problem.id, problem.facts | problem.commands)
        commands = problem.next_commands or list(declared.values())
        if not self.retry_command:  # only an operation lists its next commands below the message
            self.record_next(commands)
            typed = {field: self.advice(command) for field, command in (problem.commands | declared).items()}
            self.note(f"problem.{problem.id}", **problem.facts | typed)
            if steps := _agreeing(problem, commands):
                self._log_part("next", steps)
            return
        command_in_message = self._show_cause(problem, declared)
        if problem.way_out:
            # The commands come from the situation that a survey has diagnosed after the failure.
            steps = way_out(self.text, problem.way_out, *commands)
        elif commands:
            steps = [step for step in alternatives(self.text, commands) if step.command != command_in_message]
        elif problem.code != USAGE:
            commands, steps = [self.retry_command], [NextStep.of("next.retry", self.retry_command)]
        else:
            return
        self.record_next(commands)
        if steps := _agreeing(problem, commands) or steps:
            self._log_part("next", steps)

    def _show_cause(self, problem: Problem, declared: Mapping[str, Advice]) -> Advice:
        """Print the message of an operation's problem. Returns the command with which it ends, if any."""
        without_next = f"stopped-by.{problem.id}"  # for a message whose advice would compete with the next steps
        text_id = without_next if without_next in self.text else f"problem.{problem.id}"
        final = next((field for field in declared if self.text.ends_with(text_id, field)), None)
        if final is None:
            self.note(text_id, **problem.facts)
            return ""
        condition = self.text(text_id, **problem.facts | {final: ""})
        # The survey has found a better command, so the message is printed without its own.
        if problem.way_out:
            self.note("problem.tool", text=statement_of(condition))
        else:
            self._log_part("failure", [NextStep.of("problem.tool", declared[final], text=condition)])
        return declared[final]

    def suggest(self, commands: Sequence[Advice], text_id: str = "next.first") -> None:
        """Print the commands to run next, with their descriptions. They are alternatives, best first."""
        self.record_next(commands)
        steps = alternatives(self.text, commands)
        if steps and text_id != "next.first":
            steps[0] = NextStep.of(text_id, commands[0])
        self._log_part("next", steps)

    def record_next(self, commands: Sequence[Advice]) -> list[str]:
        """Add commands to the JSON object. Returns them for the selected cluster."""
        self.next_commands = [redact_passwords(self.advice(command)) for command in commands]
        self._next_details = []
        for command, line in zip(commands, self.next_commands, strict=True):
            description, changes = "", True
            if isinstance(command, NextCommand) and command.subcommand and not self._refused_by_pods(command):
                description, changes = Texts("en").first(f"help.{command.subcommand}"), command.changes
            self._next_details.append({"command": line, "description": description, "changes": changes})
        return self.next_commands

    def finish(self) -> None:
        """Print the remaining parts of the report or, with `-w json`, the JSON object."""
        self.show_next_steps()
        self.end_progress()
        if self.format == "json":
            whole = {
                "format": FORMAT,
                "command": self._command,
                "cluster": self._session.cluster_name,
                "code": self.code,
                "changed": has_changed(self.code),
                "result": self.result,
                "findings": redact_all(self.findings),
            }
            if self.next_commands:
                whole["next"] = self.next_commands
                whole["next_details"] = self._next_details
            self.console.print(printable_json(json.dumps(whole, default=_plain, ensure_ascii=False)))


class RecordingOutput(Output):
    """Prints nothing. The caller reads `messages`, `notes`, `result` and `findings`."""

    def __init__(self, console: Console, texts: Texts, *, command: str, session: SelectedCluster) -> None:
        super().__init__(console, texts, format="json", command=command, session=session)
        self.notes: list[Note] = []
        self.messages: list[Note] = []

    def say(self, text_id: str, /, **facts: object) -> None:
        self.messages.append(Note(text_id, facts))

    def note(self, text_id: str, /, **facts: object) -> None:
        self.notes.append(Note(text_id, facts))


def _add_step(steps: list[NextStep | Finding], new: NextStep | Finding) -> None:
    """Append a next step, or merge it with an earlier one for a member that has identical data."""
    for position, step in enumerate(steps):
        if isinstance(step, NextStep) and (common := step.covering(new)):
            steps[position] = common
            return
    steps.append(new)


def _plain(value: object) -> object:
    """A value that JSON does not have: bytes that are not UTF-8 as {"base64": ...}, sets as lists."""
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            return {"base64": base64.b64encode(value).decode()}
    if isinstance(value, set | frozenset):
        return sorted(value)
    assert isinstance(value, Mapping), value
    return dict(value)


def _agreeing(problem: Problem, commands: Sequence[Advice]) -> list[NextStep]:
    """The command that confirms a plan, if only the operator's consent is missing."""
    if isinstance(problem, ConsentMissing) and len(commands) == 1 and isinstance(commands[0], NextCommand):
        return [NextStep.of("next.agree", commands[0].with_arguments("--yes"))]
    return []
