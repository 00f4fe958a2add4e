"""Why a member does not come back: the state of its supervisor, and the line of its log that names the cause.

The supervisor is what starts the member, such as systemd or the kubelet. `log_ranking.py` selects the line.
A visit to a failed member's host calls `diagnose_member`, and the command later prints all results with
`describe_diagnoses`.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.next_command import Advice
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact_log
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.output.faults import without_time
from balsad.balsadm.output.report import Brief, Detail, Indented, Item, NextStep
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.survey.logs.log_ranking import (
    LoggedError,
    find_last_error,
    find_last_words,
    find_repeated_stop,
    has_failed_repeatedly,
)
from balsad.balsadm.texts import Note, Texts

if TYPE_CHECKING:
    from balsad.balsadm.hosts.supervisors.interface import MemberState, StartFault, Supervisor

_START_S: Final = 8.0
"""A start that fails because of its peers first waits for each of them."""
_SHOWN_CHARACTERS_MAX: Final = 500
ADVISES_REPAIR: Final = frozenset(
    {
        *("address-not-local", "already-bootstrapped", "cluster-id-mismatch", "compact-needs-revision", "corrupt"),
        *("data-inconsistent", "database-broken", "database-missing", "entry-undecodable", "file-system-damaged"),
        *("foreign-history", "future-rev", "internal-error", "lease-without-lessor", "log-broken", "log-lost"),
        *("log-missing", "member-not-enough-started", "member-removed", "membership-broken", "no-leader"),
        *("no-space", "no-voter-left", "others-still-run", "peer-url-exist", "restore-moved", "schema-undetected"),
        *("mount-failed", "peer-unknown", "peer-urls-differ"),
    }
)
"""The messages whose advice names `recover`, `restore` or `member`."""
_SYMPTOMS: Final = frozenset({"peer-lost"})
"""Messages whose advice is only to look for the cause."""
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
    is_from_peer: bool = False
    """Whether `log_line` rejects the address from which a peer keeps connecting."""
    settings: tuple[str, ...] = ()
    """The settings that a fatal `log_line` names or quotes."""
    setting_places: str = ""
    """Where they are stored."""
    log_command: str = ""
    error: str = ""
    """Why the state or the log could not be read."""

    @property
    def explained_id(self) -> str:
        """`message_id`, unless its explanation would say less than the line itself."""
        is_path_named = self.message_id == "unit-not-started" and bool(self.setting_places)
        return "" if self.message_id == "start-failed" or is_path_named else self.message_id


def describe_diagnoses(
    diagnoses: Sequence[MemberDiagnosis], *, has_way_out: bool, known: Collection[Advice] = ()
) -> list[Item]:
    """Explain each cause once, with the log of the first member that has it. The other members are evidence.

    `has_way_out`: the caller prints a repair command itself, so an explanation must not advise another one.
    `known`: the log lines and the commands that the report has elsewhere.
    """
    by_cause: dict[str, list[MemberDiagnosis]] = {}
    for diagnosis in diagnoses:
        by_cause.setdefault(_cause_of(diagnosis), []).append(diagnosis)

    items: list[Item] = []
    for group in by_cause.values():
        first, members = group[0], ", ".join(diagnosis.member for diagnosis in group)
        for diagnosis in group:
            items += map(Detail, _evidence(diagnosis))
            if diagnosis.error:
                items.append(Note("diagnosis.unread", {"member": diagnosis.member, "reason": diagnosis.error}))
        line = without_time(first.log_line)
        if line and (line not in known or len(by_cause) > 1):
            items.append(Brief(_quote(group)))
        elif first.state and not line:
            items.append(Brief(Note("diagnosis.states", {"members": members, "state": first.state})))
        if first.explained_id:
            items.append(Indented(Note(f"means.{first.message_id}", {})))
            is_advice_superseded = has_way_out and first.message_id in ADVISES_REPAIR | _SYMPTOMS
            if not is_advice_superseded:
                items.append(Indented(NextStep(Note(f"do.{first.message_id}", {}))))
        elif first.setting_places:
            continue
        elif first.log_command and first.log_command not in known and (line or not has_way_out):
            items.append(Indented(NextStep.of("diagnosis.log-of", first.log_command, member=first.member)))
    return items


def describe_deaths(diagnoses: Sequence[MemberDiagnosis], *, known: Collection[Advice] = ()) -> list[Item]:
    """Quote the lines with which members have died, unless they are `known`. Each cause is quoted once."""
    by_cause: dict[str, list[MemberDiagnosis]] = {}
    for diagnosis in diagnoses:
        if diagnosis.is_fatal and diagnosis.log_line and without_time(diagnosis.log_line) not in known:
            by_cause.setdefault(_cause_of(diagnosis), []).append(diagnosis)
    return [Brief(_quote(group)) for group in by_cause.values()]


def _cause_of(diagnosis: MemberDiagnosis) -> str:
    return diagnosis.explained_id or without_time(diagnosis.log_line) or diagnosis.state


def _quote(group: Sequence[MemberDiagnosis]) -> Note:
    members = ", ".join(diagnosis.member for diagnosis in group)
    return Note("diagnosis.logs", {"members": members, "line": without_time(group[0].log_line)})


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
        lines = supervisor.diagnosis_log()
        if state.running and not host.pod and _is_in_crash_loop(supervisor, diagnosis, lines):
            diagnosis, lines = replace(diagnosis, running=False), supervisor.diagnosis_log()
        if state.running and with_log(diagnosis, lines).is_fatal:  # caught in a crash loop, maybe before etcd runs
            state = replace(state, start_fault=supervisor.state().start_fault)
    except Problem as problem:
        return replace(diagnosis, error=_safe(texts.reason(problem.id, problem.facts)))
    if state.start_fault is not None:  # the last run has not reached etcd, so its lines are those of an earlier one
        return _explain_start_fault(diagnosis, state.start_fault, texts)
    diagnosis = with_log(diagnosis, lines)
    if not diagnosis.running and not diagnosis.log_line:
        diagnosis = _explain_silent_exit(diagnosis, state, lines)
    if diagnosis.message_id == "out-of-memory":
        with suppress(Problem):  # the kill is reported without it
            if limit := supervisor.memory_limit():
                place = texts("setting.in-file", path=limit.path, line=limit.line, key=limit.key)
                return replace(diagnosis, settings=(limit.key.partition("=")[0],), setting_places=_safe(place))
    return diagnosis


def _is_in_crash_loop(supervisor: Supervisor, diagnosis: MemberDiagnosis, lines: Sequence[str]) -> bool:
    """Whether a member that seems to run has failed repeatedly, and its present start ends too.

    After repeated failures, wait for the outcome of the present start: the cause may have been corrected.
    """
    if with_log(diagnosis, lines).is_fatal or not has_failed_repeatedly(lines):
        return False
    pid, deadline = supervisor.pid(), time.monotonic() + _START_S
    while pid and supervisor.pid() == pid:
        if time.monotonic() >= deadline or not has_failed_repeatedly(supervisor.diagnosis_log()):
            return False
        time.sleep(0.3)
    return True


def with_log(diagnosis: MemberDiagnosis, lines: Sequence[str]) -> MemberDiagnosis:
    """Add the line of the log that names the cause, if there is one."""
    return _with_error(diagnosis, find_last_error(lines, is_running=diagnosis.running))


def _explain_start_fault(diagnosis: MemberDiagnosis, fault: StartFault, texts: Texts) -> MemberDiagnosis:
    line = texts(f"start-fault.{fault.cause}", path=fault.path, code=fault.exit_code, unit=fault.source)
    return replace(
        diagnosis,
        log_line=_safe(line),
        message_id="unit-not-started",
        is_fatal=True,
        setting_places=_safe(texts("setting.in-supervisor", source=fault.source, key=fault.key)),
    )


def _explain_silent_exit(diagnosis: MemberDiagnosis, state: MemberState, lines: Sequence[str]) -> MemberDiagnosis:
    """Add what is known of a member that has logged no error, because it was killed or stopped, or never ran."""
    if state.last_exit:
        diagnosis = replace(diagnosis, state=f"{diagnosis.state}, {state.last_exit}")
    if not state.exit_message_id:
        if state.has_exited_with_error:  # the supervisor says that it has failed, and the log at most why
            return replace(_with_error(diagnosis, find_last_words(lines)), is_fatal=True)
        return _with_error(diagnosis, find_repeated_stop(lines))
    # The start of an intact member also times out while there is no quorum.
    return replace(diagnosis, message_id=state.exit_message_id, is_fatal=state.exit_message_id != "unit-timeout")


def _with_error(diagnosis: MemberDiagnosis, error: LoggedError | None) -> MemberDiagnosis:
    if error is None:
        return diagnosis
    log_line = _safe(_summarize(error.line))
    diagnosis = replace(diagnosis, log_line=log_line, message_id=error.message_id or "")
    return replace(diagnosis, is_fatal=error.is_fatal, is_from_peer=error.is_from_peer)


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
