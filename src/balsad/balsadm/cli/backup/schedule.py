"""`balsadm backup schedule` and `balsadm guard install`: install, print or remove an unattended job.

A job is a periodic full backup (BACKUP), a continuous backup (FOLLOW) or the guard (GUARD). The *policy* is the
cluster's `backup` table in the cluster file, `cluster.backup`. A job's own `target`, `every`, `time` and `identity`
override it, and become flags in its systemd unit. An installation moves these flags into the policy where it can, so
that all commands use the same settings.
"""

from __future__ import annotations

import os
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.configuration.selection import load_history
from balsad.balsadm.backup.configuration.settings import KEEP, BackupSettings, parse_time_of_day
from balsad.balsadm.backup.schedule import systemd
from balsad.balsadm.backup.schedule.cron import cron_line
from balsad.balsadm.backup.schedule.installed import installed_jobs
from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.backup.targets import is_same_target, normalize_url
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.config.cluster_file import KnownCluster, note_backup
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.report import Report

_EVERY: Final = "1h"


def run(context: Context) -> None:
    """Run `backup schedule`: check the flags, build the job from them, and set it up."""
    flags = context.flags
    refuse_empty(context, "target", "identity", "every", "time")
    if context.given("target-option"):
        raise Problem("job-target-option", code=USAGE)
    cluster = named_cluster(context)
    target, identity = flags.text("target"), flags.text("identity")
    if flags.on("follow") and flags.text("print"):
        if flags.text("print") == "cron":
            raise Problem("follow-by-cron", code=USAGE)
        context.reject_flags("time", because="--follow --print")
    job = Job(
        kind=JobKind.FOLLOW if flags.on("follow") else JobKind.BACKUP,
        cluster=cluster,
        every=flags.text("every") or cluster.backup.get("every") or _EVERY,
        time=flags.text("time"),
        target=target and normalize_url(target),  # a service starts in another directory
        identity=identity and os.path.abspath(identity),
    )
    # These two calls only validate the values.
    parse_duration(job.every)
    parse_time_of_day(job.time or "0:00")
    context.output.result["every"] = job.every
    set_up(context, job)


def named_cluster(context: Context) -> KnownCluster:
    """Return the selected cluster's entry in the cluster file. Raises Problem if it has none."""
    connection = context.session.connection
    if connection.cluster is None:
        raise Problem("schedule-unknown-cluster", code=USAGE, endpoints=connection.title)
    return connection.cluster


def set_up(context: Context, job: Job) -> None:
    """Install the job, or do what --print or --remove asks for. Raises Problem."""
    refuse_empty(context, "print", "secret")
    output, format = context.output, context.flags.text("print")
    is_timer = job.kind is JobKind.BACKUP
    formats = ("systemd", *(["cron"] if is_timer else []), "kubernetes", "secret")
    if format and format not in formats:
        raise Problem("schedule-kind", code=USAGE, kind=format, known=", ".join(formats))
    output.result.update(name=systemd.unit_name(job, "" if is_timer else ".service"), command=job.command)
    if context.flags.on("remove"):
        context.reject_flags("print", because="--remove")
        context.ignore_flags("secret", "every", "time", "target", "identity", because="--remove")
        _remove(context, job)
        return
    if format not in ("kubernetes", "secret"):
        context.ignore_flags("secret", because=f"--print {format}" if format else "systemd")
    # Warn about each thing that this command has, but that the unattended job would lack.
    for missing in job.requirements.unavailable:
        output.note(f"schedule.lacks-{missing}", name=job.cluster.name, path=job.cluster.path)
    if format in ("kubernetes", "secret"):
        _print_manifests(context, job, format)
    elif format == "cron":
        _print_cron_line(context, job)
    elif format == "systemd":
        _print_units(context, job)
    else:
        _install(context, job)


def _remove(context: Context, job: Job) -> None:
    """Remove the job. If only the other kind of schedule is installed, --follow is probably wrong, and it fails."""
    from balsad.balsadm.invocation.installation import forget_own_guard

    unit, is_guard = systemd.main_unit(job), job.kind is JobKind.GUARD
    if systemd.remove(job):
        context.output.say("schedule.removed", unit=unit)
        if is_guard:
            forget_own_guard(context)
    elif not is_guard and any(own.job.kind is not JobKind.GUARD for own in installed_jobs(job.cluster)):
        raise Problem("no-schedule", unit=unit)
    else:
        context.output.say("problem.no-schedule", unit=unit)


def _install(context: Context, given: Job) -> None:
    """Install and start the job, and say what it has saved, what it replaces, and what remains unprotected."""
    from balsad.balsadm.invocation.installation import Installation

    # `given` has the flags as they were typed. In `job`, a flag that has moved into the policy is empty.
    output, job = context.output, _with_saved_flags(given, saves_every=bool(context.given("every", "follow")))
    systemd.require_systemd()
    output.result["command"] = job.command
    # This is the installed job of the same kind, which the new one replaces.
    earlier = next((own.job for own in installed_jobs(given.cluster) if own.job.kind is job.kind), None)
    installation = Installation(context, job, given.cluster)
    # The result describes what the started job was seen to do, with the URL of its target.
    try:
        observed = installation.run(restarts=False)
    except Problem as problem:
        if installation.is_needed or problem.id != "job-fails":
            raise
        observed = installation.run(restarts=True)  # a running job reports its last error, which may be fixed by now
    output.show(Report(result=[own.note for own in observed]))
    installation.show_log()
    if job.kind is JobKind.BACKUP:
        output.say("schedule.enabled", unit=installation.unit, at=f"{job.interval.next_run():%H:%M}")
    else:
        output.say("schedule.follows", unit=installation.unit)
    old_policy = given.cluster.backup  # as it was before this command
    if keys := [name for name, value in job.cluster.backup.items() if value != old_policy.get(name)]:
        output.say("backup.settings-saved", keys=", ".join(keys), name=job.cluster.name, path=job.cluster.path)
    settings = BackupSettings(context.session, {})
    # --target has moved into a policy that has no retention. Add the default retention, but only if the target has
    # nothing but the first backup: no older one may expire because of a default.
    if given.target and not job.target and "keep" not in old_policy:
        if len(load_history(settings, settings.archive()).backups) == 1:
            note_backup(job.cluster.path, job.cluster.name, {"keep": KEEP})
            output.say("backup.keep-noted", path=job.cluster.path, daily=KEEP["daily"], weekly=KEEP["weekly"])
    # Warn if the target that was in use until now gets no more backups.
    if earlier:
        replaced = earlier.target_url
    else:
        replaced = "" if job.target else old_policy.get("target", "")
    if replaced and not is_same_target(replaced, job.target_url):
        output.find(
            "schedule-replaced", remedy=balsadm("protect", "--target", "URL", "--copy", "URL"), url=redact(replaced)
        )
    if job.target:  # the unit has kept a target that the policy, and so the other commands, do not know
        output.find("schedule-own-target", unit=installation.unit, url=observed[0].url)
    if not job.target_url:  # neither names a target, so the backups go to the default directory on this machine
        output.find("backup-same-disk", remedy=balsadm("protect", "--target", "URL"), path=observed[0].url)


def _with_saved_flags(job: Job, *, saves_every: bool) -> Job:
    """Return the job with its flags moved into its policy, so that the unit names only the cluster.

    There is one exception. If --target differs from the policy's target, and another job uses that one or the policy
    also has a second target (`copy`), only --time moves. `saves_every` is False if `job.every` is only a default.
    """
    if job.kind is JobKind.GUARD:
        return job
    policy = job.cluster.backup
    if job.target and policy.get("target") and not is_same_target(job.target, policy["target"]):
        # These are the installed jobs of another kind that rely on the policy's target.
        others = [own for own in installed_jobs(job.cluster) if own.job.kind is not job.kind and not own.job.target]
        if others or policy.get("copy"):
            return job if not job.time else _saving(job, time=job.time)
    saved = _saving(
        job, target=job.target, every=job.every if saves_every else "", time=job.time, identity=job.identity
    )
    # A timer still needs its interval.
    return replace(saved, every=job.every if job.kind is JobKind.BACKUP else "", target="", identity="")


def _saving(job: Job, **settings: str) -> Job:
    """Return the job with these settings in its cluster's policy, and without its own `time`.

    Empty settings are skipped. The cluster file is not written here.
    """
    policy = {**job.cluster.backup, **{name: value for name, value in settings.items() if value}}
    return replace(job, time="", cluster=replace(job.cluster, settings={**job.cluster.settings, "backup": policy}))


def _print_manifests(context: Context, job: Job, format: str) -> None:
    from balsad.balsadm.backup.schedule.kubernetes import make_manifests

    secret = context.flags.text("secret")
    manifests = make_manifests(job, context.session.connection.statefulset, secret)
    if format == "kubernetes" and manifests.has_credentials and not secret:
        context.output.note("schedule.needs-secret")
    context.output.line((manifests.secret() if format == "secret" else manifests.workload()).rstrip())
    for warning in manifests.warnings():
        context.output.note(warning.text_id, **warning.facts)


def _print_cron_line(context: Context, job: Job) -> None:
    path = systemd.secrets_path(job)
    context.output.line(cron_line(job, path))
    if secrets := job.requirements.secrets:
        context.output.note("schedule.cron-secrets", names=", ".join(secrets), path=path)


def _print_units(context: Context, job: Job) -> None:
    for name, text in systemd.unit_files(job).items():
        context.output.line(f"# {systemd.UNITS}/{name}\n{text}")
    if secrets := job.requirements.secrets:
        context.output.line(
            f"# {systemd.secrets_path(job)} (chmod 600)\n" + "".join(f"{name}=...\n" for name in secrets)
        )
