"""Finds what would block a repair on the members' hosts, with the checks that the repairs themselves use.

Each host has one of three results:

    Finding   a repair would be refused there
    Unread    it could not be checked, for a lack of access
    None      it passes, balsadm would not repair it, or its member's own finding names the fault
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import hostname_of, is_loopback
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.rejoining import require_intact_files, require_rejoins
from balsad.balsadm.hosts.transport.machine import HostUnreachable, SshMissing, on_all
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.operations.certs.expiry import expired_at
from balsad.balsadm.operations.upgrade.next_start import check_next_start
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.host_visits.examiner import Visit
from balsad.balsadm.survey.readings.cluster import CertificateFacts, Facts, MemberFacts, Unread
from balsad.balsadm.survey.readings.host import HostAccess


def with_host_findings(facts: Facts, visits: Mapping[str, Visit], output: Output, *, is_requested: bool) -> Facts:
    """Add what would block a repair on each host. `is_requested` says that the operator has named this check."""

    def check(member: MemberFacts) -> Finding | Unread | None:
        is_expected = is_requested or member.name in facts.host_names
        return _check_host(facts, member, visits[member.name].installation, output, is_expected=is_expected)

    visited = [member for member in facts.members if member.client_urls and member.name in visits]
    with without_prompts(), output.muted():
        results = on_all(visited, check)
    findings = [result for result in results if isinstance(result, Finding)]
    unread = [*facts.unread, *(result for result in results if isinstance(result, Unread))]

    # A host with a finding is not also listed as unread.
    blocked = {("hosts", finding.about) for finding in findings}
    unread = [item for item in dict.fromkeys(unread) if (item.source, item.about) not in blocked]
    return replace(facts, host_findings=(*findings, *ignored_flags(visits)), unread=tuple(unread))


def _check_host(
    facts: Facts, member: MemberFacts, installation: Installation, output: Output, *, is_expected: bool
) -> Finding | Unread | None:
    """Return what blocks a repair on a member's host, why the host was not checked, or None.

    `is_expected` says that the operator expects repairs to work from this machine, having requested this check or
    configured the host. Otherwise, a lack of ssh access is no fault: monitoring often runs without it.
    """
    if installation.installer.owns_files:  # its distribution repairs it
        return None
    if not is_expected and _is_experiment(installation):
        return None

    is_examined = member.host.access is HostAccess.EXAMINED
    if not is_examined and not member.responds:
        return None  # the member's own finding says it
    needs_ssh = bool(installation.host.ssh) and not installation.host.pod
    is_managed_from_here = is_expected or bool(facts.recorded_id)  # the cluster file has its ID
    if not is_examined and needs_ssh and not is_managed_from_here:
        reason = member.host.reason or output.text("evidence.blank", host=member.host.host)
        return Unread(source="hosts", about=member.name, reason=reason)
    if member.host.obstacle is not None:
        return None  # the member's own finding names the obstacle

    try:
        _check_repairable(installation, member, facts.members, facts.endpoints, output)
    except (HostUnreachable, SshMissing) as problem:
        if is_expected and member.responds:  # the host is up, so only the access is missing
            return _finding(member.name, problem, output)
        return Unread(source="hosts", about=member.name, reason=str(problem.facts["reason"]).rstrip("."))
    except Problem as problem:
        return _finding(member.name, problem, output)
    return None


def with_stored_certificates(facts: Facts, visits: Mapping[str, Visit]) -> Facts:
    """Add the expired certificates of stopped members. These present none, so their files are read."""
    stopped = [item for item in facts.members if item.host.access is HostAccess.EXAMINED and not item.host.is_running]
    with without_prompts():
        times = on_all(stopped, lambda member: expired_at(visits[member.name].installation))
    expired = []
    for member, time in zip(stopped, times, strict=True):
        if time is not None:
            expired.append(CertificateFacts(about=member.name, expires_at=time))
    return replace(facts, certificates=(*facts.certificates, *expired))


def ignored_flags(visits: Mapping[str, Visit]) -> Iterator[Finding]:
    """Report the flags that etcd ignores because it has a configuration file."""
    for name, visit in visits.items():
        server = visit.installation.server
        if server is not None and server.settings is not None and (flags := server.settings.ignored):
            facts = {"flags": ", ".join(flags), "path": server.settings.config_path}
            yield Finding(id="flags-ignored", about=name, severity="info", remedy="", facts=facts)


def _is_experiment(installation: Installation) -> bool:
    """Whether it was started by hand on the loopback address, or is reached through a tunnel."""
    return installation.next_start is None and all(is_loopback(hostname_of(url)) for url in installation.host.peer_urls)


def _check_repairable(
    installation: Installation,
    member: MemberFacts,
    members: Sequence[MemberFacts],
    endpoints: Sequence[str],
    output: Output,
) -> None:
    """Run the checks that replacing this member would run. Raises Problem."""
    host = installation.require_control(Task.REPLACE_MEMBER)
    can_read_data = supervisor_of(host).is_data_reachable_while_running
    if can_read_data and member.responds:
        require_intact_files(installation)
    supervisor_of(host).require_startable()
    supervisor_of(host).require_movable_data()
    supervisor_of(host).require_placeable_data(installation)
    if can_read_data:
        HostWork(host, "").require_space_to_replace(max(other.size for other in members))
    if installation.stored is not None:
        check_next_start(output, {}, installation, member.version)
    require_rejoins(installation, {}, endpoints)


def _finding(name: str, problem: Problem, output: Output) -> Finding:
    """Convert a repair's refusal to a finding, with the refusal's command as the remedy."""
    reason = output.text(f"problem.{problem.id}", **problem.facts)
    remedy = str(problem.facts.get("command", ""))
    facts = {"problem": problem.id, "reason": reason.removesuffix(remedy).rstrip()}
    return Finding(id="repair-blocked", about=name, remedy=remedy, facts=facts)
