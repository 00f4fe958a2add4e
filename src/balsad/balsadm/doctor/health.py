"""The entry points of the doctor: gather facts about a cluster and run the checks. Nothing here prints a report."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import TYPE_CHECKING, Final, Protocol

from balsad.balsadm.base.finding import Finding, without_advice
from balsad.balsadm.base.problem import REFUSED, Problem, ignored
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.members import MemberStatus, cluster_health, probe_members
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.cluster.zombies import find_zombies
from balsad.balsadm.doctor.checks import (
    BACKUPS,
    CERTIFICATES,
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
from balsad.balsadm.doctor.facts import Facts, MemberFacts, OpenRepair, Unread, address
from balsad.balsadm.doctor.gather import Gatherer, members_of
from balsad.balsadm.doctor.missing_members import LOWERED_STATES, find_missing_members
from balsad.balsadm.operations.engine.journal import unfinished
from balsad.balsadm.output.printer import Output
from balsad.client.client import Client
from balsad.client.messages import Member

if TYPE_CHECKING:
    from balsad.balsadm.backup.settings import BackupSettings
    from balsad.balsadm.operations.engine.cluster_client import ClusterClient
    from balsad.balsadm.performance.samples import ClusterSample

_SAMPLE_S: Final = 1.1
"""Long enough to notice a client that acts once a second. Anything suspicious extends it."""
_NO_SHELL: Final = "no-ssh"
"""balsad's image has no shell, and no member to find with one. A guard there must still check the cluster."""
_NO_MEMBER_LIST: Final = ("unreachable", "no-answer", "no-login")
"""Problems after which the recorded members are probed instead."""


class Sources(Protocol):
    """The parts of a command that the doctor uses. The backup settings are loaded only if a check needs them."""

    @property
    def session(self) -> ClusterSession: ...

    @property
    def output(self) -> Output: ...

    @property
    def backups(self) -> BackupSettings: ...


@dataclass(frozen=True, slots=True)
class Report:
    facts: Facts
    members: Sequence[MemberStatus]
    findings: Sequence[Finding] = ()
    """Root causes, errors first."""
    failure: Problem | None = None
    """Why no endpoint supplied the member list. `members` are then the recorded ones, if there are any."""


def examine(sources: Sources, ids: Sequence[str] = (), *, inspects_hosts: bool = False, root: str = "/") -> Report:
    """Run these checks, by default all. `inspects_hosts`: whether ssh may be used."""
    report = observe(sources, restarts=True)
    facts = report.facts
    if SAMPLE in needs(ids):  # first, so that it does not measure the load of the other checks
        facts = replace(
            facts, sample=_take_sample(sources, report.members, uses_ssh=inspects_hosts, is_requested=bool(ids))
        )
    facts = gather(sources, facts, needs(ids), ids, root)
    if inspects_hosts and HOSTS in needs(ids):
        from balsad.balsadm.doctor.hosts import with_diagnoses, with_host_findings

        facts = with_host_findings(facts, sources.session.connection, sources.output, is_requested=bool(ids))
        facts = with_diagnoses(facts, sources.session, sources.output)
    return replace(report, facts=facts, findings=diagnose(facts, ids))


def _take_sample(
    sources: Sources, statuses: Sequence[MemberStatus], *, uses_ssh: bool, is_requested: bool
) -> ClusterSample | None:
    """Of the members that respond or hang: one with a stalled disk may still serve its metrics."""
    from balsad.balsadm.performance.sampler import TAIL_PROBES, WINDOW_S, Sampler, reachable_members

    members = reachable_members([status for status in statuses if status.is_alive or status.health is Health.HUNG])
    if not members:
        return None
    session = sources.session
    sampler = Sampler(session.client, session.connection, sources.output.text, uses_ssh=uses_ssh, probes=TAIL_PROBES)
    try:
        session.call(sampler.start(members))
        return session.call(sampler.observe(WINDOW_S if is_requested else _SAMPLE_S))
    finally:
        session.call(sampler.close())


def summarize(sources: Sources, *, is_thorough: bool = False) -> Report:
    """Run the checks of `balsadm status`. `is_thorough`: also all others that need only metrics and certificates."""
    report = observe(sources)
    wanted = {BACKUPS} if sources.session.connection.cluster is not None else set()
    if is_thorough:
        wanted |= {CERTIFICATES, METRICS}
    elif report.failure is not None or not all(member.is_healthy for member in report.members):
        wanted.add(CERTIFICATES)  # an expired one may be the cause
    if any(not member.quota for member in report.facts.responding):
        wanted.add(METRICS)
    facts = gather(sources, report.facts, frozenset(wanted))
    findings = diagnose(facts, () if is_thorough else STATUS_CHECKS)
    return replace(report, facts=facts, findings=findings)


def observe(sources: Sources, *, restarts: bool = False) -> Report:
    """Probe the members, without running any check. `restarts`: also find the commands that restart outdated ones."""
    try:
        facts, members = probe_facts(sources, restarts=restarts)
    except Problem as problem:
        members = _probe_recorded(sources) if problem.id in _NO_MEMBER_LIST else []
        return Report(_facts_of(sources, members), members, failure=problem)
    return Report(facts, members)


def probe_facts(sources: Sources, *, restarts: bool = False) -> tuple[Facts, list[MemberStatus]]:
    """Like `observe`, but raises Problem if no endpoint supplies the member list."""
    sources.session.needs_login = False
    members = sources.session.probe()
    return _facts_of(sources, members, restarts=restarts), members


def _probe_recorded(sources: Sources) -> list[MemberStatus]:
    session = sources.session
    recorded = [member.member for member in recorded_members(sources, "")]
    if not recorded:
        return []
    cluster_id = int(session.recorded[-1].cluster_id or "0", 16)
    return session.call(probe_members(session.client, recorded, cluster_id, session.timeout_s))


def _facts_of(sources: Sources, members: Sequence[MemberStatus], *, restarts: bool = False) -> Facts:
    facts = initial_facts(sources)
    if not members:
        return facts
    health = cluster_health(members)
    # Where a member has both alarms, CORRUPT is the one to keep.
    alarms = {f"{member_id:x}": alarm for member_id, alarm in sorted(health.alarms, reverse=True)}
    zombies = {f"{zombie.member.ID:x}" for zombie in find_zombies(members, sources.session.recorded)}
    described = _with_starts(sources, members, restarts=restarts)
    described = tuple(replace(member, is_zombie=member.id in zombies) for member in described)
    facts = replace(facts, state=health.state, alarms=alarms, members=described)
    if missing := find_missing_members(sources.session, members):
        facts = replace(facts, missing_members=missing, state=LOWERED_STATES.get(health.state, health.state))
    return _with_replicas(sources, facts)


def _with_replicas(sources: Sources, facts: Facts) -> Facts:
    if (statefulset := sources.session.connection.statefulset) is None:
        return facts
    from balsad.balsadm.cluster.member_records import KnownMember
    from balsad.balsadm.hosts.supervisors.statefulset.replicas import crash_loop, replica_findings

    members = [KnownMember(name=member.name, peer_urls=member.peer_urls) for member in facts.members]

    def with_crashes(member: MemberFacts, known: KnownMember) -> MemberFacts:
        crashes, command = crash_loop(statefulset, known) if member.health in (Health.STOPPED, Health.DOWN) else (0, "")
        return replace(member, crashes=crashes, crash_log=command)

    try:
        described = tuple(map(with_crashes, facts.members, members))
        return replace(facts, members=described, replica_findings=tuple(replica_findings(statefulset, members)))
    except Problem as problem:
        reason = sources.output.text.reason(problem.id, problem.facts)
        return replace(facts, unread=(Unread(source="hosts", about=statefulset.title, reason=reason),))


def recorded_members(sources: Sources, error: str) -> list[MemberStatus]:
    """The recorded members, each with this error in place of a status."""
    known = sources.session.recorded[-1].members if sources.session.recorded else ()
    return [
        MemberStatus(
            Member(
                ID=int(member.id or "0", 16),
                name=member.name,
                peerURLs=list(member.peer_urls),
                clientURLs=list(member.client_urls),
                isLearner=member.is_learner,
            ),
            endpoint=next(iter(member.client_urls), ""),
            error=error,
        )
        for member in known
    ]


def initial_facts(sources: Sources) -> Facts:
    """The facts that are known before any member is contacted."""
    connection, cluster = sources.session.connection, sources.session.connection.cluster
    return Facts(
        now=time.time(),
        title=connection.title,
        recorded_id=sources.session.recorded_id,
        host_names=() if cluster is None else tuple(cluster.settings.get("hosts", {})),
        endpoints=connection.endpoints,
        credentials=connection.etcdctl_credentials,
        repair=_open_repair(sources),
    )


def _open_repair(sources: Sources) -> OpenRepair | None:
    """An unfinished repair of the cluster, which may explain other findings."""
    try:
        known = unfinished(state_dir(os.environ, "repairs"), sources.session.connection.title)
    except (OSError, Problem):
        return None  # a user who cannot read the journals has started no repair
    return OpenRepair(id=known[0].id, is_running=known[0].is_held) if known else None


def _with_starts(
    sources: Sources, statuses: Sequence[MemberStatus], *, restarts: bool = False
) -> tuple[MemberFacts, ...]:
    """The members, with the command that starts each stopped or hung one; with `restarts`, each outdated one too."""
    members = members_of(statuses)
    newest = max((member.minor_version for member in members), default=())
    return tuple(
        replace(member, start=_start_command(sources, member), lost_data_dir=_lost_data_dir(sources, member))
        if member.health in (Health.STOPPED, Health.HUNG)
        or (restarts and member.responds and member.minor_version != newest)
        else member
        for member in members
    )


def _start_command(sources: Sources, member: MemberFacts) -> str:
    """The command that starts or restarts a member from this machine; empty if its service manager is unknown."""
    # Imported late: it would add a third to the start-up time of `status`, which rarely needs it.
    from balsad.balsadm.hosts.inspection import start_of

    settings = sources.session.connection.host_settings(member.name)
    is_running = member.health is not Health.STOPPED
    with ignored(_NO_SHELL):
        return start_of(member.name, member.peer_urls, settings, are_pods=lambda: _are_pods(sources), runs=is_running)
    return ""


def _lost_data_dir(sources: Sources, member: MemberFacts) -> str:
    """The data dir of a stopped member if it is on this machine and has no data. No other machine is contacted."""
    from balsad.balsadm.hosts.detection import configured_host
    from balsad.balsadm.hosts.inspection import find_host

    place = member.name, member.peer_urls, sources.session.connection.host_settings(member.name)
    host = configured_host(*place)
    if member.health is not Health.STOPPED or host.ssh:
        return ""
    try:
        host = host if host.data_dir else find_host(*place)
        os.stat(f"{host.data_dir}/member")
    except FileNotFoundError:
        return host.data_dir
    except (OSError, Problem):
        pass  # this user may not inspect it
    return ""


def _are_pods(sources: Sources) -> bool:
    """Whether the members are static pods: they are if we use kubeadm's certificates, or if the local one is."""
    from balsad.balsadm.hosts.detection import find_local
    from balsad.balsadm.hosts.model.servers import KUBEADM_PKI

    if os.path.dirname(sources.session.connection.cert) == KUBEADM_PKI:
        return True
    ours = {address(url) for url in sources.session.connection.endpoints}
    return any(server.manifest and ours & {address(url) for url in server.endpoints} for server in find_local())


def gather(sources: Sources, facts: Facts, wanted: frozenset[str], ids: Sequence[str] = (), root: str = "/") -> Facts:
    """Add the `wanted` sources to the facts. `ids` are the checks that were requested by name."""
    connection = sources.session.connection
    gatherer = Gatherer(facts, sources.session.client, sources.session.loop)
    if CERTIFICATES in wanted:
        _gather_certificates(sources, gatherer, [connection.cert] if connection.cert else [])
        if connection.cacert:
            gatherer.ca_file(connection.cacert)
    if facts.responding:
        gatherer.foreign_endpoints()
        if METRICS in wanted:
            gatherer.metrics(page_tls(connection), connection.metrics_url)
        if PEER_PORTS in wanted:
            gatherer.peer_ports()
        if USERS in wanted:
            gatherer.users()
        if HASHES in wanted:
            gatherer.hashes(if_large="" if "hash-differs" in ids else sources.output.text("doctor.too-large"))
    if BACKUPS in wanted and (facts.members or connection.cluster is not None):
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
    if diagnose(gatherer.facts, ["hash-differs"]) or cluster_health(members).has_alarm("CORRUPT"):
        raise Problem("keys-differ", code=REFUSED, name=sources.session.connection.title)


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
        for finding in diagnose(observe(sources).facts, ["pod-not-member"]):
            sources.output.report(replace(finding, severity="warning"))


def _gather_backups(sources: Sources, gatherer: Gatherer) -> None:
    from balsad.balsadm.backup.schedule.installed import job_findings
    from balsad.balsadm.backup.timelines.health import backup_health
    from balsad.balsadm.doctor.gather import BACKUPS_READ

    connection = sources.session.connection
    if connection.cluster is None:
        gatherer.unread("backups", connection.title, sources.output.text("doctor.no-cluster"), is_fault=False)
        return
    revision = max((member.revision for member in gatherer.facts.members if member.is_alive), default=0)
    gatherer.facts = replace(gatherer.facts, backup_findings=tuple(job_findings(connection.cluster)))
    if (second := sources.backups.for_copy()) is not None:
        gatherer.facts = _with_copy(sources, gatherer.facts, second, revision)
    archive = sources.backups.recent_archive(patient=False)
    try:
        health = backup_health(sources.backups, revision, archive)
    except Problem as problem:
        gatherer.unread("backups", archive.target.url, sources.output.text.reason(problem.id, problem.facts))
        return
    gatherer.backups(health.backups[:BACKUPS_READ], health.target)
    findings = (*health.findings, *gatherer.facts.backup_findings)
    gatherer.facts = replace(gatherer.facts, backup_findings=findings, backup_health=health)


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
    fields = {"url": url, "cause": cause, "reason": reason}
    finding = Finding(id="backup-copy-failing", remedy=remedy, facts=fields)
    return replace(facts, backup_findings=(*facts.backup_findings, finding))


def _gather_machine(gatherer: Gatherer, root: str) -> None:
    """This machine, and the member of the cluster that runs on it, if one does."""
    from balsad.balsadm.doctor.machine import inspect_machine
    from balsad.balsadm.hosts.detection import find_running

    facts = gatherer.facts
    ours = {address(url) for member in facts.members for url in member.client_urls}
    own = None
    with ignored(_NO_SHELL):
        own = next((server for server in find_running(root) if ours & {address(url) for url in server.endpoints}), None)
    flags, data_dir = ({}, "") if own is None else (own.flags, own.data_dir)
    if data_dir and not data_dir.startswith(root):
        data_dir = os.path.join(root, data_dir.lstrip("/"))
    gatherer.facts = replace(facts, machine=inspect_machine(root, flags, data_dir, facts.backup_target))
