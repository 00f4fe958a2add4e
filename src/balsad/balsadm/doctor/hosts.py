"""Finds what would block a repair on the members' hosts, with the checks that the repairs themselves use."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.facts import Facts, MemberFacts, Unread
from balsad.balsadm.doctor.member_log import MemberDiagnosis, diagnose_member
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import configured_host, supervisor_of
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import hostname_of, is_loopback
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.rejoining import require_intact_files, require_rejoins
from balsad.balsadm.hosts.transport.machine import HostUnreachable, SshMissing, on_all
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.operations.upgrade.next_start import check_next_start
from balsad.balsadm.output.printer import Output

_NOT_SERVING: Final = (Health.STOPPED, Health.HUNG, Health.DOWN, Health.PARTITIONED, Health.NO_QUORUM, Health.UNSTARTED)


def with_host_findings(facts: Facts, connection: Connection, output: Output, *, is_requested: bool) -> Facts:
    """`is_requested`: whether the check was named, so that the operator expects repairs to work from this machine."""

    def check(member: MemberFacts) -> Finding | Unread | None:
        settings = connection.host_settings(member.name)
        is_expected = is_requested or member.name in facts.host_names
        if (
            not is_expected
            and connection.cluster is None
            and configured_host(member.name, member.peer_urls, settings).ssh
        ):
            return None
        known = KnownMember(name=member.name, id=member.id, peer_urls=member.peer_urls)
        installation = inspect_installation(known, settings)
        if installation.installer.owns_files or (not is_expected and _is_experiment(installation)):
            return None
        try:
            _check_repairable(installation, member, facts.members, connection.endpoints, output)
        except Problem as problem:
            # Monitoring often runs without ssh access, and a lost host is reported as a member that is down.
            if isinstance(problem, HostUnreachable | SshMissing) and not (is_expected and member.responds):
                return Unread(source="hosts", about=member.name, reason=str(problem.facts["reason"]))
            return _finding(member.name, problem, output)
        return None

    with without_prompts(), output.muted():
        results = on_all([member for member in facts.members if member.client_urls and not member.is_zombie], check)
    return replace(
        facts,
        host_findings=tuple(result for result in results if isinstance(result, Finding)),
        unread=(*facts.unread, *(result for result in results if isinstance(result, Unread))),
    )


def with_diagnoses(facts: Facts, session: ClusterSession, output: Output) -> Facts:
    """Ask the hosts of the members that do not serve, except those that `with_host_findings` could not reach."""
    connection = session.connection
    unreached = {unread.about for unread in facts.unread if unread.source == "hosts"}
    # A member that has never started has no name in the member list.
    names = {known.peer_urls: known.name for record in session.recorded for known in record.members}

    def diagnose(member: MemberFacts) -> MemberDiagnosis | None:
        name = names.get(member.peer_urls, "") if member.health is Health.UNSTARTED else member.name
        settings = connection.host_settings(name)
        if not name or (connection.cluster is None and configured_host(name, member.peer_urls, settings).ssh):
            return None
        installation = inspect_installation(KnownMember(name=name, id=member.id, peer_urls=member.peer_urls), settings)
        is_found = installation.server is not None or installation.problem is None
        return diagnose_member(installation.host, output.text) if is_found else None

    failing = [
        member
        for member in facts.members
        if member.health in _NOT_SERVING and not member.is_zombie and member.name not in unreached
    ]
    with without_prompts(), output.muted():
        return replace(facts, diagnoses=tuple(filter(None, on_all(failing, diagnose))))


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
    host = installation.require_control(Task.REPLACE_MEMBER)
    is_reachable = supervisor_of(host).is_data_reachable_while_running
    if is_reachable and member.responds:
        require_intact_files(installation)
    supervisor_of(host).require_startable()
    supervisor_of(host).require_movable_data()
    supervisor_of(host).require_placeable_data(installation)
    if is_reachable:
        HostWork(host, "").require_space(max(other.size for other in members))
    if installation.stored is not None:
        check_next_start(output, {}, installation, member.version)
    require_rejoins(installation, {}, endpoints)


def _finding(name: str, problem: Problem, output: Output) -> Finding:
    reason = output.text(f"problem.{problem.id}", **problem.facts)
    remedy = str(problem.facts.get("command", ""))
    facts = {"problem": problem.id, "reason": reason.removesuffix(remedy).rstrip()}
    return Finding(id="repair-blocked", about=name, remedy=remedy, facts=facts)
