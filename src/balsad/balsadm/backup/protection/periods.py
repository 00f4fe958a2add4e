"""Describes the times that can be restored, for `status`, `backup list` and the web UI. Pure functions."""

from __future__ import annotations

import math
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from balsad.balsadm.backup.catalog.chain import Span
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.texts import Note

if TYPE_CHECKING:
    from balsad.balsadm.backup.protection.health import BackupHealth


def whole_seconds(span: Span) -> dict[str, str]:
    """The first and the last time of a period, rounded so that both can be restored."""
    first_s = math.ceil(span.first_ms / 1000)
    return {"first": format_local_time(first_s), "last": format_local_time(max(first_s, span.last_ms // 1000))}


def reaches_present(health: BackupHealth) -> bool:
    """Whether the last period ends at the cluster's state, apart from the normal lag."""
    if not (health.periods and health.revision) or health.is_cluster_behind or health.is_lagging:
        return False
    return health.periods[-1].last == health.latest_revision


def range_note(health: BackupHealth) -> Note | None:
    """The sentence that says which times can be restored; None without continuous backup."""
    if not (periods := health.periods):
        return None
    fields = {"first": whole_seconds(periods[0])["first"], "last": whole_seconds(periods[-1])["last"]}
    if health.lacks_key:
        return Note("changes.span-without-key", fields)
    if len(periods) > 1:
        is_current = reaches_present(health) and not health.lag_revisions
        text_id = "changes.span-gaps-now" if is_current else "changes.span-gaps"
        return Note(text_id, {**fields, "count": len(periods) - 1})
    if not reaches_present(health):
        return Note("changes.span", fields)
    if health.lag_revisions:
        return Note("changes.span-behind", {**fields, "behind": f"{health.lag_s:.1f}"})
    return Note("changes.span-now", fields)


def range_fields(health: BackupHealth) -> dict[str, object] | None:
    """An element of `changes` in the JSON output of `status` and `backup list`; None without continuous backup."""
    if health.continuous_range is None:
        return None
    revisions = health.timelines[-1].ranges[-1]
    fields: dict[str, object] = {"cluster": health.cluster, "first": revisions.first, "last": revisions.last}
    fields.update(period_fields(health.continuous_range))
    return {**fields, "behind_s": round(health.lag_s, 1)} if health.revision else fields


def period_fields(span: Span) -> dict[str, str]:
    return {
        name: datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        for name, time_ms in (("from", span.first_ms), ("to", span.last_ms))
    }
