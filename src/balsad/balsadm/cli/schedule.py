"""`balsadm backup schedule` and `balsadm guard install`: install, print or remove an unattended job."""

from __future__ import annotations

import os

from balsad.balsadm.backup.schedule import systemd
from balsad.balsadm.backup.schedule.cron import cron_line
from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.invocation.context import Context


def run(context: Context) -> None:
    flags = context.flags
    cluster = named_cluster(context)
    target, identity = flags.text("target"), flags.text("identity")
    if target and "://" not in target:
        target = os.path.abspath(target)  # a service starts in another directory
    if flags.on("follow") and flags.text("print") == "cron":
        raise Problem("follow-by-cron", code=USAGE)
    job = Job(
        kind=JobKind.FOLLOW if flags.on("follow") else JobKind.BACKUP,
        cluster=cluster,
        every=flags.text("every"),
        target=target,
        identity=identity and os.path.abspath(identity),
    )
    context.output.result["every"] = job.every
    set_up(context, job)


def named_cluster(context: Context) -> KnownCluster:
    """Raises Problem if the selected cluster is not in the cluster file."""
    connection = context.session.connection
    if connection.cluster is None:
        raise Problem("schedule-unknown-cluster", code=USAGE, endpoints=connection.title)
    return connection.cluster


def set_up(context: Context, job: Job) -> None:
    """Install the job, or do what --print or --remove asks for. Raises Problem."""
    output, format = context.output, context.flags.text("print")
    is_timer = job.kind is JobKind.BACKUP
    formats = ("systemd", "cron", "kubernetes") if is_timer else ("systemd", "kubernetes")
    if format and format not in formats:
        raise Problem("schedule-kind", code=USAGE, kind=format, known=", ".join(formats))
    output.result.update(name=systemd.unit_name(job, "" if is_timer else ".service"), command=job.command)
    if context.flags.on("remove"):
        systemd.remove(job, output)
        return
    for missing in job.requirements.unavailable:
        output.note(f"schedule.lacks-{missing}", name=job.cluster.name, path=job.cluster.path)
    if format == "kubernetes":
        _print_manifests(context, job)
    elif format == "cron":
        _print_cron_line(context, job)
    elif format == "systemd":
        _print_units(context, job)
    else:
        systemd.install(job, output)


def _print_manifests(context: Context, job: Job) -> None:
    from balsad.balsadm.backup.schedule import kubernetes

    context.output.line(kubernetes.manifests(job).rstrip())
    for warning in kubernetes.unsupported_settings(job):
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
