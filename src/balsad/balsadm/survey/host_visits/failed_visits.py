"""Turns the problem that has ended a visit into evidence: is the host off, closed to us, blank or only unclear?

`examiner.py` calls it. The result, `HostEvidence.access`, decides whether the operator is asked if the host is lost:

    NOT_VISITED            this survey may not contact the host
    UNREACHABLE            ssh gets no response
    DENIED, CHANGED_KEY    ssh or sudo is refused, or this machine has no ssh client
    BLANK                  the host has no etcd
    UNCLEAR                anything else, and every failure with a pod
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import NotInstalled, PermissionMissing
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.typed_logins import ssh_command
from balsad.balsadm.hosts.transport.interface import HostUnreachable, Refusal, SshMissing
from balsad.balsadm.hosts.transport.logins import sudo_error, sudo_refusal
from balsad.balsadm.hosts.transport.machine import HostSkipped
from balsad.balsadm.survey.readings.host import (
    HostAccess,
    HostEvidence,
)
from balsad.balsadm.texts import Texts
from balsad.balsadm.texts.commands import commands_of


def evidence_of_failure(texts: Texts, host: MemberHost, problem: Problem) -> HostEvidence:
    """Classify the problem, and find the command that would let the visit go further."""
    if isinstance(problem, HostSkipped):
        return HostEvidence(access=HostAccess.NOT_VISITED)
    if host.pod:
        return _unclear_pod(texts, host, problem)
    if isinstance(problem, HostUnreachable | SshMissing):
        return _without_ssh(texts, host, problem)
    if isinstance(problem, PermissionMissing) and host.ssh:
        return _without_sudo(texts, host, problem)

    # A loopback address may be a tunnel, so finding no etcd on this machine proves nothing.
    is_its_host = bool(host.ssh) or not all(is_loopback(hostname_of(url)) for url in host.peer_urls)
    if isinstance(problem, NotInstalled) and is_its_host:
        return HostEvidence(access=HostAccess.BLANK, host=host.place)

    # Only the table of situations advises balsadm's own commands.
    shell_commands = [command for command in commands_of(problem) if isinstance(command, str)]
    return HostEvidence(
        access=HostAccess.UNCLEAR,
        host=host.place,
        reason=texts(f"problem.{problem.id}", **problem.facts),
        command=str(shell_commands[0]) if shell_commands else "",
    )


def unknown_because(texts: Texts, problem: Problem) -> Unknown:
    """Describe a single reading that has failed on a host that was otherwise examined."""
    return Unknown(texts.reason(problem.id, problem.facts).rstrip("."))


def _unclear_pod(texts: Texts, host: MemberHost, problem: Problem) -> HostEvidence:
    reason = texts.reason(problem.id, problem.facts)
    evidence = HostEvidence(access=HostAccess.UNCLEAR, host=host.place, is_pod=True, reason=reason)
    with suppress(Problem):  # `reason` already says why Kubernetes cannot be asked
        evidence = replace(evidence, log_command=supervisor_of(host).log_command())
    return evidence


def _without_ssh(texts: Texts, host: MemberHost, problem: HostUnreachable | SshMissing) -> HostEvidence:
    reason = str(problem.facts.get("reason", "")).rstrip(".")
    test = ssh_command(host.ssh, "true")
    if not isinstance(problem, HostUnreachable):  # this machine has no ssh client
        return _refused(texts, host, Refusal(test), reason)
    if problem.refusal is None:
        return HostEvidence(access=HostAccess.UNREACHABLE, host=host.place, reason=reason, command=test)
    return replace(_refused(texts, host, problem.refusal, reason), is_refused=not problem.may_be_lost)


def _without_sudo(texts: Texts, host: MemberHost, problem: PermissionMissing) -> HostEvidence:
    reason = texts("access.no-sudo", path=problem.facts["path"])
    if error := sudo_error(host.ssh):
        reason += f" ({error})"
    return _refused(texts, host, sudo_refusal(host.ssh), reason)


def _refused(texts: Texts, host: MemberHost, refusal: Refusal, reason: str) -> HostEvidence:
    return HostEvidence(
        access=HostAccess.CHANGED_KEY if refusal.has_changed_key else HostAccess.DENIED,
        host=host.place,
        reason=texts("access.needs-terminal", reason=reason) if refusal.needs_terminal else reason,
        command=refusal.test,
        is_refused=True,
    )
