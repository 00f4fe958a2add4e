"""Why a member does not come back: the state of its supervisor, and the line of its log that names the cause.

The supervisor is what starts the member, such as systemd or the kubelet. `log_ranking.py` selects the line.
A visit to a failed member's host calls `diagnose_member`, and the command later prints all results with
`say_diagnoses`. An operation that has waited for a member in vain does both with `report_member`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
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
"""Enough to reach the message of a Go panic, which its stack traces follow."""
_SHOWN_CHARACTERS_MAX: Final = 500
_REPAIR: Final = re.compile(r"balsadm (recover|restore|member)\b")
_SUBJECT_FIELD: Final = re.compile(r"(?i)(variable|flag|version|path|dir|file|name|\bid|urls?|address|index|revision)$")
"""The fields of a JSON line that say what its message is about. The others may hold requests or secrets."""
_COLOR: Final = re.compile(r"\x1b\[[0-9;]*m")


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberDiagnosis:
    """What a member's supervisor and log show. The fields are safe to print, and are part of the JSON output.

    If `error` is set, the fields that still have their defaults were not read.
    """

    member: str
    host: str
    state: str = ""
    """In the supervisor's words, such as `failed (exit-code)`."""
    running: bool = False
    log_line: str = ""
    message_id: str = ""
    """Selects the explanation of `log_line`; empty for an unknown message."""
    is_fatal: bool = False
    log_command: str = ""
    error: str = ""
    """Why the state or the log could not be read."""

    def notes(self, texts: Texts) -> list[Note]:
        """The sentences that report it."""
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
    """Print the diagnoses, grouped by cause. Each cause is explained once, after its last member.

    `has_way_out`: the caller prints a repair command itself, so an explanation must not advise another one.
    """
    ordered = sorted(diagnoses, key=lambda diagnosis: diagnosis.message_id)
    last_by_cause = {diagnosis.message_id: diagnosis for diagnosis in ordered}
    for diagnosis in ordered:
        if diagnosis is not last_by_cause[diagnosis.message_id]:
            diagnosis = replace(diagnosis, message_id="")
        for note in diagnosis.notes(output.text):
            if not (has_way_out and _advises_repair(note)):
                output.say(note.text_id, **note.facts)


def _advises_repair(note: Note) -> bool:
    return note.text_id == "explain.do" and bool(_REPAIR.search(str(note.facts["text"])))


def diagnose_member(host: MemberHost, texts: Texts) -> MemberDiagnosis:
    """Read a member's state and log. A Problem becomes the `error`: raised, it would hide the failure to explain."""
    from balsad.balsadm.hosts.detection import supervisor_of  # late, because `status` imports this module

    diagnosis = MemberDiagnosis(member=host.name, host=host.place)
    try:  # each reading is kept if the next one fails
        supervisor = supervisor_of(host)
        state = supervisor.state()
        diagnosis = replace(diagnosis, state=_safe(state.description), running=state.running)
        diagnosis = replace(diagnosis, log_command=supervisor.log_command())
        lines = supervisor.log(_LOG_LINES)
    except Problem as problem:
        return replace(diagnosis, error=_safe(texts.reason(problem.id, problem.facts)))
    diagnosis = with_log(diagnosis, lines)
    if diagnosis.running or diagnosis.log_line:
        return diagnosis
    return _explain_silent_exit(diagnosis, state, lines)


def with_log(diagnosis: MemberDiagnosis, lines: Sequence[str]) -> MemberDiagnosis:
    """Add the line of the log that names the cause, if there is one."""
    return _with_error(diagnosis, find_last_error(lines, is_running=diagnosis.running))


def _explain_silent_exit(diagnosis: MemberDiagnosis, state: MemberState, lines: Sequence[str]) -> MemberDiagnosis:
    """Add what is known of a member that has logged no error, because it was killed or stopped, or never ran."""
    if state.last_exit:
        diagnosis = replace(diagnosis, state=f"{diagnosis.state}, {state.last_exit}")
    if not state.exit_message_id:
        return _with_error(diagnosis, find_repeated_stop(lines))
    # The start of an intact member also times out while there is no quorum.
    return replace(diagnosis, message_id=state.exit_message_id, is_fatal=state.exit_message_id != "unit-timeout")


def _with_error(diagnosis: MemberDiagnosis, error: LoggedError | None) -> MemberDiagnosis:
    if error is None:
        return diagnosis
    log_line = _safe(_summarize(error.line))
    return replace(diagnosis, log_line=log_line, message_id=error.message_id or "", is_fatal=error.is_fatal)


def report_member(output: Output, host: MemberHost) -> dict[str, object]:
    """Print the diagnosis of a member for which an operation has waited in vain. Returns it for the JSON output."""
    diagnosis = diagnose_member(host, output.text)
    for note in diagnosis.notes(output.text):
        output.note(note.text_id, **note.facts)
    return asdict(diagnosis)


def _summarize(line: str) -> str:
    """Shorten a JSON line to `TIME MESSAGE: ERROR (FIELD=VALUE, ...)`. Any other line is returned as it is."""
    try:
        entry, _ = json.JSONDecoder().raw_decode(line, line.index("{"))
    except (ValueError, RecursionError):
        return line
    if "msg" not in entry:
        return line
    summary = f"{entry.get('ts', '')} {entry['msg']}"
    if entry.get("error"):
        summary += f": {entry['error']}"
    subjects = [f"{name}={value}" for name, value in entry.items() if value and _SUBJECT_FIELD.search(name)]
    if subjects:
        summary += f" ({', '.join(subjects)})"
    return summary


def _safe(text: str) -> str:
    """Remove secrets, colors and control characters from a host's text, and limit its length."""
    text = redact_log(_COLOR.sub("", text)).strip()
    if len(text) > _SHOWN_CHARACTERS_MAX:
        text = text[:_SHOWN_CHARACTERS_MAX] + "..."
    return printable(text, keep="")
