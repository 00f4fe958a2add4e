"""Backups: the restorable ranges on a time axis, a calendar, and a table of the full backups."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from datetime import UTC, date, datetime, timedelta
from typing import TYPE_CHECKING, Final

from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.ui.axes import TimeAxis
from balsad.balsadm.ui.layout import day_and_time, grouped, notice, sub, table, titled
from balsad.balsadm.ui.markup import Child, Markup, join, link, tag
from balsad.balsadm.ui.visit import SOON_S, Page, Visit
from balsad.base.go.sizes import humanize_bytes

if TYPE_CHECKING:
    from balsad.balsadm.backup.catalog.chain import Span
    from balsad.balsadm.backup.protection.health import TimelineSummary

CALENDAR_DAYS: Final = 14
STYLES: Final = {"proven": "good", "failed": "bad", "unproven": "warn"}
ROWS_MAX: Final = 200
AXIS_MIN_S: Final = 60.0


async def page(visit: Visit) -> Page:
    texts = visit.texts
    assert visit.source is not None, "the page exists only with a data source"
    listing = await visit.source.backups()
    if listing is None:
        return titled(texts("ui.tab.backups"), notice(texts("ui.backups.looking")), renew_s=SOON_S)
    now = datetime.now(UTC)
    return titled(
        texts("ui.tab.backups"),
        _recovery_window(texts, listing.reach),
        _ranges(texts, listing.timelines, listing.listed_at or now),
        tag("h2", texts("ui.backups.full")),
        sub(texts("ui.backups.where", count=len(listing.backups), target=listing.target)),
        _full_backups(texts, listing.backups, now, expiring=listing.leaving),
        renew_s=60,
    )


def _recovery_window(texts: Texts, note: Note | None) -> Child:
    """The period that point-in-time recovery covers, if there is a continuous backup."""
    return tag("p", note.written(texts)) if note else None


def _full_backups(texts: Texts, backups: Sequence[Backup], now: datetime, *, expiring: frozenset[str]) -> Child:
    """`expiring` names the backups that the retention removes next."""
    if not backups:
        return notice(join(texts("ui.backups.none"), " ", tag("code", "balsadm backup run")), "warn")
    columns = ("backup", "age", "state", "revision", "keys", "size", "")
    rows = [_row(texts, backup, now, is_expiring=backup.name in expiring) for backup in backups[:ROWS_MAX]]
    return join(
        _calendar(texts, backups, now),
        sub(texts("ui.backups.leaving", count=len(expiring))) if expiring else None,
        table(texts, columns, rows, texts("ui.tab.backups")),
    )


def _ranges(texts: Texts, timelines: Sequence[TimelineSummary], now: datetime) -> Child:
    """One bar per timeline, newest first, from the oldest restorable time until now."""
    times = [
        time_ms / 1000 for timeline in timelines for span in timeline.times for time_ms in (span.first_ms, span.last_ms)
    ]
    if not times:
        return None
    end = max(now.timestamp(), *times)
    axis = TimeAxis(min(end - AXIS_MIN_S, *times), end)
    bars = []
    for timeline in reversed(timelines):
        label = texts("timeline.current", timeline=timeline.label) if timeline.is_current else timeline.label
        name = texts("ui.backups.timeline", timeline=label, reason=texts(f"timeline.reason-{timeline.reason}"))
        track = tag("rect", width="100%", height="100%", class_="track")
        spans = [_range(texts, span, axis) for span in timeline.times]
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
    left, right = (100 * axis.position(time.timestamp()) for time in (first, last))
    width = max(0.2, right - left)  # A single full backup has no duration.
    return tag("rect", tag("title", title), x=f"{left:.2f}%", width=f"{width:.2f}%", height="100%", class_="range")


def _row(texts: Texts, backup: Backup, now: datetime, *, is_expiring: bool) -> list[Child]:
    manifest = backup.manifest
    state = tag("span", texts(f"ui.backups.is-{backup.state}"), class_=f"badge {STYLES[backup.state]}")
    return [
        tag("a", day_and_time(manifest.taken), href=link("/keys", at=f"backup:{backup.name}"), title=backup.name),
        texts.ago(now - manifest.taken),
        join(state, tag("span", texts("ui.backups.leaves"), class_="badge") if is_expiring else None),
        grouped(manifest.revision),
        "" if manifest.keys is None else grouped(manifest.keys),
        humanize_bytes(manifest.stored_bytes),
        tag("a", texts("ui.backups.changed"), href=link("/changes", from_=f"backup:{backup.name}")),
    ]


def _calendar(texts: Texts, backups: Sequence[Backup], now: datetime) -> Markup:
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
