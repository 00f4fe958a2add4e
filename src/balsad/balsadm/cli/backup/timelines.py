"""Timelines in the output of `backup list` and `backup verify --all`.

A *timeline* is one unbroken history of a cluster. In its summary, `ranges` are the spans of revisions that can be
restored, and `times` the periods in which any time can be restored.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from itertools import zip_longest

from balsad.balsadm.backup.formats.timeline import describe_reason
from balsad.balsadm.backup.protection.health import BackupHealth, TimelineSummary
from balsad.balsadm.backup.protection.periods import range_fields, range_note, whole_seconds
from balsad.balsadm.history.opening.reporting import time_text
from balsad.balsadm.invocation.context import Context

_RANGES_SHOWN = 3
"""The most ranges, and the most periods, that a timeline shows without --verbose."""


def print_timelines(context: Context, clusters: Sequence[BackupHealth], *, shows_all: bool = False) -> None:
    """Each timeline with the revisions and times that it can restore."""
    summaries = [summary for health in clusters for summary in health.timelines]
    context.output.result["timelines"] = [_fields(summary) for summary in summaries]
    if ranges := [fields for health in clusters if (fields := range_fields(health))]:
        context.output.result["changes"] = ranges
    columns = ["timeline", "started", "restorable-revisions", "restorable-times", "timeline-reason"]
    if len(clusters) > 1:
        columns.insert(1, "cluster")
    shown = sys.maxsize if shows_all or context.output.is_verbose else _RANGES_SHOWN
    rows = [[row[name] for name in columns] for summary in summaries for row in _rows(context, summary, shown)]
    if rows:
        context.output.line()
        context.output.table(columns, rows, header=True)
    if len(clusters) == 1 and (note := range_note(clusters[0])):
        context.output.say(note.text_id, **note.facts)


def _fields(summary: TimelineSummary) -> dict[str, object]:
    """Return a timeline's entry in the JSON result."""
    return {
        "timeline": summary.label,
        "id": summary.id,
        "cluster": summary.cluster,
        "cluster_id": summary.cluster_id,
        "reason": summary.reason,
        "started": time_text(summary.started_ms, exact=True),
        "current": summary.is_current,
        "reached": summary.reached,
        "times": [
            {"from": time_text(span.first_ms, exact=True), "to": time_text(span.last_ms, exact=True)}
            for span in summary.times
        ],
        "ranges": [
            {
                "first": span.first,
                "last": span.last,
                "from": time_text(span.first_ms, exact=True),
                "to": time_text(span.last_ms, exact=True),
            }
            for span in summary.ranges
        ],
    }


def _rows(context: Context, summary: TimelineSummary, shown: int) -> list[dict[str, str]]:
    """Return a timeline's rows of the table, with its ranges and its periods side by side.

    More than `shown` ranges become one summary: scheduled backups of a cluster that compacts have one range each. Of
    the periods, the last `shown` are listed.
    """
    label = context.text("timeline.current", timeline=summary.label) if summary.is_current else summary.label
    head = {"timeline": label, "cluster": summary.cluster, "started": time_text(summary.started_ms)}
    head["timeline-reason"] = describe_reason(context.text, summary.reason)
    spans = summary.ranges
    revisions = [f"{span.first} - {span.last}" for span in spans] or [context.text("timeline.nothing")]
    if len(spans) > shown:
        revisions = [context.text("timeline.ranges", count=len(spans), first=spans[0].first, last=spans[-1].last)]
    periods = [
        "{first} - {last}".format(**whole_seconds(span)) for span in summary.times if span.first_ms < span.last_ms
    ]
    times = periods[-shown:] or [context.text("timeline.backups-only") if spans else "-"]
    if len(periods) > shown:
        times.insert(0, context.text("timeline.earlier-periods", count=len(periods) - shown))
    rows = []
    for revision_range, period in zip_longest(revisions, times, fillvalue=""):
        rows.append({**head, "restorable-revisions": revision_range, "restorable-times": period})
        head = dict.fromkeys(head, "")  # only the first row names the timeline
    return rows
