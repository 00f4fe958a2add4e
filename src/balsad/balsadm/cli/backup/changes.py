"""The checks of `backup verify` that concern segments.

A *timeline* is one unbroken history of a cluster. *Segments* are the files with its changes between full backups. The
code that builds a db from them is imported only where there is something to build.
"""

from __future__ import annotations

import os
from contextlib import suppress
from datetime import UTC, datetime

from balsad.balsadm.backup.catalog.archive import Archive, Backup
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.restore_points.outcomes import (
    EmptiedClusterError,
    Refusal,
    Request,
)
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.base.problem import IdentityMissing, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.invocation.context import Context


def verify_latest(context: Context, archive: Archive, history: ClusterHistory, verified: Backup) -> None:
    """Report as an error that `restore latest`, or the end of --timeline, would be refused. Raises Problem.

    Unless it consists of the `verified` backup alone, it is built as a restore would build it.
    """
    request = Request(timeline=context.flag("timeline"))
    with suppress(Refusal):  # It is reported below, with advice.
        chain = resolve(history, request).chain
        # The chain is the files of a restore: a full backup (`base`), segments, and maybe another backup that
        # supplies the users. Nothing is built if the command has already failed.
        if context.output.code or not (chain.segments or chain.users_from or chain.base.name != verified.name):
            return
    from balsad.balsadm.history.opening.sources import BackupSource, advising

    try:
        # `advising` adds to a refusal the command that would accept the loss.
        with advising(context.sources, ""):
            resolve(history, request)
            with suppress(IdentityMissing), BackupSource(context.sources, archive, history).built(request):
                pass  # Building the db file is the test. It is skipped without the secret key.
    except Refusal as refusal:
        # After a cluster has lost its data, both histories can be restored. That choice is no fault of the backups.
        if not isinstance(refusal, EmptiedClusterError):
            context.output.find_errors([(refusal.id, refusal.facts)])


def verify_segments(context: Context, archive: Archive, stored: StoredTimeline) -> None:
    """Read all segments of a timeline, and report the damaged and the missing ones. Raises Problem."""
    segments = stored.listed_segments
    if not segments:
        return
    from balsad.balsadm.backup.verification.chains import check_segments, missing_segments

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
