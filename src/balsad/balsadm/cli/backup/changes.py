"""Timelines and segments in the output of `backup list` and `backup verify`.

A *timeline* is one unbroken history of a cluster. *Segments* are the files with its changes between full backups. In a
timeline's summary, `ranges` are the spans of revisions that can be restored, and `times` the periods in which any time
can be restored.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import zip_longest

from balsad.balsadm.backup.catalog.archive import Archive, Backup
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.protection.health import BackupHealth, TimelineSummary
from balsad.balsadm.backup.protection.periods import range_fields, range_note, whole_seconds
from balsad.balsadm.backup.restore_points.outcomes import (
    EmptiedClusterError,
    Refusal,
    Request,
)
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.base.problem import IdentityMissing, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.opening.reporting import time_text
from balsad.balsadm.history.opening.sources import BackupSource, advising
from balsad.balsadm.invocation.archiving import describe_reason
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
    head["timeline-reason"] = describe_reason(context, summary.reason)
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


def verify_latest(context: Context, archive: Archive, history: ClusterHistory, verified: Backup) -> None:
    """Report as an error that `restore latest`, or the end of --timeline, would be refused. Raises Problem.

    Unless it consists of the `verified` backup alone, it is built as a restore would build it.
    """
    request = Request(timeline=context.flag("timeline"))
    try:
        # `advising` adds to a refusal the command that would accept the loss.
        with advising(context.sources, ""):
            chain = resolve(history, request).chain
            # The chain is the files of a restore: a full backup (`base`), segments, and maybe another backup that
            # supplies the users. Nothing is built if the command has already failed.
            if not context.output.code and (chain.segments or chain.users_from or chain.base.name != verified.name):
                with (
                    suppress(IdentityMissing),
                    BackupSource(context.sources, archive, history).built(request),
                ):
                    pass  # Building the db file is the test. It is skipped without the secret key.
    except Refusal as refusal:
        # After a cluster has lost its data, both histories can be restored. That choice is no fault of the backups.
        if not isinstance(refusal, EmptiedClusterError):
            context.output.find_errors([(refusal.id, refusal.facts)])


def verify_segments(context: Context, archive: Archive, stored: StoredTimeline) -> None:
    """Read all segments of a timeline, and report the damaged and the missing ones. Raises Problem."""
    from balsad.balsadm.backup.verification.chains import check_segments, missing_segments

    segments = stored.listed_segments
    if not segments:
        return
    with context.output.progress("restore.progress", sum(segment.size for segment in segments)) as meter:
        failures, unread = check_segments(archive, stored, context.backups.identities(), meter.advance)
    failures += missing_segments(archive, stored)
    if unread:  # they are encrypted for another key
        context.output.find("segments-other-key", count=len(unread), first=unread[0].first, last=unread[-1].last)
    context.output.result["changes"] = len(segments)
    context.output.find_errors(failures)
    if not failures and not unread:
        first, last = segments[0].first, stored.segments_end
        context.output.say("changes.verified", count=len(segments), first=first, last=last)


def verify_changes(context: Context, archive: Archive, stored: StoredTimeline, backup: Backup) -> None:
    """Compare a full backup with the previous one and the segments between them. Raises Problem."""
    from balsad.balsadm.backup.verification.chains import base_before, verify_chain

    before = base_before(stored, backup)
    if before is None:
        raise Problem("changes-nothing-before", name=backup.name)
    if not stored.usable_segments:
        raise Problem("changes-not-stored", name=backup.name)
    identities = context.backups.identities()
    with scratch_dir(os.environ, "drills") as scratch:
        verdict = verify_chain(archive, stored, backup, before, identities, scratch, datetime.now(UTC))
    context.output.find_errors(verdict.failures)
    if verdict.equal:
        context.output.say(
            "changes.proven", before=before.name, name=backup.name, first=verdict.first, last=verdict.last
        )
    elif not verdict.failures:
        raise Problem("changes-not-compared", name=backup.name)
