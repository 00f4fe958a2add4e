"""Why a member does not come back: the state of its supervisor, and the line of its log that names the cause."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact_log
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.survey.logs.log_ranking import LoggedError, find_last_error, find_repeated_stop
from balsad.balsadm.texts import Note, Texts

if TYPE_CHECKING:
    from balsad.balsadm.hosts.supervisors.interface import MemberState

_LOG_LINES: Final = 300
"""The stack traces of a Go panic follow its message."""
_SHOWN_CHARACTERS_MAX: Final = 500
_REPAIR: Final = re.compile(r"balsadm (recover|restore|member)\b")
_COLOR: Final = re.compile(r"\x1b\[[0-9;]*m")


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberDiagnosis:
    """All of it is safe to print."""

    member: str
    host: str
    state: str = ""
    """In the supervisor's words; empty if it could not be asked."""
    running: bool = False
    log_line: str = ""
    message_id: str = ""
    """Selects the explanation of `log_line`; empty for an unknown message."""
    is_fatal: bool = False
    log_command: str = ""
    error: str = ""
    """Why the state or the log could not be read."""

    def notes(self, texts: Texts) -> list[Note]:
        notes = []
        if self.state:
            notes.append(Note("diagnosis.state", {"member": self.member, "host": self.host, "state": self.state}))
        if self.error:
            notes.append(Note("diagnosis.unread", {"member": self.member, "reason": self.error}))
        if self.log_line:
            notes.append(Note("diagnosis.line", {"line": self.log_line}))
        if self.message_id:
            notes.append(Note("explain.means", {"text": texts(f"means.{self.message_id}")}))
            notes.append(Note("explain.do", {"text": texts(f"do.{self.message_id}")}))
        if self.log_command:
            notes.append(Note("diagnosis.log", {"command": self.log_command}))
        return notes

    def say(self, output: Output) -> None:
        for note in self.notes(output.text):
            output.say(note.text_id, **note.facts)


def say_diagnoses(output: Output, diagnoses: Sequence[MemberDiagnosis], *, has_way_out: bool) -> None:
    """Members with one cause share its explanation. Beside a situation's command, no other repair is advised."""
    ordered = sorted(diagnoses, key=lambda diagnosis: diagnosis.message_id)
    last = {diagnosis.message_id: diagnosis for diagnosis in ordered}
    for diagnosis in ordered:
        for note in diagnosis.notes(output.text):
            is_repeated = note.text_id.startswith("explain.") and diagnosis is not last[diagnosis.message_id]
            is_rival = has_way_out and note.text_id == "explain.do" and _REPAIR.search(str(note.facts["text"]))
            if not (is_repeated or is_rival):
                output.say(note.text_id, **note.facts)


def diagnose_member(host: MemberHost, texts: Texts) -> MemberDiagnosis:
    """Changes nothing. It raises no Problem, which would hide the failure that it is to explain."""
    from balsad.balsadm.hosts.detection import supervisor_of  # late, because `status` imports this module

    diagnosis = MemberDiagnosis(member=host.name, host=host.place)
    try:
        supervisor = supervisor_of(host)
        state = supervisor.state()
        diagnosis = replace(diagnosis, state=_safe(state.description), running=state.running)
        diagnosis = replace(diagnosis, log_command=supervisor.log_command())
        diagnosis = with_log(diagnosis, lines := supervisor.log(_LOG_LINES))
        if diagnosis.running or diagnosis.log_line:
            return diagnosis
        diagnosis = _with_last_exit(diagnosis, state)
        return diagnosis if diagnosis.message_id else _with_error(diagnosis, find_repeated_stop(lines))
    except Problem as problem:
        return replace(diagnosis, error=_safe(texts.reason(problem.id, problem.facts)))


def _with_last_exit(diagnosis: MemberDiagnosis, state: MemberState) -> MemberDiagnosis:
    """A member that is killed, or never gets to run, logs nothing. A timeout is no error of its own."""
    description = ", ".join(filter(None, (diagnosis.state, state.last_exit)))
    is_fatal = state.exit_message_id not in ("", "unit-timeout")
    return replace(diagnosis, state=description, message_id=state.exit_message_id, is_fatal=is_fatal)


def with_log(diagnosis: MemberDiagnosis, lines: Sequence[str]) -> MemberDiagnosis:
    return _with_error(diagnosis, find_last_error(lines, is_running=diagnosis.running))


def _with_error(diagnosis: MemberDiagnosis, error: LoggedError | None) -> MemberDiagnosis:
    if error is None:
        return diagnosis
    return replace(
        diagnosis, log_line=_safe(_essence(error.line)), message_id=error.message_id, is_fatal=error.is_fatal
    )


def report_member(output: Output, host: MemberHost) -> dict[str, object]:
    """Print the diagnosis of a member for which an operation has waited in vain. Returns it for the JSON output."""
    diagnosis = diagnose_member(host, output.text)
    for note in diagnosis.notes(output.text):
        output.note(note.text_id, **note.facts)
    return asdict(diagnosis)


def _essence(line: str) -> str:
    """The time, message and error of a JSON line. Its other fields are long, and may hold settings or requests."""
    with suppress(ValueError, RecursionError):
        entry, _ = json.JSONDecoder().raw_decode(line, line.index("{"))
        if "msg" in entry:
            message = ": ".join(str(entry[field]) for field in ("msg", "error") if entry.get(field))
            return f"{entry.get('ts', '')} {message}"
    return line


def _safe(text: str) -> str:
    text = redact_log(_COLOR.sub("", text)).strip()
    if len(text) > _SHOWN_CHARACTERS_MAX:
        text = text[:_SHOWN_CHARACTERS_MAX] + "..."
    return printable(text, keep="")
