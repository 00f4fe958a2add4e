"""The entry points of the doctor: gather facts about a cluster and run the checks. Nothing here prints a report."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.finding import Finding, without_advice
from balsad.balsadm.base.problem import REFUSED, Problem, ignored
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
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
from balsad.balsadm.survey.cluster_survey import Depth, has_backups, take_survey
from balsad.balsadm.survey.cluster_survey import Sources as Sources
from balsad.balsadm.survey.cluster_survey import probe_facts as probe_facts
from balsad.balsadm.survey.member_search.silent_cluster import recorded_members as recorded_members
from balsad.balsadm.survey.readings.cluster import Facts, address, members_of
from balsad.balsadm.survey.readings.host import DataState
from balsad.client.client import Client

if TYPE_CHECKING:
    from balsad.balsadm.backup.settings import BackupSettings
    from balsad.balsadm.backup.timelines.health import BackupHealth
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
    """Run these checks, by default all. `inspects_hosts`: whether ssh may be used."""
    checks_hosts = inspects_hosts and HOSTS in needs(ids)
    is_thorough = checks_hosts or (inspects_hosts and any(CHECKS[id].is_advised for id in ids))
    depth = depth or (Depth.ALL_HOSTS if is_thorough else Depth.LOCAL)
    survey = take_survey(sources, depth, new_addresses)
    facts = survey.facts
    if SAMPLE in needs(ids):  # first, so that it does not measure the load of the other checks
        from balsad.balsadm.doctor.sampling import with_sample

        facts = with_sample(sources, survey, uses_ssh=inspects_hosts, ids=ids)
    facts = gather(sources, facts, needs(ids), ids, root, uses_ssh=inspects_hosts)
    if facts.divergent and facts.are_copies_read:
        from balsad.balsadm.survey.copies.comparison import with_divergent_members

        facts = with_divergent_members(sources, facts, survey.visits)
    if CERTIFICATES in needs(ids) and depth.is_thorough:
        from balsad.balsadm.doctor.hosts import with_stored_certificates

        facts = with_stored_certificates(facts, survey.visits)
    if checks_hosts:
        from balsad.balsadm.doctor.hosts import with_host_findings

        facts = with_host_findings(facts, survey.visits, sources.output, is_requested=bool(ids))
    findings = diagnose(facts, ids)
    facts = replace(facts, has_errors=any(finding.severity == "error" for finding in findings))
    return Report(facts, survey.members, findings, survey.failure, survey.visits)


def summarize(sources: Sources, *, is_thorough: bool = False) -> Report:
    """Run the checks of `balsadm status`. `is_thorough`: also all others that need only metrics and certificates."""
    survey = take_survey(sources, Depth.FAILED_HOSTS)
    wanted = {BACKUPS} if sources.session.connection.cluster is not None else set()
    if is_thorough:
        wanted |= {CERTIFICATES, METRICS}
    elif survey.failure is not None or not all(member.is_healthy for member in survey.members):
        wanted.add(CERTIFICATES)  # an expired one may be the cause
    if any(not member.quota for member in survey.facts.responding):
        wanted.add(METRICS)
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
    # `recover` compares the hashes and the backups once it has replaced a member's lost data.
    has_lost_data = any(member.host.data in (DataState.MISSING, DataState.DAMAGED) for member in facts.members)
    awaits_replacement = "member-down" in ids and facts.has_quorum and has_lost_data
    if CERTIFICATES in wanted:
        is_own = connection.cert and not connection.borrowed_from
        _gather_certificates(sources, gatherer, [connection.cert] if is_own else [])
        if connection.cacert:
            gatherer.ca_file(connection.cacert)
    if facts.responding:
        if METRICS in wanted:
            gatherer.metrics(connection, sources.output.text, uses_ssh=uses_ssh)
        if PEER_PORTS in wanted:
            gatherer.peer_ports()
        if USERS in wanted:
            gatherer.users()
        if HASHES in wanted:
            is_wanted = "hash-differs" in ids and not awaits_replacement
            gatherer.hashes(if_large="" if is_wanted else sources.output.text("doctor.too-large"))
    if BACKUPS in wanted and not awaits_replacement and (facts.members or connection.cluster is not None):
        try:
            _gather_backups(sources, gatherer)
        except Problem as problem:  # an invalid target must not hide the state of the members
            gatherer.unread("backups", connection.title, sources.output.text(f"problem.{problem.id}", **problem.facts))
    if MACHINE in wanted:
        _gather_machine(gatherer, root)
    return gatherer.facts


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
    tls = page_tls(replace(sources.session.connection, insecure_skip_tls_verify=True))
    if tls is not None:
        gatherer.certificates(tls, files)


def report_hidden(sources: Sources, statuses: Sequence[MemberStatus]) -> None:
    """Report members that are unreachable from this machine only: replacing their data would not help."""
    facts = replace(initial_facts(sources), members=members_of(statuses))
    sources.output.report(*diagnose(facts, ["member-hidden"]))


def report_removed_pods(sources: Sources) -> None:
    """Warn of the pods that still need a repair. A full database fails Bitnami's probe, which triggers its hook."""
    if sources.session.connection.statefulset is not None:
        for finding in diagnose(take_survey(sources, Depth.LOCAL).facts, ["pod-not-member"]):
            sources.output.report(replace(finding, severity="warning"))


def _gather_backups(sources: Sources, gatherer: Gatherer) -> None:
    from balsad.balsadm.backup.schedule.installed import job_findings
    from balsad.balsadm.backup.timelines.health import backup_health, cluster_revision
    from balsad.balsadm.doctor.gather import BACKUPS_READ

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
        gatherer.facts = _with_copy(sources, gatherer.facts, second, revision)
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
    # An outdated policy is the same problem in both targets.
    outdated = {finding.id for finding in health.findings} & {"policy-outdated"}
    of_copy = (finding for finding in gatherer.facts.backup_findings if finding.facts.get("cause") not in outdated)
    findings = (*(item for item in health.findings if not _is_settled(item, health, gatherer.facts)), *of_copy)
    gatherer.facts = replace(gatherer.facts, backup_findings=findings, backup_health=health)


def _after_mounting(url: str) -> str:
    """Unlike `backup check`, this command does not accept a bare mount point as a new target."""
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
    return choice is not None and choice.until is not None and 0 < health.lost_ms / 1000 <= choice.until


def _with_copy(sources: Sources, facts: Facts, settings: BackupSettings, revision: int) -> Facts:
    """Whatever is wrong with the second target is one finding, so that it is never mistaken for the first."""
    from balsad.balsadm.backup.timelines.health import backup_health, copy_failure

    text, url = sources.output.text, redact(settings.text("target"))
    try:
        health = backup_health(settings, revision)
    except Problem as problem:
        cause, reason, command = problem.id, text(f"problem.{problem.id}", **problem.facts), "check"
    else:
        facts = replace(facts, copy_health=health)
        if (failure := copy_failure(health, facts.now)) is None:
            return facts
        cause, reason, command = (
            failure.id,
            without_advice(text.finding(failure.id, failure.about, failure.facts)),
            "run",
        )
    remedy = command_line("balsadm", "backup", command, "--target", url)
    if cause in ("policy-outdated", "guard-keys-differ", "backups-of-other-cluster"):
        remedy = "balsadm protect"
    elif cause == "target-empty":
        remedy = _after_mounting(url)
    fields = {"url": url, "cause": cause, "reason": reason}
    finding = Finding(id="backup-copy-failing", remedy=remedy, facts=fields)
    return replace(facts, backup_findings=(*facts.backup_findings, finding))


def _gather_machine(gatherer: Gatherer, root: str) -> None:
    """This machine, and the member of the cluster that runs on it, if one does."""
    from balsad.balsadm.doctor.machine import inspect_machine
    from balsad.balsadm.hosts.local_clusters import find_installed, port_conflicts

    facts = gatherer.facts
    ours = {address(url) for member in facts.members for url in member.client_urls}
    installed = []
    with ignored(_NO_SHELL):
        installed = find_installed(proc=os.path.join(root, "proc"), with_containers=False)
    servers = (member.server for member in installed if member.is_running or member.server.manifest)
    own = next((server for server in servers if ours & {address(url) for url in server.endpoints}), None)
    # A member of this cluster has a finding of its own.
    listed = {url for member in facts.members for url in member.peer_urls}
    conflicts = [item for item in port_conflicts(installed) if listed.isdisjoint(item.member.server.peer_urls)]
    flags, data_dir = ({}, "") if own is None else (own.flags, own.data_dir)
    if data_dir and not data_dir.startswith(root):
        data_dir = os.path.join(root, data_dir.lstrip("/"))
    machine = inspect_machine(root, flags, data_dir, facts.backup_target)
    ports = tuple(conflict.finding for conflict in conflicts if conflict.holder.server is own)
    gatherer.facts = replace(facts, machine=replace(machine, port_findings=ports))
