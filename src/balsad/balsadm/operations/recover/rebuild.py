"""Plans a new cluster for `recover quorum`, `recover reset`, `recover data` and `restore`. Changes nothing.

members   --members, or the roster
hosts     all of them are stopped, except those of --gone
source    the newest log whose data is complete, a snapshot, or salvaged data
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import date
from functools import cached_property
from typing import Any

from balsad.balsadm.backup.settings import BackupSettings
from balsad.balsadm.backup.timelines.health import stored_revision
from balsad.balsadm.backup.timelines.restores import RestoreOrigin
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership, newest
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of, with_defined_members
from balsad.balsadm.hosts.inspection import inspect_installation, reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.hosts.mounts import require_mounted
from balsad.balsadm.hosts.placement import fingerprint
from balsad.balsadm.hosts.rejoining import require_intact_files
from balsad.balsadm.hosts.transport.machine import HostUnreachable, on_all
from balsad.balsadm.operations.certs.expiry import expired_at
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.engine.file_access import FileAccess
from balsad.balsadm.operations.engine.verification import require_silent
from balsad.balsadm.operations.membership.relocation import Relocation, plan_relocation, without_force
from balsad.balsadm.operations.recover.distribution_procedure import refuse_distribution
from balsad.balsadm.operations.recover.new_cluster import ClusterPlan, make_data, with_applied_log
from balsad.balsadm.operations.recover.new_data import series_on_host
from balsad.balsadm.operations.recover.search import HostSearch, newest_log
from balsad.balsadm.operations.recover.source_choice import show_logs, verified_survivor
from balsad.balsadm.operations.recover.succession import reached_revision, revision_on_hosts
from balsad.balsadm.operations.recover.survivors import COPY, SNAPSHOT
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.member_search.member_hosts import has_data, report_data_dir
from balsad.balsadm.survey.member_search.roster import Roster, take_roster
from balsad.balsadm.survey.table.actions import RestoreCopy
from balsad.client.messages import Member
from balsad.errors import RequestError


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildRequest:
    members: Membership
    """Those of --members; empty if they are to be detected."""
    only: Sequence[str]
    gone: Sequence[str]
    source: str
    origin: RestoreOrigin = field(default_factory=RestoreOrigin)
    ca_keys: Sequence[KeyFile]
    needs_outage: bool
    """Whether the command is refused while the cluster has a quorum."""
    export: str = ""
    """The command that writes the source as a snapshot file, unless that is a member."""


@dataclass(kw_only=True)
class RebuildPlanner:
    """All methods raise Problem."""

    session: ClusterSession
    output: Output
    cluster: ClusterClient
    journal: Journal
    request: RebuildRequest
    access: FileAccess
    check_certificates: Callable[[Sequence[MemberStatus]], None]
    salvage: Callable[[HostWork], tuple[str, bool]]
    """Reports what can be saved of a member's data. Returns the db file, and whether it has every recorded write."""

    def __post_init__(self) -> None:
        self._search = HostSearch(self.journal.directory, self.journal.stamp, self.session.connection.host_settings)
        self._found = Membership()
        """What `find_members` first returned."""
        self._roster = Roster()

    def plans(self, choose_source: Callable[[], ClusterPlan]) -> Iterator[ClusterPlan]:
        """The runner plans before and after its prompt. The source is prepared once, because that can take long."""
        prepared = self._prepare(choose_source)
        yield prepared
        while True:
            yield self._inspect_again(prepared)

    def _prepare(self, choose_source: Callable[[], ClusterPlan]) -> ClusterPlan:
        plan = self.access.retry_with_files(choose_source)
        versions = [plan.former_version, *on_all(plan.hosts, series_on_host), *self._running_series()]
        self.output.say("rebuild.stays-down", name=self.session.connection.label, members=", ".join(plan.members))
        if len(plan.gone) >= quorum_of(len(self._found.members)) or self._unlisted_majority(plan.hosts):
            self.output.say("rebuild.gone-majority", members=", ".join(member.name for member in plan.gone))
        return replace(plan, former_version=max(versions, key=series_of))

    def _inspect_again(self, prepared: ClusterPlan) -> ClusterPlan:
        if self.request.needs_outage and self.cluster.serving(self.cluster.client.endpoints):
            raise _has_quorum(self.session.connection.label)
        found = self._detect_members(self._found, may_open_files=False)
        if (found.cluster_id, found.places) != (self._found.cluster_id, self._found.places):
            raise Problem("plan-changed", code=REFUSED)
        if self.request.needs_outage:
            _restarted_empty(self.session, self.cluster, self._roster.responses)
        current = self._plan_hosts(self._found)
        require_silent(self.cluster, current.gone)
        return replace(prepared, hosts=current.hosts, relocation=current.relocation)

    def _running_series(self) -> list[str]:
        """During an upgrade, members run a later series than the cluster version in their data."""
        with suppress(Problem, RequestError):  # their data then decides
            members = self.cluster.probe_if_up() if self._roster.responses else []
            return [series_name(series_of(member.status.version)) for member in members if member.status]
        return []

    def from_survivor(self) -> ClusterPlan:
        """The member with the newest data."""
        request, search, known = self.request, self._search, self.find_members()
        self._refuse_if_repair_is_wrong(known)
        plan = self._plan_hosts(known)
        if self._roster.rival_id and not request.source:
            facts = {"found": known.cluster_id, "other": self._roster.rival_id, "known": ", ".join(known.names)}
            raise Problem("two-clusters", code=REFUSED, **facts).suggest(
                *(f"{self.output.retry_command} {command_line(f'--from={name}')} --dry-run" for name in known.names)
            )
        cluster_id = self.session.recorded_id or known.cluster_id
        try:
            chosen, survivors = newest_log(
                search, plan.hosts, wanted=request.source, cluster_id=cluster_id, or_ask=self.cluster
            )
        except Problem as problem:
            if problem.id != "no-survivor" or len(known.members) > 1 or not has_data(plan.hosts[0]):
                raise
            return self._salvaged(plan)
        chosen, survivors = verified_survivor(
            request.source, self.cluster, search, known, plan.hosts, chosen, survivors
        )
        intact = show_logs(self.session, self.output, request.source, survivors, chosen)
        if not request.source and not request.members.members:
            search.refuse_newer_elsewhere(chosen, plan.hosts, [*self.session.recorded, known])
        self._mention_newer_backups(chosen.name, chosen.revision)
        voters = [member.name for member in self._old_voters()]
        has_majority = len(set(intact).intersection(voters)) >= quorum_of(max(len(voters), len(chosen.voters)))
        if request.needs_outage and has_majority and not plan.relocation.changes:
            commands = dict.fromkeys(supervisor_of(host).start_command() for host in plan.hosts if host.name in intact)
            self.output.say("quorum.startable", members=", ".join(intact), command="; ".join(commands))
        # Its data may be copied again after the stop, which would destroy a file that only its process still has.
        require_intact_files(reinspect(next(host for host in plan.hosts if host.name == chosen.name)))
        plan = replace(plan, cluster_id=f"{chosen.cluster_id:x}", data_version=search.data_versions[chosen.name])
        plan = replace(plan, source=chosen.name, is_fixed=bool(request.source))
        if chosen.name not in search.tails:
            return plan  # its files are changing
        plan = with_applied_log(plan, self.journal.directory, search.tails[chosen.name])
        return self._make_data(plan, self.journal.path(SNAPSHOT), chosen.name, is_salvaged=True)

    def _mention_newer_backups(self, member: str, revision: int) -> None:
        if self.request.needs_outage and self.session.connection.cluster is not None:
            with suppress(Problem):  # `reached_revision` has reported it
                if 0 < revision < (saved := stored_revision(BackupSettings(self.session, {}))):
                    remedy = RestoreCopy("latest", tuple(self.request.gone)).line
                    self.output.find("backups-have-more", about=member, remedy=remedy, revision=revision, saved=saved)

    def from_damaged_data(self) -> ClusterPlan:
        known = self.find_members()
        self._refuse_if_repair_is_wrong(known)
        return self._salvaged(self._plan_hosts(known))

    def from_snapshot(self, path: str, name: str, in_snapshot: Membership) -> ClusterPlan:
        """The new data is made before anything is stopped."""
        plan = replace(self._plan_hosts(self.find_members(in_snapshot)), known=in_snapshot.members)
        if not self.cluster.serving(self.cluster.client.endpoints):
            plan = replace(plan, reached=max(plan.reached, revision_on_hosts(self.output, plan.hosts)))
        self.output.say("rebuild.snapshot", backup=name)
        plan = self._make_data(plan, path, name)
        if plan.has_v2_keys:
            self.output.find("v2-left", about=name, path=name)
        return plan

    def _make_data(self, plan: ClusterPlan, path: str, name: str, **options: Any) -> ClusterPlan:
        try:
            return make_data(replace(plan, stages_first=True), path, name, self.journal.directory, **options)
        except Problem as problem:
            problem.code = REFUSED  # nothing was changed yet
            raise

    def find_members(self, fallback: Membership | None = None) -> Membership:
        """--members, else the roster, else `fallback`."""
        if not self._found.members:
            self._found = self._detect_members(fallback, may_open_files=True)
        return self._found

    def _detect_members(self, fallback: Membership | None, *, may_open_files: bool) -> Membership:
        session = self.session
        if self.request.members.members:
            return self.request.members
        roster = self._roster = take_roster(session, self.cluster, self.request.gone)
        if roster.in_use and may_open_files and self.access.open_unless_dry_run(roster.in_use):
            roster = self._roster = take_roster(session, self.cluster, self.request.gone)
        known = roster.membership if roster.membership.members else fallback
        if known is None or not known.members:
            raise Problem("no-members-known", code=USAGE, name=session.connection.label)
        _refuse_gone_that_responds(self.request, known, roster.responses)
        if roster.unexamined:
            names = ",".join(member.name for member, _ in roster.unexamined)
            raise self._host_silent(roster.unexamined[0][1], names)
        others = (*_peers_of(self.request.source, roster.responses), *roster.strays, *roster.declared_gone)
        added = {member.name: member for member in others if member.name not in known.names}
        members = sorted((*known.members, *added.values()), key=lambda member: member.name)
        return with_defined_members(replace(known, members=tuple(members)))

    def _host_silent(self, unreachable: Problem, names: str) -> Problem:
        """Its member may have the newest data, or run anyway and serve old data beside the new cluster."""
        if isinstance(unreachable, HostUnreachable) and not unreachable.may_be_lost:
            return unreachable.as_refusal()
        problem = Problem("host-silent", code=REFUSED, **unreachable.facts | {"member": names})
        retry = self.output.retry_command
        return problem.suggest(retry, f"{retry} {command_line(f'--gone={names}')}")

    def _salvaged(self, plan: ClusterPlan) -> ClusterPlan:
        wanted, names = self.request.source, ", ".join(host.name for host in plan.hosts)
        if not wanted and len(plan.hosts) > 1:
            raise Problem("salvage-which", code=USAGE, known=names)
        host = next((host for host in plan.hosts if wanted in ("", host.name)), None)
        if host is None:
            raise Problem("no-such-member", code=USAGE, name=wanted, known=names)
        files = fingerprint(host)  # before the copy, so that it never stands for later writes
        path, is_complete = self.salvage(HostWork(host, plan.stamp))
        plan = self._make_data(plan, path, host.name, is_partial=not is_complete, is_salvaged=True, salvaged_from=files)
        shutil.rmtree(self.journal.path(COPY))
        return plan

    def _refuse_if_repair_is_wrong(self, known: Membership) -> None:
        """Members that were not among the endpoints may serve, or have expired certificates."""
        asked = self.cluster.client.endpoints
        urls = [url for member in known.members for url in routes.member_urls(member.client_urls) if url not in asked]
        if urls and self.request.needs_outage:
            self.cluster.follow([*asked, *urls])
            refuse_serving(self.session, self.cluster)
        members = (Member(name=member.name, peerURLs=list(member.peer_urls)) for member in known.members)
        self.check_certificates([MemberStatus(member) for member in members])

    def _plan_hosts(self, known: Membership) -> ClusterPlan:
        """A plan without a source."""
        request, stamp = self.request, self.journal.stamp
        wanted = wanted_members(self.output, request, known)
        present = [member for member in known.members if member.name not in request.gone]
        if request.members.members:
            hosts, relocation = plan_relocation(
                self.session, self.output, self.journal, request.ca_keys, present, wanted, self._find_host
            )
        else:
            hosts, relocation = self._find_hosts(present), Relocation()
        on_all(hosts, require_mounted)  # before their data is compared: the missing disk may have the newest
        for host in hosts:
            report_data_dir(self.output, host)
        # --members names no client URLs.
        recorded = {member.name: member for listed in self.session.recorded[-1:] for member in listed.members}
        gone = [member for member in known.members if member not in present]
        gone = [member if member.client_urls else recorded.get(member.name, member) for member in gone]
        unlisted = self._unlisted_majority(hosts)
        if unlisted and self._serving:
            require_silent(self.cluster, unlisted)
        return ClusterPlan(
            hosts=tuple(hosts),
            members=tuple(wanted),
            relocation=without_force(self.output, relocation, [host for host in hosts if host.name in wanted]),
            stamp=stamp,
            token=f"recovered-{stamp}",
            cluster_id=self.session.recorded_id,
            known=known.members,
            origin=request.origin,
            reached=reached_revision(self.session, self.output, self.cluster, request.origin),
            gone=tuple(dict.fromkeys([*gone, *unlisted])),
        )

    @cached_property
    def _serving(self) -> list[Membership]:
        """The member lists at the endpoints that had a quorum during the first plan."""
        return self.cluster.memberships(self.cluster.serving(self.cluster.client.endpoints))

    def _old_voters(self) -> list[KnownMember]:
        """Empty if they are unknown: --members names the new cluster, which may be smaller."""
        old: Membership | None = self._found
        if self.request.members.members:
            candidates = [*self._serving, *self.session.recorded[-1:]]
            old = newest(found for found in candidates if self.session.recorded_id in ("", found.cluster_id))
        return [member for member in (old or Membership()).members if not member.is_learner]

    def _unlisted_majority(self, hosts: Sequence[MemberHost]) -> list[KnownMember]:
        """The old voters that are on none of the hosts of --members, if they could form a quorum by themselves."""
        if not self.request.members.members:
            return []
        voters = self._old_voters()
        stopped = {url for host in hosts for url in (*host.peer_urls, *host.client_urls)}
        unlisted = [member for member in voters if stopped.isdisjoint((*member.peer_urls, *member.client_urls))]
        return unlisted if len(unlisted) >= quorum_of(len(voters)) else []

    def _refuse_distribution(self, members: Sequence[KnownMember]) -> None:
        settings = self.session.connection.host_settings
        reporter = newest(self._roster.responses, self.session.recorded_id)
        refuse_distribution(
            on_all(members, lambda member: inspect_installation(member, settings(member.name))),
            export=self.request.export,
            chosen=self.request.source,
            responding=next((member.name for member in members if reporter and member.id == reporter.told_by), ""),
        )

    def _find_hosts(self, members: Sequence[KnownMember]) -> list[MemberHost]:
        """All hosts that cannot be reached are named at once."""

        def attempt(member: KnownMember) -> MemberHost | Problem:
            try:
                return self._find_host(member)
            except Problem as problem:
                if problem.id != "host-silent":
                    raise
                return problem

        results = on_all(members, attempt)
        if silent := [result for result in results if isinstance(result, Problem)]:
            raise self._host_silent(silent[0], ",".join(str(problem.facts["member"]) for problem in silent))
        return [result for result in results if isinstance(result, MemberHost)]

    def _find_host(self, member: KnownMember) -> MemberHost:
        settings, request = self.session.connection.host_settings(member.name), self.request
        recorded = {known.name: known.id for listed in self.session.recorded[-1:] for known in listed.members}
        member = replace(member, id=member.id or recorded.get(member.name, ""))  # --members names no IDs
        installation = inspect_installation(member, settings, has_new_address=bool(request.members.members))
        if not request.members.members and (expiry := expired_at(installation)) is not None:
            day = date.fromtimestamp(expiry).isoformat()
            raise Problem("certificate-ended", code=REFUSED, name=member.name, date=day)
        try:
            if installation.installer.owns_files:
                self._refuse_distribution([known for known in self._found.members if known.name not in request.gone])
            return installation.require_control(Task.RESTORE)
        except HostUnreachable as problem:
            raise self._host_silent(problem, member.name) from problem


def current_members(
    session: ClusterSession, cluster: ClusterClient | None
) -> tuple[Membership | None, Sequence[Membership]]:
    """For --print, which reads no host: the newest reported or recorded membership, and what each member reported."""
    recorded = [membership for membership in session.recorded if session.recorded_id in ("", membership.cluster_id)]
    responses = [] if cluster is None else cluster.memberships([*session.connection.endpoints, *session.other_urls])
    return newest([*responses, *recorded[-1:]], session.recorded_id), responses


def refuse_serving(session: ClusterSession, cluster: ClusterClient) -> None:
    """Raises Problem if the cluster has a quorum. `cluster` no longer asks the members that have restarted empty."""
    endpoints = cluster.client.endpoints
    if session.recorded_id and (empty := _restarted_empty(session, cluster, cluster.memberships(endpoints))):
        cluster.follow([endpoint for endpoint in endpoints if endpoint not in empty])
    if (cluster.serving(cluster.client.endpoints) or _may_elect(cluster)) and cluster.has_quorum():
        raise _has_quorum(session.connection.label)


def _peers_of(source: str, responses: Sequence[Membership]) -> list[KnownMember]:
    """The chosen member may be in another cluster than the endpoints, whose other members must not be left running."""
    own = (
        listed
        for listed in responses
        for member in listed.members
        if (member.id, member.name) == (listed.told_by, source)
    )
    return [member for listed in own for member in listed.members if member.name and source]


def _may_elect(cluster: ClusterClient) -> bool:
    """Whether a majority responds, so that it is worth waiting for an election."""
    responses = cluster.memberships(cluster.client.endpoints)
    listed = [member for response in responses for member in response.members]
    urls = [url for member in listed for url in routes.member_urls(member.client_urls)]
    responses += cluster.memberships([url for url in urls if url not in cluster.client.endpoints])
    responding = {response.told_by for response in responses}
    voters = ([member.id for member in response.members if not member.is_learner] for response in responses)
    return any(len(responding.intersection(ids)) >= quorum_of(len(ids)) for ids in voters)


def _restarted_empty(session: ClusterSession, cluster: ClusterClient, responses: Sequence[Membership]) -> list[str]:
    """The endpoints of members that have lost their data and formed a new cluster, as pods do by themselves.

    Raises Problem if that cluster has accepted writes: it may also be the result of a repair from another machine.
    """
    places = {place for membership in session.recorded[-1:] for place in membership.places}
    endpoints = []
    for response in responses:
        if session.recorded_id in ("", response.cluster_id) or len(places & response.places) < 2:
            continue
        status = cluster.at(response.source, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
        if status.header.revision <= 1:
            endpoints.append(response.source)
        elif status.leader:
            facts = {"endpoint": response.source, "found": response.cluster_id, "wanted": session.recorded_id}
            raise Problem("other-cluster-serves", code=REFUSED, **facts).suggest("balsadm recover reset --dry-run")
    return endpoints


def _has_quorum(name: str) -> Problem:
    return Problem("has-quorum", code=REFUSED, name=name).suggest("balsadm doctor")


def wanted_members(output: Output, request: RebuildRequest, known: Membership) -> list[str]:
    """The names of those that make the new cluster, by --only and --gone. Raises Problem."""
    gone, only, names = request.gone, request.only, known.names
    if unknown := [name for name in (*gone, *only) if name not in names]:
        raise Problem("name-not-in-members", code=USAGE, name=", ".join(unknown), known=", ".join(names))
    wanted = [name for name in names if name not in gone and (not only or name in only)]
    if not wanted:
        raise Problem("no-members", code=USAGE)
    chosen = [member for member in known.members if member.name in wanted]
    urls = [url for member in chosen for url in member.peer_urls]
    if len(set(wanted)) < len(wanted) or len(set(urls)) < len(urls):
        listed = ",".join(f"{member.name}={url}" for member in chosen for url in member.peer_urls)
        raise Problem("duplicate-members", code=REFUSED, members=listed)
    for member in chosen:
        if member.is_learner:
            output.find("learner-becomes-voter", about=member.name)
    return wanted


def _refuse_gone_that_responds(request: RebuildRequest, known: Membership, responses: Sequence[Membership]) -> None:
    """Its log may be the newest, and it would keep serving beside the new cluster. Raises Problem."""
    places = {response.told_by: response.source for response in responses if response.cluster_id == known.cluster_id}
    for member in known.members:
        if member.name in request.gone and member.id in places:
            raise Problem("gone-answers", code=REFUSED, name=member.name, endpoint=places[member.id]).suggest(
                "balsadm doctor"
            )
