"""What a repair prints around its operations: the evidence before them, and the state of the backups after them."""

from __future__ import annotations

import re
import socket
import time
from collections.abc import Iterable, Mapping
from datetime import timedelta

from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.formats.guard_records import Role, read_guards
from balsad.balsadm.backup.schedule.installed import installed_jobs, job_findings
from balsad.balsadm.base.finding import Finding, without_advice
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.printer import Output


def say_evidence(output: Output, findings: Iterable[Finding]) -> None:
    """Without their advice. Members whose sentences differ only in their names and hosts share one."""
    groups: dict[str, tuple[str, list[str]]] = {}
    for finding in findings:
        facts = {name: value for name, value in finding.facts.items() if name != "situation"}
        sentence = shape = without_advice(output.text.finding(finding.id, finding.about, facts))
        evidence = facts.get("evidence")
        host = str(evidence.get("host", "")) if isinstance(evidence, Mapping) else ""
        for name in filter(None, (host, finding.about)):
            shape = re.sub(rf"\b{re.escape(name)}\b", "", shape, flags=re.ASCII)
        groups.setdefault(shape, (sentence, []))[1].append(f"{finding.about} ({host})" if host else finding.about)
    for sentence, members in groups.values():
        if others := list(dict.fromkeys(members))[1:]:
            sentence = output.text("recover.same-for", sentence=sentence, members=", ".join(others))
        output.line(f"  {redact(sentence)}")


def say_backups(context: Context, began: float) -> None:
    """Another host's guard counts only if it has reported since the repair began: that host may be the lost one."""
    output, cluster = context.output, context.session.connection.cluster
    if output.format == "json":
        return
    jobs = list(installed_jobs(cluster)) if cluster is not None else []
    if cluster is None or not (jobs or cluster.backup.get("target")):
        output.say("recover.backups-unknown")
        return
    status = output.advice("balsadm status")
    try:
        archive = context.backups.recent_archive(patient=False)
        catalog = load_catalog(archive)  # lists the target
        records = read_guards(archive.target, cluster.name, archive.items)
        guards = [guard for guard in records if guard.role == Role.ACTIVE]
        cluster_id = context.session.cluster_id() if guards else ""
    except Problem as problem:
        output.say("recover.backups-unread", reason=output.text.reason(problem.id, problem.facts), command=status)
        return
    guard = max(guards, key=lambda record: record.time, default=None)
    is_here = guard is not None and guard.host == socket.gethostname() and guard.is_running(time.time())
    # A guard records no ID if its cluster file has none. The newest timeline then shows which cluster it backs up.
    stored_id = next((own.timeline.cluster_id for own in reversed(catalog.timelines) if cluster.name in own.names), "")
    if guard and (is_here or guard.time > began) and not guard.error and (guard.cluster_id or stored_id) == cluster_id:
        output.say("recover.backups-work", host=guard.host)
    elif jobs and not any(job_findings(cluster)):
        output.say("recover.backups-installed", unit=jobs[0].unit, command=status)
    elif guard:
        ago = output.text.ago(timedelta(seconds=time.time() - guard.time))
        output.say("recover.backups-unconfirmed", host=guard.host, ago=ago)
    elif running := [record for record in records if record.is_running(time.time())]:
        output.say("recover.backups-interrupted", host=running[0].host, command=status)
    else:
        output.say("recover.backups-unknown")
