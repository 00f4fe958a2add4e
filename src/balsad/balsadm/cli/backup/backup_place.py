"""Commands on each target, `balsadm backup check`, and the settings that a backup writes into the cluster file."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from balsad.balsadm.backup.catalog.archive import LATEST, Archive
from balsad.balsadm.backup.configuration.policy import identity_of, store_policy, stored_recipients
from balsad.balsadm.backup.configuration.selection import load_targets
from balsad.balsadm.backup.configuration.settings import KEEP, settings_of_flags
from balsad.balsadm.backup.configuration.target_setup import report_capabilities
from balsad.balsadm.backup.coordination.claims import probe_target
from balsad.balsadm.backup.formats.packing import can_decrypt
from balsad.balsadm.backup.targets import is_same_target
from balsad.balsadm.base.problem import Problem, TargetEmpty
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.config import cluster_file
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.invocation.context import Context

if TYPE_CHECKING:
    from balsad.balsadm.backup.full.run import BackupOutcome


def for_each_target(context: Context, work: Callable[[Context], None]) -> None:
    """Run a command on both targets, even if the first fails. The JSON result of the second is in `copy`."""
    first, *others = context.each_target()
    if not others:
        work(first)
        return
    output, url = context.output, redact(context.backups.copy_url)
    with context.reporting():
        work(first)
    result, output.result = output.result, {}
    output.line()
    output.say("backup.in-copy", url=url)
    try:
        work(others[0])
    except FAILURES as error:
        problem = context.session.problem_of(error)
        reason = context.text(f"problem.{problem.id}", **problem.facts)
        output.find("backup-copy-failing", severity="error", url=url, cause=problem.id, reason=reason)
    finally:
        output.result = result | {"copy": output.result}


def holder_of(context: Context, name: str) -> Context:
    """The context of the first target that has a named backup. Raises Problem."""
    first, *others = context.each_target()
    if not others or name.removeprefix("backup:") == LATEST:
        return first
    if not load_targets(context.backups, name).readable[0].settings.is_copy:
        return first
    context.output.say("backup.in-copy", url=redact(context.backups.copy_url))
    return others[0]


def check(context: Context) -> None:
    # Fail early if the key file cannot be read.
    context.backups.identities()
    for_each_target(context, _check)


def _check(context: Context) -> None:
    """Write, read, list and remove a small file in the target, and report missing features."""
    archive = context.backups.archive()
    target, spool = archive.target, context.backups.spool(archive.target.url)
    try:
        target.check(is_new=spool.is_new)
    except TargetEmpty:
        spool.forget_used()  # Running this command confirms that an empty target is intended.
        context.output.find("empty-target-accepted", url=redact(target.url))
    if path := context.flag("identity"):
        recipients = context.backups.named_recipients() or stored_recipients(archive, identity_of(context.backups))
        if not can_decrypt(recipients, path):
            raise Problem("other-key", path=path, recipients=", ".join(recipients))
    capabilities = probe_target(target, datetime.now(UTC))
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
    """After a backup, complete the policy in the cluster file, and store its copy in the target."""
    connection = context.session.connection
    if (cluster := connection.cluster) is None:
        return
    if not context.backups.is_copy and (new := _new_settings(context, cluster, archive.target.url, made)):
        try:
            cluster_file.note_backup(cluster.path, cluster.name, new)
        except Problem as problem:
            # The backup is complete, so this is a warning.
            cause = context.output.text(f"problem.{problem.id}", **problem.facts)
            context.output.note("backup.settings-not-saved", keys=", ".join(new), name=cluster.name, cause=cause)
        else:
            saved = replace(cluster, settings={**cluster.settings, "backup": {**cluster.backup, **new}})
            context.session.connection = replace(connection, cluster=saved)
            context.output.say("backup.settings-saved", keys=", ".join(new), name=cluster.name, path=cluster.path)
            if new.get("keep") == KEEP:
                context.output.say("backup.keep-noted", path=cluster.path, daily=KEEP["daily"], weekly=KEEP["weekly"])
    try:
        store_policy(context.backups, archive.target)
    except Problem as problem:
        context.output.note("backup.policy-not-stored", cause=context.text(f"problem.{problem.id}", **problem.facts))


def _new_settings(context: Context, cluster: KnownCluster, url: str, made: BackupOutcome) -> dict[str, Any]:
    """Return the settings that this run adds to the policy, and report the flags that it does not save.

    The run that names the first target saves all its settings. A later one saves only that it encrypts.
    """
    policy, given = cluster.backup, settings_of_flags(context.backups.overrides)
    known = str(policy.get("target", ""))
    if known and not is_same_target(url, known):
        if not is_scheduled(context):
            context.output.say("backup.target-stays", name=cluster.name, target=known, path=cluster.path)
        return {}
    new = {name: value for name, value in given.items() if not policy.get(name)}
    if known:
        new = {name: value for name, value in new.items() if name == "recipients"}
    elif made.kept == 1 and not made.removed and not context.backups.keep().is_set and "keep" not in policy:
        new["keep"] = KEEP | new.get("keep", {})  # Existing backups must not expire because of a default.
    unsaved = [name for name, value in given.items() if name not in (*new, "target") and value != policy.get(name)]
    if unsaved and (new or "recipients" in unsaved):
        context.output.note("backup.settings-differ", keys=", ".join(unsaved), path=cluster.path)
    return new
