"""Ranks the known messages of a log, so that the cause of the present failure comes first.

Current messages precede past ones. A message is past if the member has started serving since it was last logged, or if
it was last logged an hour before the end of the log. Within each of the two groups the order is:

    1. why the member exited
    2. causes, such as an expired certificate or a full disk
    3. a slow disk
    4. symptoms that many causes share, such as a lost peer
    5. slow or rejected requests
    6. what a healthy member also logs when it starts or stops

Of two messages with the same rank, the more recent comes first.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from balsad.balsadm.survey.logs.application_messages import SYMPTOMS
from balsad.balsadm.survey.logs.messages import GENERIC, SHOWN_MAX, Message, found

_PAST_AFTER: Final = timedelta(hours=1)
_DISTINCT_LINES_MAX: Final = 20_000
"""Bounds the time of the search. Beyond it, an earlier line is searched only if it is fatal."""
_LINE_CHARACTERS_MAX: Final = 20_000

_FATAL: Final = re.compile(r'"level": ?"(?:fatal|panic)"|\bpanic: | C \| |\t(?:fatal|panic)\t', re.IGNORECASE)
"""In a JSON log, from the Go runtime, in a log of etcd 3.4, in the console format."""
_NOT_STARTED: Final = re.compile(
    r"failed to verify flags|flag provided but not defined|invalid (boolean )?value .* for "
)
"""etcd reports these without a fatal level."""
_GO_PANIC: Final = re.compile(r"(?:^|\s)panic: (.+?)(?: \[recovered.*)?$")
_TRACE_LINES_MAX: Final = 100
"""In the console format, a stack trace is between a fatal line and Go's repetition of it."""
_HARMLESS: Final = re.compile(
    r"skipped leadership transfer|rejected connection.*use of closed network connection"
    r"|rejected (stream from remote peer|Raft message from removed member)"
)
"""Every orderly shutdown logs the first two. The last is about another member, which was removed."""
_STARTING: Final = re.compile(r'"Running: ?"|configuring peer listeners')
_SERVING: Final = "ready to serve client requests"
_PROBED: Final = "first record does not look like a TLS handshake"
"""balsadm's own test of a port causes this. A peer with the wrong scheme tries several times a second."""
_PROBES_MAX: Final = 15
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d")
_WITHOUT_DIGITS: Final = str.maketrans("", "", "0123456789")

_SIGNALLED: Final = "stopped-by-signal"
_REPEATED_WITHIN: Final = timedelta(minutes=15)
_EXITS: Final = frozenset({"member-removed", "out-of-memory", "unit-not-started"})
"""These end the process without a fatal line."""
_ALARMS: Final = frozenset({"no-space", "data-inconsistent", "corrupt"})
"""These last until they are disarmed, however long ago they were logged."""
_RANKS: Final = {
    "disk-slow": 3,
    **dict.fromkeys(("peer-lost", "peer-overloaded", "connection-refused", "certificate-refused", "plain-for-tls"), 4),
    **dict.fromkeys(("no-leader", "leader-changed", "not-published", "health-false", "endpoint-unhealthy"), 4),
    **dict.fromkeys(("deadline-exceeded", "request-timed-out", "canceled", "stopped", "unit-timeout"), 4),
    **dict.fromkeys(("timeout-due-to-leader-fail", "timeout-due-to-connection-lost", "timeout-wait-applied-index"), 4),
    **dict.fromkeys(SYMPTOMS, 4),
    **dict.fromkeys(("invalid-auth-token", "key-not-found", "watch-canceled", "watch-compacted"), 5),
    **dict.fromkeys(("apply-slow", "read-slow", "many-watches", "compacted", "lease-not-found"), 5),
    **dict.fromkeys(("schema-undetected", "flags-ignored", _SIGNALLED), 6),
}


@dataclass(slots=True)
class LoggedMessage:
    """A known message, and when the log last has it."""

    message: Message
    position: tuple[int, int] = (0, 0)
    """Of its last occurrence: the number of lines after it, and its place in the line."""
    last_seen: datetime | None = None
    is_past: bool = False
    is_exit: bool = False
    count: int = 0

    def sort_key(self) -> tuple[bool, int, tuple[int, int]]:
        return self.is_past, 1 if self.is_exit else _RANKS.get(self.message.id, 2), self.position


def rank_messages(text: str) -> list[LoggedMessage]:
    """The most important known messages of a log, or of one message that may be wrapped over several lines."""
    logged: dict[str, LoggedMessage] = {}
    end: datetime | None = None
    has_started_since = False
    for lines_after, (line, messages) in enumerate(_search_backwards(text)):
        end = end or _parse_time(line)
        for place, message in enumerate(messages):
            is_exit = message.id in _EXITS or bool(_FATAL.search(line))
            if message.id not in logged:
                time = _parse_time(line)
                is_old = bool(time and end and end - time > _PAST_AFTER) and not is_exit and message.id not in _ALARMS
                logged[message.id] = LoggedMessage(message, (lines_after, place), time, has_started_since or is_old)
            entry = logged[message.id]
            entry.count += 1
            if is_exit and entry.is_past == has_started_since:  # an exit of an earlier run does not explain this one
                entry.is_exit = True
        has_started_since |= _SERVING in line
    if not logged and len(text) <= _LINE_CHARACTERS_MAX:
        return [LoggedMessage(message, count=1) for message in found(text)]
    # A generic fatal line adds nothing to a specific one, as when Go's panic repeats a part of the log's line.
    exits = [entry for entry in logged.values() if entry.is_exit and entry.message.id not in GENERIC]
    explained = {entry.is_past for entry in exits}
    entries = [entry for entry in logged.values() if entry.message.id not in GENERIC or entry.is_past not in explained]
    return sorted(entries, key=LoggedMessage.sort_key)[:SHOWN_MAX]


@dataclass(frozen=True, slots=True)
class LoggedError:
    line: str
    message_id: str
    """Empty for an unknown message."""
    is_fatal: bool


def find_last_error(lines: Sequence[str], *, is_running: bool) -> LoggedError | None:
    """Why the member has exited since it last served; for one that runs, its most important message since its start."""
    current: list[str] = []
    for line, messages in _search_backwards("\n".join(lines)):
        if _SERVING in line or (is_running and _STARTING.search(line)):
            break
        if _FATAL.search(line) or _NOT_STARTED.search(line) or any(message.id in _EXITS for message in messages):
            return LoggedError(line, messages[-1].id if messages else "", is_fatal=True)
        current.insert(0, line)
    if sum(_PROBED in line for line in current) <= _PROBES_MAX:
        current = [line for line in current if _PROBED not in line]
    for entry in rank_messages("\n".join(current))[:1] if is_running else ():
        if not entry.is_past and _RANKS.get(entry.message.id, 2) < 5:
            return LoggedError(current[-1 - entry.position[0]], entry.message.id, is_fatal=False)
    return None


def find_repeated_stop(lines: Sequence[str]) -> LoggedError | None:
    """For a member that is down: the last line about a signal, if one has also ended the run just before."""
    stops: list[str] = []
    for line, messages in _search_backwards("\n".join(lines)):
        if not stops and _STARTING.search(line):
            return None
        stops += [line for message in messages if message.id == _SIGNALLED]
    times = [time for line in stops[:2] if (time := _parse_time(line))]
    if len(times) < 2 or times[0] - times[1] > _REPEATED_WITHIN:
        return None
    return LoggedError(stops[0], _SIGNALLED, is_fatal=False)


def _search_backwards(text: str) -> Iterator[tuple[str, list[Message]]]:
    """Each line with its messages, last line first. Lines that differ only in their numbers are searched once.

    A panic that only repeats a fatal line is replaced by an empty line.
    """
    searched: dict[str, list[Message]] = {}
    lines = text.splitlines()
    for number in reversed(range(len(lines))):
        line = lines[number][:_LINE_CHARACTERS_MAX]
        if "panic: " in line and _repeats_fatal_line(line, lines[max(0, number - _TRACE_LINES_MAX) : number]):
            yield "", []
            continue
        shape = line.translate(_WITHOUT_DIGITS)
        if shape not in searched and (len(searched) < _DISTINCT_LINES_MAX or _FATAL.search(line)):
            searched[shape] = [] if _HARMLESS.search(line) else found(line)
        yield line, searched.get(shape, [])


def _repeats_fatal_line(line: str, earlier: Sequence[str]) -> bool:
    """Go's panic repeats the message of a fatal line without its error, which is the part that names the cause."""
    panic = _GO_PANIC.search(line)
    return panic is not None and any(
        panic[1] in other and _FATAL.search(other) and not _GO_PANIC.search(other) for other in earlier
    )


def _parse_time(line: str) -> datetime | None:
    """The first time in the line, as written: all lines of a log have the same time zone."""
    if match := _TIME.search(line):
        with suppress(ValueError):
            return datetime.fromisoformat(match[0])
    return None
