"""What a command says about a restore point: what was requested, what is delivered, and what comes after it.

A `Request` names a backup, a revision or a time; with none, it means `latest`. The `ExactPoint` is the state that was
found. Its `stored` is its *timeline*, one unbroken history in the backup target, and its `evidence` says why it is the
requested one: END means that it is the timeline's last state. `add_note` always prints, and `note_detail` only with
--verbose.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime

from balsad.balsadm.backup.catalog.model import ClusterHistory
from balsad.balsadm.backup.restore_points.by_revision import furthest, last_stored
from balsad.balsadm.backup.restore_points.outcomes import (
    Evidence,
    ExactPoint,
    Request,
)
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.history.state import Period
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.texts import Texts


def time_text(time_ms: int, *, exact: bool = False) -> str:
    """In the local time zone, to the second; with `exact` in RFC 3339 with milliseconds. Empty for an unknown time."""
    if exact:
        return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return format_local_time(time_ms / 1000) if time_ms else ""


def period_text(texts: Texts, period: Period, write: Callable[[int], str] = time_text) -> str:
    """A time, or the range in which it lies. Empty if nothing is known."""
    if period.exact_ms is not None:
        return write(period.exact_ms)
    # Times are written to the second, so the upper bound is rounded up.
    after = "" if period.earliest_ms is None else write(period.earliest_ms)
    before = "" if period.latest_ms is None else write(period.latest_ms + 999)
    if after and before:
        return texts("past.time-between", after=after, before=before)
    if after:
        return texts("past.time-after", after=after)
    return texts("past.time-before", before=before) if before else ""


def record_request(output: Reporter, request: Request) -> None:
    """Add the requested point to the JSON output, which then has it after a refusal too."""
    time = "" if request.time_ms is None else time_text(request.time_ms, exact=True)
    fields = {"backup": request.backup, "revision": request.revision, "time": time}
    fields |= {"latest": not any(fields.values()), "timeline": request.timeline}
    output.result["requested"] = {name: value for name, value in fields.items() if value}


def record_delivery(output: Reporter, history: ClusterHistory, point: ExactPoint) -> None:
    """Add the delivered point to the JSON output."""
    fields = {"timeline": point.stored.label, "revision": point.revision, "backup": point.chain.users_base.name}
    if point.since_ms:
        fields |= {"time_after": time_text(point.since_ms, exact=True)}
        fields |= {"time_before": time_text(point.time_ms, exact=True)}
    elif point.time_ms:
        fields["time"] = time_text(point.time_ms, exact=True)
    output.result["delivered"] = {**fields, "evidence": str(point.evidence), "target": redact(history.url)}


def describe_point(output: Reporter, request: Request, point: ExactPoint) -> str:
    """Return the source's name for the plan of a restore.

    It has the revision and the timeline only with --verbose, or if a revision was requested.
    """
    if request.time_ms is not None:
        requested = format_local_time(request.time_ms / 1000)
    else:
        requested = str(request.revision or request.backup or "latest")
    if not (output.shows_details or request.revision):
        return output.text("restore.source-latest") if requested == "latest" else requested
    return output.text("restore.source", request=requested, revision=point.revision, timeline=point.stored.label)


def report_point(output: Reporter, history: ClusterHistory, request: Request, point: ExactPoint) -> None:
    """Say what will be restored, and which stored changes come after it."""
    record_delivery(output, history, point)
    if len(history.timelines) > 1 and point.stored is history.current:
        output.note_detail("restore.timeline-current", timeline=point.stored.label)
    elif len(history.timelines) > 1:
        output.add_note("restore.timeline-earlier", timeline=point.stored.label)
    if request.time_ms is not None:
        output.note_detail(
            f"restore.evidence-{point.evidence}", time=time_text(request.time_ms), revision=point.revision
        )
    elif point.since_ms:
        period = period_text(output.text, Period(point.since_ms, point.time_ms))
        output.add_note("restore.moment-period", revision=point.revision, period=period)
    elif point.time_ms:
        text_id = "restore.moment" if output.shows_details or request.revision else "restore.moment-brief"
        output.add_note(text_id, revision=point.revision, time=time_text(point.time_ms))
    else:
        output.add_note("restore.moment-timeless", revision=point.revision)
    report_choice(output, history, request, point)
    _report_later_changes(output, request, point)


def _report_later_changes(output: Reporter, request: Request, point: ExactPoint) -> None:
    """Say which stored revisions follow the point, or that none does."""
    # `end` is the last point that can be restored. The cluster may have `reached` more, if stored changes were lost.
    end = furthest(point.stored)
    if end is not None and point.revision < end.revision:
        note = output.add_note if request.time_ms is None else output.note_detail  # the operator has chosen that time
        note("restore.moment-after", first=point.revision + 1, last=end.revision, time=time_text(end.time_ms))
        if request.backup and not request.revision and request.time_ms is None:
            output.add_note("restore.moment-named")
    elif point.revision < point.stored.reached:
        output.add_note("restore.loss-accepted", first=point.revision + 1, last=point.stored.reached)
    elif point.evidence is Evidence.END:
        output.note_detail("restore.moment-newest")


def report_choice(output: Reporter, history: ClusterHistory, request: Request, point: ExactPoint) -> None:
    """Explain a backup or a timeline that the user may not expect."""
    stored, base, current = point.stored, point.chain.base, history.timelines[-1]
    if any(backup.name == base.name and backup.state == "failed" for backup in stored.backups):
        output.add_note("restore.backup-failed-verification", name=base.name)
    # The rest explains the automatic choice for `latest`.
    if point.evidence is not Evidence.END or request.timeline:
        return
    if stored is not current:  # the newest timeline was skipped
        is_restored = current.timeline.is_restored
        output.add_note(
            "restore.timeline-restored" if is_restored else "restore.empty-timeline-skipped", timeline=current.label
        )
    elif not stored.backups[0].is_usable:  # the newest full backup was skipped
        output.add_note("restore.other-base", name=stored.backups[0].name, other=base.name)
    # An earlier timeline with a higher revision may have the data that the user is looking for.
    previous = last_stored(history.timelines[: history.timelines.index(stored)])
    if previous is not None and point.revision < previous.revision:
        fields = {"previous": previous.stored.label, "previous_revision": previous.revision}
        output.add_note("restore.earlier-timeline-longer", timeline=stored.label, **fields)
