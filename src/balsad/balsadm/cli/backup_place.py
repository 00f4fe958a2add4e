"""`balsadm backup check`, and the settings that the first backup writes into the cluster file."""

from __future__ import annotations

import os
from datetime import UTC, datetime
from typing import Any, Final

from balsad.balsadm.backup.archive import Archive
from balsad.balsadm.backup.claims import probe_target
from balsad.balsadm.backup.run import BackupOutcome
from balsad.balsadm.backup.target_setup import report_capabilities, spool_of
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.config import cluster_file
from balsad.balsadm.invocation.context import Context

KEEP: Final = {"within": "1d", "daily": 14, "weekly": 8}
"""The retention of a new target. A manual backup before a change is kept for at least a day."""


def check(context: Context) -> None:
    """Write, read, list and remove a small file in the target, and report missing features."""
    archive = context.backups.archive()
    target, spool = archive.target, spool_of(context.backups, archive)
    target.check(is_new=spool.is_new)
    capabilities = probe_target(target, datetime.now(UTC))
    # Running this command confirms that an empty target is intended.
    spool.forget_used()
    context.output.result.update(
        target=target.url, exclusive=capabilities.is_exclusive, removes=not capabilities.delete_error
    )
    context.output.say("backup.check-works", url=target.url)
    report_capabilities(context.output, target.url, capabilities)
    if capabilities.is_exclusive and not capabilities.delete_error:
        context.output.say("backup.check-all")


def is_scheduled(context: Context) -> bool:
    """Whether a timer or `--every` makes this backup: it needs no advice about timers."""
    return bool(context.flag("once-per") or context.flag("every"))


def save_settings(context: Context, archive: Archive, made: BackupOutcome) -> None:
    """Write the target and a retention into the cluster file, unless it has them."""
    cluster = context.session.connection.cluster
    if cluster is None:
        return
    url, known = archive.target.url, str(cluster.backup.get("target", ""))
    asked = context.flags.text("target")
    notes: dict[str, Any] = {}
    if asked and not known:
        notes["target"] = url
    is_first = made.kept == 1 and not made.removed
    if is_first and "keep" not in cluster.backup and not known and not context.backups.keep().is_set:
        # Existing backups must not expire because of a default.
        notes["keep"] = KEEP
    if asked and known and url not in (known, os.path.abspath(known)) and not is_scheduled(context):
        context.output.say("backup.target-stays", name=cluster.name, target=known, path=cluster.path)
    if not notes:
        return
    try:
        cluster_file.note_backup(cluster.path, cluster.name, notes)
    except Problem as problem:
        # The backup is complete, so this is a warning.
        cause = context.output.text(f"problem.{problem.id}", **problem.facts)
        context.output.note("backup.settings-not-saved", keys=", ".join(notes), name=cluster.name, cause=cause)
        return
    if "target" in notes:
        context.output.say("backup.target-noted", name=cluster.name, path=cluster.path)
    if "keep" in notes:
        context.output.say("backup.keep-noted", path=cluster.path, daily=KEEP["daily"], weekly=KEEP["weekly"])
