"""The entry points of the doctor: `examine` for `doctor` and `recover`, and the cheaper `summarize` for `status`.

Both follow the same steps. `scope.py` decides how much each step reads.

1. Take a survey: the members, and their hosts down to some `Depth`.
2. Add the further sources that the checks need, such as metrics and backups.
3. Run the checks, which only look at these facts.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.doctor import scope
from balsad.balsadm.doctor.checks import (
    CERTIFICATES,
    HOSTS,
    SAMPLE,
    STATUS_CHECKS,
    diagnose,
    needs,
)
from balsad.balsadm.doctor.collection import collect
from balsad.balsadm.survey.cluster_survey import take_survey
from balsad.balsadm.survey.inputs import Depth, SurveyInputs
from balsad.balsadm.survey.readings.cluster import Facts


@dataclass(frozen=True, slots=True)
class Examination:
    facts: Facts
    members: Sequence[MemberStatus]
    findings: Sequence[Finding] = ()
    """Root causes, errors first."""
    failure: Problem | None = None
    """Why no endpoint supplied the member list. `members` then come from the hosts or from the record."""


def examine(
    sources: SurveyInputs,
    ids: Sequence[str] = (),
    *,
    inspects_hosts: bool = False,
    root: str = "/",
    depth: Depth | None = None,
    new_addresses: Mapping[str, str] | None = None,
    gone: Collection[str] = (),
) -> Examination:
    """Run the checks with these `ids`, by default all. This machine's files are read below `root`.

    caller                        passes           the survey reads       ssh after the survey
    web UI, doctor --skip-hosts   neither          this machine           no
    doctor                        inspects_hosts   what its checks need   yes
    recover                       depth            down to that depth     no
    """
    if depth is None:
        depth = scope.survey_depth(ids) if inspects_hosts else Depth.LOCAL
    survey = take_survey(sources, depth, new_addresses, gone=gone)
    sources.output.end_progress()  # it no longer waits for a host

    facts, wanted = survey.facts, needs(ids)
    if SAMPLE in wanted:  # first, so that it does not measure the load of the other checks
        from balsad.balsadm.doctor.sampling import with_sample

        facts = with_sample(sources, survey, uses_ssh=inspects_hosts, ids=ids)
    facts = gather(sources, facts, wanted, ids, root, uses_ssh=inspects_hosts)
    if facts.divergent and facts.are_copies_read:  # only the hashes from `gather` show divergent members
        from balsad.balsadm.survey.copies.comparison import with_divergent_members

        facts = with_divergent_members(sources, facts)
    if CERTIFICATES in wanted and depth.is_thorough:
        from balsad.balsadm.doctor.hosts import with_stored_certificates

        facts = with_stored_certificates(facts)
    if inspects_hosts and HOSTS in wanted:
        from balsad.balsadm.doctor.gateway import with_gateway_findings
        from balsad.balsadm.doctor.hosts import with_host_findings
        from balsad.balsadm.doctor.installed_settings import with_setting_findings

        facts = with_host_findings(facts, sources.output, is_requested=bool(ids))
        facts = with_gateway_findings(facts, sources.session.connection)
        facts = with_setting_findings(facts)
        if facts.has_users:
            from balsad.balsadm.doctor.peer_port import with_peer_port_finding

            facts = with_peer_port_finding(facts, sources.session.connection)

    findings = diagnose(facts, ids)
    facts = replace(facts, has_errors=any(finding.severity == "error" for finding in findings))
    return Examination(facts, survey.members, findings, survey.failure)


def summarize(sources: SurveyInputs, *, is_thorough: bool = False) -> Examination:
    """Run the checks of `balsadm status`. `is_thorough`: also all others that need only metrics and certificates."""
    survey = take_survey(sources, Depth.FAILED_HOSTS)
    has_cluster_file = sources.session.connection.cluster is not None
    wanted = scope.status_sources(survey, has_cluster_file=has_cluster_file, is_thorough=is_thorough)
    facts = gather(sources, survey.facts, wanted)
    return Examination(facts, survey.members, diagnose(facts, () if is_thorough else STATUS_CHECKS), survey.failure)


def gather(
    sources: SurveyInputs,
    facts: Facts,
    wanted: frozenset[str],
    ids: Sequence[str] = (),
    root: str = "/",
    *,
    uses_ssh: bool = False,
) -> Facts:
    """Add the `wanted` sources to the facts. `ids` are the checks that were requested by name."""
    wanted = scope.adjust_sources(wanted, ids, facts)
    hashes_large_stores = scope.hashes_large_stores(ids, facts)
    return collect(sources, facts, wanted, root=root, uses_ssh=uses_ssh, hashes_large_stores=hashes_large_stores)
