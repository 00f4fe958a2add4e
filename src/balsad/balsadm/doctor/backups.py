"""Gathers the doctor's facts about backups: the installed jobs, the first target, and the optional second target.

A target is the directory or bucket that stores the backups. `backup_health` makes the findings about one, and this
module puts them into `Facts.backup_findings`, from which the checks select:

    target   if it has faults                          if it cannot be read
    first    each is a finding                         `Unread`; also an error if its disk is not mounted
    second   the one finding `backup-copy-failing`     the same finding

The backup modules are imported late, because `status` often needs none.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.base.problem import Problem, TargetEmpty
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.doctor.gather import with_unread
from balsad.balsadm.survey.inputs import SurveyInputs, has_backups
from balsad.balsadm.survey.readings.cluster import BackupFacts, Facts
from balsad.balsadm.texts.message import statement_of

if TYPE_CHECKING:
    from balsad.balsadm.backup.catalog.archive import Backup
    from balsad.balsadm.backup.configuration.settings import BackupSettings
    from balsad.balsadm.backup.protection.health import BackupHealth

_BACKUPS_MAX: Final = 48
"""How many backups are kept in the facts."""
_NOT_MOUNTED: Final = "target-empty"
"""The ID of the problem that a directory has lost its backups, as a mount point does without its disk."""
_POLICY_OUTDATED: Final = "policy-outdated"
_FIXED_BY_PROTECT: Final = (_POLICY_OUTDATED, "guard-keys-differ", "backups-of-other-cluster")
"""The IDs of the faults in a target's setup."""


def with_backups(sources: SurveyInputs, facts: Facts) -> Facts:
    """Add the backup jobs and both targets to the facts."""
    from balsad.balsadm.backup.schedule.installed import job_findings

    connection, texts = sources.session.connection, sources.output.text
    try:  # each reading is kept if the next one fails
        if not has_backups(sources):
            return with_unread(facts, "backups", connection.label, texts("doctor.no-cluster"), is_fault=False)
        # If no member runs, the revision is 0, for which `backup_health` reports no lag or loss.
        revision = max((member.revision for member in facts.members if member.is_alive), default=0)
        if connection.cluster is not None:
            facts = replace(facts, backup_findings=tuple(job_findings(connection.cluster)))
        if (second := sources.backups.for_copy()) is not None:
            facts = _with_second_target(sources, facts, second, revision)
        return _with_first_target(sources, facts, revision)  # last, because it drops the findings that repeat its own
    except Problem as problem:  # invalid backup settings must not hide the state of the members
        return with_unread(facts, "backups", connection.title, texts(f"problem.{problem.id}", **problem.facts))


def _with_first_target(sources: SurveyInputs, facts: Facts, revision: int) -> Facts:
    """Add the first target's backups and findings, or the reason why it cannot be read."""
    from balsad.balsadm.backup.protection.health import backup_health

    archive = sources.backups.recent_archive(patient=False)
    try:
        health = backup_health(sources.backups, revision, archive)
    except Problem as problem:
        url, reason = archive.target.url, sources.output.text.reason(problem.id, problem.facts)
        if isinstance(problem, TargetEmpty):
            remedy, fields = _after_mounting(url), {"target": url, "reason": reason}
            unmounted = Finding(id="backup-target-unreachable", severity="error", remedy=remedy, facts=fields)
            facts = replace(facts, backup_findings=(*facts.backup_findings, unmounted))
        return with_unread(facts, "backups", url, reason)
    backups = tuple(map(_describe_backup, health.backups[:_BACKUPS_MAX]))
    facts = replace(facts, backups=backups, backup_target=health.target)

    of_first_target = _without_handled_losses(health, facts)
    gathered_before = list(facts.backup_findings)
    if any(finding.id == _POLICY_OUTDATED for finding in of_first_target):  # one command updates both targets
        gathered_before = [finding for finding in gathered_before if finding.facts.get("cause") != _POLICY_OUTDATED]
    return replace(facts, backup_findings=(*of_first_target, *gathered_before), backup_health=health)


def _without_handled_losses(health: BackupHealth, facts: Facts) -> list[Finding]:
    """Return a target's findings. A loss that needs no decision is dropped, and its effects become mere notes."""
    findings = []
    for finding in health.findings:
        if finding.id == "data-lost" and _is_loss_handled(finding, health, facts):
            continue
        is_chosen = finding.facts.get("cause") == "timeline-reset" and _has_operator_accepted_loss(health, facts)
        findings.append(replace(finding, severity="info", remedy="") if is_chosen else finding)
    return findings


def _describe_backup(backup: Backup) -> BackupFacts:
    return BackupFacts(
        taken=backup.manifest.taken.timestamp(),
        state=backup.state,
        revision=backup.manifest.revision,
        member=backup.manifest.member.name,
        size=backup.manifest.file.size,
    )


def _after_mounting(url: str) -> NextCommand:
    """Return the command that tests a remounted target. `backup check` would accept a bare mount point."""
    return balsadm("backup run", "--target", redact(url))


def _is_loss_handled(loss: Finding, health: BackupHealth, facts: Facts) -> bool:
    """Whether to drop `data-lost`, the finding that the backups have writes which the cluster lacks."""
    has_survey_read_backups = facts.are_copies_read and not facts.has_skipped_backups
    if has_survey_read_backups:
        # The survey has compared the backups' keys, which is more reliable than an inference from revisions.
        # It reports a real loss as `data-elsewhere`.
        return _is_inferred(loss)
    return _has_operator_accepted_loss(health, facts)


def _is_inferred(loss: Finding) -> bool:
    """Whether only a few events suggest the loss, because the cluster has since passed the backups' revision.

    For example, the backups end at revision 900. The cluster was restored to 500 by hand, and has now reached 1000.
    """
    from balsad.balsadm.backup.protection.health import OVERTAKEN

    return loss.facts.get("state") == OVERTAKEN


def _has_operator_accepted_loss(health: BackupHealth, facts: Facts) -> bool:
    """Whether this machine's record says that the operator has given up data at least as new as the lost writes."""
    from balsad.balsadm.survey.copies.choices import read_choice

    cluster_id = next((member.cluster_id for member in facts.members if member.is_alive), "")
    choice = read_choice(cluster_id, health.revision)
    is_time_of_loss_known = health.lost_ms > 0
    if choice is None or choice.until is None or not is_time_of_loss_known:
        return False
    return health.lost_ms / 1000 <= choice.until


def _with_second_target(sources: SurveyInputs, facts: Facts, settings: BackupSettings, revision: int) -> Facts:
    """Add the second target. All its faults are one finding, so that it is never mistaken for the first."""
    from balsad.balsadm.backup.protection.health import backup_health, copy_failure

    text, url = sources.output.text, redact(settings.text("target"))
    try:
        health = backup_health(settings, revision)
    except Problem as problem:
        cause = problem.id
        reason = text(f"problem.{problem.id}", **problem.facts)
        remedy = balsadm("backup check", "--target", url)
    else:
        facts = replace(facts, copy_health=health)
        if (failure := copy_failure(health, facts.now)) is None:
            return facts
        cause = failure.id
        reason = statement_of(text.finding(failure.id, failure.about, failure.facts))
        action = ("backup verify", "--all") if cause == "backup-damaged" else ("backup run",)
        remedy = balsadm(*action).with_arguments("--target", url)

    if cause in _FIXED_BY_PROTECT:
        remedy = balsadm("protect")
    elif cause == _NOT_MOUNTED:
        remedy = _after_mounting(url)
    fields = {"url": url, "cause": cause, "reason": reason}
    finding = Finding(id="backup-copy-failing", remedy=remedy, facts=fields)
    return replace(facts, backup_findings=(*facts.backup_findings, finding))
