"""The output of `balsadm top`: the likely cause, the members, the busiest prefixes and clients, and what is unknown."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.finding import Finding, without_advice
from balsad.balsadm.base.problem import FAILED
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.output.columns import columns, terminal_width, width, wrap
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.terminal import Color, printable
from balsad.balsadm.performance import loads
from balsad.balsadm.performance.diagnosis import awaits_round_trips, find_causes, find_symptoms
from balsad.balsadm.performance.samples import ClusterSample, MemberSample
from balsad.balsadm.texts import Texts
from balsad.base.load import Load

if TYPE_CHECKING:
    from balsad.balsadm.performance.store import Episode

_NAME_CELLS_MIN: Final = 12
_MEMBER_COLUMNS: Final = ("member", "top-sync", "top-commit", "top-peer", "top-reads", "top-sent", "top-watches")
_LOAD_COLUMNS: Final = ("top-reads", "top-writes", "top-bytes", "top-latency", "top-watches")
LOGGED_COLUMNS: Final = ("top-logged-reads", "top-logged-writes", "bytes")


@dataclass(frozen=True, slots=True)
class _Line:
    text: str = ""
    color: Color | None = None


@dataclass(frozen=True, slots=True)
class _Table:
    columns: Sequence[str]
    rows: Sequence[Sequence[str]]


def report(output: Output, title: str, sample: ClusterSample, limit: int) -> None:
    """Print once. The command fails if a member could not be measured, but not because a cause was found."""
    if output.format == "json":
        output.result.update(_result(output.text, sample, limit))
        output.report(*_findings(sample))
    else:
        _print(output, list(_View(output, sample, limit).parts(title)))
    is_complete = sample.members and all(member.seconds and not member.error for member in sample.members)
    output.code = 0 if is_complete else FAILED


def draw(output: Output, title: str, sample: ClusterSample, limit: int) -> None:
    """Replace the terminal's content, with as many rows as fit."""
    lines_max = shutil.get_terminal_size().lines - 1
    for rows in range(min(limit or loads.ROWS_MAX, loads.ROWS_MAX), 0, -1):
        parts = list(_View(output, sample, rows).parts(title))
        if sum(1 + len(part.rows) if isinstance(part, _Table) else 1 for part in parts) <= lines_max:
            break
    output.console.write(b"\x1b[H\x1b[J")
    _print(output, parts)


def report_episodes(output: Output, episodes: Sequence[Episode]) -> None:
    output.result["episodes"] = [
        {"from": _iso(episode.start), "to": _iso(episode.end), "id": episode.cause, "about": episode.about}
        for episode in episodes
    ]
    if episodes:
        output.line()
        output.say("top.episodes")
        rows = [
            (format_local_time(episode.start), format_local_time(episode.end), f"{episode.cause} {episode.about}")
            for episode in episodes
        ]
        output.table(("top-from", "top-to", "top-cause"), rows, header=True)


def _print(output: Output, parts: Sequence[_Line | _Table]) -> None:
    for part in parts:
        if isinstance(part, _Table):
            output.table(part.columns, part.rows, header=True)
        else:
            output.line(part.text, part.color)


def _findings(sample: ClusterSample) -> list[Finding]:
    """The causes, and the unavailable members that they do not explain."""
    findings = find_causes(sample)
    stalled = {finding.about for finding in findings if finding.id == "disk-stalled"}
    for member in sample.members:
        if member.name not in stalled and (member.error or not member.has_leader):
            facts = {"reason": member.error, "state": "unread" if member.error else "no-leader"}
            findings.append(Finding(id="member-unavailable", about=member.name, remedy="balsadm status", facts=facts))
    return [replace(finding, remedy="") if finding.remedy == "balsadm top" else finding for finding in findings]


def _sentence(texts: Texts, finding: Finding) -> str:
    return without_advice(redact(texts.finding(finding.id, finding.about, finding.facts)))


def _summary(texts: Texts, sample: ClusterSample) -> str:
    if findings := _findings(sample):
        return _sentence(texts, findings[0])
    if not sample.measured:
        return texts("top.no-data")
    if awaits_round_trips(sample):
        return texts("top.awaits-round-trips")
    if symptom := next(find_symptoms(sample), None):
        return symptom.written(texts)
    return texts("top.no-cause")


def _notes(texts: Texts, sample: ClusterSample) -> Iterator[str]:
    """What the sample cannot show."""
    refused = {gap.about for gap in sample.gaps if gap.source == "counters"}
    if any(not member.has_counters and member.name not in refused for member in sample.measured):
        yield texts("top.etcd-hides")
    if sample.measured and not any(member.sync.count or member.stalled_s for member in sample.members):
        yield texts("top.no-syncs")
    for source, reason in dict.fromkeys((gap.source, gap.reason) for gap in sample.gaps):
        about = ", ".join(gap.about for gap in sample.gaps if (gap.source, gap.reason) == (source, reason))
        yield redact(texts(f"top.gap.{source}", about=about, reason=reason))


class _View:
    """On a terminal, sentences are wrapped and names are shortened to its width."""

    def __init__(self, output: Output, sample: ClusterSample, limit: int) -> None:
        self._texts, self._sample, self._limit = output.text, sample, limit or None
        self._cells = terminal_width() if output.console.is_terminal else 1 << 30

    def parts(self, title: str) -> Iterator[_Line | _Table]:
        sample, texts = self._sample, self._texts
        yield from self._causes()
        yield _Line()
        writes = sample.applied(lambda member: member.puts + member.deletes) / sample.seconds
        fields = {"name": title, "seconds": round(sample.seconds), "time": format_local_time(sample.end)}
        yield from self._wrapped(texts("top.heading", writes=_number(writes), **fields), None)
        yield self._table(_MEMBER_COLUMNS, [self._member_row(member) for member in sample.members])
        for heading, table in (("prefix", sample.prefixes), ("who", sample.clients)):
            cells = {name: _load_cells(table[name], sample.seconds) for name in loads.ranked(table)}
            yield from self._load_table((heading, *_LOAD_COLUMNS), cells)
        logged = {**sample.logged_clients, **sample.logged_prefixes}
        cells = {name: logged_cells(logged[name]) for name in loads.ranked(logged)}
        yield from self._load_table(("top-logged", *LOGGED_COLUMNS), cells)
        if notes := list(_notes(texts, sample)):
            yield _Line()
            for note in notes:
                yield from self._wrapped(note, Color.FAINT)

    def _causes(self) -> Iterator[_Line]:
        findings = _findings(self._sample)
        if not findings:
            yield from self._wrapped(_summary(self._texts, self._sample), None)
        for finding in findings:
            color = Color.ERROR if finding.severity == "error" else Color.WARNING
            yield from self._wrapped(_sentence(self._texts, finding), color)
        for finding in findings[:1]:
            advice = self._texts(f"top.advice.{finding.id}", about=finding.about, command=finding.remedy)
            yield from self._wrapped(advice, None)

    def _member_row(self, member: MemberSample) -> Sequence[str]:
        name = f"{member.name} *" if member.is_leader else member.name
        sync = self._texts("top.stalled") if member.stalled_s else _duration(member.sync.quantile(0.99))
        if not member.seconds:
            return (name, sync, *"-----")
        latencies = member.commit.quantile(0.99), min(member.round_trips_s.values(), default=None)
        traffic = _number(member.rate(member.reads)), humanize_bytes(round(member.rate(member.sent_bytes)))
        return (name, sync, *map(_duration, latencies), *traffic, str(member.watches))

    def _load_table(self, names: Sequence[str], cells: Mapping[str, Sequence[str]]) -> Iterator[_Line | _Table]:
        if rows := [(name or self._texts("top.other"), *row) for name, row in cells.items()]:
            yield _Line()
            yield self._table(names, rows[: self._limit])

    def _table(self, names: Sequence[str], rows: Sequence[Sequence[str]]) -> _Table:
        headers = [self._texts(f"column.{name}") for name in names]
        used = max(map(width, columns([("  ", *row[1:]) for row in (headers, *rows)])))
        cells = max(_NAME_CELLS_MIN, self._cells - used)
        return _Table(names, [(_shortened(printable(row[0], keep=""), cells), *row[1:]) for row in rows])

    def _wrapped(self, text: str, color: Color | None) -> list[_Line]:
        return [_Line(line, color) for line in wrap(printable(text, keep=""), self._cells)]


def _shortened(name: str, cells: int) -> str:
    """The end is kept: it has the kind of a prefix, and the address of a client."""
    while width(name) > cells:
        name = "..." + name[4:]
    return name


def _load_cells(load: Load, seconds: float) -> Sequence[str]:
    total_bytes = load.read_bytes + load.write_bytes
    rates = [_number(calls / seconds) if calls else "-" for calls in (load.reads, load.writes)]
    rates.append(humanize_bytes(round(total_bytes / seconds)) if total_bytes else "-")
    return (*rates, _duration(_latency_s(load)), _number(load.watches) if load.watches else "-")


def logged_cells(load: Load) -> Sequence[str]:
    return _number(load.reads), _number(load.writes), humanize_bytes(round(load.read_bytes + load.write_bytes))


def _latency_s(load: Load) -> float | None:
    """The mean. Writes that were seen through a watch have no duration."""
    timed = load.reads + (load.writes if load.write_s else 0)
    return (load.read_s + load.write_s) / timed if timed else None


def _number(value: float) -> str:
    return f"{value:.1f}" if 0 < value < 1 else f"{value:.0f}"


def _duration(seconds: float | None) -> str:
    if seconds is None:
        return "-"
    return f"{seconds:.1f} s" if seconds >= 1 else f"{_number(max(0.1, 1000 * seconds))} ms"


# ---- JSON


def _result(texts: Texts, sample: ClusterSample, limit: int) -> dict[str, object]:
    def rates(table: loads.Loads) -> list[dict[str, object]]:
        return [_load_fields(name, table[name], sample.seconds) for name in loads.ranked(table)[: limit or None]]

    return {
        "from": _iso(sample.start),
        "to": _iso(sample.end),
        "summary": _summary(texts, sample),
        "members": [_member_fields(member) for member in sample.members],
        "prefixes": rates(sample.prefixes),
        "clients": rates(sample.clients),
        "logged_prefixes": loads.totals_by_rank(sample.logged_prefixes)[: limit or None],
        "logged_clients": loads.totals_by_rank(sample.logged_clients)[: limit or None],
        "notes": list(_notes(texts, sample)),
        "unread": [{**asdict(gap), "reason": redact(gap.reason)} for gap in sample.gaps],
    }


def _member_fields(member: MemberSample) -> dict[str, object]:
    fields: dict[str, object] = {
        "name": member.name,
        "leader": member.is_leader,
        "counts_load": member.has_counters,
        "stalled_s": member.stalled_s,
        "error": member.error or None,
    }
    if member.seconds:
        fields |= {
            "sync_p50_s": member.sync.quantile(0.5),
            "sync_p99_s": member.sync.quantile(0.99),
            "commit_p99_s": member.commit.quantile(0.99),
            "apply_p99_s": member.apply.quantile(0.99),
            "read_s": member.read_s,
            "round_trips_s": member.round_trips_s,
            "reads_per_s": member.rate(member.reads),
            "writes_per_s": member.rate(member.puts + member.deletes),
            "sent_bytes_per_s": member.rate(member.sent_bytes),
            "slow_requests": member.slow_requests,
            "watches": member.watches,
        }
    return {name: value for name, value in fields.items() if value is not None}


def _load_fields(name: str, load: Load, seconds: float) -> dict[str, object]:
    sums = ("reads", "read_bytes", "writes", "write_bytes")
    fields = {"name": name, **{f"{field}_per_s": getattr(load, field) / seconds for field in sums}}
    fields |= {"latency_s": _latency_s(load), "watches": round(load.watches)}
    return {key: value for key, value in fields.items() if value is not None}


def _iso(time: float) -> str:
    return f"{datetime.fromtimestamp(time, UTC):%Y-%m-%dT%H:%M:%SZ}"
