"""The output of `balsadm top`: the likely cause, the members, the busiest calls, prefixes and clients.

`View` turns a sample into lines and tables, and `report` prints them once. A `Cell` is an entry of a table. The widths
named `cells` are something else: they count the character cells of a terminal.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import FAILED
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.cli.diagnosis.top_limits import describe_largest, describe_limits, usage_fields
from balsad.balsadm.output.columns import columns, terminal_width, width, wrap
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.terminal import Color, printable
from balsad.balsadm.performance import loads
from balsad.balsadm.performance.calls import MethodCalls
from balsad.balsadm.performance.diagnosis import awaits_round_trips, find_causes, find_symptoms
from balsad.balsadm.performance.samples import ClusterSample, Latency, MemberSample
from balsad.balsadm.performance.shortages import SHORTAGES
from balsad.balsadm.performance.traffic import Traffic, ranked_addresses, total_traffic
from balsad.balsadm.texts import Texts
from balsad.balsadm.texts.message import statement_of
from balsad.base.go.sizes import humanize_bytes
from balsad.base.load import Load

if TYPE_CHECKING:
    from balsad.balsadm.performance.store import Episode

_NAME_CELLS_MIN: Final = 8
_GAP: Final = "  "
_MEMBER_COLUMNS: Final = (
    *("member", "top-cpu", "top-memory", "top-db", "top-sync", "top-commit", "top-wait", "top-sent", "top-watches"),
)
_WIDE_MEMBER_COLUMNS: Final = ("top-reads", "top-peer")
_WIDE_CELLS: Final = 105
_METHOD_COLUMNS: Final = ("method", "top-calls", "top-failed", "top-latency", "top-time")
_LOAD_COLUMNS: Final = ("top-reads", "top-writes", "top-bytes", "top-latency", "top-watches")
_ADDRESS_COLUMNS: Final = ("address", "top-connections", "top-new", "top-packets", "top-received", "top-sent")
LOGGED_COLUMNS: Final = ("top-logged-reads", "top-logged-writes", "bytes")

Cell = tuple[str, float]
"""A cell's text, and the number by which it is sorted."""
_EMPTY: Final[Cell] = ("-", -1.0)


@dataclass(frozen=True, slots=True)
class Line:
    text: str = ""
    color: Color | None = None


@dataclass(frozen=True, slots=True)
class Table:
    columns: Sequence[str]
    rows: Sequence[Sequence[Cell]]

    @property
    def name(self) -> str:
        return self.columns[0]

    def sorted_by(self, column: int) -> Sequence[Sequence[Cell]]:
        """Names in ascending order, numbers in descending order."""
        return sorted(self.rows, key=lambda row: (-row[column][1], row[0][0]))


def report(output: Output, title: str, sample: ClusterSample, limit: int) -> None:
    """Print once. The command fails if a member could not be measured, but not because a cause was found."""
    if output.format == "json":
        output.result.update(_result(output.text, sample, limit))
        output.report(*_findings(sample))
    else:
        cells = terminal_width() if output.console.is_terminal else 1 << 30
        _print(output, View(output.text, title, sample, cells), limit)
    is_complete = sample.members and all(member.seconds and not member.error for member in sample.members)
    output.code = 0 if is_complete else FAILED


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


def _print(output: Output, view: View, limit: int) -> None:
    for line in (*view.summary(), Line(), *view.heading()):
        output.line(line.text, line.color)
    for table in view.tables():
        rows = table.rows if table.name == "member" else table.rows[: limit or None]
        if table.name != "member":
            output.line()
        if output.format == "table":
            output.table(table.columns, [[text for text, _ in row] for row in rows])
            continue
        shown = f"[1-{len(rows)}/{len(table.rows)}]" if len(rows) < len(table.rows) else ""
        for line in view.format(table, rows, title_suffix=shown):
            output.line(line.text, line.color)
    if notes := view.notes():
        for line in (Line(), *notes):
            output.line(line.text, line.color)


def _findings(sample: ClusterSample) -> list[Finding]:
    """The causes, and the unavailable members that they do not explain."""
    findings = find_causes(sample)
    stalled = {finding.about for finding in findings if finding.id == "disk-stalled"}
    only_grpc = {gap.about: gap.reason for gap in sample.gaps if gap.source == "metrics"}
    for member in sample.members:
        if member.error and member.name in only_grpc:
            facts = {"reason": only_grpc[member.name], "state": "only-grpc"}
            findings.append(Finding(id="member-unavailable", about=member.name, remedy="", facts=facts))
        elif member.name not in stalled and (member.error or not member.has_leader):
            facts = {"reason": member.error, "state": "unread" if member.error else "no-leader"}
            findings.append(Finding(id="member-unavailable", about=member.name, remedy=balsadm("status"), facts=facts))
    return [replace(finding, remedy="") if finding.remedy == balsadm("top") else finding for finding in findings]


def _sentence(texts: Texts, finding: Finding) -> str:
    facts = {name: value for name, value in finding.facts.items() if name != "advice"}
    return redact(statement_of(texts.finding(finding.id, finding.about, facts)))


def _summary(texts: Texts, sample: ClusterSample) -> str:
    """Return one sentence: the first cause, or else a symptom, or why there is none."""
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


class View:
    """One sample as lines and tables. Sentences are wrapped and names are shortened to `cells`."""

    def __init__(self, texts: Texts, title: str, sample: ClusterSample, cells: int) -> None:
        self._texts, self._title, self._sample, self._cells = texts, title, sample, cells

    def summary(self) -> list[Line]:
        """The causes, with advice for the first. Without a cause: what was checked, and what stands out."""
        sample, texts = self._sample, self._texts
        findings = _findings(sample)
        if not findings:
            return self.wrap(" ".join([_summary(texts, sample), *_checked(texts, sample)]))
        lines, first = [], findings[0]
        for finding in findings:
            # A shortage takes several lines, so only its worst member has them.
            alike = [other for other in findings if other.id == finding.id and other.id in SHORTAGES] or [finding]
            if finding is alike[0]:
                text = _sentence(texts, finding)
                if others := ", ".join(other.about for other in alike[1:]):
                    text += " " + texts("top.also", about=others)
                lines += self.wrap(text, Color.ERROR if finding.severity == "error" else Color.WARNING)
        if isinstance(advice := first.facts.get("advice"), Mapping):
            return lines + self.wrap(texts(f"advice.{advice['id']}"))
        if first.facts.get("state") == "only-grpc":
            return lines
        return lines + self.wrap(texts(f"top.advice.{first.id}", about=first.about, command=first.remedy))

    def heading(self) -> list[Line]:
        sample, texts = self._sample, self._texts
        writes = sample.applied(lambda member: member.puts + member.deletes) / sample.seconds
        fields = {"name": self._title, "seconds": round(sample.seconds), "time": format_local_time(sample.end)}
        leases = {name: _number(rate) for name, rate in _lease_rates(sample).items()}
        slow = sum(member.slow_watchers for member in sample.members)
        return [
            *self.wrap(texts("top.heading", writes=_number(writes), **fields)),
            *(self.wrap(limits) if (limits := " ".join(describe_limits(texts, sample))) else ()),
            *self.wrap(texts("top.leases", **leases, slow=slow)),
        ]

    def help(self) -> list[Line]:
        return [line for paragraph in self._texts("top.help").split("\n") for line in self.wrap(paragraph)]

    def notes(self) -> list[Line]:
        return [line for note in _notes(self._texts, self._sample) for line in self.wrap(note, Color.FAINT)]

    def tables(self) -> list[Table]:
        """The members, and each other table that has rows."""
        sample = self._sample
        names = _MEMBER_COLUMNS + (_WIDE_MEMBER_COLUMNS if self._cells >= _WIDE_CELLS else ())
        members = Table(names, [self._member_row(member)[: len(names)] for member in sample.members])
        clients = loads.total({loads.parent_client(name) or name: load} for name, load in sample.clients.items())
        logged = {**sample.logged_clients, **sample.logged_prefixes}
        others = [
            Table(_METHOD_COLUMNS, [_method_row(name, calls, sample.seconds) for name, calls in sample.calls.items()]),
            Table(_ADDRESS_COLUMNS, [self._address_row(name, row) for name, row in _addresses(sample).items()]),
            self._load_table(("prefix", *_LOAD_COLUMNS), sample.prefixes, partial(_load_cells, sample.seconds)),
            self._load_table(("who", *_LOAD_COLUMNS), clients, partial(_load_cells, sample.seconds)),
            self._load_table(("top-logged", *LOGGED_COLUMNS), logged, _logged_cells),
        ]
        return [members, *(table for table in others if table.rows)]

    def format(
        self,
        table: Table,
        rows: Sequence[Sequence[Cell]],
        *,
        mark: str = "  ",
        title_suffix: str = "",
        sorted_column: int | None = None,
    ) -> list[Line]:
        """The header, which begins with `mark`, and these rows."""
        header = [self._texts(f"column.{name}") for name in table.columns]
        if sorted_column is not None:
            header[sorted_column] += "*"
        header[0] = f"{header[0]} {title_suffix}".rstrip()
        body = [[printable(text, keep="") for text, _ in row] for row in rows]
        used = max(map(width, columns([("  ", *row[1:]) for row in (header, *body)], _GAP)))
        for row in body:
            row[0] = _shortened(row[0], max(_NAME_CELLS_MIN, self._cells - used))
        first, *others = columns([header, *body], _GAP)
        return [Line(mark + first, Color.HEADING), *(Line("  " + line) for line in others)]

    def wrap(self, text: str, color: Color | None = None) -> list[Line]:
        return [Line(line, color) for line in wrap(printable(text, keep=""), self._cells)]

    def _member_row(self, member: MemberSample) -> Sequence[Cell]:
        name = (f"{member.name} *" if member.is_leader else member.name, 0.0)
        sync = (self._texts("top.stalled"), member.stalled_s) if member.stalled_s else _p99(member.sync)
        if not member.seconds:
            return (name, *[_EMPTY] * 3, sync, *[_EMPTY] * 6)
        cpu = 100 * member.rate(member.cpu_s)
        return (
            name,
            (f"{cpu:.0f} %", cpu) if member.memory else _EMPTY,  # a sample without memory has no CPU time
            *(_bytes(member.memory), _bytes(member.size)),
            *(sync, _p99(member.commit), _p99(member.quorum_waits)),
            *(_bytes(member.rate(member.sent_bytes)), (str(member.watches), member.watches)),
            *(_amount(member.rate(member.reads)), _duration(min(member.round_trips_s.values(), default=None))),
        )

    def _address_row(self, address: str, traffic: Traffic) -> Sequence[Cell]:
        counts = map(_amount, (traffic.connections, traffic.new_per_s, traffic.packets_per_s))
        name = address or self._texts("top.other")
        return (name, 0.0), *counts, _bytes(traffic.received_per_s), _bytes(traffic.sent_per_s)

    def _load_table(self, names: Sequence[str], table: loads.Loads, cells: Callable[[Load], Sequence[Cell]]) -> Table:
        other = self._texts("top.other")
        return Table(names, [((name or other, 0.0), *cells(table[name])) for name in loads.ranked(table)])


def _checked(texts: Texts, sample: ClusterSample) -> Iterator[str]:
    """Yield the sentences for a sample without a cause: what was checked, the busiest call, and the use of memory."""
    if sample.measured:
        yield texts("top.checked")
    if sample.calls:
        method, calls = next(iter(sample.calls.items()))
        busiest = max(sample.measured or sample.members, key=lambda member: member.rate(member.cpu_s))
        fields = {"about": busiest.name, "percent": round(100 * busiest.rate(busiest.cpu_s))}
        yield texts("top.stands-out", method=method, rate=_number(calls.count / sample.seconds), **fields)
    yield from describe_largest(texts, sample)


def _addresses(sample: ClusterSample) -> dict[str, Traffic]:
    """Of all members, the busiest first."""
    table = total_traffic(member.addresses or {} for member in sample.members)
    return {address: table[address] for address in ranked_addresses(table)}


def _lease_rates(sample: ClusterSample) -> dict[str, float]:
    """Every member counts the grants, but only the leader counts the renewals and expiries."""
    return {
        "granted": sample.applied(lambda member: member.leases_granted) / sample.seconds,
        "renewed": sum(member.leases_renewed for member in sample.members) / sample.seconds,
        "expired": sum(member.leases_expired for member in sample.members) / sample.seconds,
    }


def _shortened(name: str, cells: int) -> str:
    """The end is kept: it has the kind of a prefix, and the address of a client."""
    while width(name) > cells:
        name = "..." + name[4:]
    return name


def _method_row(method: str, calls: MethodCalls, seconds: float) -> Sequence[Cell]:
    times = (None, None) if calls.seconds is None else (calls.seconds / calls.count, calls.seconds / seconds)
    return (method, 0.0), _amount(calls.count / seconds), _amount(calls.failed / seconds), *map(_duration, times)


def _load_cells(seconds: float, load: Load) -> Sequence[Cell]:
    rates = _amount(load.reads / seconds), _amount(load.writes / seconds)
    return (
        *rates,
        _bytes((load.read_bytes + load.write_bytes) / seconds),
        _duration(_latency_s(load)),
        _amount(load.watches),
    )


def _logged_cells(load: Load) -> Sequence[Cell]:
    return _amount(load.reads), _amount(load.writes), _bytes(load.read_bytes + load.write_bytes)


def logged_cells(load: Load) -> Sequence[str]:
    return [text for text, _ in _logged_cells(load)]


def _latency_s(load: Load) -> float | None:
    """The mean. Writes that were seen through a watch have no duration."""
    timed = load.reads + (load.writes if load.write_s else 0)
    return (load.read_s + load.write_s) / timed if timed else None


def _number(value: float) -> str:
    return f"{value:.1f}" if 0 < value < 1 else f"{value:.0f}"


def _amount(value: float) -> Cell:
    return (_number(value), value) if value else _EMPTY


def _bytes(value: float) -> Cell:
    return (humanize_bytes(round(value)), value) if value else _EMPTY


def _duration(seconds: float | None) -> Cell:
    if seconds is None:
        return _EMPTY
    return f"{seconds:.1f} s" if seconds >= 1 else f"{_number(max(0.1, 1000 * seconds))} ms", seconds


def _p99(latency: Latency) -> Cell:
    return _duration(latency.quantile(0.99))


# ---- JSON


def _result(texts: Texts, sample: ClusterSample, limit: int) -> dict[str, object]:
    def rates(table: loads.Loads) -> list[dict[str, object]]:
        return [_load_fields(name, table[name], sample.seconds) for name in loads.ranked(table)[: limit or None]]

    return {
        "from": _iso(sample.start),
        "to": _iso(sample.end),
        "summary": _summary(texts, sample),
        "members": [_member_fields(member) for member in sample.members],
        "methods": [_method_fields(name, calls, sample.seconds) for name, calls in sample.calls.items()],
        "leases_per_s": _lease_rates(sample),
        "prefixes": rates(sample.prefixes),
        "clients": rates(sample.clients),
        "addresses": [_address_fields(*row) for row in _addresses(sample).items()][: limit or None],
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
            "slow_watchers": member.slow_watchers,
            "cpu": member.rate(member.cpu_s) if member.memory else None,
            "memory": member.memory or None,
            "db_size": member.size,
            "quorum_wait_p99_s": member.quorum_waits.quantile(0.99),
            **usage_fields(member),
        }
    return {name: value for name, value in fields.items() if value is not None}


def _address_fields(address: str, traffic: Traffic) -> dict[str, object]:
    return {
        "address": address,
        "connections": traffic.connections,
        "new_connections_per_s": traffic.new_per_s,
        "packets_per_s": traffic.packets_per_s,
        "received_bytes_per_s": traffic.received_per_s,
        "sent_bytes_per_s": traffic.sent_per_s,
    }


def _method_fields(name: str, calls: MethodCalls, seconds: float) -> dict[str, object]:
    fields = {"name": name, "calls_per_s": calls.count / seconds, "failed_per_s": calls.failed / seconds}
    return fields if calls.seconds is None else {**fields, "latency_s": calls.seconds / calls.count}


def _load_fields(name: str, load: Load, seconds: float) -> dict[str, object]:
    sums = ("reads", "read_bytes", "writes", "write_bytes")
    fields = {"name": name, **{f"{field}_per_s": getattr(load, field) / seconds for field in sums}}
    fields |= {"latency_s": _latency_s(load), "watches": round(load.watches)}
    return {key: value for key, value in fields.items() if value is not None}


def _iso(time: float) -> str:
    return f"{datetime.fromtimestamp(time, UTC):%Y-%m-%dT%H:%M:%SZ}"
