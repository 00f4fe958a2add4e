"""The entry points of the doctor, which gather facts about a cluster and run checks on them.

examine     any checks, for `doctor` and `recover`
summarize   the cheap checks, for `status`
refuse_*    one check before a repair; raises Problem
report_*    one check around a repair; prints its findings
"""

from __future__ import annotations

import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, Problem, ignored
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.doctor.backups import gather_backups
from balsad.balsadm.doctor.checks import (
    BACKUPS,
    CERTIFICATES,
    CHECKS,
    HASHES,
    HOSTS,
    MACHINE,
    METRICS,
    PEER_PORTS,
    SAMPLE,
    STATUS_CHECKS,
    USERS,
    diagnose,
    needs,
)
from balsad.balsadm.doctor.gather import Gatherer
from balsad.balsadm.survey.api_facts import initial_facts as initial_facts
from balsad.balsadm.survey.cluster_survey import Depth, take_survey
from balsad.balsadm.survey.cluster_survey import Sources as Sources
from balsad.balsadm.survey.cluster_survey import probe_facts as probe_facts
from balsad.balsadm.survey.member_search.silent_cluster import recorded_members as recorded_members
from balsad.balsadm.survey.readings.cluster import Facts, address, members_of
from balsad.balsadm.survey.readings.host import DataState
from balsad.client.client import Client

if TYPE_CHECKING:
    from balsad.balsadm.cluster.cluster_client import ClusterClient
    from balsad.balsadm.survey.host_visits.examiner import Visit

_NO_SHELL: Final = "no-ssh"
"""balsad's image has no shell, and no member to find with one. A guard there must still check the cluster."""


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
    connection = sources.session.connection
    gatherer = Gatherer(facts, sources.session.client, sources.session.loop)
    awaits_replacement = _awaits_replacement(facts, ids)
    if CERTIFICATES in wanted:
        is_own = connection.cert and not connection.borrowed_from  # not taken from a member's settings
        _gather_certificates(sources, gatherer, [connection.cert] if is_own else [])
        if connection.cacert:
            gatherer.ca_file(connection.cacert)
    if facts.responding:
        if METRICS in wanted:
            gatherer.metrics(connection, sources.output.text, uses_ssh=uses_ssh)
        if PEER_PORTS in wanted:  # after the certificates, whose connections need not be repeated
            gatherer.peer_ports()
        if USERS in wanted:
            gatherer.users()
        if HASHES in wanted:
            if "hash-differs" in ids and not awaits_replacement:
                gatherer.hashes()
            else:
                gatherer.hashes(if_large=sources.output.text("doctor.too-large"))
    is_cluster_known = bool(facts.members) or connection.cluster is not None
    if BACKUPS in wanted and is_cluster_known and not awaits_replacement:
        try:
            gather_backups(sources, gatherer)
        except Problem as problem:  # an invalid target must not hide the state of the members
            gatherer.unread("backups", connection.title, sources.output.text(f"problem.{problem.id}", **problem.facts))
    if MACHINE in wanted:  # after the backups, because it checks the disk of their target
        _gather_machine(gatherer, root)
    return gatherer.facts


def _awaits_replacement(facts: Facts, ids: Sequence[str]) -> bool:
    """Whether the next step is to replace a member's lost data. Slow readings can wait for the check after that."""
    if "member-down" not in ids or not facts.has_quorum:  # `recover` requests this check by name
        return False
    return any(member.host.data in (DataState.MISSING, DataState.DAMAGED) for member in facts.members)


def refuse_expired_certificates(sources: Sources, client: Client, statuses: Sequence[MemberStatus] = ()) -> None:
    """Raises Problem if a certificate of these members, or else of an endpoint, has expired."""
    facts = Facts(now=time.time(), endpoints=sources.session.connection.endpoints, members=members_of(statuses))
    gatherer = Gatherer(facts, client, sources.session.loop)
    _gather_certificates(sources, gatherer)
    for certificate in gatherer.facts.certificates:
        if certificate.expires_at <= facts.now:
            date = datetime.fromtimestamp(certificate.expires_at).date().isoformat()
            raise Problem("certificate-ended", code=REFUSED, name=certificate.about, date=date)


def refuse_different_keys(sources: Sources, cluster: ClusterClient) -> None:
    """Raises Problem if members of one cluster differ: the one with the longest log may be the corrupt one."""
    members = cluster.probe_if_up()
    if not members:
        return
    gatherer = Gatherer(Facts(now=time.time(), members=members_of(members)), cluster.client, sources.session.loop)
    gatherer.hashes()
    if gatherer.facts.divergent or cluster_health(members).has_alarm("CORRUPT"):
        raise Problem("keys-differ", code=REFUSED, name=sources.session.connection.label)


def _gather_certificates(sources: Sources, gatherer: Gatherer, files: Sequence[str] = ()) -> None:
    """Add the certificates without verifying them, so that invalid ones can be read too."""
    tls = page_tls(replace(sources.session.connection, insecure_skip_tls_verify=True))
    if tls is not None:
        gatherer.certificates(tls, files)


def report_hidden(sources: Sources, statuses: Sequence[MemberStatus]) -> None:
    """Report members that are unreachable from this machine only: replacing their data would not help."""
    facts = replace(initial_facts(sources), members=members_of(statuses))
    sources.output.report(*diagnose(facts, ["member-hidden"]))


def report_removed_pods(sources: Sources) -> None:
    """Warn of pods that are no longer members.

    A full database fails the probe of Bitnami's chart. The pod is then stopped, and its hook removes the member.
    """
    if sources.session.connection.statefulset is not None:
        for finding in diagnose(take_survey(sources, Depth.LOCAL).facts, ["pod-not-member"]):
            sources.output.report(replace(finding, severity="warning"))


def _gather_machine(gatherer: Gatherer, root: str) -> None:
    """Add the facts about this machine, and about the member of the cluster that runs on it, if one does."""
    from balsad.balsadm.doctor.machine import inspect_machine
    from balsad.balsadm.hosts.local_clusters import find_installed, port_conflicts

    facts = gatherer.facts
    ours = {address(url) for member in facts.members for url in member.client_urls}
    installed = []
    with ignored(_NO_SHELL):
        installed = find_installed(proc=os.path.join(root, "proc"), with_containers=False)
    servers = (member.server for member in installed if member.is_running or member.server.manifest)
    own = next((server for server in servers if ours & {address(url) for url in server.endpoints}), None)

    # Only another cluster's server counts as a conflict. A member of this one has a finding of its own.
    listed = {url for member in facts.members for url in member.peer_urls}
    conflicts = [item for item in port_conflicts(installed) if listed.isdisjoint(item.member.server.peer_urls)]

    flags, data_dir = ({}, "") if own is None else (own.flags, own.data_dir)
    if data_dir and not data_dir.startswith(root):
        data_dir = os.path.join(root, data_dir.lstrip("/"))
    machine = inspect_machine(root, flags, data_dir, facts.backup_target)
    ports = tuple(conflict.finding for conflict in conflicts if conflict.holder.server is own)
    gatherer.facts = replace(facts, machine=replace(machine, port_findings=ports))
