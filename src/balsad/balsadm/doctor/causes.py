"""Grouping of findings by root cause, so that one fault gives one finding with its symptoms under it.

Example: an expired certificate explains `no-leader`, which explains each `member-down`. Only `cert-expiry` remains.
`diagnose` in `checks/__init__.py` calls it. There, each check declares which findings it `explains`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from balsad.balsadm.base.finding import Finding

if TYPE_CHECKING:
    from balsad.balsadm.doctor.checks.declaration import Check


def group_by_cause(findings: Sequence[Finding], checks: Mapping[str, Check]) -> list[Finding]:
    """Return the root causes in their original order, each with its symptoms.

    A cause gets the severity `error` if one of its symptoms has it.
    """
    cause_of = _direct_causes(findings, checks)
    grouped = []
    for index, finding in enumerate(findings):
        if index in cause_of:
            continue
        symptoms = tuple(findings[other] for other in cause_of if _root_cause(other, cause_of) == index)
        has_error = any(symptom.severity == "error" for symptom in symptoms)
        grouped.append(replace(finding, symptoms=symptoms, severity="error" if has_error else finding.severity))
    return grouped


def _direct_causes(findings: Sequence[Finding], checks: Mapping[str, Check]) -> dict[int, int]:
    """Map the index of each symptom to that of the first finding which explains it."""
    has_quorum = all(finding.id != "no-leader" for finding in findings)
    cause_of: dict[int, int] = {}
    for index, finding in enumerate(findings):
        for candidate, cause in enumerate(findings):
            would_form_cycle = _root_cause(candidate, cause_of) == index
            if not would_form_cycle and _explains(cause, checks[cause.id], finding, has_quorum=has_quorum):
                cause_of[index] = candidate
                break
    return cause_of


def _root_cause(index: int, cause_of: Mapping[int, int]) -> int:
    while index in cause_of:
        index = cause_of[index]
    return index


def _explains(cause: Finding, check: Check, finding: Finding, *, has_quorum: bool) -> bool:
    """Whether `finding` is a symptom of `cause`. A few causes have rules here; the others' checks declare it."""
    if cause.id in ("cert-expiry", "cert-names"):
        return _certificate_explains(cause, finding, has_quorum=has_quorum)
    if cause.id == "scaled-down":
        has_no_pod = finding.about in _names_in(cause, "members")
        return finding.id == "no-leader" or (finding.id == "member-down" and has_no_pod)
    if cause.id == "client-url-shared":
        return finding.id == "member-hidden" and finding.about in _names_in(cause, "members")
    if cause.id == "rebuild-unfinished" and finding.id in ("member-down", "learner-stuck"):
        return finding.about in _names_in(cause, "learners")
    if finding.id in check.explains:
        return True
    is_same_member = cause.about in (finding.about, finding.facts.get("peer"))
    return is_same_member and finding.id in check.explains_of_member


def _names_in(finding: Finding, field: str) -> list[str]:
    """Split a field that lists members, such as "etcd1, etcd2"."""
    return str(finding.facts[field]).split(", ")


def _certificate_explains(cause: Finding, finding: Finding, *, has_quorum: bool) -> bool:
    """Whether a certificate explains a finding. An invalid one makes connections fail, but stops no member."""
    if cause.id == "cert-expiry" and cause.severity != "error":
        return False  # it has not expired yet
    if finding.id == "member-down":
        return finding.about == cause.about and finding.facts.get("state") in ("tls-rejected", "partitioned")
    if finding.id == "no-leader":
        return finding.facts.get("state") in ("rejected", "split")
    # Certificates that were issued together expire together, and cause one outage.
    # The finding whose name sorts first becomes the cause of the others.
    is_alike = (finding.id, finding.severity) == (cause.id, cause.severity)
    return not has_quorum and is_alike and cause.about < finding.about
