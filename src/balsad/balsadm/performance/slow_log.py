"""The prefixes and clients in etcd's log lines about slow requests.

apply request took too long    after 100 ms: the key and the size, but no client
request stats                  after 300 ms: also the client
trace                          after 100 ms: the time spent reading keys, apart from the wait for raft

A line is JSON, or has --log-format=console, or is etcd 3.4's plain text, which has only the first kind.
Only prefixes, addresses and numbers are kept: the lines can contain tokens.

A `Load` has sums of requests, bytes and seconds. A `LoadTable` adds them up by name, in its `rows`.
"""

from __future__ import annotations

import codecs
import json
import re
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from typing import Any, Final

from balsad.balsadm.performance.loads import total
from balsad.base.go.durations import parse_duration
from balsad.base.load import NAME_BYTES_MAX, PROBE_KEY, Load, LoadTable, prefix_of

PERIOD_S: Final = 60.0
"""How far back the sampler reads a log."""
LINE_PATTERN: Final = "request stats|took too long|range_begin"
"""Selects the three kinds of lines. Only the traces of reads have `range_begin`."""
_KEY: Final = re.compile(r'\bkey: ?"((?:[^"\\]|\\[0-3][0-7]{2}|\\x[0-9a-f]{2}|\\[nrt"\'\\])*)"')
"""A key in protobuf's text format, with its escapes."""
_PROBE: Final = re.compile(rf'key: ?"{PROBE_KEY}"|\{{range_begin:{PROBE_KEY};')
"""balsadm's own reads."""
_WRITE: Final = re.compile(r"\b(?:request_)?(?:put|delete_range): ?[<{]")
_READ_STEP: Final = re.compile(r"'(?:range keys|count revisions|filter and sort)[^']*'.*\(duration: ([^)]+)\)")
"""A step of a trace that reads keys, with its duration."""
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?")
_PLAIN_LINE: Final = re.compile(r'[^"]*?(read-only (?:range )?)?request (".*") with result (".*") took too long')
"""etcd 3.4's line. Groups: the mark of a read, the request, and the response."""


class SlowLog:
    """The slow requests in a piece of a member's log, summed by key prefix and by client."""

    def __init__(self, text: str, since: float = 0.0, zone: tzinfo | None = UTC) -> None:
        """Other lines are ignored, and so are those before the Unix time `since`. `zone` is for times without one."""
        # By prefix: `_applied` has the lines `apply request took too long`, `_served` the lines `request stats`, and
        # `_traced` the traces. `_clients` has `request stats` by the client's address.
        self._applied, self._served, self._traced, self._clients = (LoadTable() for _ in range(4))
        for line in text.splitlines():
            if re.search(LINE_PATTERN, line):
                with suppress(ValueError, KeyError, TypeError, OverflowError, RecursionError):
                    if not since or _parse_time(line, zone) >= since:
                        self._add(_parse_entry(line))

    @property
    def clients(self) -> dict[str, Load]:
        return self._clients.rows

    @property
    def prefixes(self) -> dict[str, Load]:
        """The load by prefix.

        One request may be in both `_applied` and `_served`, so each field is the larger of the two, not their sum. The
        traces add only the time of the reads, and only for prefixes that are in one of those tables.
        """
        applied, served = self._applied.rows, self._served.rows
        rows = {
            name: Load(*map(max, applied.get(name, Load()).values(), served.get(name, Load()).values()))
            for name in applied | served
        }
        return total([rows, {name: load for name, load in self._traced.rows.items() if name in rows}])

    def _add(self, entry: dict[str, Any]) -> None:
        """Add one log entry to the tables for its kind, unless it is about balsadm's own read."""
        if any(_PROBE.match(str(entry.get(field, ""))) for field in ("request content", "request", "detail")):
            return
        if entry["msg"] == "request stats":
            request = entry["request content"]
            load = Load(reads=1, read_bytes=float(int(entry["response size"])))
            if str(entry["response type"]).endswith(("/Put", "/DeleteRange")) or _WRITE.search(request):
                load = Load(writes=1, write_bytes=float(int(entry["request size"])))
            self._served.add(_prefix(request), load)
            self._clients.add(str(entry["remote"])[:NAME_BYTES_MAX], load)
        elif entry["msg"] == "apply request took too long":
            load = Load(writes=1, write_bytes=_sum_of("value_size", entry["request"]))
            if "read-only" in entry["prefix"]:
                load = Load(reads=1, read_bytes=_sum_of("size", entry["response"]))
            self._applied.add(_prefix(entry["request"]), load)
        elif match := re.search(r"range_begin:(.*?); ", entry["detail"]):  # a trace
            steps = filter(None, map(_READ_STEP.search, entry["steps"]))
            seconds = sum(parse_duration(step[1]) for step in steps) / 1e9
            self._traced.add(prefix_of(match[1].encode()), Load(read_s=seconds))


def _parse_time(line: str, zone: tzinfo | None) -> float:
    """Raises ValueError."""
    match = _TIME.search(line)
    if match is None:
        raise ValueError("the line has no time")
    logged = datetime.fromisoformat(match[0])
    return logged.replace(tzinfo=logged.tzinfo or zone).timestamp()


def _parse_entry(line: str) -> dict[str, Any]:
    """The fields of the JSON format. journald or a container runtime may have added a prefix. Raises ValueError."""
    if line.startswith('{"log":'):  # a file of Docker's
        line = json.loads(line)["log"]
    if plain := _PLAIN_LINE.match(line):
        request, response = json.loads(plain[2]), json.loads(plain[3])
        return {
            "msg": "apply request took too long",
            "prefix": plain[1] or "",
            "request": request,
            "response": response,
        }
    start = line.index("{")
    # In the console format the message precedes the JSON fields. A JSON line has its own `msg`, which wins.
    console_message = re.split(r"\t| {2,}", line[:start].rstrip())[-1]  # journalctl expands tabs
    return {"msg": console_message, **json.loads(line[start:])}


def _prefix(request: str) -> str:
    """Return the prefix of the first key that a request writes, or else reads. Raises ValueError.

    The request is in protobuf's text format, whose escapes stand for bytes.
    """
    write = _WRITE.search(request)
    match = _KEY.search(request, write.start() if write else 0)
    if match is None:
        raise ValueError("the request has no key")
    return prefix_of(codecs.decode(match[1].encode(), "unicode_escape").encode("latin-1"))


def _sum_of(field: str, text: str) -> int:
    """Add up the numbers in all occurrences of `FIELD:NUMBER` in a text."""
    return sum(map(int, re.findall(rf"\b{field}: ?(\d{{1,12}})", text)))
