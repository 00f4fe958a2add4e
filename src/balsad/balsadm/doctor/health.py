"""The entry points of the doctor: gather facts about a cluster and run the checks. Nothing here prints a report."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.members import MemberStatus, cluster_health, probe_members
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
    STATUS_CHECKS,
    USERS,
    diagnose,
    needs,
)
from balsad.balsadm.doctor.facts import Facts, MemberFacts, OpenRepair, address
from balsad.balsadm.doctor.gather import Gatherer, members_of
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.journal import unfinished
from balsad.client.client import Client
from balsad.client.messages import Member

if TYPE_CHECKING:
    from balsad.balsadm.operations.engine.cluster_client import ClusterClient

_NO_MEMBER_LIST: Final = ("unreachable", "no-answer", "no-login")
"""Problems after which the recorded members are probed instead."""


@dataclass(frozen=True, slots=True)
class Report:
    facts: Facts
    members: Sequence[MemberStatus]
    findings: Sequence[Finding] = ()
    """Root causes, errors first."""
    failure: Problem | None = None
    """Why no endpoint supplied the member list. `members` are then the recorded ones, if there are any."""


def examine(context: Context, ids: Sequence[str] = (), *, inspects_hosts: bool = False) -> Report:
    """Run these checks, by default all. `inspects_hosts`: whether ssh may be used."""
    report = observe(context, restarts=True)
    facts = gather(context, report.facts, needs(ids), ids)
    if inspects_hosts and HOSTS in needs(ids):
        from balsad.balsadm.doctor.hosts import with_host_findings

        facts = with_host_findings(facts, context.session.connection, context.output, is_requested=bool(ids))
    return replace(report, facts=facts, findings=diagnose(facts, ids))


def summarize(context: Context, *, is_thorough: bool = False) -> Report:
    """Run the checks of `balsadm status`. `is_thorough`: also all others that need only metrics and certificates."""
    report = observe(context)
    wanted = {BACKUPS} if context.session.connection.cluster is not None else set()
    if is_thorough:
        wanted |= {CERTIFICATES, METRICS}
    elif report.failure is not None or not all(member.is_healthy for member in report.members):
        wanted.add(CERTIFICATES)  # an expired one may be the cause
    if any(not member.quota for member in report.facts.responding):
        wanted.add(METRICS)
    facts = gather(context, report.facts, frozenset(wanted))
    findings = diagnose(facts, () if is_thorough else STATUS_CHECKS)
    return replace(report, facts=facts, findings=findings)


def observe(context: Context, *, restarts: bool = False) -> Report:
    """Probe the members, without running any check. `restarts`: also find the commands that restart outdated ones."""
    try:
        facts, members = probe_facts(context, restarts=restarts)
    except Problem as problem:
        members = _probe_recorded(context) if problem.id in _NO_MEMBER_LIST else []
        return Report(_facts_of(context, members), members, failure=problem)
    return Report(facts, members)


def probe_facts(context: Context, *, restarts: bool = False) -> tuple[Facts, list[MemberStatus]]:
    """Like `observe`, but raises Problem if no endpoint supplies the member list."""
    context.session.needs_login = False
    members = context.session.look()
    return _facts_of(context, members, restarts=restarts), members


def _probe_recorded(context: Context) -> list[MemberStatus]:
    session = context.session
    recorded = [member.member for member in recorded_members(context, "")]
    if not recorded:
        return []
    cluster_id = int(session.noted[-1].cluster_id or "0", 16)
    return session.call(probe_members(session.client, recorded, cluster_id, session.timeout_s))


def _facts_of(context: Context, members: Sequence[MemberStatus], *, restarts: bool = False) -> Facts:
    facts = initial_facts(context)
    if not members:
        return facts
    health = cluster_health(members)
    # Where a member has both alarms, CORRUPT is the one to keep.
    alarms = {f"{member_id:x}": alarm for member_id, alarm in sorted(health.alarms, reverse=True)}
    zombies = {f"{zombie.member.ID:x}" for zombie in find_zombies(members, context.session.noted)}
    described = _with_starts(context, members, restarts=restarts)
    described = tuple(replace(member, is_zombie=member.id in zombies) for member in described)
    return replace(facts, state=health.state, alarms=alarms, members=described)


def recorded_members(context: Context, error: str) -> list[MemberStatus]:
    """The recorded members, each with this error in place of a status."""
    known = context.session.noted[-1].members if context.session.noted else ()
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


def initial_facts(context: Context) -> Facts:
    """The facts that are known before any member is contacted."""
    connection, cluster = context.session.connection, context.session.connection.cluster
    return Facts(
        now=time.time(),
        title=connection.title,
        recorded_id=context.session.noted_id,
        host_names=() if cluster is None else tuple(cluster.settings.get("hosts", {})),
        endpoints=connection.endpoints,
        credentials=connection.etcdctl_credentials,
        repair=_open_repair(context),
    )


def _open_repair(context: Context) -> OpenRepair | None:
    """An unfinished repair of the cluster, which may explain other findings."""
    try:
        known = unfinished(state_dir(os.environ, "repairs"), context.session.connection.title)
    except (OSError, Problem):
        return None  # a user who cannot read the journals has started no repair
    return OpenRepair(id=known[0].id, is_running=known[0].is_held) if known else None


def _with_starts(
    context: Context, statuses: Sequence[MemberStatus], *, restarts: bool = False
) -> tuple[MemberFacts, ...]:
    """The members, with the command that starts each stopped or hung one; with `restarts`, each outdated one too."""
    members = members_of(statuses)
    newest = max((member.minor_version for member in members), default=())
    return tuple(
        replace(member, start=_start_command(context, member), lost_data_dir=_lost_data_dir(context, member))
        if member.health in (Health.STOPPED, Health.HUNG)
        or (restarts and member.responds and member.minor_version != newest)
        else member
        for member in members
    )


def _start_command(context: Context, member: MemberFacts) -> str:
    """The command that starts or restarts a member from this machine; empty if its service manager is unknown."""
    # Imported late: it would add a third to the start-up time of `status`, which rarely needs it.
    from balsad.balsadm.hosts.inspection import start_of

    settings = context.session.connection.host_settings(member.name)
    is_running = member.health is not Health.STOPPED
    return start_of(member.name, member.peer_urls, settings, are_pods=lambda: _are_pods(context), runs=is_running)


def _lost_data_dir(context: Context, member: MemberFacts) -> str:
    """The data dir of a stopped member if it is on this machine and has no data. No other machine is contacted."""
    from balsad.balsadm.hosts.host import noted_host
    from balsad.balsadm.hosts.inspection import find_host

    place = member.name, member.peer_urls, context.session.connection.host_settings(member.name)
    host = noted_host(*place)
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


def _are_pods(context: Context) -> bool:
    """Whether the members are static pods: they are if we use kubeadm's certificates, or if the local one is."""
    from balsad.balsadm.hosts.linux import find_local
    from balsad.balsadm.hosts.servers import KUBEADM_PKI

    if os.path.dirname(context.session.connection.cert) == KUBEADM_PKI:
        return True
    ours = {address(url) for url in context.session.connection.endpoints}
    return any(server.manifest and ours & {address(url) for url in server.endpoints} for server in find_local())


def gather(context: Context, facts: Facts, wanted: frozenset[str], ids: Sequence[str] = ()) -> Facts:
    """Add the `wanted` sources to the facts. `ids` are the checks that were requested by name."""
    connection = context.session.connection
    gatherer = Gatherer(facts, context.session.client, context.session.loop)
    if CERTIFICATES in wanted:
        _gather_certificates(context, gatherer, [connection.cert] if connection.cert else [])
        if connection.cacert:
            gatherer.ca_file(connection.cacert)
    if facts.responding:
        gatherer.foreign_endpoints()
        if METRICS in wanted:
            gatherer.metrics(page_tls(connection))
        if PEER_PORTS in wanted:
            gatherer.peer_ports()
        if USERS in wanted:
            gatherer.users()
        if HASHES in wanted:
            gatherer.hashes(if_large="" if "hash-differs" in ids else context.text("doctor.too-large"))
    if BACKUPS in wanted and (facts.members or connection.cluster is not None):
        try:
            _gather_backups(context, gatherer)
        except Problem as problem:  # an invalid target must not hide the state of the members
            gatherer.unread("backups", connection.title, context.text(f"problem.{problem.id}", **problem.facts))
    if MACHINE in wanted:
        _gather_machine(context, gatherer)
    return gatherer.facts


def refuse_expired_certificates(context: Context, client: Client, statuses: Sequence[MemberStatus] = ()) -> None:
    """Raises Problem if a certificate of these members, or else of an endpoint, has expired."""
    facts = Facts(now=time.time(), endpoints=context.session.connection.endpoints, members=members_of(statuses))
    gatherer = Gatherer(facts, client, context.session.loop)
    _gather_certificates(context, gatherer)
    for certificate in gatherer.facts.certificates:
        if certificate.expires_at <= facts.now:
            date = datetime.fromtimestamp(certificate.expires_at).date().isoformat()
            raise Problem("certificate-ended", code=REFUSED, name=certificate.about, date=date)


def refuse_different_keys(context: Context, cluster: ClusterClient) -> None:
    """Raises Problem if members of one cluster differ: the one with the longest log may be the corrupt one."""
    members = cluster.probe_if_up()
    if not members:
        return
    gatherer = Gatherer(Facts(now=time.time(), members=members_of(members)), cluster.client, context.session.loop)
    gatherer.hashes()
    if diagnose(gatherer.facts, ["hash-differs"]) or cluster_health(members).has_alarm("CORRUPT"):
        raise Problem("keys-differ", code=REFUSED, name=context.session.connection.title)


def _gather_certificates(context: Context, gatherer: Gatherer, files: Sequence[str] = ()) -> None:
    tls = page_tls(replace(context.session.connection, insecure_skip_tls_verify=True))
    if tls is not None:
        gatherer.certificates(tls, files)


def report_hidden(context: Context, statuses: Sequence[MemberStatus]) -> None:
    """Report members that are unreachable from this machine only: replacing their data would not help."""
    facts = replace(initial_facts(context), members=members_of(statuses))
    context.output.report(*diagnose(facts, ["member-hidden"]))


def _gather_backups(context: Context, gatherer: Gatherer) -> None:
    from balsad.balsadm.backup.timelines.health import backup_health
    from balsad.balsadm.doctor.gather import BACKUPS_READ

    connection = context.session.connection
    if connection.cluster is None:
        gatherer.unread("backups", connection.title, context.text("doctor.no-cluster"), is_fault=False)
        return
    archive = context.backups.archive(patient=False)
    revision = max((member.revision for member in gatherer.facts.members if member.is_alive), default=0)
    try:
        health = backup_health(context.backups, revision, archive)
    except Problem as problem:
        gatherer.unread("backups", archive.target.url, context.text.reason(problem.id, problem.facts))
        return
    gatherer.backups(health.backups[:BACKUPS_READ], health.target)
    gatherer.facts = replace(gatherer.facts, backup_findings=health.findings, backup_health=health)


def _gather_machine(context: Context, gatherer: Gatherer) -> None:
    """This machine, and the member of the cluster that runs on it, if one does."""
    from balsad.balsadm.doctor.machine import inspect_machine
    from balsad.balsadm.hosts.linux import find_running

    facts = gatherer.facts
    root = context.flag("root") or "/"
    ours = {address(url) for member in facts.members for url in member.client_urls}
    own = next((server for server in find_running(root) if ours & {address(url) for url in server.endpoints}), None)
    flags, data_dir = ({}, "") if own is None else (own.flags, own.data_dir)
    if data_dir and not data_dir.startswith(root):
        data_dir = os.path.join(root, data_dir.lstrip("/"))
    gatherer.facts = replace(facts, machine=inspect_machine(root, flags, data_dir, facts.backup_target))
