"""What a repair says about the backups when it has finished."""

from __future__ import annotations

import socket
import time
from datetime import timedelta

from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.formats.guard_records import Role, read_guards
from balsad.balsadm.backup.schedule.installed import installed_jobs, job_findings
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.texts import Note


def say_backups(context: Context, began: float) -> None:
    """Say whether backups still work after a repair that started at the time `began`.

    The evidence is the backup jobs that are installed on this machine, and the status records that guards write to the
    backup target. Of several guards, the *active* one takes the backups. The first matching row is reported:

        no job and no target is configured                             unknown
        the target cannot be read                                      unread
        the active guard is alive, has no error, and has our cluster   work
        this machine has jobs, and none is broken                      installed
        there is an active guard, but it is not confirmed              unconfirmed
        only guards that are not active are running                    interrupted
        anything else                                                  unknown

    Another host's guard counts as alive only if it has reported since `began`: that host may be the lost one.
    """
    output, cluster = context.output, context.session.connection.cluster
    if output.format == "json":
        return
    jobs = list(installed_jobs(cluster)) if cluster is not None else []
    if cluster is None or not (jobs or cluster.backup.get("target")):
        output.say("recover.backups-unknown")
        return

    def advise_status(text_id: str, **facts: object) -> None:
        output.show(Report(later_steps=[NextStep(Note(text_id, facts), balsadm("status"))]))

    try:
        archive = context.backups.recent_archive(patient=False)
        catalog = load_catalog(archive)  # lists the target
        records = read_guards(archive.target, cluster.name, archive.items)
        guards = [guard for guard in records if guard.role == Role.ACTIVE]
        cluster_id = context.session.cluster_id() if guards else ""  # the ID after the repair
    except Problem as problem:
        advise_status("recover.backups-unread", reason=output.text.reason(problem.id, problem.facts))
        return
    # The active guard that has reported last. `is_here` says that it runs on this machine now.
    guard = max(guards, key=lambda record: record.time, default=None)
    is_here = guard is not None and guard.host == socket.gethostname() and guard.is_running(time.time())
    # A guard records no ID if its cluster file has none. The newest timeline then shows which cluster it backs up.
    stored_id = next((own.timeline.cluster_id for own in reversed(catalog.timelines) if cluster.name in own.names), "")
    is_alive = guard is not None and (is_here or guard.time > began)
    if guard and is_alive and not guard.error and (guard.cluster_id or stored_id) == cluster_id:
        output.say("recover.backups-work-here" if is_here else "recover.backups-work", host=guard.host)
    elif jobs and not any(job_findings(cluster)):
        advise_status("recover.backups-installed", unit=jobs[0].unit)
    elif guard:
        ago = output.text.ago(timedelta(seconds=time.time() - guard.time))
        output.say("recover.backups-unconfirmed", host=guard.host, ago=ago)
    elif running := [record for record in records if record.is_running(time.time())]:
        advise_status("recover.backups-interrupted", host=running[0].host)
    else:
        output.say("recover.backups-unknown")
