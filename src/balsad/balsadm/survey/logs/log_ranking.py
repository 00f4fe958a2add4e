"""Ranks the known messages of a log, so that the cause of the present failure comes first.

Current messages precede past ones. A message is past if the member has started serving since it was last logged, or if
it was last logged an hour before the end of the log and is neither an exit nor an alarm. Each of the two groups is
ordered by `_Rank`. Of two messages with the same rank, the more recent comes first.

`balsadm explain` calls `rank_messages`. `member_log.py` needs a single line, and calls the `find_` functions.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import IntEnum, auto
from typing import Final

from balsad.balsadm.survey.logs.application_messages import SYMPTOMS
from balsad.balsadm.survey.logs.messages import GENERIC, SHOWN_MAX, Message, find_messages

_PAST_AFTER: Final = timedelta(hours=1)
_DISTINCT_LINES_MAX: Final = 20_000
"""Bounds the time of the search. Beyond it, an earlier line is searched only if it is fatal."""
_LINE_CHARACTERS_MAX: Final = 20_000

_FATAL: Final = re.compile(
    r'"level": ?"(?:fatal|panic)"|\bpanic: |^fatal error: | C \| |\t(?:fatal|panic)\t', re.IGNORECASE
)
"""A fatal line: in a JSON log, from the Go runtime, in a log of etcd 3.4, in the console format."""
_OF_SYSTEMD: Final = re.compile(r"\S+\.service: |(?:Start(?:ing|ed)|Stopp(?:ing|ed)|Failed to start) ")
_NO_CAUSE: Final = re.compile(r'"level": ?"(?:info|debug)"| [DIN] \| |\t(?:info|debug)\t|\.go:\d+ \+0x|^\w+ +0x\w+$')
"""Routine lines in those formats, and the end of a stack trace."""
_NOT_STARTED: Final = re.compile(
    r"(failed to verify|error verifying) flags|flag provided but not defined|invalid (boolean )?value .* for "
    r"|unexpected error setting up "
)
"""etcd reports these without a fatal level."""
_GO_PANIC: Final = re.compile(r"(?:^|\s)panic: (.+?)(?: \[recovered.*)?$")
_TRACE_LINES_MAX: Final = 100
"""In the console format, a stack trace is between a fatal line and Go's repetition of it."""
_HARMLESS: Final = re.compile(
    r"skipped leadership transfer|rejected connection.*use of closed network connection"
    r'|rejected connection.*"error": ?"EOF"'
    r"|rejected (stream from remote peer|Raft message from removed member)"
)
"""Every orderly shutdown logs the first two, and a test of a port the third. The last is about a removed member."""
_STARTING: Final = re.compile(r'"Running: ?"|configuring peer listeners')
_SERVING: Final = "ready to serve client requests"
_CLOSING: Final = "closing etcd server"
"""A start that fails late first closes its connections, and logs the cause about a second afterwards."""
_CLEAN_END: Final = re.compile(r"\.service: (Deactivated successfully|Succeeded)")
_START_BY_SYSTEMD: Final = re.compile(r"Start(ing|ed) ")
_PLAINTEXT_ON_TLS_PORT: Final = "first record does not look like a TLS handshake"
"""balsadm's own test of a port causes this. A peer with the wrong scheme tries several times a second."""
_REJECTED_ADDRESS: Final = re.compile(
    r"rejected connection.*(certificate is (not )?valid for|any IP SANs|does not match any of DNSNames)"
)
"""balsadm causes this when it tries a client certificate on a peer port. A rejected peer also retries at once."""
_PROBES_MAX: Final = 15
"""Up to this many such lines are taken for balsadm's own."""
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d")
_WITHOUT_DIGITS: Final = str.maketrans("", "", "0123456789")

_FAILED_RUNS_MIN: Final = 2
_SIGNALLED: Final = "stopped-by-signal"
_REPEATED_WITHIN: Final = timedelta(minutes=15)
_EXITS: Final = frozenset({"member-removed", "out-of-memory", "unit-not-started"})
"""These end the process without a fatal line."""
_OF_BARE_MOUNT_POINT: Final = frozenset({"data-dir-not-accessible", "file-not-accessible", "unit-not-started"})
"""A failed mount causes these exits, and so precedes them."""
_ALARMS: Final = frozenset({"no-space", "data-inconsistent", "corrupt"})
"""These last until they are disarmed, however long ago they were logged."""


class _Rank(IntEnum):
    """How much a message says about a failure, the most telling first."""

    EXIT = auto()
    """Why the member exited."""
    CAUSE = auto()
    """Such as an expired certificate or a full disk: every message that `_IDS_BY_RANK` does not list."""
    SLOW_DISK = auto()
    SYMPTOM = auto()
    """What many causes share, such as a lost peer."""
    REQUEST = auto()
    """A slow or rejected request."""
    ROUTINE = auto()
    """What a healthy member also logs when it starts or stops."""


_IDS_BY_RANK: Final = {
    _Rank.SLOW_DISK: {"disk-slow"},
    _Rank.SYMPTOM: {
        "peer-lost",
        "peer-unknown",
        "peer-overloaded",
        "connection-refused",
        "certificate-refused",
        "plain-for-tls",
        "no-leader",
        "leader-changed",
        "not-published",
        "health-false",
        "endpoint-unhealthy",
        "deadline-exceeded",
        "request-timed-out",
        "canceled",
        "stopped",
        "unit-timeout",
        "service-failed",
        "timeout-due-to-leader-fail",
        "timeout-due-to-connection-lost",
        "timeout-wait-applied-index",
        *SYMPTOMS,
    },
    _Rank.REQUEST: {
        "invalid-auth-token",
        "key-not-found",
        "watch-canceled",
        "watch-compacted",
        "apply-slow",
        "read-slow",
        "many-watches",
        "compacted",
        "lease-not-found",
    },
    _Rank.ROUTINE: {"schema-undetected", "flags-ignored", _SIGNALLED},
}


@dataclass(slots=True)
class LoggedMessage:
    """A known message, and its last occurrence in the log."""

    message: Message
    line: str = ""
    last_seen: datetime | None = None
    """None if the line has no time."""
    is_past: bool = False
    is_exit: bool = False
    count: int = 0

    @property
    def rank(self) -> _Rank:
        if self.is_exit:
            return _Rank.EXIT
        for rank, message_ids in _IDS_BY_RANK.items():
            if self.message.id in message_ids:
                return rank
        return _Rank.CAUSE


@dataclass(frozen=True, slots=True)
class LoggedError:
    """The line that best explains why a member does not serve."""

    line: str
    message_id: str | None
    """None if the line has no known message."""
    is_fatal: bool
    is_from_peer: bool = False
    """Whether it rejects the address of a connection, and recurs too often to be about balsadm's own."""


def rank_messages(text: str) -> list[LoggedMessage]:
    """The most important known messages of a log, or of one message that may be wrapped over several lines."""
    text = _without_own_probes(text)
    entries = _collect_messages(text)
    if not entries and len(text) <= _LINE_CHARACTERS_MAX:
        return [LoggedMessage(message, text, count=1) for message in find_messages(text)]
    if _has_timed_out_with_leader(text):
        entries = _with_unreported_readiness(entries)
    informative = [entry for entry in entries if not _is_redundant(entry, entries)]
    informative.sort(key=lambda entry: (entry.is_past, entry.rank))  # stable, so the more recent stays first
    if informative and informative[0].message.id in _OF_BARE_MOUNT_POINT:
        informative.sort(key=lambda entry: entry.is_past or entry.message.id != "mount-failed")
    return informative[:SHOWN_MAX]


def _without_own_probes(text: str) -> str:
    """Remove rejections that are too rare to come from a peer. An excerpt without a start cannot show their rate."""
    if not _STARTING.search(text) or _rejects_peer_address(lines := text.splitlines()):
        return text
    return "\n".join(line for line in lines if not _is_rejected_address(line))


def _rejects_peer_address(lines: Sequence[str]) -> bool:
    """Whether addresses are rejected more often in one minute than balsadm's own probes explain."""
    times = map(_parse_time, filter(_is_rejected_address, lines))
    per_minute = Counter(time and time.replace(second=0) for time in times)
    return max(per_minute.values(), default=0) > _PROBES_MAX


def _is_rejected_address(line: str) -> bool:
    return bool(_REJECTED_ADDRESS.search(line, endpos=_LINE_CHARACTERS_MAX))


def _has_timed_out_with_leader(text: str) -> bool:
    """Whether the last run that a start timeout has ended was not waiting for other members."""
    before, _, _ = text.rpartition("tart operation timed out")
    run = _STARTING.split(before)[-1]
    return _SERVING in run or "became leader" in run or "elected leader" in run


def _with_unreported_readiness(entries: Sequence[LoggedMessage]) -> list[LoggedMessage]:
    """Explain the start timeout by its cause."""
    cause = Message("readiness-unreported", "start operation timed out")
    others = [entry for entry in entries if entry.message.id not in ("unit-timeout", cause.id, _SIGNALLED)]
    timeouts = [entry for entry in entries if entry.message.id == "unit-timeout"]
    return [replace(entry, message=cause, is_exit=True) for entry in timeouts] + others


def _collect_messages(text: str) -> list[LoggedMessage]:
    """One entry for each known message of a log, the most recent first."""
    entries: dict[str, LoggedMessage] = {}
    log_end: datetime | None = None
    has_served_since = False
    for line, messages in _search_backwards(text):
        log_end = log_end or _parse_time(line)
        for message in messages:
            is_exit = _is_exit(line, [message])
            entry = entries.get(message.id)
            if entry is None:
                entry = entries[message.id] = LoggedMessage(message, line, _parse_time(line), is_exit=is_exit)
                entry.is_past = has_served_since or _has_aged(entry, log_end)
            elif is_exit and entry.is_past == has_served_since:
                # An earlier, fatal occurrence counts if both are current or both are past. So an exit from before
                # the member last served never explains its present failure.
                entry.is_exit = True
            entry.count += 1
        if _SERVING in line:
            has_served_since = True
    return list(entries.values())


def _is_exit(line: str, messages: Sequence[Message]) -> bool:
    return bool(_FATAL.search(line) or _NOT_STARTED.search(line)) or any(message.id in _EXITS for message in messages)


def _has_aged(entry: LoggedMessage, log_end: datetime | None) -> bool:
    """Whether a message is too old to describe the present. An exit and an alarm never are."""
    if entry.is_exit or entry.message.id in _ALARMS:
        return False
    if entry.last_seen is None or log_end is None:
        return False
    return log_end - entry.last_seen > _PAST_AFTER


def _is_redundant(entry: LoggedMessage, entries: Sequence[LoggedMessage]) -> bool:
    """Whether it is a generic fatal message, and a specific one explains the same exit."""
    if entry.message.id not in GENERIC:
        return False
    exits = [other for other in entries if other.is_exit and other.is_past == entry.is_past]
    if entry.message.id == "service-failed":  # it only refers to the log
        has_other_exit = any(other is not entry for other in exits)
        return has_other_exit or any(other.message.id == "unit-timeout" for other in entries)
    return any(other.message.id not in GENERIC for other in exits)


def find_last_error(lines: Sequence[str], *, is_running: bool) -> LoggedError | None:
    """Why the member has exited since it last served; for one that runs, its most important message since its start."""
    recent: list[str] = []
    has_ended_cleanly = False
    for line, messages in _search_backwards("\n".join(lines)):
        has_ended_cleanly = has_ended_cleanly or bool(_CLEAN_END.search(line))
        if has_ended_cleanly and _START_BY_SYSTEMD.match(line):  # what has ended an earlier run is no cause
            break
        if _CLOSING in line:
            is_running = False
        if _SERVING in line or (is_running and _STARTING.search(line)):
            break
        if _is_exit(line, messages):
            # Go wraps errors from the left, so the last message of a line is the cause.
            return LoggedError(line, messages[-1].id if messages else None, is_fatal=True)
        recent.insert(0, line)
    return _find_main_warning(recent) if is_running else None


def has_failed_repeatedly(lines: Sequence[str]) -> bool:
    """Whether the two runs before the present one have ended with an error, and none of the three has served."""
    failed_runs, is_run_counted = 0, False
    for line, messages in _search_backwards("\n".join(lines)):
        if _SERVING in line or failed_runs == _FAILED_RUNS_MIN:
            break
        if _STARTING.search(line):
            is_run_counted = False
        elif not is_run_counted and _is_exit(line, messages):
            failed_runs, is_run_counted = failed_runs + 1, True
    return failed_runs == _FAILED_RUNS_MIN


def _find_main_warning(lines: Sequence[str]) -> LoggedError | None:
    """The most important current message, if it can explain why a running member does not serve."""
    if sum(_PLAINTEXT_ON_TLS_PORT in line for line in lines) <= _PROBES_MAX:
        lines = [line for line in lines if _PLAINTEXT_ON_TLS_PORT not in line]
    ranked = rank_messages("\n".join(lines))
    if not ranked:
        return None
    first = ranked[0]
    if first.is_past or first.rank in (_Rank.REQUEST, _Rank.ROUTINE):
        return None
    rejections = list(filter(_is_rejected_address, lines))
    if first.line in rejections and _rejects_peer_address(rejections):
        # The last line may be about balsadm's own connection, so take the error that recurs most.
        errors = Counter(line.partition('"error"')[2] for line in rejections)
        line = max(reversed(rejections), key=lambda line: errors[line.partition('"error"')[2]])
        return LoggedError(line, first.message.id, is_fatal=False, is_from_peer=True)
    return LoggedError(first.line, first.message.id, is_fatal=False)


def find_last_words(lines: Sequence[str]) -> LoggedError | None:
    """The last line of a run that has failed without a fatal line, as when a start script or the loader gives up.

    etcd 3.4 writes the level of a line only to the journal's fields, so this also finds its fatal errors.
    """
    for line in reversed(lines):
        if line.strip() and not _OF_SYSTEMD.match(line):
            messages = find_messages(line[:_LINE_CHARACTERS_MAX])
            # A symptom, such as a lost peer, only happens to be the last.
            is_symptom = bool(messages) and LoggedMessage(messages[-1]).rank is not _Rank.CAUSE
            if is_symptom or _NO_CAUSE.search(line):
                return None
            return LoggedError(line, messages[-1].id if messages else None, is_fatal=True)
    return None


def find_repeated_stop(lines: Sequence[str]) -> LoggedError | None:
    """Find the sign that another program keeps stopping a member: signals have ended two runs in quick succession."""
    stops: list[str] = []
    for line, messages in _search_backwards("\n".join(lines)):
        if not stops and _STARTING.search(line):  # no signal has ended the last run
            return None
        if any(message.id == _SIGNALLED for message in messages):
            stops.append(line)
    if len(stops) < 2:
        return None
    last, previous = stops[:2]
    last_at, previous_at = _parse_time(last), _parse_time(previous)
    if last_at is None or previous_at is None or last_at - previous_at > _REPEATED_WITHIN:
        return None
    return LoggedError(last, _SIGNALLED, is_fatal=False)


def _search_backwards(text: str) -> Iterator[tuple[str, list[Message]]]:
    """Each line with its messages, last line first. A panic that only repeats a fatal line is left out."""
    messages_by_shape: dict[str, list[Message]] = {}
    lines = text.splitlines()
    for number in reversed(range(len(lines))):
        line = lines[number][:_LINE_CHARACTERS_MAX]
        if "panic: " in line and _repeats_fatal_line(line, lines[max(0, number - _TRACE_LINES_MAX) : number]):
            continue
        shape = line.translate(_WITHOUT_DIGITS)  # lines that differ only in their numbers are searched once
        is_within_limit = len(messages_by_shape) < _DISTINCT_LINES_MAX
        if shape not in messages_by_shape and (is_within_limit or _FATAL.search(line)):
            messages_by_shape[shape] = [] if _HARMLESS.search(line) else find_messages(line)
        yield line, messages_by_shape.get(shape, [])


def _repeats_fatal_line(line: str, earlier: Sequence[str]) -> bool:
    """Whether the line is a Go panic with the message of an earlier fatal line. Only that line has the cause."""
    panic = _GO_PANIC.search(line)
    if panic is None:
        return False
    message = panic[1]
    return any(message in other and _FATAL.search(other) and not _GO_PANIC.search(other) for other in earlier)


def _parse_time(line: str) -> datetime | None:
    """The first time in the line, as written: all lines of a log have the same time zone."""
    if match := _TIME.search(line):
        with suppress(ValueError):
            return datetime.fromisoformat(match[0])
    return None
