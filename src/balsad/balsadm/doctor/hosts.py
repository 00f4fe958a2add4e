"""Finds what would block a future repair on the members' hosts, with the checks that the repairs themselves use.

`health.examine` calls it after the survey, which has already tried to visit each host. The first matching row applies:

    the host                                                  result
    is not balsadm's to repair: k3s, a local experiment       skipped
    was not examined, and its member does not respond         skipped: the member has a finding of its own
    was not examined, from a machine that only monitors       `Unread`, which is listed as not checked
    has a known obstacle, such as an unmounted disk           skipped: the member has a finding of its own
    any other                                                 checked: a `Finding` if a repair would be refused

The operator *expects repairs* to work from this machine if the check was requested by name, or if the cluster file
configures the host. Only then is a failed login a finding.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.path_access import require_path_access
from balsad.balsadm.hosts.rejoining import require_intact_files, require_rejoins
from balsad.balsadm.hosts.transport.interface import HostUnreachable, SshMissing
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.operations.certs.expiry import expired_at
from balsad.balsadm.operations.upgrade.next_start import check_next_start
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.readings.cluster import CertificateFacts, Facts, Server, Unread
from balsad.balsadm.survey.readings.host import HostAccess


def with_host_findings(facts: Facts, output: Reporter, *, is_requested: bool) -> Facts:
    """Add what would block a repair on each host. `is_requested` says that the operator has named this check."""

    def check(member: Server) -> list[Finding | Unread]:
        expects_repairs = is_requested or member.name in facts.host_names
        return _HostCheck(facts, member, facts.installations[member.name], output, expects_repairs).run()

    visited = [member for member in facts.members if member.client_urls and member.installation is not None]
    with without_prompts(), output.muted():
        results = list(chain.from_iterable(on_all(visited, check)))
    findings = [result for result in results if isinstance(result, Finding)]
    unread = [*facts.unread, *(result for result in results if isinstance(result, Unread))]

    # A host with a finding is not also listed as unread.
    blocked = {("hosts", finding.about) for finding in findings}
    unread = [entry for entry in dict.fromkeys(unread) if (entry.source, entry.about) not in blocked]
    return replace(facts, host_findings=(*findings, *ignored_flags(facts)), unread=tuple(unread))


@dataclass(frozen=True, slots=True)
class _HostCheck:
    """Applies the table above to one member's host."""

    facts: Facts
    member: Server
    installation: Installation
    output: Reporter
    expects_repairs: bool

    def run(self) -> list[Finding | Unread]:
        """Return what there is to report."""
        host = self.member.host
        if self._is_outside_scope():
            return []
        if host.access is not HostAccess.EXAMINED:
            if not self.member.responds:
                return []
            if self._is_only_monitored():
                return [self._unread(host.reason or self.output.text("evidence.blank", host=host.host))]
        if host.obstacle is not None:
            return []
        return self._run_repair_checks()

    def _is_outside_scope(self) -> bool:
        """Whether a distribution such as k3s repairs it, or it is an experiment for which no repair is expected."""
        if self.installation.installer.owns_files:
            return True
        return not self.expects_repairs and _is_experiment(self.installation)

    def _is_only_monitored(self) -> bool:
        """Whether the host needs ssh, and this machine is not set up for repairs. Monitoring often runs without ssh."""
        if self.expects_repairs or self.facts.recorded_id:  # the cluster file has the cluster's ID
            return False
        return bool(self.installation.host.ssh) and not self.installation.host.pod

    def _run_repair_checks(self) -> list[Finding | Unread]:
        member = self.member
        try:
            _check_repairable(self.installation, member, self.facts.members, self.facts.endpoints, self.output)
        except (HostUnreachable, SshMissing) as problem:
            if self.expects_repairs and member.responds:  # the host is up, so only the access is missing
                return [_finding(member.name, problem, self.output)]
            return [self._unread(str(problem.facts["reason"]).rstrip("."))]
        except Problem as problem:
            return [_finding(member.name, problem, self.output)]
        return []

    def _unread(self, reason: str) -> Unread:
        return Unread(source="hosts", about=self.member.name, reason=reason)


def with_stored_certificates(facts: Facts) -> Facts:
    """Add the expired certificates of stopped members. These present none, so their files are read."""
    stopped = [
        candidate
        for candidate in facts.members
        if candidate.host.access is HostAccess.EXAMINED and not candidate.host.is_running
    ]
    with without_prompts():
        expiry_times = on_all(stopped, lambda member: expired_at(facts.installations[member.name]))
    expired = []
    for member, expiry in zip(stopped, expiry_times, strict=True):
        if expiry is not None:
            expired.append(CertificateFacts(about=member.name, expires_at=expiry))
    return replace(facts, certificates=(*facts.certificates, *expired))


def ignored_flags(facts: Facts) -> Iterator[Finding]:
    """Report the flags that etcd ignores because it has a configuration file."""
    for member in facts.members:
        server = member.server
        if server is not None and server.settings is not None and (flags := server.settings.ignored):
            fields = {"flags": ", ".join(flags), "path": server.settings.config_path}
            yield Finding(id="flags-ignored", about=member.name, severity="info", remedy="", facts=fields)


def _is_experiment(installation: Installation) -> bool:
    """Whether it was started by hand on the loopback address, or is reached through a tunnel."""
    return installation.next_start is None and all(is_loopback(hostname_of(url)) for url in installation.host.peer_urls)


def _check_repairable(
    installation: Installation,
    member: Server,
    members: Sequence[Server],
    endpoints: Sequence[str],
    output: Reporter,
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
    require_path_access(installation)
    require_rejoins(installation, {}, endpoints)


def _finding(name: str, problem: Problem, output: Reporter) -> Finding:
    """Convert a repair's refusal to a finding, with the refusal's command as the remedy."""
    text_id = f"problem.{problem.id}"
    # A command at the end of the text is cut off, because the finding shows it as its remedy.
    facts = problem.facts | {"command": ""} if output.text.ends_with(text_id, "command") else problem.facts
    fields = {"problem": problem.id, "reason": output.text(text_id, **facts).rstrip()}
    remedy = problem.commands.get("command", str(problem.facts.get("command", "")))
    return Finding(id="repair-blocked", about=name, remedy=remedy, facts=fields)
