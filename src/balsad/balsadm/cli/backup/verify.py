"""`balsadm backup verify`: reads stored backups, and reports damage.

A full backup is stored in *parts*. It belongs to a *timeline*, one unbroken history of the cluster, whose later changes
are stored in *segments*. In the JSON result and in text IDs, a restore test is called a *drill*.

    BACKUP, by default `latest`    checks its parts and its timeline's segments
    --restore-test, --read-all     also restores it
    --changes                      runs `verify_changes` instead
    --all                          reads all files of the cluster, in each target
"""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

from balsad.balsadm.backup.catalog.archive import EVERYTHING, Archive, Backup
from balsad.balsadm.backup.catalog.model import ClusterHistory
from balsad.balsadm.backup.catalog.v2_copies import check_v2_copies
from balsad.balsadm.backup.configuration.selection import find_backup, load_history, require_response
from balsad.balsadm.backup.restore_points.outcomes import EmptiedClusterError
from balsad.balsadm.backup.verification.verify import run_restore_test
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import USAGE, BackupMissing, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cli.backup import backup_place
from balsad.balsadm.cli.backup.changes import verify_changes, verify_latest, verify_segments
from balsad.balsadm.invocation.context import Context


def verify(context: Context) -> None:
    """Check a backup's parts and its timeline's segments; with --restore-test or --read-all, also restore it."""
    if context.flags.on("all"):
        context.reject_flags("restore-test", "read-all", "changes", "timeline", because="--all")
        if context.args:
            context.reject_flags("all", because=context.args[0])
        backup_place.for_each_target(context, _verify_all)
        return
    name = context.args[0] if context.args else "latest"
    if name == "backup:latest":
        name = "latest"
    if name in ("", "backup:", "file:"):
        raise Problem("empty-value", code=USAGE, name="BACKUP")
    # The name may select a snapshot that another tool has stored. `latest` does so only if there is no backup.
    # `holder_of` returns the context of the first target that has the backup.
    try:
        if name == "latest" or not _verify_if_snapshot(context, name):
            _verify_backup(backup_place.holder_of(context, name), name)
    except BackupMissing:
        if name != "latest" or not _verify_if_snapshot(context, name):
            raise


def _verify_if_snapshot(context: Context, name: str) -> bool:
    """Check the snapshot that the name selects. Returns whether there is one."""
    from balsad.balsadm.cli.backup.snapshots import selected_snapshot, verify_snapshot

    if snapshot := selected_snapshot(context, name):
        verify_snapshot(context, snapshot)
    return bool(snapshot)


def _verify_backup(context: Context, name: str) -> None:
    """Check one backup and its timeline's segments. For `latest`, also check that a restore would succeed."""
    archive = context.backups.recent_archive(accepts_summary=False)
    history, backup = find_backup(context.backups, archive, name)
    stored = history.timeline_of(backup.name)  # the timeline with its files
    assert stored is not None
    if context.flags.on("changes"):
        context.reject_flags("restore-test", "read-all", because="--changes")
        context.output.result.update(name=backup.name, drilled=True, parts=0)
        verify_changes(context, archive, stored, backup)
        return
    identities = context.backups.identities()
    archive.check_contents(backup)
    is_restore_test = context.flags.on("restore-test") or context.flags.on("read-all")
    context.output.result.update(name=backup.name, drilled=is_restore_test, parts=len(backup.manifest.parts))
    if is_restore_test:
        _restore_test(context, archive, backup, identities)
    else:
        with context.output.progress("restore.progress", backup.manifest.file.size) as meter:
            archive.read(backup, identities, None, meter.advance)
        context.output.say("backup.verified", name=backup.name, parts=len(backup.manifest.parts))
        # The parts were just read, so records of damage are out of date. A failed restore test still counts.
        if replace(backup, damaged_files=()).state == "failed":
            remedy = balsadm("backup show", backup.name)
            context.output.find("backup-verification-failed", severity="error", remedy=remedy, name=backup.name)
    verify_segments(context, archive, stored)
    context.output.find_errors(check_v2_copies(archive, stored.v2_copies[:1]))  # the newest
    if name == "latest":
        if is_restore_test or history.damaged_files:  # The verdict or a repair may have changed the catalog.
            history, _ = find_backup(context.backups, archive, name)
        verify_latest(context, archive, history, backup)
        if not context.output.code:  # no error has been reported so far
            _report_lost_backups(context, history, backup)


def _restore_test(context: Context, archive: Archive, backup: Backup, identities: Sequence[object]) -> None:
    """Restore a backup in a temporary directory, and report the result. A read-only target only causes a warning."""
    expect = context.backups.table.get("expect", {})
    read_all, now = context.flags.on("read-all"), datetime.now(UTC)
    warn = partial(context.output.find, "verification-not-stored", about=backup.name, url=archive.target.url)
    with scratch_dir(os.environ, "drills") as scratch:
        verdict, failures = run_restore_test(
            archive, backup, identities, scratch, expect=expect, read_all=read_all, now=now, on_read_only=warn
        )
    context.output.result["keys"] = verdict.keys
    context.output.find_errors(failures, backup.name)
    if not failures:
        context.output.say("backup.drilled", name=backup.name, keys=verdict.keys)


def _report_lost_backups(context: Context, history: ClusterHistory, verified: Backup) -> None:
    """Report backups newer than `verified` whose manifest is damaged or missing: `latest` has skipped them."""
    timelines = [history.find(context.flag("timeline"))] if context.flag("timeline") else history.timelines
    lost = [entry.name for stored in timelines for entry in stored.lost_backups]
    # Names are timestamps, so they compare by age. `unassigned_manifests` belong to no known timeline.
    for name in (name for name in (*history.unassigned_manifests, *lost) if name > verified.name):
        context.output.find("manifest-altered", severity="error", about=name, remedy=balsadm("backup run"))


def _verify_all(context: Context) -> None:
    """Read every file that one target retains of the cluster, then print what can be restored."""
    from balsad.balsadm.backup.protection.health import assess, damage_findings
    from balsad.balsadm.backup.verification.full_check import check_history
    from balsad.balsadm.cli.backup.timelines import print_timelines

    output, settings = context.output, context.backups
    if settings.copy_url:  # the cluster has two targets
        require_response(settings)
    archive = Archive(settings.target(), EVERYTHING)
    history = load_history(settings, archive)
    if not (history.timelines or history.damaged_files):
        raise Problem("no-such-backup", code=USAGE, name="latest", url=archive.target.url)
    segments = [segment for stored in history.timelines for segment in stored.listed_segments]
    size = sum(backup.manifest.file.size for backup in history.backups) + sum(segment.size for segment in segments)
    with output.progress("restore.progress", size) as meter:
        # `unread` are the segments that none of this machine's keys can decrypt.
        failures, unread = check_history(archive, history, settings.identities(), meter.advance)
    output.find_errors(failures)
    if unread:
        fields = {"count": len(unread), "first": unread[0].first, "last": unread[-1].last}
        output.find_errors([("segments-other-key", fields)])
    parts = sum(len(backup.manifest.parts) for backup in history.backups)
    output.result.update(target=archive.target.url, drilled=False, parts=parts)
    output.say("backup.checked-all", backups=len(history.backups), segments=len(segments) - len(unread))
    # Load the catalog again, because the check has recorded the damage. Then assess it without the unread segments.
    history, skipped = load_history(settings, archive), set(unread)
    timelines = tuple(stored.without((), skipped.intersection(stored.segments)) for stored in history.timelines)
    health = assess(replace(history, timelines=timelines), 0, time.time(), keys=settings.readable_keys())
    # Report why `latest` cannot be restored. Unread segments and a cluster that has lost its data are not reported as
    # that cause, because neither is damage to the stored files.
    refusal = health.latest_refusal
    if refusal is not None and not unread and not isinstance(refusal, EmptiedClusterError):
        output.find_errors([(refusal.id, refusal.facts)])
    print_timelines(context, [health], shows_all=True)
    if failures:
        output.report(*damage_findings(history))
    output.result["changes"] = len(segments) - len(unread)  # `list` has the ranges under this name.
