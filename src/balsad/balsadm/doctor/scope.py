"""Decides how much the doctor reads. Reads nothing itself.

`ids` are the checks that were requested by name, as in `balsadm doctor hash-differs`. They are empty for a plain
`doctor`, which runs all checks at a moderate cost. `recover` names all of its checks.

`health.py` asks it twice: how deep the *survey* of the members and their hosts goes, and then which further *sources*,
such as METRICS or BACKUPS, are read.
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.doctor.checks import (
    BACKUPS,
    CERTIFICATES,
    CHECKS,
    ELECTIONS,
    HOSTS,
    METRICS,
    needs,
)
from balsad.balsadm.survey.cluster_survey import ClusterSurvey
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.host import DataState


def survey_depth(ids: Sequence[str]) -> Depth:
    """Visit all hosts if a check is about them, or advises a repair, which depends on the data that they have."""
    if HOSTS in needs(ids) or any(CHECKS[id].is_advised for id in ids):
        return Depth.ALL_HOSTS
    return Depth.LOCAL


def status_sources(survey: ClusterSurvey, *, has_cluster_file: bool, is_thorough: bool) -> frozenset[str]:
    """Return the sources that `balsadm status` reads after its survey."""
    wanted = {BACKUPS, ELECTIONS} if has_cluster_file else {ELECTIONS}
    if is_thorough:
        wanted |= {CERTIFICATES, METRICS}
    elif survey.failure is not None or not all(member.is_healthy for member in survey.members):
        wanted.add(CERTIFICATES)  # an expired one may be the cause
    if any(not member.quota for member in survey.facts.responding):
        wanted.add(METRICS)  # before 3.6, only they have the quota
    return frozenset(wanted)


def adjust_sources(wanted: frozenset[str], ids: Sequence[str], facts: Facts) -> frozenset[str]:
    """Return the sources to read, given those that the checks declare and what the survey has found."""
    if "cluster-mismatch" in ids and _has_new_cluster_id(facts):
        return wanted | {BACKUPS}  # they show whether the cluster started empty; its ID must then not be recorded
    if _advises_replacement(ids, facts):
        return wanted - {BACKUPS}
    return wanted


def hashes_large_stores(ids: Sequence[str], facts: Facts) -> bool:
    """Whether to hash a store of any size. That reads all of it, so the check must have been named."""
    return "hash-differs" in ids and not _advises_replacement(ids, facts)


def _advises_replacement(ids: Sequence[str], facts: Facts) -> bool:
    """Whether a named check will advise replacing a member's lost data from the quorum.

    The slow readings can then wait for the check after that repair.
    """
    has_lost_data = any(member.host.data in (DataState.MISSING, DataState.DAMAGED) for member in facts.members)
    return "member-down" in ids and facts.has_quorum and has_lost_data


def _has_new_cluster_id(facts: Facts) -> bool:
    """Whether members respond, and none has the cluster ID that the cluster file records."""
    cluster_ids = {member.cluster_id for member in facts.responding}
    return bool(facts.recorded_id and cluster_ids) and facts.recorded_id not in cluster_ids
