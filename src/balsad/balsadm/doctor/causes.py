"""Grouping of findings by root cause, so that one fault gives one finding with its symptoms under it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.finding import Finding

_OF_AN_OUTAGE: Final = frozenset({"leader-changes"})
_OF_STALE_BACKUPS: Final = frozenset({"changes-behind", "backup-old", "no-backup", "backup-unproven"})
_OF_NO_QUORUM: Final = frozenset({"member-down", "member-hidden", "peer-slow", "changes-behind", *_OF_AN_OUTAGE})

_CLUSTER_WIDE: Final[dict[str, frozenset[str]]] = {
    "no-leader": _OF_NO_QUORUM | {"pod-not-member"},
    "member-down": _OF_AN_OUTAGE,
    "disk-stalled": _OF_AN_OUTAGE,
    "disk-slow": _OF_AN_OUTAGE,
    "peer-slow": _OF_AN_OUTAGE,
    "alarm-space": frozenset({"space-forecast", "fragmented", "no-compaction", "changes-behind"}),
    "alarm-corrupt": frozenset({"changes-behind", "backup-verification-failed"}),
    "data-lost": frozenset({"timeline-started", "latest-not-restorable", "changes-behind"}),
    "timeline-started": frozenset({"latest-not-restorable"}),
    "backup-verification-failed": frozenset({"latest-not-restorable", "backup-unproven"}),
    "no-backup": frozenset({"backup-unproven"}),
    "backup-job-broken": _OF_STALE_BACKUPS,
    "backup-target-full": _OF_STALE_BACKUPS,
    "backup-target-unreachable": _OF_STALE_BACKUPS,
}
"""By the ID of a cause, the findings that it explains whichever member they are about."""

_SAME_MEMBER: Final[dict[str, frozenset[str]]] = {
    "disk-stalled": frozenset({"member-down", "applied-behind"}),
    "disk-slow": frozenset({"applied-behind"}),
    "member-down": frozenset({"applied-behind", "disk-slow", "peer-slow", "learner-stuck", "peer-url"}),
    "alarm-corrupt": frozenset({"hash-differs", "member-down"}),
}
"""By the ID of a cause, the findings that it explains if they are about the same member."""


def group_by_cause(findings: Sequence[Finding]) -> list[Finding]:
    """The root causes in their original order, each with its symptoms and the highest severity among them."""
    has_quorum = all(finding.id != "no-leader" for finding in findings)
    causes: dict[int, int] = {}

    def root(index: int) -> int:
        while index in causes:
            index = causes[index]
        return index

    for index, finding in enumerate(findings):
        for candidate, cause in enumerate(findings):
            if root(candidate) != index and _explains(cause, finding, has_quorum=has_quorum):
                causes[index] = candidate
                break
    grouped = []
    for index, finding in enumerate(findings):
        if index not in causes:
            symptoms = tuple(findings[other] for other in causes if root(other) == index)
            has_error = any(symptom.severity == "error" for symptom in symptoms)
            grouped.append(replace(finding, symptoms=symptoms, severity="error" if has_error else finding.severity))
    return grouped


def _explains(cause: Finding, finding: Finding, *, has_quorum: bool) -> bool:
    if cause.id in ("cert-expiry", "cert-names"):
        return _certificate_explains(cause, finding, has_quorum=has_quorum)
    if cause.id == "scaled-down":
        has_no_pod = finding.about in str(cause.facts["members"]).split(", ")
        return finding.id == "no-leader" or (finding.id == "member-down" and has_no_pod)
    if cause.id == "client-url-shared":
        return finding.id == "member-hidden" and finding.about in str(cause.facts["members"]).split(", ")
    if finding.id in _CLUSTER_WIDE.get(cause.id, ()):
        return True
    is_same_member = cause.about in (finding.about, finding.facts.get("peer"))
    return is_same_member and finding.id in _SAME_MEMBER.get(cause.id, ())


def _certificate_explains(cause: Finding, finding: Finding, *, has_quorum: bool) -> bool:
    """An invalid certificate explains why a running member is rejected, but not why one is stopped."""
    if cause.id == "cert-expiry" and cause.severity != "error":
        return False
    if finding.id == "member-down":
        return finding.about == cause.about and finding.facts.get("state") in ("tls-rejected", "partitioned")
    if finding.id == "no-leader":
        return finding.facts.get("state") in ("rejected", "split")
    # Certificates that were issued together expire together, and cause one outage.
    is_alike = (finding.id, finding.severity) == (cause.id, cause.severity)
    return not has_quorum and is_alike and cause.about < finding.about
