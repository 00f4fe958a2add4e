"""Plans a new cluster for `recover quorum`, `recover reset`, `recover data` and `restore`. Changes nothing.

    members   --members, or the roster
    hosts     all of them are stopped, except those of --gone
    source    `from_survivor`, `from_damaged_data` or `from_snapshot`

The new data is made while planning, so that a source that does not restore is refused before any member stops.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from balsad.balsadm.backup.settings import BackupSettings
from balsad.balsadm.backup.timelines.health import stored_revision
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.hosts.mounts import require_mounted
from balsad.balsadm.hosts.placement import fingerprint
from balsad.balsadm.hosts.rejoining import require_intact_files
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.file_access import FileAccess
from balsad.balsadm.operations.engine.verification import require_silent
from balsad.balsadm.operations.membership.relocation import Relocation, plan_relocation, without_force
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan, make_data, with_applied_log
from balsad.balsadm.operations.recover.new_data import known_series
from balsad.balsadm.operations.recover.outage_gate import (
    find_emptied_members,
    quorum_refusal,
    refuse_serving,
    unasked_urls,
)
from balsad.balsadm.operations.recover.partitions import refuse_partitioned
from balsad.balsadm.operations.recover.rebuild_hosts import HostFinder
from balsad.balsadm.operations.recover.rebuild_request import RebuildRequest, wanted_members
from balsad.balsadm.operations.recover.search import refuse_newer_elsewhere
from balsad.balsadm.operations.recover.source_choice import SourceVerifier, VerifiedSource, report_logs
from balsad.balsadm.operations.recover.succession import reached_revision, revisions_on_hosts
from balsad.balsadm.operations.recover.survivors import COPY, SNAPSHOT, NoSurvivor, choose
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions
from balsad.balsadm.survey.member_search.member_hosts import has_data, report_data_dir
from balsad.balsadm.survey.table.actions import RestoreCopy
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.client.messages import Member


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
    """Raises Problem if a certificate of these members has expired."""
    salvage: Callable[[HostWork], tuple[str, bool]]
    """Reports what can be saved of a member's data. Returns the db file, and whether it has every recorded write."""
    is_start_enough: Callable[[], bool]
    """Surveys the cluster, and returns whether starting its stopped members would restore the quorum."""

    def __post_init__(self) -> None:
        self._action = self.request.action
        self._finder = HostFinder(session=self.session, output=self.output, cluster=self.cluster, request=self.request)
        self._members: Membership | None = None

    def find_members(self, fallback: Membership | None = None) -> Membership:
        """Return the members whose servers are stopped or gone. Only the first call detects them."""
        if self._members is None:
            self._members = self._finder.detect_members(fallback, self.access)
        return self._members

    def plans(self, choose_source: Callable[[], ClusterPlan]) -> Iterator[ClusterPlan]:
        """Yield a plan each time the runner asks. Only the first prepares the source, because that can take long."""
        prepared = self._prepare(choose_source)
        yield prepared
        while True:
            yield self._check_again(prepared)

    def _prepare(self, choose_source: Callable[[], ClusterPlan]) -> ClusterPlan:
        plan = self.access.retry_with_files(choose_source)
        self.output.say("rebuild.stays-down", name=self.session.connection.label, members=", ".join(plan.members))
        is_majority_gone = len(plan.gone) >= quorum_of(len(self.find_members().members))
        if is_majority_gone or self._finder.unlisted_majority(plan.hosts):
            self.output.say("rebuild.gone-majority", members=", ".join(member.name for member in plan.gone))
        versions = [plan.former_version, *known_series(plan.hosts), *self._running_series()]
        return replace(plan, former_version=max(versions, key=series_of))

    def _running_series(self) -> list[str]:
        """Return the release series of the members that respond. During an upgrade, their data has an older one."""
        if not self._finder.roster.responses:
            return []
        try:
            members = self.cluster.probe_if_up()
        except Problem:  # the series in their data then decides
            return []
        return [series_name(series_of(member.status.version)) for member in members if member.status]

    def _check_again(self, prepared: ClusterPlan) -> ClusterPlan:
        """Read the members and their hosts again under the lock, because they may have changed at the prompt."""
        if self._action.needs_outage and self.cluster.serving(self.cluster.client.endpoints):
            raise quorum_refusal(self.session)
        planned = self.find_members()
        found = self._finder.detect_members(planned)
        if (found.cluster_id, found.places) != (planned.cluster_id, planned.places):
            raise Problem("plan-changed", code=REFUSED)
        if self._action.needs_outage:  # refuses if they have accepted writes meanwhile
            find_emptied_members(self.session, self.cluster, self._finder.roster.responses)
        current = self._plan_hosts(planned)
        require_silent(self.cluster, current.gone)
        return replace(prepared, hosts=current.hosts, relocation=current.relocation)

    # ---- from a surviving member

    def from_survivor(self) -> ClusterPlan:
        """Plan a cluster with the data of the chosen member, or else of the one with the newest log."""
        known, wanted = self.find_members(), self.request.source_member
        self._refuse_needless_rebuild(known)
        plan = self._plan_hosts(known)
        if not wanted:
            self._refuse_two_clusters(known)

        logs = read_positions(plan.hosts, self.journal.directory, or_ask=self.cluster)
        try:
            best = choose(logs, wanted, self.session.recorded_id or known.cluster_id)
        except NoSurvivor:
            if len(known.members) == 1 and has_data(plan.hosts[0]):  # a sole member's damaged files are all there is
                return self._salvaged(plan)
            raise
        source = SourceVerifier(self.cluster, self.journal, known, plan.hosts).first_intact(logs, best, wanted)
        self._report_source(plan, source)
        if not wanted and not self.request.names_members:
            refuse_newer_elsewhere(source.log, plan.hosts, [*self.session.recorded, known])
        # Its data may be copied again after the stop, which would destroy a file that only its process still has.
        require_intact_files(reinspect(plan.host_of(source.log.name)))

        plan = replace(
            plan,
            source=source.log.name,
            is_fixed=bool(wanted),
            cluster_id=f"{source.log.cluster_id:x}",
            data_version=source.data_version,
        )
        if source.uncommitted is None:
            return plan  # its files are changing, so the steps copy them once it has stopped
        plan = with_applied_log(plan, self.journal.directory, source.uncommitted)
        return self._make_data(plan, self.journal.path(SNAPSHOT), plan.source, is_salvaged=True)

    def _refuse_two_clusters(self, known: Membership) -> None:
        """Leave the choice to the operator if the roster has as much evidence for another cluster."""
        if rival_id := self._finder.roster.rival_id:
            facts = {"found": known.cluster_id, "other": rival_id, "known": ", ".join(known.names)}
            retry = self.output.retry_command
            commands = [f"{retry} {command_line(f'--from={name}')} --dry-run" for name in known.names]
            raise Problem("two-clusters", code=REFUSED, **facts).suggest(*commands)

    def _report_source(self, plan: ClusterPlan, source: VerifiedSource) -> None:
        """Say whose data is kept. If the operator has named this repair, also mention better ones."""
        # The diagnosis has described the members, but not the damage that only a full copy shows.
        report_logs(self.output, source, shows_table=not self.request.is_diagnosed or bool(source.damage))
        if not self.request.source_member:
            self.session.check_cluster(f"{source.log.cluster_id:x}")
        self.output.say("rebuild.kept", member=source.log.name)
        if self._action.needs_outage:
            self._mention_newer_backups(source.log)
            if not self.request.is_diagnosed and not plan.relocation.changes:
                self._mention_start(source)

    def _mention_newer_backups(self, log: DataPosition) -> None:
        if (
            self.session.connection.cluster is None or not log.revision
        ):  # no backups, or no db file to compare them with
            return
        try:
            saved = stored_revision(BackupSettings(self.session, {}))
        except Problem:  # `reached_revision` has already reported the unreadable target
            return
        if log.revision < saved:
            remedy = RestoreCopy("latest", self._action.gone).line
            self.output.find("backups-have-more", about=log.name, remedy=remedy, revision=log.revision, saved=saved)

    def _mention_start(self, source: VerifiedSource) -> None:
        names = [log.name for log in source.intact_logs]
        # A survey takes seconds, which the usual outage, with one survivor of several, should not wait for.
        is_only_survivor = len(names) == 1 and len(source.log.voters) > 1
        if not is_only_survivor and self.is_start_enough():
            self.output.say("quorum.startable", members=", ".join(names), command=self.output.advice(RECOVER))

    # ---- from other sources

    def from_damaged_data(self) -> ClusterPlan:
        """Plan a cluster with what can be salvaged of one member's files."""
        known = self.find_members()
        self._refuse_needless_rebuild(known)
        return self._salvaged(self._plan_hosts(known))

    def _salvaged(self, plan: ClusterPlan) -> ClusterPlan:
        wanted, names = self.request.source_member, [host.name for host in plan.hosts]
        if not wanted and len(names) > 1:
            raise Problem("salvage-which", code=USAGE, known=", ".join(names))
        if wanted and wanted not in names:
            raise Problem("no-such-member", code=USAGE, name=wanted, known=", ".join(names))
        host = plan.host_of(wanted or names[0])
        files = fingerprint(host)  # before the copy, so that it never stands for later writes
        path, is_complete = self.salvage(HostWork(host, plan.stamp))
        plan = self._make_data(plan, path, host.name, is_partial=not is_complete, is_salvaged=True, salvaged_from=files)
        shutil.rmtree(self.journal.path(COPY))
        return plan

    def from_snapshot(self, path: str, name: str, in_snapshot: Membership) -> ClusterPlan:
        """Plan a cluster with the data of a db file, which messages call `name` and which lists `in_snapshot`."""
        plan = self._plan_hosts(self.find_members(in_snapshot))
        plan = replace(plan, known=in_snapshot.members)
        if not self.cluster.serving(self.cluster.client.endpoints):  # only the files show the old revision
            plan = replace(plan, reached=max([plan.reached, *revisions_on_hosts(self.output, plan.hosts)]))
        self.output.say("rebuild.snapshot", backup=name)
        plan = self._make_data(plan, path, name)
        if plan.has_v2_keys:
            self.output.find("v2-left", about=name, path=name)
        return plan

    # ---- for every source

    def _refuse_needless_rebuild(self, known: Membership) -> None:
        """Refuse if members outside the endpoints have a quorum, or if an expired certificate explains the outage."""
        urls = unasked_urls(self.cluster, known.members)
        if urls and self._action.needs_outage:
            self.cluster.follow([*self.cluster.client.endpoints, *urls])
            refuse_serving(self.session, self.cluster)
        members = [Member(name=member.name, peerURLs=list(member.peer_urls)) for member in known.members]
        self.check_certificates([MemberStatus(member) for member in members])

    def _plan_hosts(self, known: Membership) -> ClusterPlan:
        """Return a plan that has its members and hosts, but no source yet."""
        request, stamp = self.request, self.journal.stamp
        wanted = wanted_members(self.output, known, only=request.only, gone=self._action.gone)
        present = [member for member in known.members if member.name not in self._action.gone]
        if request.names_members:
            find_host = partial(self._finder.find_host, everyone=present)
            hosts, relocation = plan_relocation(
                self.session, self.output, self.journal, request.ca_keys, present, wanted, find_host
            )
        else:
            hosts, relocation = self._finder.find_hosts(present), Relocation()

        on_all(hosts, require_mounted)  # before their data is compared: the missing disk may have the newest
        for host in hosts:
            report_data_dir(self.output, host)
        new_hosts = [host for host in hosts if host.name in wanted]
        refuse_partitioned(new_hosts)
        return ClusterPlan(
            hosts=tuple(hosts),
            members=tuple(wanted),
            gone=self._left_behind(known, hosts),
            relocation=without_force(self.output, relocation, new_hosts),
            stamp=stamp,
            token=f"recovered-{stamp}",
            cluster_id=self.session.recorded_id,
            known=known.members,
            origin=request.origin,
            reached=reached_revision(self.session, self.output, self.cluster, request.origin),
        )

    def _left_behind(self, known: Membership, hosts: Sequence[MemberHost]) -> tuple[KnownMember, ...]:
        """Return the old members that are not stopped, with the client URLs at which they must not serve."""
        gone = []
        for member in known.members:
            if member.name in self._action.gone:
                gone.append(member if member.client_urls else self._finder.as_recorded(member))
        unlisted = self._finder.unlisted_majority(hosts)
        if unlisted and self._finder.serving_lists:
            require_silent(self.cluster, unlisted)
        return tuple(dict.fromkeys([*gone, *unlisted]))

    def _make_data(self, plan: ClusterPlan, path: str, name: str, **options: Any) -> ClusterPlan:
        """Call `make_data` before any member has stopped. A failure is therefore a refusal."""
        try:
            return make_data(replace(plan, stages_first=True), path, name, self.journal.directory, **options)
        except Problem as problem:
            problem.code = REFUSED
            raise
