"""The page `/backups`: the restorable ranges on a time axis, a calendar, and a table of the full backups."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.ui.axes import TimeAxis
from balsad.balsadm.ui.layout import clock, day_and_time, exact_time, findings, grouped, notice, sub, table, titled
from balsad.balsadm.ui.markup import Child, Markup, join, link, tag
from balsad.balsadm.ui.pager import Pager
from balsad.balsadm.ui.visit import LOADING_REFRESH_S, BackupListing, CheckResults, Page, Visit
from balsad.base.go.durations import format_duration
from balsad.base.go.sizes import humanize_bytes

if TYPE_CHECKING:
    from balsad.balsadm.backup.catalog.chain import Span

CALENDAR_DAYS: Final = 14
STYLES: Final = {"proven": "good", "failed": "bad", "unproven": "warn"}
AXIS_MIN_S: Final = 60.0
MARK_PERCENT_MIN: Final = 0.3
"""The least width of a range or a gap on the axis. A single full backup has no duration at all."""
REFRESH_S: Final = 5
OUTDATED: Final = timedelta(seconds=25)
"""A listing only gets this old if reading the target is slow."""


@dataclass(frozen=True, slots=True)
class Gap:
    """A period that cannot be restored, in seconds since the epoch, rounded outwards."""

    start_s: int
    end_s: int
    is_open: bool = False
    """Whether it lasts until the time of the listing."""


async def page(visit: Visit) -> Page:
    texts, title = visit.texts, visit.texts("ui.tab.backups")
    assert visit.source is not None, "the page exists only with a data source"
    try:
        listing = await visit.source.backups(prefers_fresh=True)
    except Problem as problem:
        text = texts("ui.backups.unreadable", reason=texts(f"problem.{problem.id}", **problem.facts))
        return titled(title, notice(text, "bad"), refresh_s=REFRESH_S, status=400)
    if listing is None:
        return titled(title, notice(texts("ui.backups.loading")), refresh_s=LOADING_REFRESH_S)
    now, gaps = datetime.now(UTC), _find_gaps(listing)
    is_outdated = now - listing.listed_at > OUTDATED
    return titled(
        title,
        notice(texts("ui.backups.outdated", time=clock(listing.listed_at)), "warn") if is_outdated else None,
        _recovery_window(texts, listing.recovery_window),
        findings(texts, CheckResults(listing.findings)),
        _ranges(texts, listing, gaps),
        _gap_table(visit, gaps),
        tag("h2", texts("ui.backups.full")),
        sub(texts("ui.backups.where", count=len(listing.backups), target=listing.target)),
        _full_backups(visit, listing.backups, now, expiring=listing.expiring),
        refresh_s=REFRESH_S,
        read_at=listing.listed_at,
    )


def _find_gaps(listing: BackupListing) -> list[Gap]:
    """The gaps in point-in-time recovery, oldest first."""
    gaps = [
        Gap(earlier.last_ms // 1000, math.ceil(later.first_ms / 1000)) for earlier, later in pairwise(listing.periods)
    ]
    if listing.periods and listing.ends_before_present:
        start_s = listing.periods[-1].last_ms // 1000
        gaps.append(Gap(start_s, max(start_s, math.ceil(listing.listed_at.timestamp())), is_open=True))
    return gaps


def _gap_table(visit: Visit, gaps: Sequence[Gap]) -> Child:
    if not gaps:
        return None
    texts, pager = visit.texts, Pager.of(visit, parameter="skip-gaps")
    rows = [
        [
            exact_time(gap.start_s),
            texts("ui.backups.gap-open") if gap.is_open else exact_time(gap.end_s),
            format_duration((gap.end_s - gap.start_s) * 10**9),
        ]
        for gap in pager.select(gaps[::-1])
    ]
    title = texts("ui.backups.gaps")
    columns = ("gap-start", "gap-end", "gap-length")
    return tag("section", tag("h2", title), table(texts, columns, rows, title), pager.links(len(gaps)), class_="gaps")


def _recovery_window(texts: Texts, note: Note | None) -> Child:
    """The period that point-in-time recovery covers, if there is a continuous backup."""
    return tag("p", note.written(texts)) if note else None


def _full_backups(visit: Visit, backups: Sequence[Backup], now: datetime, *, expiring: frozenset[str]) -> Child:
    """`expiring` names the backups that the retention removes next."""
    texts, pager = visit.texts, Pager.of(visit)
    if not backups:
        return notice(join(texts("ui.backups.none"), " ", tag("code", texts.command(balsadm("backup run")))), "warn")
    columns = ("backup", "age", "state", "revision", "keys", "size", "")
    rows = [_row(texts, backup, now, is_expiring=backup.name in expiring) for backup in pager.select(backups)]
    return join(
        _calendar(texts, backups, now),
        sub(texts("ui.backups.expiring", count=len(expiring))) if expiring else None,
        table(texts, columns, rows, texts("ui.tab.backups")),
        pager.links(len(backups)),
    )


def _ranges(texts: Texts, listing: BackupListing, gaps: Sequence[Gap]) -> Child:
    """One bar per timeline, newest first, from the oldest restorable time until now."""
    timelines = listing.timelines
    times = [
        time_ms / 1000 for timeline in timelines for span in timeline.times for time_ms in (span.first_ms, span.last_ms)
    ]
    if not times:
        return None
    end = max(listing.listed_at.timestamp(), *times)
    axis = TimeAxis(min(end - AXIS_MIN_S, *times), end)
    bars = []
    for timeline in reversed(timelines):
        label = texts("timeline.current", timeline=timeline.label) if timeline.is_current else timeline.label
        name = texts("ui.backups.timeline", timeline=label, reason=texts(f"timeline.reason-{timeline.reason}"))
        track = tag("rect", width="100%", height="100%", class_="track")
        # A gap is drawn on the timeline that it follows: over the ranges, and below single full backups.
        spans = [_range(texts, span, axis) for span in timeline.times if span.first_ms < span.last_ms]
        ends_s = {span.last_ms // 1000 for span in timeline.times}
        spans += [_gap(texts, gap, axis) for gap in gaps if gap.start_s in ends_s]
        spans += [_range(texts, span, axis) for span in timeline.times if span.first_ms == span.last_ms]
        kind = "good" if timeline.is_current else "sub"
        bars.append(join(tag("h3", name), tag("svg", track, spans, class_=kind, role="group", aria_label=name)))
    return join(
        tag("h2", texts("ui.backups.ranges")),
        tag("div", bars, axis.labels(), tag("p", texts("ui.backups.ranges-legend")), class_="card ranges"),
    )


def _range(texts: Texts, span: Span, axis: TimeAxis) -> Markup:
    first, last = (datetime.fromtimestamp(time_ms / 1000, UTC) for time_ms in (span.first_ms, span.last_ms))
    title = texts(
        "ui.backups.range",
        start=day_and_time(first),
        end=day_and_time(last),
        first=grouped(span.first),
        last=grouped(span.last),
    )
    return _mark(axis, first.timestamp(), last.timestamp(), title, "range")


def _gap(texts: Texts, gap: Gap, axis: TimeAxis) -> Markup:
    title = texts("ui.backups.gap", start=exact_time(gap.start_s), end=exact_time(gap.end_s))
    return _mark(axis, gap.start_s, gap.end_s, title, "gap")


def _mark(axis: TimeAxis, start_s: float, end_s: float, title: str, kind: str) -> Markup:
    """Draw one rectangle on a timeline's bar. `kind` is its CSS class: `range` or `gap`."""
    left, right = 100 * axis.position(start_s), 100 * axis.position(end_s)
    # A gap is wider than a single backup at its edge, which would otherwise hide it.
    width = max(MARK_PERCENT_MIN * (2 if kind == "gap" else 1), right - left)
    return tag("rect", tag("title", title), x=f"{left:.2f}%", width=f"{width:.2f}%", height="100%", class_=kind)


def _row(texts: Texts, backup: Backup, now: datetime, *, is_expiring: bool) -> list[Child]:
    manifest = backup.manifest
    state = tag("span", texts(f"ui.backups.is-{backup.state}"), class_=f"badge {STYLES[backup.state]}")
    return [
        tag("a", day_and_time(manifest.taken), href=link("/keys", at=f"backup:{backup.name}"), title=backup.name),
        texts.ago(now - manifest.taken),
        join(state, tag("span", texts("ui.backups.expiring"), class_="badge") if is_expiring else None),
        grouped(manifest.revision),
        "" if manifest.keys is None else grouped(manifest.keys),
        humanize_bytes(manifest.stored_bytes),
        tag("a", texts("ui.backups.changed"), href=link("/changes", from_=f"backup:{backup.name}")),
    ]


def _calendar(texts: Texts, backups: Sequence[Backup], now: datetime) -> Markup:
    """Draw one row of squares for each of the last days, newest first, back to the day of the oldest backup."""
    days: defaultdict[date, list[Backup]] = defaultdict(list)
    for backup in backups:
        days[backup.manifest.taken.astimezone().date()].append(backup)
    today = now.astimezone().date()
    rows = []
    for age in range(CALENDAR_DAYS):
        day = today - timedelta(days=age)
        squares = [_square(texts, backup) for backup in reversed(days.get(day, ()))]
        rows.append(tag("li", tag("time", f"{day:%m-%d}", datetime=f"{day}"), tag("span", squares, class_="squares")))
        if not any(other < day for other in days):
            break
    return tag("ol", rows, class_="calendar", aria_label=texts("ui.backups.calendar"))


def _square(texts: Texts, backup: Backup) -> Markup:
    label = f"{backup.manifest.taken.astimezone():%H:%M} {texts(f'ui.backups.is-{backup.state}')}"
    href = link("/keys", at=f"backup:{backup.name}")
    return tag(
        "a", tag("span", label, class_="hidden"), href=href, title=label, class_=f"square {STYLES[backup.state]}"
    )
