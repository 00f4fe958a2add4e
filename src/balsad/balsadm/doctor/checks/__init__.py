"""All checks by ID, the most urgent first.

Each finding is declared here, once: the function that finds it, the sources that it needs, its severity, how the guard
alerts on it, and which other findings it explains. `declaration.py` describes the fields.

`diagnose` runs the checks. A *situation* is what `balsadm recover` concludes from the same facts, with the command that
it advises. Findings about an outage take their remedy from it, so that `doctor` and `recover` agree.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.doctor.causes import group_by_cause
from balsad.balsadm.doctor.checks import (
    availability,
    certificates,
    member_health,
    members,
    open_repair,
    recovery,
    resources,
    setup,
    urls,
)
from balsad.balsadm.doctor.checks.declaration import ERROR, INFO, WARNING, Alerting, Check
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.table.situation import RECOVER, Situation

# The sources: readings beyond the members' statuses, which are made only if a selected check needs them.
METRICS: Final = "metrics"
SAMPLE: Final = "sample"
RESOURCES: Final = "resources"
"""The limits of the members' hosts, which are read for the sample."""
HASHES: Final = "hashes"
CERTIFICATES: Final = "certificates"
BACKUPS: Final = "backups"
USERS: Final = "users"
MACHINE: Final = "machine"
HOSTS: Final = "hosts"
PEER_PORTS: Final = "peer-ports"
ELECTIONS: Final = "elections"

_STALE_BACKUP_SYMPTOMS: Final = ("changes-behind", "backup-old", "no-backup", "backup-unproven")


def _from_target(finding_id: str, **fields: Any) -> dict[str, Check]:
    """Declare a finding that `doctor.backups` makes, with its severity, while it reads the targets and the jobs."""
    return {finding_id: Check(recovery.from_backup_target(finding_id), (BACKUPS,), in_status=True, **fields)}


def _from_hosts(finding_id: str, *needs: str, **fields: Any) -> dict[str, Check]:
    """Declare a finding that is made from the visits to the hosts, as in `doctor.hosts`."""

    def select(facts: Facts) -> list[Finding]:
        return [finding for finding in facts.host_findings if finding.id == finding_id]

    return {finding_id: Check(select, (HOSTS, *needs), **fields)}


def _from_sample(finding_id: str, *needs: str, **fields: Any) -> dict[str, Check]:
    """Declare a finding that `performance.diagnosis` makes, with its severity."""
    return {finding_id: Check(resources.from_sample(finding_id), (METRICS, SAMPLE, *needs), **fields)}


FROM_BACKUP_TARGET: Final[dict[str, Check]] = {
    **_from_target("backup-target-full", explains=(*_STALE_BACKUP_SYMPTOMS, "guard-failing", "guard-lost")),
    **_from_target("backup-verification-failed", explains=("latest-not-restorable", "backup-unproven")),
    **_from_target("latest-not-restorable"),
    **_from_target("backup-damaged"),
    **_from_target("changes-behind"),
    # A new timeline is alerted on, because it may be the only sign that the cluster was restored without balsadm.
    **_from_target("timeline-started", alerting=Alerting.ALSO_AS_INFO, explains=("latest-not-restorable",)),
    **_from_target("backup-copy-failing"),
    **_from_target("backup-job-broken", explains=(*_STALE_BACKUP_SYMPTOMS, "guard-lost")),
    **_from_target("backups-of-other-cluster", explains=_STALE_BACKUP_SYMPTOMS),
    **_from_target("policy-outdated", explains=("changes-behind",)),
    **_from_target("policy-damaged"),
    **_from_target("guard-keys-differ"),
    **_from_target("guard-failing", alerting=Alerting.EXPECTED_OF_OPERATION, explains=_STALE_BACKUP_SYMPTOMS),
    **_from_target("guard-lost"),
    **_from_target("guards-take-turns"),
    # Only `info`, so that `doctor` passes: the decryption key may be kept on another machine on purpose.
    **_from_target("no-restore-tests", alerting=Alerting.ALSO_AS_INFO),
    **_from_target("recovery-sheet-stale", alerting=Alerting.EXPECTED_OF_OPERATION),
}

CHECKS: Final[dict[str, Check]] = {
    # ---- whether the cluster serves
    "repair-runs": Check(
        open_repair.repair_runs,
        is_advised=True,
        severity=INFO,
        in_status=True,
        alerting=Alerting.EXPECTED_OF_OPERATION | Alerting.EXPECTED_OF_REPLACEMENT,
    ),
    "repair-unfinished": Check(open_repair.repair_unfinished, is_advised=True, severity=ERROR, in_status=True),
    "scaled-down": Check(availability.scaled_down, in_status=True),
    "no-leader": Check(
        availability.no_leader,
        is_advised=True,
        severity=ERROR,
        in_status=True,
        alerting=Alerting.OUTAGE,
        explains=(
            "member-down",
            "member-hidden",
            "peer-slow",
            "changes-behind",
            "leader-changes",
            "pod-not-member",
            "guard-failing",
        ),
    ),
    "member-down": Check(
        member_health.member_down,
        is_advised=True,
        severity=ERROR,
        in_status=True,
        alerting=Alerting.SILENT_MEMBER | Alerting.EXPECTED_OF_RESTART,
        explains=("leader-changes",),
        explains_of_member=("applied-behind", "disk-slow", "peer-slow", "learner-stuck", "peer-url"),
    ),
    "member-hidden": Check(
        member_health.member_hidden,
        severity=WARNING,
        in_status=True,
        alerting=Alerting.SILENT_MEMBER | Alerting.EXPECTED_OF_RESTART,
    ),
    "member-zombie": Check(
        member_health.member_zombie,
        is_advised=True,
        severity=ERROR,
        in_status=True,
        alerting=Alerting.EXPECTED_OF_REPLACEMENT,
    ),
    "members-missing": Check(availability.members_missing, is_advised=True, severity=ERROR, in_status=True),
    "rebuild-unfinished": Check(
        availability.rebuild_unfinished,
        is_advised=True,
        severity=ERROR,
        in_status=True,
        alerting=Alerting.EXPECTED_OF_OPERATION,
        explains=("members-missing",),
    ),
    "member-retired": Check(availability.member_retired, is_advised=True, in_status=True),
    "alarm-space": Check(
        resources.alarm_space,
        is_advised=True,
        severity=ERROR,
        in_status=True,
        alerting=Alerting.WITH_PREFIXES,
        explains=("space-forecast", "fragmented", "no-compaction", "changes-behind"),
    ),
    "pod-not-member": Check(availability.pod_not_member, in_status=True, alerting=Alerting.EXPECTED_OF_REPLACEMENT),
    "alarm-corrupt": Check(
        members.alarm_corrupt,
        is_advised=True,
        severity=ERROR,
        in_status=True,
        explains=("changes-behind", "backup-verification-failed"),
        explains_of_member=("hash-differs", "member-down"),
    ),
    "cluster-mismatch": Check(
        members.cluster_mismatch, is_advised=True, in_status=True, explains_of_member=("member-down",)
    ),
    "hash-differs": Check(members.hash_differs, (HASHES,), is_advised=True, severity=ERROR),
    "disk-not-mounted": Check(member_health.disk_not_mounted, (HOSTS,), severity=ERROR, is_advised=True),
    "data-elsewhere": Check(availability.data_elsewhere, (HOSTS,), severity=ERROR, is_advised=True),
    "went-back": Check(availability.went_back, is_advised=True, severity=ERROR, in_status=True),
    "election-closed": Check(
        lambda facts: facts.election_findings,
        (ELECTIONS,),
        severity=ERROR,
        in_status=True,
        alerting=Alerting.EXPECTED_OF_OPERATION,
    ),
    "caller-silent": Check(availability.caller_silent, severity=ERROR, in_status=True),
    "broken-link": Check(urls.broken_link, in_status=True),
    "port-taken": Check(lambda facts: facts.machine.port_findings if facts.machine else (), (MACHINE,), severity=ERROR),
    # ---- certificates
    "cert-expiry": Check(setup.cert_expiry, (CERTIFICATES,), in_status=True),
    "ca-expiry": Check(certificates.ca_expiry, (CERTIFICATES,), in_status=True),
    "cert-names": Check(setup.cert_names, (CERTIFICATES,), severity=WARNING, in_status=True),
    "cert-usage": Check(certificates.cert_usage, (CERTIFICATES,)),
    # ---- whether it could be restored and repaired
    **_from_hosts("repair-blocked", severity=WARNING),
    "data-lost": Check(
        recovery.data_lost,
        (BACKUPS,),
        in_status=True,
        explains=("timeline-started", "latest-not-restorable", "changes-behind", "data-elsewhere", "went-back"),
    ),
    "backup-target-unreachable": Check(
        recovery.backup_target_unreachable, (BACKUPS,), in_status=True, explains=_STALE_BACKUP_SYMPTOMS
    ),
    **FROM_BACKUP_TARGET,
    "no-backup": Check(
        recovery.no_backup,
        (BACKUPS,),
        severity=WARNING,
        in_status=True,
        alerting=Alerting.EXPECTED_BEFORE_BACKUP,
        explains=("backup-unproven",),
    ),
    "backup-old": Check(recovery.backup_old, (BACKUPS,), severity=WARNING, alerting=Alerting.EXPECTED_BEFORE_BACKUP),
    "backup-unproven": Check(
        recovery.backup_unproven, (BACKUPS,), severity=WARNING, alerting=Alerting.EXPECTED_BEFORE_BACKUP
    ),
    "backup-same-disk": Check(recovery.backup_same_disk, (MACHINE, BACKUPS), severity=WARNING),
    "space-forecast": Check(
        resources.space_forecast,
        (METRICS, BACKUPS),
        in_status=True,
        alerting=Alerting.ONE_PER_CLUSTER | Alerting.WITH_PREFIXES,
    ),
    "open-to-all": Check(setup.open_to_all, (USERS,), severity=WARNING, alerting=Alerting.ONE_PER_CLUSTER),
    **_from_hosts("peer-port-open", USERS, severity=WARNING, alerting=Alerting.ONE_PER_CLUSTER),
    **_from_hosts("member-open", severity=ERROR),
    # ---- speed
    "applied-behind": Check(resources.applied_behind, severity=WARNING, alerting=Alerting.EXPECTED_OF_RESTART),
    **_from_sample("disk-stalled", explains=("leader-changes",), explains_of_member=("member-down", "applied-behind")),
    **_from_sample("disk-slow", explains=("leader-changes",), explains_of_member=("applied-behind",)),
    **_from_sample("cpu-short", RESOURCES, alerting=Alerting.EXPECTED_OF_RESTART),
    **_from_sample("memory-short", RESOURCES),
    **_from_sample("volume-short", RESOURCES),
    **_from_sample("frequent-logins"),
    **_from_sample("many-connections"),
    **_from_sample("heavy-reader"),
    **_from_sample("heavy-writer"),
    **_from_sample("watch-leak"),
    **_from_sample("peer-slow", MACHINE, alerting=Alerting.EXPECTED_OF_RESTART, explains=("leader-changes",)),
    "leader-changes": Check(
        resources.leader_changes, (METRICS,), severity=WARNING, alerting=Alerting.EXPECTED_OF_OPERATION
    ),
    # ---- settings
    "clock-differs": Check(members.clock_differs, (METRICS,), severity=WARNING),
    "learner-stuck": Check(
        members.learner_stuck,
        severity=WARNING,
        alerting=Alerting.EXPECTED_OF_RESTART | Alerting.EXPECTED_OF_REPLACEMENT,
    ),
    "version-mixed": Check(members.version_mixed, alerting=Alerting.EXPECTED_OF_OPERATION | Alerting.ALSO_AS_INFO),
    "url-scheme": Check(urls.url_scheme, (MACHINE,), severity=WARNING),
    "peer-url": Check(urls.peer_url, (PEER_PORTS,)),
    "client-url-shared": Check(urls.client_url_shared, severity=WARNING, in_status=True),
    "name-mismatch": Check(urls.name_mismatch, (MACHINE,), severity=WARNING, alerting=Alerting.EXPECTED_OF_REPLACEMENT),
    **_from_hosts("gateway-off", severity=WARNING),
    **_from_hosts("flags-ignored"),
    **_from_hosts("setting-differs", severity=WARNING),
    **_from_hosts("setting-unapplied", severity=WARNING),
    **_from_hosts("not-enabled", severity=WARNING),
    **_from_hosts("config-newer", severity=INFO),
    **_from_hosts("apiserver-few-members", severity=WARNING),
    "no-compaction": Check(resources.no_compaction, (METRICS,), severity=WARNING),
    "fragmented": Check(resources.fragmented, severity=WARNING),
    "cron-every-minute": Check(setup.cron_every_minute, (MACHINE,), severity=WARNING),
    "stale-dirs": Check(setup.stale_dirs, (MACHINE,), severity=WARNING),
}

STATUS_CHECKS: Final = tuple(id for id, check in CHECKS.items() if check.in_status)


def with_alerting(alerting: Alerting) -> frozenset[str]:
    """The IDs of the findings that are declared with this treatment."""
    return frozenset(id for id, check in CHECKS.items() if alerting in check.alerting)


def diagnose(facts: Facts, ids: Sequence[str] = ()) -> list[Finding]:
    """The root causes that these checks (by default all) find, each with its symptoms; errors first."""
    findings = []
    for id, check in CHECKS.items():
        if ids and id not in ids:
            continue
        for finding in check.run(facts):
            if urls.is_explained(finding, facts, ids):
                continue
            declared = _with_severity_and_advice(finding, check, facts)
            findings.append(open_repair.defer_to_repair(facts, declared))
    return sorted(group_by_cause(findings, CHECKS), key=lambda finding: finding.severity != ERROR)


def _with_severity_and_advice(finding: Finding, check: Check, facts: Facts) -> Finding:
    """Give a finding the severity and the advice that its check declares."""
    from balsad.balsadm.survey.situations import situation_of

    finding = replace(finding, severity=check.severity or finding.severity)
    is_note = not check.severity and finding.severity == INFO
    if check.is_advised and not finding.remedy and not is_note:
        return _with_advice(finding, situation_of(facts, finding.about))
    # Instead of "run `recover`", give the advice of `recover` if the survey has already read the copies of the data.
    if finding.remedy == RECOVER and facts.are_copies_read and (situation := situation_of(facts)).copies:
        return _with_advice(finding, situation)
    return finding


def _with_advice(finding: Finding, situation: Situation) -> Finding:
    """Replace a finding's remedy by the commands that `recover` advises in this situation."""
    fields = {**finding.facts, "situation": situation.fields}
    return replace(finding, remedy=situation.command, otherwise=situation.otherwise, facts=fields)


def with_way_out_first(findings: Sequence[Finding], situation: Situation) -> list[Finding]:
    """Begin with the finding that advises what `recover` would. One is added if no check reports that situation."""
    if not situation.command:
        return list(findings)
    for finding in findings:
        if finding.remedy == situation.command:
            return [finding, *(other for other in findings if other is not finding)]
    added = Finding(id="needs-operator", severity=ERROR, remedy="", facts={"state": "found"})
    return [_with_advice(added, situation), *findings]


def needs(ids: Sequence[str] = ()) -> frozenset[str]:
    """The sources that these checks need, or all checks."""
    return frozenset(need for id in ids or CHECKS for need in CHECKS[id].needs)
