"""Why a member does not come back: the state of its supervisor, and the line of its log that names the cause.

The supervisor is what starts the member, such as systemd or the kubelet. `log_ranking.py` selects the line.
A visit to a failed member's host calls `diagnose_member`, and the command later prints all results with
`describe_diagnoses`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.next_command import Advice
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact_log
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.output.faults import without_time
from balsad.balsadm.output.report import Brief, Detail, Indented, Item, NextStep
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.survey.logs.log_ranking import LoggedError, find_last_error, find_repeated_stop
from balsad.balsadm.texts import Note, Texts

if TYPE_CHECKING:
    from balsad.balsadm.hosts.supervisors.interface import MemberState

_LOG_LINES: Final = 300
"""Enough to reach the message of a Go panic, which its stack traces follow."""
_SHOWN_CHARACTERS_MAX: Final = 500
ADVISES_REPAIR: Final = frozenset(
    {
        *("address-not-local", "already-bootstrapped", "cluster-id-mismatch", "compact-needs-revision", "corrupt"),
        *("data-inconsistent", "database-broken", "database-missing", "entry-undecodable", "file-system-damaged"),
        *("foreign-history", "future-rev", "internal-error", "lease-without-lessor", "log-broken", "log-lost"),
        *("log-missing", "member-not-enough-started", "member-removed", "membership-broken", "no-leader"),
        *("no-space", "no-voter-left", "others-still-run", "peer-url-exist", "restore-moved", "schema-undetected"),
    }
)
"""The messages whose advice names `recover`, `restore` or `member`."""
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
    settings: tuple[str, ...] = ()
    """The settings that a fatal `log_line` names or quotes."""
    setting_places: str = ""
    """Where they are stored."""
    log_command: str = ""
    error: str = ""
    """Why the state or the log could not be read."""

    @property
    def explained_id(self) -> str:
        """`message_id`, unless its explanation would only refer to the line itself."""
        return "" if self.message_id == "start-failed" else self.message_id


def describe_diagnoses(
    diagnoses: Sequence[MemberDiagnosis], *, has_way_out: bool, known: Collection[Advice] = ()
) -> list[Item]:
    """Explain each cause once, with the log of the first member that has it. The other members are evidence.

    `has_way_out`: the caller prints a repair command itself, so an explanation must not advise another one.
    `known`: the log lines and the commands that the report has elsewhere.
    """
    by_cause: dict[str, list[MemberDiagnosis]] = {}
    for diagnosis in diagnoses:
        cause = diagnosis.explained_id or without_time(diagnosis.log_line) or diagnosis.state
        by_cause.setdefault(cause, []).append(diagnosis)

    items: list[Item] = []
    for group in by_cause.values():
        first, members = group[0], ", ".join(diagnosis.member for diagnosis in group)
        for diagnosis in group:
            items += map(Detail, _evidence(diagnosis))
            if diagnosis.error:
                items.append(Note("diagnosis.unread", {"member": diagnosis.member, "reason": diagnosis.error}))
        line = without_time(first.log_line)
        if line and (line not in known or len(by_cause) > 1):
            items.append(Brief(Note("diagnosis.logs", {"members": members, "line": line})))
        elif first.state and not line:
            items.append(Brief(Note("diagnosis.states", {"members": members, "state": first.state})))
        if first.explained_id:
            items.append(Indented(Note(f"means.{first.message_id}", {})))
            if not (has_way_out and first.message_id in ADVISES_REPAIR):
                items.append(Indented(NextStep(Note(f"do.{first.message_id}", {}))))
        elif first.setting_places:
            continue
        elif first.log_command and first.log_command not in known and (line or not has_way_out):
            items.append(Indented(NextStep.of("diagnosis.log-of", first.log_command, member=first.member)))
    return items


def _evidence(diagnosis: MemberDiagnosis) -> Iterator[Note]:
    if diagnosis.state:
        yield Note("diagnosis.state", {"member": diagnosis.member, "host": diagnosis.host, "state": diagnosis.state})
    if diagnosis.log_line:
        yield Note("diagnosis.line", {"line": diagnosis.log_line})
    if diagnosis.log_command:
        yield Note("diagnosis.log", {"command": diagnosis.log_command})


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
