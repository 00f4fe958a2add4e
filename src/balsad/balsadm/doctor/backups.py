"""Gathers the facts about a cluster's backups. The imports are late, because `status` often needs none."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from balsad.balsadm.base.finding import Finding, without_advice
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.doctor.gather import BACKUPS_READ, Gatherer
from balsad.balsadm.survey.api_facts import initial_facts as initial_facts
from balsad.balsadm.survey.cluster_survey import Sources as Sources
from balsad.balsadm.survey.cluster_survey import has_backups
from balsad.balsadm.survey.cluster_survey import probe_facts as probe_facts
from balsad.balsadm.survey.member_search.silent_cluster import recorded_members as recorded_members
from balsad.balsadm.survey.readings.cluster import Facts

if TYPE_CHECKING:
    from balsad.balsadm.backup.settings import BackupSettings
    from balsad.balsadm.backup.timelines.health import BackupHealth


def gather_backups(sources: Sources, gatherer: Gatherer) -> None:
    """Add the backup jobs and both targets to the facts. Raises Problem if their settings are invalid."""
    from balsad.balsadm.backup.schedule.installed import job_findings
    from balsad.balsadm.backup.timelines.health import backup_health, cluster_revision

    connection = sources.session.connection
    if not has_backups(sources):
        gatherer.unread("backups", connection.label, sources.output.text("doctor.no-cluster"), is_fault=False)
        return
    revision = max((member.revision for member in gatherer.facts.members if member.is_alive), default=0)
    if gatherer.facts.sample is not None and gatherer.facts.has_quorum:
        # A backup that was taken during the sample would seem to be ahead of the cluster.
        revision = max(revision, cluster_revision(sources.session))
    if connection.cluster is not None:
        gatherer.facts = replace(gatherer.facts, backup_findings=tuple(job_findings(connection.cluster)))
    if (second := sources.backups.for_copy()) is not None:
        gatherer.facts = _with_second_target(sources, gatherer.facts, second, revision)

    archive = sources.backups.recent_archive(patient=False)
    try:
        health = backup_health(sources.backups, revision, archive)
    except Problem as problem:
        url, reason = archive.target.url, sources.output.text.reason(problem.id, problem.facts)
        gatherer.unread("backups", url, reason)
        if problem.id == "target-empty":
            remedy, fields = _after_mounting(url), {"target": url, "reason": reason}
            gone = Finding(id="backup-target-unreachable", severity="error", remedy=remedy, facts=fields)
            gatherer.facts = replace(gatherer.facts, backup_findings=(*gatherer.facts.backup_findings, gone))
        return
    gatherer.backups(health.backups[:BACKUPS_READ], health.target)
    gatherer.facts = _with_first_target(gatherer.facts, health)


def _with_first_target(facts: Facts, health: BackupHealth) -> Facts:
    """Put the first target's findings before those of the jobs and of the second target."""
    findings = [finding for finding in health.findings if not _is_settled(finding, health, facts)]
    has_outdated_policy = any(finding.id == "policy-outdated" for finding in health.findings)
    for finding in facts.backup_findings:
        is_same_problem = has_outdated_policy and finding.facts.get("cause") == "policy-outdated"
        if not is_same_problem:
            findings.append(finding)
    return replace(facts, backup_findings=tuple(findings), backup_health=health)


def _after_mounting(url: str) -> str:
    """Return the command that tests a remounted target. `backup check` would accept a bare mount point."""
    return command_line("balsadm", "backup", "run", "--target", redact(url))


def _is_settled(finding: Finding, health: BackupHealth, facts: Facts) -> bool:
    """Whether it is about a loss that the survey has examined itself, or that the operator has accepted."""
    if finding.id != "data-lost":
        return False
    from balsad.balsadm.backup.timelines.health import OVERTAKEN
    from balsad.balsadm.survey.copies.choices import read_choice

    if facts.are_copies_read:
        return finding.facts.get("state") == OVERTAKEN
    cluster_id = next((member.cluster_id for member in facts.members if member.is_alive), "")
    choice = read_choice(cluster_id, health.revision)
    is_time_of_loss_known = health.lost_ms > 0
    if choice is None or choice.until is None or not is_time_of_loss_known:
        return False
    return health.lost_ms / 1000 <= choice.until


def _with_second_target(sources: Sources, facts: Facts, settings: BackupSettings, revision: int) -> Facts:
    """Add the second target. All its faults are one finding, so that it is never mistaken for the first."""
    from balsad.balsadm.backup.timelines.health import backup_health, copy_failure

    text, url = sources.output.text, redact(settings.text("target"))
    try:
        health = backup_health(settings, revision)
    except Problem as problem:
        cause = problem.id
        reason = text(f"problem.{problem.id}", **problem.facts)
        remedy = command_line("balsadm", "backup", "check", "--target", url)
    else:
        facts = replace(facts, copy_health=health)
        if (failure := copy_failure(health, facts.now)) is None:
            return facts
        cause = failure.id
        reason = without_advice(text.finding(failure.id, failure.about, failure.facts))
        remedy = command_line("balsadm", "backup", "run", "--target", url)

    if cause in ("policy-outdated", "guard-keys-differ", "backups-of-other-cluster"):
        remedy = "balsadm protect"
    elif cause == "target-empty":
        remedy = _after_mounting(url)
    fields = {"url": url, "cause": cause, "reason": reason}
    finding = Finding(id="backup-copy-failing", remedy=remedy, facts=fields)
    return replace(facts, backup_findings=(*facts.backup_findings, finding))
