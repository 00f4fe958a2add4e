"""`Output`: what one command prints, as text or as a JSON object, and its exit code."""

from __future__ import annotations

import base64
import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final, Protocol

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.base.problem import FAILED, USAGE, Problem
from balsad.balsadm.base.redaction import redact, redact_all, redact_passwords
from balsad.balsadm.output.columns import boxed, column_lines, terminal_width, width
from balsad.balsadm.output.pod_advice import advice_for_pods
from balsad.balsadm.output.progress import CLEAR_LINE, ProgressMeter
from balsad.balsadm.output.terminal import Color, Colored, paint, printable, printable_json, wants_color
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.texts.commands import commands_in
from balsad.ctl.console import Console

_SEVERITY_COLORS: Final = {"error": Color.ERROR, "warning": Color.WARNING}
FORMAT: Final = 1
"""The version of the JSON object. Fields are added, never renamed."""


class SelectedCluster(Protocol):
    """What the output needs to know about the cluster that a command works on."""

    cluster_name: str

    def for_this_cluster(self, command: str) -> str: ...


class Output:
    """Messages, tables and findings of one command. With `-w json`, `finish` prints `result` and the findings."""

    def __init__(self, console: Console, texts: Texts, *, format: str, command: str, session: SelectedCluster) -> None:
        self.console = console
        self.text = texts
        self.format = format
        self.code = 0
        self.result: dict[str, object] = {}
        self.findings: list[dict[str, object]] = []
        self.retry_command = ""
        """Set by operations, whose failures always name a next command: this one, if there is no other."""
        self.omitted: frozenset[str] = frozenset()
        """The IDs of messages that `say` leaves out."""
        self._has_status = False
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

    def say(self, text_id: str, /, **facts: object) -> None:
        """Print a line of the result. With `-w json` nothing is printed, because `result` has the same content."""
        if text_id not in self.omitted:
            self.line(redact_passwords(self.text(text_id, **facts)))

    def say_in(self, color: Color, text_id: str, /, **facts: object) -> None:
        """`say`, in colour on a terminal."""
        self.line(redact_passwords(self.text(text_id, **facts)), color)

    def line(self, text: str = "", color: Color | None = None) -> None:
        """Print text that needs no translation, such as a value. It is escaped but not redacted."""
        if self.format != "json":
            self._print(self._paint(printable(text), color))

    def note(self, text_id: str, /, **facts: object) -> None:
        """Print a message on standard error, in every format."""
        self.log(self.text(text_id, **facts))

    @property
    def is_live(self) -> bool:
        """Whether progress is updated in place."""
        return self.format != "json" and self.console.is_error_terminal and os.environ.get("TERM") != "dumb"

    def status(self, text_id: str, /, **facts: object) -> None:
        """`note` for what the command is doing now. On a terminal, the next output replaces it."""
        if not self.is_live:
            self.note(text_id, **facts)
            return
        line, cells = printable(redact(self.text(text_id, **facts)), keep=""), terminal_width()
        while width(line) >= cells:  # a line that has wrapped could not be erased
            line = line[: min(len(line), cells) - 1]
        self.make_room()
        self.console.write_error(CLEAR_LINE + line)
        self._has_status = True

    def log(self, text: str) -> None:
        """`note` for text that is already translated."""
        if not self._is_muted:
            self._clear_progress()
            self.console.error(printable(redact(text)))

    def ask(self, text_id: str, /, **facts: object) -> None:
        """Print a question on standard error. The caller reads the answer."""
        self.make_room()
        self.console.write_error(f"{printable(self.text(text_id, **facts))} ")

    @contextmanager
    def muted_text(self) -> Iterator[None]:
        """For findings that were already described: they are only added to the JSON object."""
        output_format, self.format = self.format, "json"
        try:
            yield
        finally:
            self.format = output_format

    @contextmanager
    def muted(self) -> Iterator[None]:
        """For work that is repeated: nothing is printed, and its findings are dropped unless it fails."""
        output_format, count = self.format, len(self.findings)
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
        titles = [self.text(f"column.{name}") for name in names]
        cells = [tuple(map(self._cell, row)) for row in rows]
        lines: Iterable[str]
        if self.format == "table":
            lines = boxed(titles, cells)
        else:
            headers = [[self._paint(title, Color.HEADING) for title in titles]] if header else []
            lines = ("  " + line for line in column_lines([*headers, *cells]))
        for line in lines:
            self._print(line)

    @contextmanager
    def progress(self, text_id: str, total_bytes: int = 0, /, **facts: object) -> Iterator[ProgressMeter]:
        """A progress line on standard error, if that is a terminal. Pass `meter.advance` to the code that transfers."""
        label = printable(redact(self.text(text_id, **facts)), keep="")

        def draw(line: str) -> None:
            if meter in self._meters[-1:]:
                self.console.write_error(line)

        meter = ProgressMeter(label, total_bytes, self.text, draw if self.is_live else None)
        self._clear_progress()
        self._meters.append(meter)
        try:
            yield meter
        finally:
            meter.clear()
            self._meters.remove(meter)

    def make_room(self) -> None:
        """Call it before anything else writes to the terminal."""
        self._clear_progress()
        self.console.flush()

    def _cell(self, cell: str) -> str:
        return self._paint(printable(cell, keep=""), cell.color if isinstance(cell, Colored) else None)

    def _paint(self, text: str, color: Color | None) -> str:
        return paint(text, color) if self._has_color else text

    def _print(self, line: str) -> None:
        self._clear_progress()
        self.console.print(line)
        if self._is_terminal:
            self.console.flush()

    def _clear_progress(self) -> None:
        if self._has_status:
            self._has_status = False
            self.console.write_error(CLEAR_LINE)
        for meter in self._meters[-1:]:
            meter.clear()

    def find(
        self, finding: str, /, *, severity: str = "warning", about: str = "", remedy: str = "", **facts: object
    ) -> None:
        """Something is wrong or soon will be; `remedy` is the command that fixes it."""
        self.report(Finding(id=finding, severity=severity, about=about, remedy=remedy, facts=facts))

    def find_errors(self, failures: Iterable[tuple[str, Mapping[str, Any]]], about: str = "") -> None:
        """Report findings for which the command fails, each with its facts."""
        for finding, facts in failures:
            self.find(finding, severity="error", about=about, **facts)

    def report(self, *findings: Finding) -> None:
        """Print findings and add them to the JSON object. A finding of severity `error` makes the command fail."""
        for finding in findings:
            remedy, otherwise = self._record(finding)
            text = self.text.finding(finding.id, printable(finding.about, keep=""), finding.facts)
            self.line(f"! {redact(text)}", _SEVERITY_COLORS.get(finding.severity))
            if remedy:
                self.line(f"    {redact_passwords(remedy)}")
            if otherwise:
                self.line("    " + redact(self.text.otherwise(finding.facts, otherwise)))
            for symptom in finding.symptoms:
                self._record(symptom, cause={"id": finding.id, "about": finding.about})
                text = self.text.symptom(symptom.id, printable(symptom.about, keep=""), symptom.facts)
                self.line(f"    - {redact(text)}")

    def _record(self, finding: Finding, **more: object) -> tuple[str, str]:
        """Add a finding to the JSON object. Returns its remedy and its fallback, for the selected cluster."""
        if finding.severity == "error":
            self.code = self.code or FAILED
        remedy = self.advice(finding.remedy)
        otherwise = self.advice(finding.otherwise)
        fields = {"id": finding.id, "severity": finding.severity, "about": finding.about, "facts": finding.facts}
        self.findings.append({**fields, "remedy": remedy, **({"otherwise": otherwise} if otherwise else {}), **more})
        return remedy, otherwise

    def advice(self, command: str) -> str:
        """A suggested command as it applies to the selected cluster."""
        runs_in_pods = getattr(self._session, "runs_in_pods", False)  # not in the released `SelectedCluster`
        if runs_in_pods and (comment := advice_for_pods(command, self.text)):
            return comment
        rendered = NextCommand(command).with_flags(self.backup_flags).render(self._session.for_this_cluster)
        if "SUDO_COMMAND" in os.environ and self.format != "json":
            from balsad.balsadm.base.sudo import typed_sudo

            return re.sub(r"(?:^|(?<=&& ))balsadm(?= )", lambda _: typed_sudo() or "balsadm", rendered)
        return rendered

    def record_failure(self, problem: Problem) -> None:
        """Set the exit code and add the problem to the JSON object, without printing it."""
        self.code = problem.code
        self.findings.append(
            {"id": problem.id, "severity": "error", "about": "", "facts": problem.facts, "remedy": ""},
        )

    def adopt(self, step: Output) -> None:
        """Take over the findings, the next commands and the exit code of a command that ran as a step of this one."""
        step._clear_progress()
        self.findings += step.findings
        self.code, self.next_commands, self._next_details = step.code, step.next_commands, step._next_details

    def fail(self, problem: Problem) -> None:
        self.record_failure(problem)
        commands = problem.next_commands or commands_in(f"problem.{problem.id}", problem.facts)
        if not self.retry_command:  # only an operation lists its next commands below the message
            self._fail_inline(problem, commands)
            return
        self.note(f"problem.{problem.id}", **problem.facts)
        if problem.way_out:
            self.note(self.text.variant("situation", problem.way_out), **problem.way_out)
            self.log(f"    {self.record_next(commands)[0]}")
            for command in self.next_commands[1:]:
                self.log("    " + self.text.otherwise({"situation": problem.way_out}, command))
        elif commands:
            self.suggest(commands)
        elif problem.code != USAGE:
            self.suggest([self.retry_command], "next.retry")

    def _fail_inline(self, problem: Problem, commands: Sequence[str]) -> None:
        """Print the message of a problem, with each next command that it names as it must be typed."""
        text = self.text(f"problem.{problem.id}", **problem.facts)
        rendered = dict(zip(commands, self.record_next(commands), strict=True))
        if any(command != typed for command, typed in rendered.items()):
            pattern = "|".join(map(re.escape, sorted(rendered, key=len, reverse=True)))
            self.note("problem.tool", text=re.sub(pattern, lambda match: rendered[match[0]], text))
        else:
            self.note(f"problem.{problem.id}", **problem.facts)

    def suggest(self, commands: Sequence[str], text_id: str = "next.first") -> None:
        """Print the commands to run next, with their descriptions. They are alternatives, best first."""
        for number, command in enumerate(map(NextCommand, self.record_next(commands))):
            self.note("next.other" if number else text_id, command=command)
            if command.description_id:
                effect = "next.changes" if command.changes else "next.reads"
                self.note(effect, description=self.text(command.description_id))

    def record_next(self, commands: Sequence[str]) -> list[str]:
        """Add commands to the JSON object. Returns them for the selected cluster."""
        self.next_commands = [redact_passwords(self.advice(command)) for command in commands]
        self._next_details = [
            {"command": command, "description": Texts("en").first(command.description_id), "changes": command.changes}
            for command in map(NextCommand, self.next_commands)
        ]
        return self.next_commands

    def finish(self) -> None:
        self._clear_progress()
        if self.format == "json":
            whole = {
                "format": FORMAT,
                "command": self._command,
                "cluster": self._session.cluster_name,
                "code": self.code,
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

    def say_in(self, color: Color, text_id: str, /, **facts: object) -> None:
        self.say(text_id, **facts)

    def note(self, text_id: str, /, **facts: object) -> None:
        self.notes.append(Note(text_id, facts))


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
