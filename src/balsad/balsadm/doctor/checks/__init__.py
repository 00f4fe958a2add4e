"""All checks by ID, the most urgent first.

A check is a pure function from `Facts` to findings with its own ID. `needs` names the sources that must be gathered
for it in addition to the members.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.doctor.causes import group_by_cause
from balsad.balsadm.doctor.checks import availability, certificates, members, recovery, resources, setup
from balsad.balsadm.doctor.facts import Facts, Finding

METRICS: Final = "metrics"
SAMPLE: Final = "sample"
HASHES: Final = "hashes"
CERTIFICATES: Final = "certificates"
BACKUPS: Final = "backups"
USERS: Final = "users"
MACHINE: Final = "machine"
HOSTS: Final = "hosts"
PEER_PORTS: Final = "peer-ports"
FROM_BACKUP_TARGET: Final = (
    "backup-target-full",
    "backup-verification-failed",
    "latest-not-restorable",
    "changes-behind",
    "timeline-started",
    "backup-copy-failing",
    "backup-job-broken",
)
"""Findings that are made while the backup targets and the installed jobs are read."""


@dataclass(frozen=True, slots=True)
class Check:
    run: Callable[[Facts], Iterable[Finding]]
    needs: tuple[str, ...] = ()


CHECKS: Final[dict[str, Check]] = {
    "repair-runs": Check(recovery.repair_runs),
    "repair-unfinished": Check(recovery.repair_unfinished),
    "scaled-down": Check(availability.scaled_down),
    "no-leader": Check(availability.no_leader),
    "member-down": Check(availability.member_down),
    "member-hidden": Check(availability.member_hidden),
    "member-zombie": Check(availability.member_zombie),
    "members-missing": Check(lambda facts: filter(None, [facts.missing_members])),
    "alarm-space": Check(resources.alarm_space),
    "pod-not-member": Check(availability.pod_not_member),
    "alarm-corrupt": Check(members.alarm_corrupt),
    "cluster-mismatch": Check(members.cluster_mismatch),
    "hash-differs": Check(members.hash_differs, (HASHES,)),
    "cert-expiry": Check(setup.cert_expiry, (CERTIFICATES,)),
    "ca-expiry": Check(certificates.ca_expiry, (CERTIFICATES,)),
    "cert-names": Check(setup.cert_names, (CERTIFICATES,)),
    "cert-usage": Check(certificates.cert_usage, (CERTIFICATES,)),
    "data-lost": Check(recovery.data_lost, (BACKUPS,)),
    "backup-target-unreachable": Check(recovery.backup_target_unreachable, (BACKUPS,)),
    **{check_id: Check(recovery.from_backup_target(check_id), (BACKUPS,)) for check_id in FROM_BACKUP_TARGET},
    "no-backup": Check(recovery.no_backup, (BACKUPS,)),
    "backup-old": Check(recovery.backup_old, (BACKUPS,)),
    "backup-unproven": Check(recovery.backup_unproven, (BACKUPS,)),
    "backup-same-disk": Check(recovery.backup_same_disk, (MACHINE, BACKUPS)),
    "repair-blocked": Check(lambda facts: facts.host_findings, (HOSTS,)),
    "space-forecast": Check(resources.space_forecast, (METRICS, BACKUPS)),
    "open-to-all": Check(setup.open_to_all, (USERS,)),
    "applied-behind": Check(resources.applied_behind),
    **{
        check_id: Check(resources.from_sample(check_id), (METRICS, SAMPLE))
        for check_id in ("disk-stalled", "disk-slow", "heavy-reader", "heavy-writer", "watch-leak")
    },
    "peer-slow": Check(resources.from_sample("peer-slow"), (METRICS, SAMPLE, MACHINE)),
    "leader-changes": Check(resources.leader_changes, (METRICS,)),
    "clock-differs": Check(members.clock_differs, (METRICS,)),
    "learner-stuck": Check(members.learner_stuck),
    "version-mixed": Check(members.version_mixed),
    "url-scheme": Check(members.url_scheme, (MACHINE,)),
    "peer-url": Check(members.peer_url, (PEER_PORTS,)),
    "client-url-shared": Check(members.client_url_shared),
    "name-mismatch": Check(members.name_mismatch, (MACHINE,)),
    "no-compaction": Check(resources.no_compaction, (METRICS,)),
    "fragmented": Check(resources.fragmented),
    "cron-every-minute": Check(setup.cron_every_minute, (MACHINE,)),
    "stale-dirs": Check(setup.stale_dirs, (MACHINE,)),
}

STATUS_CHECKS: Final = (
    *("repair-runs", "repair-unfinished", "no-leader", "member-down", "member-hidden", "member-zombie"),
    *(
        "members-missing",
        "scaled-down",
        "pod-not-member",
        "alarm-space",
        "alarm-corrupt",
        "cluster-mismatch",
        "cert-expiry",
        "ca-expiry",
        "cert-names",
        "client-url-shared",
    ),
    *("space-forecast", "data-lost", "backup-target-unreachable", "no-backup", *FROM_BACKUP_TARGET),
)
"""The checks of `balsadm status`: whether the cluster serves now, and whether it could be restored."""


def diagnose(facts: Facts, ids: Sequence[str] = ()) -> list[Finding]:
    """The root causes that these checks (by default all) find, each with its symptoms; errors first."""
    findings = [finding for id, check in CHECKS.items() if not ids or id in ids for finding in check.run(facts)]
    findings = [recovery.beside_repair(facts, finding) for finding in findings]
    return sorted(group_by_cause(findings), key=lambda finding: finding.severity != "error")


def needs(ids: Sequence[str] = ()) -> frozenset[str]:
    """The sources that these checks need, or all checks."""
    return frozenset(need for id in ids or CHECKS for need in CHECKS[id].needs)
