"""The entry points of the doctor: `examine` for `doctor` and `recover`, and the cheaper `summarize` for `status`.

Both take a survey, gather the further facts that their checks need, and run the checks.

Without `ids`, all checks run at a moderate cost. Naming one, as in `balsadm doctor hash-differs`, also changes what
is read for it. `recover` names all of its checks.

    hash-differs         even a large store is hashed
    a check of speed     the sample is longer
    a check of hosts     a lack of ssh access is a finding
    member-down          backups and large hashes are skipped while a member's lost data awaits its replacement
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.doctor.checks import (
    BACKUPS,
    CERTIFICATES,
    CHECKS,
    HOSTS,
    METRICS,
    SAMPLE,
    STATUS_CHECKS,
    diagnose,
    needs,
)
from balsad.balsadm.doctor.collection import collect
from balsad.balsadm.survey.api_facts import initial_facts as initial_facts
from balsad.balsadm.survey.cluster_survey import Depth, take_survey
from balsad.balsadm.survey.cluster_survey import Sources as Sources
from balsad.balsadm.survey.cluster_survey import probe_facts as probe_facts
from balsad.balsadm.survey.member_search.silent_cluster import recorded_members as recorded_members
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.host import DataState

if TYPE_CHECKING:
    from balsad.balsadm.survey.host_visits.examiner import Visit


_HASH_CHECK: Final = "hash-differs"
_MEMBER_CHECK: Final = "member-down"


@dataclass(frozen=True, slots=True)
class Report:
    facts: Facts
    members: Sequence[MemberStatus]
    findings: Sequence[Finding] = ()
    """Root causes, errors first."""
    failure: Problem | None = None
    """Why no endpoint supplied the member list. `members` then come from the hosts or from the record."""
    visits: Mapping[str, Visit] = field(default_factory=dict)


def examine(
    sources: Sources,
    ids: Sequence[str] = (),
    *,
    inspects_hosts: bool = False,
    root: str = "/",
    depth: Depth | None = None,
    new_addresses: Mapping[str, str] | None = None,
) -> Report:
    """Run the checks with these `ids`, by default all. `inspects_hosts`: whether ssh may be used.

    `depth` overrides how much the survey reads. This machine's files are read below `root`.
    """
    depth = depth or (_depth_for(ids) if inspects_hosts else Depth.LOCAL)
    survey = take_survey(sources, depth, new_addresses)
    facts = survey.facts
    if SAMPLE in needs(ids):  # first, so that it does not measure the load of the other checks
        from balsad.balsadm.doctor.sampling import with_sample

        facts = with_sample(sources, survey, uses_ssh=inspects_hosts, ids=ids)
    facts = gather(sources, facts, needs(ids), ids, root, uses_ssh=inspects_hosts)
    if facts.divergent and facts.are_copies_read:  # only the hashes from `gather` show divergent members
        from balsad.balsadm.survey.copies.comparison import with_divergent_members

        facts = with_divergent_members(sources, facts, survey.visits)
    if CERTIFICATES in needs(ids) and depth.is_thorough:
        from balsad.balsadm.doctor.hosts import with_stored_certificates

        facts = with_stored_certificates(facts, survey.visits)
    if inspects_hosts and HOSTS in needs(ids):
        from balsad.balsadm.doctor.hosts import with_host_findings

        facts = with_host_findings(facts, survey.visits, sources.output, is_requested=bool(ids))
    findings = diagnose(facts, ids)
    facts = replace(facts, has_errors=any(finding.severity == "error" for finding in findings))
    return Report(facts, survey.members, findings, survey.failure, survey.visits)


def _depth_for(ids: Sequence[str]) -> Depth:
    """Visit all hosts if a check is about them, or advises a repair, which depends on the data that they have."""
    if HOSTS in needs(ids) or any(CHECKS[id].is_advised for id in ids):
        return Depth.ALL_HOSTS
    return Depth.LOCAL


def summarize(sources: Sources, *, is_thorough: bool = False) -> Report:
    """Run the checks of `balsadm status`. `is_thorough`: also all others that need only metrics and certificates."""
    survey = take_survey(sources, Depth.FAILED_HOSTS)
    wanted = {BACKUPS} if sources.session.connection.cluster is not None else set()
    if is_thorough:
        wanted |= {CERTIFICATES, METRICS}
    elif survey.failure is not None or not all(member.is_healthy for member in survey.members):
        wanted.add(CERTIFICATES)  # an expired one may be the cause
    if any(not member.quota for member in survey.facts.responding):
        wanted.add(METRICS)  # before 3.6, only they have the quota
    facts = gather(sources, survey.facts, frozenset(wanted))
    return Report(facts, survey.members, diagnose(facts, () if is_thorough else STATUS_CHECKS), survey.failure)


def gather(
    sources: Sources,
    facts: Facts,
    wanted: frozenset[str],
    ids: Sequence[str] = (),
    root: str = "/",
    *,
    uses_ssh: bool = False,
) -> Facts:
    """Add the `wanted` sources to the facts. `ids` are the checks that were requested by name."""
    hashes_large_stores = _HASH_CHECK in ids
    if _MEMBER_CHECK in ids and _has_replaceable_member(facts):
        # The advice is to replace its data. The slow readings can wait for the check after that repair.
        wanted, hashes_large_stores = wanted - {BACKUPS}, False
    return collect(sources, facts, wanted, root=root, uses_ssh=uses_ssh, hashes_large_stores=hashes_large_stores)


def _has_replaceable_member(facts: Facts) -> bool:
    """Whether a member has lost its data, and a quorum can supply it again."""
    has_lost_data = any(member.host.data in (DataState.MISSING, DataState.DAMAGED) for member in facts.members)
    return facts.has_quorum and has_lost_data
