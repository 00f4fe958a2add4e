"""The page `/charts`: sizes, rates, latencies and leader changes of the last hour, day or week, as SVG.

A *ring* is the sampled `Point`s of one member, oldest first. A *run* is a part of it without a gap, and becomes a line.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.performance.points import Point
from balsad.balsadm.performance.samples import INTERVAL_S
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.axes import TimeAxis, round_up
from balsad.balsadm.ui.layout import choice, day_and_time, grouped, notice, sub, titled
from balsad.balsadm.ui.markup import Markup, link, tag
from balsad.balsadm.ui.visit import Page, Visit
from balsad.base.go.sizes import humanize_bytes

PERIOD_MIN_S: Final = 600.0
PERIODS: Final = {"hour": (3600.0, INTERVAL_S), "day": (86400.0, 300.0), "week": (7 * 86400.0, 1800.0)}
"""The length of each period, and the step between its points."""
GAP_STEPS: Final = 2.5
"""Samples that are further apart are not connected, and a member whose last sample is older has no current value."""
WIDTH: Final = 600
HEIGHT: Final = 120
COLORS: Final = 5
"""The number of line colors in the style sheet."""

Coordinate = tuple[float, float]
"""A time and a value."""


@dataclass(frozen=True, slots=True)
class Chart:
    """A chart of one number of the samples. `unit`: rate, time, size, number or count; a count is added up."""

    name: str
    read: Callable[[Point], float | None]
    unit: str


CHARTS: Final = (
    Chart("size", lambda sample: sample.size or None, "size"),
    Chart("writes", lambda sample: sample.writes_per_s, "rate"),
    Chart("reads", lambda sample: sample.reads_per_s, "rate"),
    Chart("sync", lambda sample: sample.sync_s, "time"),
    Chart("commit", lambda sample: sample.commit_s, "time"),
    Chart("apply", lambda sample: sample.apply_s, "time"),
    Chart("peer", lambda sample: sample.peer_s, "time"),
    Chart("sent", lambda sample: sample.sent_bytes_per_s, "size"),
    Chart("written", lambda sample: sample.put_bytes_per_s, "size"),
    Chart("watches", lambda sample: sample.watches, "number"),
    Chart("leader", lambda sample: float(sample.leader_changes), "count"),
    Chart("slow", lambda sample: float(sample.slow), "count"),
)


async def page(visit: Visit) -> Page:
    """Render all charts for the period in the URL.

    The last hour comes from this process's own samples. A day or a week needs the guard's samples (`visit.recorded`).
    """
    texts, now = visit.texts, time.time()
    title = texts("ui.tab.charts")
    period, links = "hour", None
    samples: Mapping[str, Sequence[Point]] = {name: list(ring) for name, ring in visit.samples.items() if ring}
    if visit.recorded is not None:
        period = next((name for name in PERIODS if name == visit.query.text("period")), period)
        options = [(texts(f"ui.charts.{name}"), link("/charts", period=name), name == period) for name in PERIODS]
        links = choice(options, texts("ui.charts.period"))
    length_s, step_s = PERIODS[period]
    if visit.recorded is not None and period != "hour":
        samples = await visit.recorded(now - length_s, step_s)
    if not samples:
        text = texts("ui.charts.soon", seconds=int(step_s)) if period == "hour" else texts("ui.charts.unrecorded")
        return titled(title, links, notice(text), refresh_s=int(step_s))
    if period == "hour":
        # Until there is a whole hour of samples, the axis is shortened to fit them.
        length_s = min(length_s, max(PERIOD_MIN_S, *(now - ring[0].taken for ring in samples.values())))
        caption = texts("ui.charts.span", count=round(length_s / 60))
    else:
        caption = texts("ui.charts.peaks", count=round(step_s / 60))
    axis, gap_s = TimeAxis(now - length_s, now), GAP_STEPS * step_s
    return titled(
        title,
        sub(caption),
        links,
        _legend(texts, samples, now - gap_s),
        tag("div", [_chart(texts, samples, axis, chart, gap_s) for chart in CHARTS], class_="charts"),
        refresh_s=int(step_s),
    )


def _legend(texts: Texts, samples: Mapping[str, Sequence[Point]], stale_before: float) -> Markup:
    """Render the members with their colors. One without a sample since `stale_before` gets the time of its last."""
    entries = []
    for number, (name, ring) in enumerate(samples.items()):
        label = name
        if ring[-1].taken < stale_before:
            label = texts(
                "ui.charts.stale", member=name, time=day_and_time(datetime.fromtimestamp(ring[-1].taken, UTC))
            )
        entries.append(tag("li", label, class_=f"line{number % COLORS}"))
    return tag("ul", entries, class_="legend")


def _chart(texts: Texts, samples: Mapping[str, Sequence[Point]], axis: TimeAxis, chart: Chart, gap_s: float) -> Markup:
    """Render one card: the current value (for a count, the total), a caption, and a line for each member."""
    runs = [_runs(ring, chart, axis, gap_s) for ring in samples.values()]
    points = [[point for run in member for point in run] for member in runs]
    peak = max((value for member in points for _, value in member), default=0.0)
    title = texts(f"ui.charts.{chart.name}")
    if chart.unit == "count":
        # Every member counts the same leader changes, so the total is the largest count and not the sum.
        current = formatted(max(sum(value for _, value in member) for member in points), chart.unit)
        caption, top = texts("ui.charts.in-all"), round_up(max(2.0, peak))
    else:
        newest = [member[-1][1] for member in points if member and axis.end - member[-1][0] <= gap_s]
        current = formatted(max(newest, default=None), chart.unit)
        caption, top = texts("ui.charts.peak", most=formatted(peak, chart.unit)), round_up(peak)
    value_labels = [tag("span", formatted(top * share, chart.unit)) for share in (1, 0.5, 0)]
    return tag(
        "section",
        tag("h2", title),
        tag("strong", current),
        tag("p", caption if any(points) else texts("ui.charts.nothing")),
        tag(
            "div",
            tag("div", value_labels if any(points) else None, class_="value-axis"),
            _drawing(runs, f"{title}: {current}, {caption}", axis, top),
            axis.labels(),
            class_="plot",
        ),
        class_="card",
    )


def _runs(ring: Sequence[Point], chart: Chart, axis: TimeAxis, gap_s: float) -> list[list[Coordinate]]:
    """The points of one member, split wherever a sample or a value is missing."""
    runs: list[list[Coordinate]] = [[]]
    for sample in ring:
        value = chart.read(sample)
        if value is None or (runs[-1] and sample.taken - runs[-1][-1][0] > gap_s):
            runs.append([])
        if value is not None and sample.taken >= axis.start:
            runs[-1].append((sample.taken, value))
    return [run for run in runs if run]


def formatted(value: float | None, unit: str) -> str:
    """A number with its unit; - if it is unknown."""
    if value is None:
        return "-"
    if unit == "size":
        return humanize_bytes(int(value))
    if unit == "time":
        if value >= 1:
            return f"{value:.1f} s"
        return f"{value * 1000:.0f} ms" if value >= 0.01 else f"{value * 1000:.2g} ms"
    number = grouped(round(value)) if value >= 10 or value == round(value) else f"{value:.2g}"
    return f"{number}/s" if unit == "rate" else number


# ---- the drawing, in SVG


def _drawing(runs: Sequence[Sequence[Sequence[Coordinate]]], label: str, axis: TimeAxis, top: float) -> Markup:
    """The lines of all members; `top` is the value at the upper edge."""
    grid = [tag("line", x1=0, x2=WIDTH, y1=y, y2=y) for y in (0, HEIGHT // 2, HEIGHT)]
    lines = [
        tag("g", [_line(run, axis, top, is_filled=len(runs) == 1) for run in member], class_=f"line{number % COLORS}")
        for number, member in enumerate(runs)
    ]
    view = f"0 0 {WIDTH} {HEIGHT}"
    return tag(
        "svg", tag("title", label), grid, lines, viewBox=view, preserveAspectRatio="none", class_="line", role="img"
    )


def _line(run: Sequence[Coordinate], axis: TimeAxis, top: float, *, is_filled: bool) -> list[Markup]:
    """Render a run as SVG. With `is_filled`, the area below the line is drawn too."""
    points = [(WIDTH * axis.position(taken), HEIGHT * (1 - value / top)) for taken, value in run]
    if len(points) == 1:  # A single point would be invisible.
        points.insert(0, (points[0][0] - 2, points[0][1]))
    path = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    line = tag("polyline", points=path)
    if not is_filled:
        return [line]
    return [tag("polygon", points=f"{points[0][0]:.1f},{HEIGHT} {path} {points[-1][0]:.1f},{HEIGHT}"), line]
