"""`balsadm backup run|list|show|prune`."""

from __future__ import annotations

import json
import os
import socket
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from balsad.balsadm.backup.catalog.archive import EVERYTHING, Archive, Backup
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.configuration.policy import own_table, require_encryption
from balsad.balsadm.backup.configuration.selection import find_backup, select_history
from balsad.balsadm.backup.configuration.target_setup import check_new_target, is_target_full
from balsad.balsadm.backup.coordination.claims import OtherRunner
from balsad.balsadm.backup.formats.generations import OUTDATED, load_generation
from balsad.balsadm.backup.formats.manifest import Manifest, format_time
from balsad.balsadm.backup.formats.metrics import write_metrics
from balsad.balsadm.backup.formats.packing import AGE, make_packer
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, Reason, addresses_of, describe_reason
from balsad.balsadm.backup.full.run import BackupOutcome, BackupRun, Options, Progress, ensure_backup
from balsad.balsadm.backup.members.member_http import MemberHttp
from balsad.balsadm.backup.members.source import SourceMember
from balsad.balsadm.backup.members.v2_reading import v2_reader
from balsad.balsadm.backup.restore_points.retention import Keep, expired_backups, remove_expired_segments
from balsad.balsadm.backup.schedule.handshake import Handshake, Response
from balsad.balsadm.backup.schedule.job import JobKind
from balsad.balsadm.backup.targets import read_record
from balsad.balsadm.backup.verification.pruning import check_before_segments_expire, remove_expired_backups
from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import ClusterAmbiguous, Problem, TargetFull
from balsad.balsadm.base.times import format_local_time, parse_duration
from balsad.balsadm.cli.backup import backup_place
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.invocation.context import Context
from balsad.base.go.sizes import humanize_bytes
from balsad.ctl.console import Exit

if TYPE_CHECKING:
    from balsad.balsadm.history.opening.stored_snapshots import StoredSnapshot


def run(context: Context) -> None:
    """`backup run`: back up to each target once, or with --every at each interval until interrupted."""
    refuse_empty(context, "target", "recipient", "member", "every", "once-per")
    if context.flags.on("no-restore-test"):
        context.ignore_flags("read-all", because="--no-restore-test")
    if context.flags.on("unencrypted"):
        context.reject_flags("recipient", because="--unencrypted")
    every = context.flags.text("every")
    if not every:
        _run_once(context)
        return
    seconds, offset_s = parse_duration(every), 0
    while True:
        # Each round reads the settings again. A log on a full disk does not end the backups.
        context.output.findings.clear()
        with suppress(Exit), closing(context.session), context.reporting():
            if (time_of_day_s := context.backups.time_of_day_s()) is not None:
                offset_s = time_of_day_s - time.localtime().tm_gmtoff
            _run_once(context, once_per_s=int(seconds))
            context.output.console.flush()
        time.sleep(seconds - (time.time() - offset_s) % seconds)


def _run_once(context: Context, once_per_s: int = 0) -> None:
    backup_place.for_each_target(context, lambda own: _back_up(own, once_per_s))


def _back_up(context: Context, once_per_s: int) -> None:
    """Take a backup in one target, report it, and save the settings and metrics.

    If an installer is waiting for this job's first backup, it gets a response; see schedule/handshake.py.
    """
    begin, title = time.monotonic(), context.session.connection.title
    handshake = Handshake(JobKind.BACKUP, title, is_copy=context.selects_copy)
    request = handshake.pending() if context.flag("once-per") else None
    try:
        archive = context.backups.recent_archive()
        outcome = _take_backup(context, archive, once_per_s, must_be_own=request is not None)
    except FAILURES:
        with suppress(Problem):  # the failure of the backup is the error to report
            _write_metrics(context, None, time.monotonic() - begin)
        raise
    if (other := outcome.made_by) is not None:
        context.output.result.update(name=other.backup, made_by=other.runner)
        context.output.say("backup.made-already", name=other.backup, host=other.runner.partition(":")[0])
        return
    assert outcome.manifest is not None
    mark_changed()
    _report(context, archive, outcome)
    backup_place.save_settings(context, archive, outcome)
    _write_metrics(context, outcome, time.monotonic() - begin)
    if request is not None:
        handshake.respond(Response(request.nonce, outcome.manifest.name))


def _take_backup(context: Context, archive: Archive, once_per_s: int, *, must_be_own: bool) -> BackupOutcome:
    """Check the target and its policy, then take a backup or wait for another host's. Raises Problem.

    With `must_be_own`, another host's backup is not accepted instead.
    """
    session, spool = context.session, context.backups.spool(archive.target.url)
    try:
        check_new_target(context.output, archive, spool)
        v2 = v2_reader(session.connection, session.console)
        source = SourceMember(session.client, session.loop, session.timeout_s, page_tls(session.connection), v2)
        options = _options(context, once_per_s)
        has_own_key = options.recipients != context.backups.named_recipients()
        # Another host's backup would not honor a key or a member that was chosen for this manual run.
        if must_be_own or (
            not options.once_per_s and (has_own_key or context.given("recipient", "unencrypted", "member"))
        ):
            options = replace(options, must_be_own=True)
        require_encryption(
            context.backups, archive, ClusterIdentity(options.cluster, options.cluster_id, options.addresses)
        )
        generation, table = load_generation(archive.target, options.cluster), own_table(context.backups)
        if options.recipients and generation.is_replaced_key(options.recipients):
            generation.require_current(table, archive.target.url)
        if generation.updates_for(table):
            options = replace(options, keep=Keep())  # The backup is still useful, but it removes nothing.
            facts = generation.outdated_facts(table, archive.target.url)
            context.output.find(OUTDATED, remedy=balsadm("protect"), host=socket.gethostname(), **facts)
        progress = _Progress(context)
        outcome = ensure_backup(
            lambda own: BackupRun(source, archive, spool, own, progress).run(), archive, spool, options, progress
        )
    except TargetFull:
        spool.set_target_full(is_full=True)
        raise
    spool.set_target_full(is_full=False)
    for member in sorted(source.outvoted):
        remedy = balsadm("recover member", member)
        context.output.find("member-outvoted", about=member, remedy=remedy)
    return outcome


def _options(context: Context, once_per_s: int) -> Options:
    connection, recipients = context.session.connection, context.backups.recipients()
    members = context.session.probe()
    urls = [*connection.endpoints, *(url for status in members for url in status.member.clientURLs)]
    running = [status.endpoint for status in members if status.is_alive]
    if context.flags.text("once-per"):
        once_per_s = int(parse_duration(context.flags.text("once-per")))
    return Options(
        cluster=connection.name,
        cluster_id=f"{members[0].cluster_id:x}",
        addresses=addresses_of(urls),
        clock_offset_ms=MemberHttp(running, page_tls(connection)).clock_offset_ms() or 0,
        packer=make_packer(recipients),
        recipients=recipients,
        identities=context.backups.identities(),
        member=context.flags.text("member"),
        once_per_s=once_per_s,
        revision_min=0 if once_per_s else max((status.revision for status in members if status.is_alive), default=0),
        prove=not context.flags.on("no-restore-test"),
        read_all=context.flags.on("read-all"),
        expect=context.backups.table.get("expect", {}),
        keep=context.backups.keep(),
    )


class _Progress(Progress):
    """Prints the steps on a terminal; the log of a timer gets only the result."""

    def __init__(self, context: Context) -> None:
        self._output = context.output

    def resumed(self, draft: Manifest) -> None:
        self._output.note("backup.progress-resumed", name=draft.name, at=format_time(draft.taken))

    def waiting(self, other: OtherRunner | None) -> None:
        if other is None:
            self._output.note("backup.runs-here")
        else:
            self._output.note("backup.being-made", name=other.backup, host=other.runner.partition(":")[0])

    @contextmanager
    def downloading(self, size: int) -> Iterator[Callable[[int], object]]:
        with self._output.progress("backup.progress-download", size) as meter:
            yield meter.advance

    def snapshot_taken(self, draft: Manifest) -> None:
        if sys.stderr.isatty():
            size = humanize_bytes(draft.file.size)
            self._output.note("backup.progress-snapshot", member=draft.member.name, revision=draft.revision, size=size)

    def saved(self, manifest: Manifest) -> None:
        if sys.stderr.isatty():
            self._output.note("backup.progress-saved", name=manifest.name, size=humanize_bytes(manifest.stored_bytes))


def _report(context: Context, archive: Archive, outcome: BackupOutcome) -> None:
    manifest, verdict = outcome.manifest, outcome.verdict
    assert manifest is not None
    context.output.result.update(
        manifest.facts, name=manifest.name, target=archive.target.url, proven=outcome.is_proven
    )
    context.output.result.update(
        sent_parts=outcome.sent, kept=outcome.kept, removed=outcome.removed, seconds=outcome.seconds
    )
    context.output.say(
        "backup.taken",
        name=context.session.connection.title,
        revision=manifest.revision,
        member=manifest.member.name,
        keys="?" if manifest.keys is None else manifest.keys,
        size=humanize_bytes(manifest.file.size),
    )
    if manifest.v2 is not None:
        context.output.say("snapshots.v2-keys", count=outcome.v2_keys)
    where = f"{archive.target.url.rstrip('/')}/{manifest.name}"
    how = "backup.encrypted" if AGE in manifest.packed else "backup.compressed"
    stored = context.text(how, size=humanize_bytes(manifest.stored_bytes))
    rows = [(context.text("backup.saved"), f"{where}   {stored}", _step_duration(outcome, "saved"))]
    if outcome.is_proven:
        is_equal = verdict is not None and outcome.live is not None and verdict.equals(outcome.live)
        same = context.text("backup.proven-equal" if is_equal else "backup.proven-alone")
        rows.append((context.text("backup.proven"), same, _step_duration(outcome, "all")))
    rows.append(
        (
            context.text("backup.kept"),
            context.text("backup.kept-counts", kept=outcome.kept, removed=len(outcome.removed)),
            "",
        )
    )
    context.output.table(("step", "what", "took"), rows)
    if outcome.kept == 1 and not (outcome.failures or backup_place.is_scheduled(context) or context.selects_copy):
        command = balsadm("protect")
        if context.session.connection.cluster is None or not context.backups.text("target"):
            command = command.with_arguments("--target", "URL")
        context.output.say("backup.next", command=context.output.advice(command))
    context.output.find_errors(outcome.failures)
    _report_target(context, archive, outcome)
    if manifest.left_out:
        context.output.find("v2-unread", severity="error", about=manifest.name, reason=outcome.v2_error)
    elif manifest.v2_lacks and (cause := outcome.v2_cause) is not None:
        reason = context.text.reason(cause.id, cause.facts)
        context.output.find("v2-listed", about=manifest.name, reason=reason)
    if not context.backups.text("target") and os.path.isdir(archive.target.url):
        remedy = balsadm("backup run", "--target", f"s3://BUCKET/{context.session.connection.name or 'NAME'}")
        context.output.find("backup-same-disk", remedy=remedy, path=archive.target.url)


def _report_target(context: Context, archive: Archive, outcome: BackupOutcome) -> None:
    """Report what the backup has shown about the target: a new timeline, lost data, or failed retention."""
    assert outcome.manifest is not None
    timeline, about = outcome.manifest.timeline, context.session.connection.title
    if timeline is not None and outcome.has_started_timeline and timeline.has_diverged:
        reason = describe_reason(context.text, timeline.reason)
        context.output.say("backup.timeline-started", timeline=timeline.label, reason=reason)
        fields = {
            "timeline": timeline.label,
            "cause": timeline.reason,
            "time": format_local_time(timeline.started_ms / 1000),
        }
        context.output.report(Finding(id="timeline-started", about=about, remedy="", facts=fields))
    if (
        timeline is not None
        and timeline.reason == Reason.RESET
        and outcome.manifest.revision < timeline.parent_revision
    ):
        revision, saved = outcome.manifest.revision, timeline.parent_revision
        context.output.find("data-lost", about=about, remedy=balsadm("recover"), revision=revision, saved=saved)
    if outcome.not_removed is not None:
        why = outcome.not_removed.facts.get("reason", outcome.not_removed.id)
        context.output.find("not-removed", severity="info", url=archive.target.url, reason=why)
    _report_unreadable(context, outcome.unreadable, "warning")


def _report_unreadable(context: Context, unreadable: Mapping[str, Problem], severity: str) -> None:
    for name, problem in unreadable.items():
        reason = context.text(f"problem.{problem.id}", **problem.facts)
        context.output.find("expired-backups-kept", severity=severity, about=name, cause=problem.id, reason=reason)


def _step_duration(outcome: BackupOutcome, step: str) -> str:
    return f"{outcome.seconds.get(step, 0):.0f} s"


def _write_metrics(context: Context, outcome: BackupOutcome | None, seconds: float) -> None:
    path = context.backups.text("metrics-file")
    if not path:
        return
    values: dict[str, float] = {"last_run_timestamp_seconds": time.time(), "duration_seconds": seconds}
    values["last_run_success"] = 0
    if outcome is not None and outcome.manifest is not None:
        values["size_bytes"] = outcome.manifest.stored_bytes
        values["keys"] = outcome.manifest.keys or 0
        if outcome.is_proven:
            values["last_run_success"] = 1
            values["last_proven_timestamp_seconds"] = outcome.manifest.taken.timestamp()
    is_copy, has_copy = context.backups.is_copy, "copy" in context.backups.policy
    write_metrics(path, context.session.connection.title, values, is_copy=is_copy, has_copy=has_copy)


# ---- list and show


def list_all(context: Context) -> None:
    """`backup list`: print the backups, timelines and snapshots of all clusters in the target."""
    # `backup run` needs none of these.
    from balsad.balsadm.backup.protection.health import assess, cluster_revision, revision_after_listing
    from balsad.balsadm.cli.backup.snapshots import print_snapshots
    from balsad.balsadm.cli.backup.timelines import print_timelines
    from balsad.balsadm.history.opening.stored_snapshots import list_snapshots

    refuse_empty(context, "max-age")
    archive = context.backups.recent_archive()
    revision = cluster_revision(context.session)
    catalog = load_catalog(archive)
    own = _own_history(context, catalog)
    clusters = catalog.clusters()
    if own is not None and own.timelines:
        # The selected cluster's history includes those under its former names, which are not listed twice.
        clusters = [own, *(other for other in clusters if other.current not in own.timelines)]
    clusters.sort(key=lambda history: history.name)
    now = datetime.now(UTC)
    if own is not None:
        revision = revision_after_listing(context.session, own, revision, now.timestamp())
    listed = _print_backups(context, archive, clusters, now)
    snapshots = list_snapshots(archive.target, archive.items)
    if not listed and not snapshots:
        context.output.say("backup.none", url=archive.target.url, command=context.output.advice(balsadm("backup run")))
    is_full = is_target_full(context.backups, archive)
    keys, max_lag_s = context.backups.readable_keys(), context.backups.max_lag_s(archive.target.url)
    health = [
        assess(history, revision, now.timestamp(), is_target_full=is_full, keys=keys, max_lag_s=max_lag_s)
        if history is own
        else assess(history, 0, now.timestamp(), is_target_full=is_full)
        for history in clusters
    ]
    print_timelines(context, health)
    print_snapshots(context, snapshots)
    for name in archive.damaged:
        context.output.find("manifest-altered", severity="error", about=name)
    for note in archive.notes:
        context.output.note("backup.foreign", file=note)
    for history, cluster_health in zip(clusters, health, strict=True):
        if history is own:
            # Scripts use `list` to find a backup after a failure, so these do not change its exit code.
            context.output.report(*map(_as_warning, cluster_health.findings))
    if (second := context.backups.for_copy()) is not None:
        command = balsadm("backup list", "--target", second.text("target"))
        context.output.say("backup.list-copy", command=context.output.advice(command))
    _check_age(context, own.backups if own else listed, snapshots, now)


def _print_backups(
    context: Context, archive: Archive, clusters: Sequence[ClusterHistory], now: datetime
) -> list[Backup]:
    """Print the table of the clusters' backups, and return them. The cluster is named only if there are several."""
    listed = [
        (history, stored, backup)
        for history in clusters
        for stored in history.timelines[::-1]
        for backup in stored.backups
    ]
    context.output.result["backups"] = [{**_facts(backup), "timeline": stored.label} for _, stored, backup in listed]
    context.output.result["target"] = archive.target.url
    columns = ["backup", "age", "size", "revision", "keys", "proof", "encrypted", "timeline", "cluster"]
    columns = columns if len(clusters) > 1 else columns[:-1]
    rows = [
        (*_row(context, backup, now), stored.label, history.name)[: len(columns)] for history, stored, backup in listed
    ]
    context.output.table(columns, rows, header=True)
    return [backup for _, _, backup in listed]


def _as_warning(finding: Finding) -> Finding:
    return replace(finding, severity="warning") if finding.severity == "error" else finding


def _own_history(context: Context, catalog: Catalog) -> ClusterHistory | None:
    """Return the selected cluster's timelines; None if the target has several clusters and none is selected."""
    with suppress(ClusterAmbiguous):
        return select_history(context.backups, catalog)
    return None


def _check_age(context: Context, backups: Sequence[Backup], snapshots: Sequence[StoredSnapshot], now: datetime) -> None:
    """With --max-age, report an error unless a verified backup is that recent. Without backups, a snapshot counts."""
    if max_age := context.flags.text("max-age"):
        age = timedelta(seconds=parse_duration(max_age))
        if snapshots and not backups:
            from balsad.balsadm.history.opening.stored_snapshots import newest_snapshot

            newest = newest_snapshot(snapshots, context.output).item
            if not newest.size or abs(now.timestamp() - newest.modified) > age.total_seconds():
                context.output.find("snapshot-old", severity="error", about=newest.name, age=max_age)
        # A backup from a clock that was far ahead says nothing about today.
        elif not any(
            backup.state == "proven" and backup.is_usable and abs(now - backup.manifest.taken) <= age
            for backup in backups
        ):
            context.output.find("backup-old", severity="error", remedy=balsadm("backup run"), age=max_age)


def _facts(backup: Backup) -> dict[str, object]:
    return {
        "name": backup.name,
        "taken": format_time(backup.manifest.taken),
        "cluster": backup.manifest.cluster_name,
        "revision": backup.manifest.revision,
        "size": backup.manifest.stored_bytes,
        "keys": -1 if backup.manifest.keys is None else backup.manifest.keys,
        "state": backup.state if backup.is_complete else "failed",
        "encrypted": AGE in backup.manifest.packed,
    }


def _row(context: Context, backup: Backup, now: datetime) -> tuple[str, ...]:
    size = humanize_bytes(backup.manifest.stored_bytes)
    state = context.text(f"backup.state-{backup.state if backup.is_complete else 'incomplete'}")
    return (
        backup.name,
        context.text.ago(now - backup.manifest.taken),
        size,
        str(backup.manifest.revision),
        "?" if backup.manifest.keys is None else str(backup.manifest.keys),
        state,
        context.text("backup.is-encrypted" if AGE in backup.manifest.packed else "backup.is-plain"),
    )


def show(context: Context) -> None:
    context.ignore_flags("identity", because=context.name)
    archive = backup_place.holder_of(context, context.args[0]).backups.recent_archive()
    _, backup = find_backup(context.backups, archive, context.args[0])
    manifest = backup.manifest
    verification = read_record(archive.target, f"{backup.name}/{backup.verdicts[-1]}") if backup.verdicts else None
    context.output.result.update(manifest.facts, name=backup.name, target=archive.target.url, state=backup.state)
    context.output.result["verdicts"] = list(backup.verdicts)
    hidden = ("parts", "piece", "contents", "anchor", "taken_ms", "timeline")
    rows = [(name, _plain(value)) for name, value in manifest.facts.items() if name not in hidden]
    if manifest.timeline is not None:
        rows.append(("timeline", manifest.timeline.label))
    rows.append(("parts", str(len(manifest.parts))))
    context.output.table(("field", "value"), [("backup", f"{archive.target.url.rstrip('/')}/{backup.name}"), *rows])
    context.output.line()
    context.output.say(f"backup.state-{backup.state}")
    for file in backup.damaged_files:
        context.output.say("finding.file-damaged", file=f"{backup.name}/{file}", url=archive.target.url)
    if verification is not None:
        context.output.table(("field", "value"), _verdict_rows(verification))
    context.output.line()
    context.output.say("backup.by-hand")
    context.output.line("  " + by_hand(manifest.packed))


def _verdict_rows(verdict: bytes) -> list[tuple[str, str]]:
    try:
        return [(name, _plain(value)) for name, value in json.loads(verdict).items()]
    except (ValueError, AttributeError):
        return [("-", verdict.decode(errors="replace").strip())]  # damaged: shown as it is


def _plain(value: object) -> str:
    """A manifest value as a table cell."""
    if isinstance(value, dict):
        return ", ".join(f"{name} {_plain(item)}" for name, item in value.items()) or "-"
    if isinstance(value, list | tuple):
        return ", ".join(map(_plain, value)) or "-"
    if value is None:
        return "-"
    return str(value).lower() if isinstance(value, bool) else str(value)


def by_hand(packed: Sequence[str]) -> str:
    """The shell command that joins the parts into the db file."""
    unpack = "zstd -d" if "zstd" in packed else "gzip -d"
    read = 'for p in part-*; do age -d -i KEY "$p"; done' if AGE in packed else "cat part-*"
    return f"{read} | {unpack} > snapshot.db"


# ---- prune


def prune(context: Context) -> None:
    backup_place.for_each_target(context, _prune)


def _prune(context: Context) -> None:
    """Remove one target's expired backups, then its expired segments, then the files of unfinished runs."""
    archive = Archive(context.backups.target(), EVERYTHING)
    keep, now = context.backups.keep(), datetime.now(UTC)
    history = _prunable(context, load_catalog(archive))
    if not context.selects_copy and not any(backup.manifest.recipients for backup in history.backups):
        context.ignore_flags("identity", because=context.name)
    generation = load_generation(archive.target, context.session.connection.name, archive.items)
    generation.require_current(own_table(context.backups), archive.target.url)
    expired = expired_backups(history, keep, now)
    unreadable: dict[str, Problem] = {}
    if not context.flags.on("dry-run"):
        if expired:
            mark_changed()
        expired, unreadable = remove_expired_backups(archive, history, expired, _keys_at_hand(context))
    kept = {backup.name for backup in history.backups} - {backup.name for backup in expired}
    context.output.result.update(kept=sorted(kept), removed=[backup.name for backup in expired])
    context.output.table(
        ("backup", "age"), [(backup.name, context.text.ago(now - backup.manifest.taken)) for backup in expired]
    )
    if not (keep.is_set or expired or unreadable):
        context.output.say("backup.keeps-all", count=len(kept))
    if context.flags.on("dry-run"):
        context.output.say("backup.would-prune", kept=len(kept), removed=len(expired))
        return
    history, before_ms = _prunable(context, load_catalog(archive)), int((now - keep.changes).timestamp() * 1000)
    unreadable = unreadable or check_before_segments_expire(archive, history, before_ms, set())
    _report_unreadable(context, unreadable, "error")
    if not unreadable:
        remove_expired_segments(archive.target, history, before_ms)
    incomplete = archive.remove_incomplete(now)
    if incomplete:
        mark_changed()
    context.output.result["leavings"] = incomplete
    context.output.say("backup.pruned", kept=len(kept), removed=len(expired), leavings=incomplete)


def _keys_at_hand(context: Context) -> list[object]:
    with suppress(Problem):  # The secret key need not be on this machine.
        return context.backups.identities()
    return []


def _prunable(context: Context, catalog: Catalog) -> ClusterHistory:
    """The timelines that this command may prune.

    Those under another name are left out: another machine may use that name, with its own rules.
    """
    history, name = select_history(context.backups, catalog), context.session.connection.name
    if not name and any(stored.names for stored in history.timelines):
        return replace(history, timelines=())
    return replace(history, timelines=tuple(own for own in history.timelines if name in own.names or not own.names))
