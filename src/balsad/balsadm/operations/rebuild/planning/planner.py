"""Plans a rebuild, which replaces a cluster by a new one with the data of one source. It changes no member's data.

    command                         source                                     method
    recover quorum, recover reset   the member in --from, or the newest log    `_from_survivor`
    recover data                    what is left of a member's damaged files   `_from_damaged_data`
    restore                         a backup or a db file                      `_from_snapshot`

Each method finds the members' hosts (layout.py), and chooses who starts first (route.py). It then has the source verify
itself and, if it can, make the new data (sources/interface.py). So a source that does not restore is refused before any
member stops.

invocation/repairs/rebuild.py creates the planner, and its runner calls `make_plan`. steps/operation.py executes it.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple, Protocol

from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.opening.data_dir import data_dir_of
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.history.writing.lease_rule import time_of_file
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.placement import fingerprint
from balsad.balsadm.hosts.rejoining import require_intact_files
from balsad.balsadm.operations.engine.control_planes import advice_before_restore
from balsad.balsadm.operations.engine.file_access import FileAccess
from balsad.balsadm.operations.member_data.archives import NEW_DB
from balsad.balsadm.operations.member_data.db_metadata import revision_of
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, PossibleGap
from balsad.balsadm.operations.rebuild.planning.layout import LayoutPlanner
from balsad.balsadm.operations.rebuild.planning.old_hosts import FoundMembers, HostFinder
from balsad.balsadm.operations.rebuild.planning.request import RebuildRequest
from balsad.balsadm.operations.rebuild.planning.source_report import ChosenSurvivor, SourceReport
from balsad.balsadm.operations.rebuild.refusals.former_hosts import refuse_newer_elsewhere
from balsad.balsadm.operations.rebuild.refusals.quorum import refuse_serving, unasked_urls
from balsad.balsadm.operations.rebuild.refusals.second_cluster import refuse_forgotten_members
from balsad.balsadm.operations.rebuild.root_access import loses_login
from balsad.balsadm.operations.rebuild.route import (
    Reason,
    Route,
    choose_route,
    report_raised_version,
    route_of_file,
    route_of_survivor,
)
from balsad.balsadm.operations.rebuild.sources.file import FileSource, SourceFile
from balsad.balsadm.operations.rebuild.sources.interface import Workspace, refusing
from balsad.balsadm.operations.rebuild.sources.kinds import kinds_to_try
from balsad.balsadm.operations.rebuild.sources.present_auth import UserSearch, read_auth
from balsad.balsadm.operations.rebuild.sources.survivor import SurvivorSource
from balsad.balsadm.operations.rebuild.sources.survivor_logs import COPY, NoSurvivor, choose_survivor
from balsad.balsadm.operations.rebuild.sources.thorough_rebuild import SurvivorDamagedError
from balsad.balsadm.operations.rebuild.sources.way_back import WayBack
from balsad.balsadm.operations.rebuild.succession import revisions_on_hosts
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import may_share_history
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.member_hosts import has_data
from balsad.balsadm.survey.table.actions import SalvageData
from balsad.balsadm.survey.write_loss.kept_log import KeptLog
from balsad.balsadm.texts import Note
from balsad.client.messages import Member


@dataclass(frozen=True, slots=True)
class SnapshotSource:
    """A backup or a file that the operator has selected, opened as a local db file."""

    path: str
    name: str
    """What messages call it."""
    membership: Membership
    """The members that it lists."""
    backups: BackupSettings
    """They may show that the cluster had authentication."""
    v2: V2State
    """The keys of the v2 API in a backup."""
    time_s: float | None
    """When its state was last known to be current."""


class SalvagedFile(NamedTuple):
    path: str
    is_complete: bool
    """Whether it lacks no write of the member."""
    may_lack_auth: bool
    """Whether the damage may have hit the switch of authentication."""


def _lacks_v3_data(snapshot: SnapshotSource) -> bool:
    """Whether it is a data dir whose db has neither members nor writes, as when only the v2 API was used."""
    return bool(data_dir_of(snapshot.path)) and not snapshot.membership.members and revision_of(snapshot.path) == 1


class CommandServices(Protocol):
    """The work that needs the command's flags or `doctor`, which this layer cannot import."""

    def refuse_expired_certificates(self, members: Sequence[MemberStatus]) -> None: ...

    def salvage(self, host: HostWork) -> SalvagedFile:
        """Fetch a member's data dir to COPY, and salvage it."""

    def is_start_enough(self) -> bool:
        """Survey the cluster, and return whether starting its stopped members would restore the quorum."""


@dataclass(kw_only=True)
class RebuildPlanner:
    """All methods raise Problem.

    `recover quorum` and `recover data` must not replace a cluster that has a quorum (`action.needs_outage`). The caller
    has checked that at the configured endpoints; the planner checks it at the other members that it finds.
    """

    session: ClusterSession
    output: Reporter
    cluster: ClusterClient
    journal: Journal
    request: RebuildRequest
    snapshot: SnapshotSource | None
    """None if the source is a member's data."""
    access: FileAccess
    """Asks the operator whether the files of running pods may be opened."""
    services: CommandServices

    def __post_init__(self) -> None:
        self._finder = HostFinder(session=self.session, output=self.output, cluster=self.cluster, request=self.request)
        listed = Membership() if self.snapshot is None else self.snapshot.membership
        self._layout = LayoutPlanner(
            self.session, self.output, self.cluster, self.journal, self.request, self._finder, listed
        )
        self._work = Workspace(self.cluster, self.journal)
        self._report = SourceReport(self.session, self.output, self.request)
        self._first_plan: ClusterPlan | None = None

    @cached_property
    def found(self) -> FoundMembers:
        """The old members, detected on first use. If none is found, those in the snapshot are taken."""
        fallback = None if self.snapshot is None else self.snapshot.membership
        return self._finder.detect_members(fallback, self.access)

    def make_plan(self) -> ClusterPlan:
        """Return the plan. The runner calls it before the confirmation prompt, and again under the cluster's lock.

        Making the new data can take minutes, so the second call keeps it, and only checks the members and hosts again.
        """
        if self._first_plan is not None:
            if self.snapshot is not None and self._work.applied is not None:
                self._work.applied.kept.require_same(self.cluster)
            return self._layout.check_again(self._first_plan, self.found)
        plan = self.access.retry_with_files(self._from_source)  # starts over if a running pod's files must be opened
        self._report_rules(plan)
        self._first_plan = self._layout.complete(plan, self.found)
        if plan.was_corrupt:
            self.output.report(Finding(id="source-corrupt", remedy="", is_risk=True))
        if self.snapshot is not None:
            self.output.add_cost(*advice_before_restore(self._first_plan.control_planes))
        return self._first_plan

    def _report_rules(self, plan: ClusterPlan) -> None:
        """Add to the plan what the rules for going back in time have changed, and record what they rely on."""
        if (applied := self._work.applied) is not None:
            self.output.add_cost(*applied.cost)
            self.output.report(*applied.risks)
            if applied.leased_count:
                self.output.result["leased"] = applied.leased_count
            if not plan.survivor or (plan.possible_gap and plan.possible_gap.is_present_served):
                applied.kept.save(self.journal)
        if plan.lacks_root:
            self.output.find("root-lacking", severity="info")

    def _from_source(self) -> ClusterPlan:
        if self.snapshot is not None:
            return self._from_snapshot(self.snapshot)
        self._add_endpoints_and_refuse_quorum(self.found.membership)
        self._refuse_expired_certificates(self.found.membership)
        plan = self._layout.plan_hosts(self.found)
        if isinstance(self.request.action, SalvageData):
            return self._from_damaged_data(plan)
        return self._from_survivor(plan)

    # ---- from a surviving member

    def _from_survivor(self, plan: ClusterPlan) -> ClusterPlan:
        """Add the data of the member in --from to the plan, or else that of the one with the newest log."""
        old_cluster, from_name = self.found.membership, self.request.source_member
        if not from_name:
            self._refuse_two_clusters()

        logs = read_positions(plan.hosts, self.journal.directory, or_ask=self.cluster)
        try:
            chosen_log = choose_survivor(logs, from_name, self.session.recorded_id or old_cluster.cluster_id)
        except NoSurvivor:
            # A sole member's damaged files are all there is.
            if len(old_cluster.members) == 1 and has_data(plan.hosts[0]):
                return self._from_damaged_data(plan)
            raise
        source, route, chosen = self._first_intact(plan, logs, chosen_log)
        if not from_name:
            self._check_automatic_choice(chosen.log, plan, old_cluster)
        report = self._report
        report.describe(chosen)
        self.output.add_plan(route.explanation)
        if report.may_advise_start(plan, chosen) and self.services.is_start_enough():
            report.advise_start(chosen)
        # Its data may be copied again after the stop. A deleted file that its process holds open would be gone by then.
        require_intact_files(reinspect(source.host))
        with refusing():
            plan = source.make_data()
        report_raised_version(self.output, plan)
        return plan

    def _first_intact(
        self, plan: ClusterPlan, logs: Sequence[DataPosition], best: DataPosition
    ) -> tuple[SurvivorSource, Route, ChosenSurvivor]:
        """Return the first member whose log equals `best` and whose data restores. With --from, only `best` is tried.

        A shorter log may lack acknowledged writes, so it is never a fallback: the operator must name it.
        """
        is_named = bool(self.request.source_member)
        equals = [log for log in logs if log.cluster_id == best.cluster_id and log.end == best.end]
        damage: dict[str, str] = {}
        for log in [best] if is_named else equals:
            trial = replace(plan, survivor=log.name, is_survivor_named=is_named, old_cluster_id=f"{log.cluster_id:x}")
            trial = replace(trial, possible_gap=self._possible_gap(log, logs))
            trial, route = route_of_survivor(self.session, trial)
            try:
                source = next(kind for kind in kinds_to_try(trial, self._work) if kind.prepare(log))
            except SurvivorDamagedError as error:
                damage[log.name] = str(error)
            else:
                return source, route, ChosenSurvivor(log, logs, damage)
        raise Problem("newest-data-damaged", code=REFUSED, member=best.name, reason=damage[best.name])

    def _possible_gap(self, source: DataPosition, logs: Sequence[DataPosition]) -> PossibleGap | None:
        """Describe the acknowledged writes that a survivor may lack; None if it has all."""
        kept, is_present_served = KeptLog(source), False
        ahead = [log for log in logs if kept.lacks(log) is not None]
        if self.request.action.needs_outage:
            is_behind_backups = self._report.is_behind_backups(source)
        else:
            serving = self._serving_members()
            if source.name in serving:  # it gets the writes of the others until all stop
                ahead = [log for log in ahead if not (log.name in serving and may_share_history(source, log))]
                if not ahead:
                    return None
            is_present_served = bool(serving) and source.name not in serving
            is_behind_backups = not serving and self._report.is_behind_backups(source)
        if kept.is_complete(logs) and not (ahead or is_present_served or is_behind_backups):
            return None
        return PossibleGap(
            since_s=time_of_file(source.written) if source.written else None,
            is_present_served=is_present_served,
            may_lack_users=bool(ahead or is_present_served or is_behind_backups or self.session.connection.user),
            restores_leases=self.request.restores_leases,
        )

    def _serving_members(self) -> set[str]:
        if not self.cluster.serving(self.cluster.client.endpoints):
            return set()
        return {member.name for member in self.cluster.probe_if_up() if member.health.is_serving}

    def _check_automatic_choice(self, chosen: DataPosition, plan: ClusterPlan, old_cluster: Membership) -> None:
        """Refuse a log that balsadm has chosen if it is of another cluster, or if a former host has a newer one."""
        self.session.check_cluster(f"{chosen.cluster_id:x}")
        if not self.request.names_members:
            refuse_newer_elsewhere(self.output, chosen, plan.hosts, [*self.session.recorded, old_cluster])

    def _refuse_two_clusters(self) -> None:
        """Leave the choice to the operator if the members belong to two clusters, with equal evidence for each."""
        old_cluster = self.found.membership
        if tied_id := self.found.roster.tied_id:
            facts = {"found": old_cluster.cluster_id, "other": tied_id, "known": ", ".join(old_cluster.names)}
            retry = self.output.retry_with()
            commands = [retry.with_arguments(f"--from={name}", "--dry-run") for name in old_cluster.names]
            raise Problem("two-clusters", code=REFUSED, **facts).suggest(*commands)

    # ---- from other sources

    def _from_damaged_data(self, plan: ClusterPlan) -> ClusterPlan:
        """Make the new data from the damaged files of the member in --from, or of the only member."""
        from_name, names = self.request.source_member, [host.name for host in plan.hosts]
        if not from_name and len(names) > 1:
            raise Problem("salvage-which", code=USAGE, known=", ".join(names))
        if from_name and from_name not in names:
            raise Problem("no-such-member", code=USAGE, name=from_name, known=", ".join(names))
        host = plan.host_of(from_name or names[0])
        # A later step detects new writes by a changed fingerprint. Taken after the copy, it could hide one.
        files = fingerprint(host)
        salvaged = self.services.salvage(HostWork(host, plan.stamp))
        way_back = None
        if not salvaged.is_complete or len(self.found.membership.members) > 1:
            (log,) = read_positions([host])
            way_back = WayBack(
                time_s=time_of_file(log.written) if log.written else None,
                users=UserSearch(plan.hosts, BackupSettings(self.session, {}), is_from_member=True),
                restores_leases=self.request.restores_leases,
            )
        is_partial = not salvaged.is_complete
        source = SourceFile(
            salvaged.path, host.name, way_back, is_from_member=True, is_partial=is_partial, salvaged_from=files
        )
        plan = self._make_data(plan, source, choose_route(plan, plan.members[0], None, is_small=lambda: False))
        may_have_had_auth = salvaged.may_lack_auth or (is_partial and bool(self.session.connection.user))
        if may_have_had_auth and not read_auth(self.journal.path(NEW_DB)).is_enabled:
            self.output.report(Finding(id="salvage-without-auth", about=host.name, remedy="", is_risk=True))
        shutil.rmtree(self.journal.path(COPY))  # `salvage` has fetched it, and `make_data` was its last reader
        return plan

    def _from_snapshot(self, snapshot: SnapshotSource) -> ClusterPlan:
        """Plan a cluster with the data of a db file. The old cluster may still serve."""
        plan = replace(self._layout.plan_hosts(self.found), old_members=snapshot.membership.members)
        if not self.request.names_members:
            found, revision = self.found.membership, revision_of(snapshot.path)
            refuse_forgotten_members(self.session, self.output, found, snapshot.membership, revision)
        is_serving = bool(self.cluster.serving(self.cluster.client.endpoints))
        if not is_serving:  # only the files show the old revision
            revisions = revisions_on_hosts(self.output, plan.hosts)
            plan = replace(plan, old_revision_min=max([plan.old_revision_min, *revisions]))
        route = route_of_file(self.session, plan, snapshot.path, is_serving=is_serving)
        self.output.add_plan(Note("rebuild.snapshot", {"backup": snapshot.name}))
        if _lacks_v3_data(snapshot):
            self.output.find("v2-only", about=snapshot.name)
        way_back = WayBack(
            time_s=snapshot.time_s,
            cluster=self.cluster if is_serving else None,
            users=UserSearch(plan.hosts, snapshot.backups),
            restores_leases=self.request.restores_leases,
        )
        plan = self._make_data(plan, SourceFile(snapshot.path, snapshot.name, way_back, v2=snapshot.v2), route)
        if not plan.lacks_root and loses_login(self.session, self.journal.path(NEW_DB)):
            self.output.find("login-goes-back", about=self.session.connection.user_name)
        if plan.drops_v2_keys:
            self.output.find(
                "v2-stored-only" if snapshot.v2.saved else "v2-left", about=snapshot.name, path=snapshot.name
            )
        return plan

    # ---- shared by several sources

    def _add_endpoints_and_refuse_quorum(self, old_cluster: Membership) -> None:
        """If the action needs an outage, add the unasked members to the endpoints, and repeat `refuse_serving`.

        For example, the only configured endpoint is down, and the other two members still have a quorum.
        """
        urls = unasked_urls(self.cluster, old_cluster.members)
        if urls and self.request.action.needs_outage:
            self.cluster.follow([*self.cluster.client.endpoints, *urls])
            refuse_serving(self.session, self.cluster)

    def _refuse_expired_certificates(self, old_cluster: Membership) -> None:
        """Refuse if a certificate has expired: that would explain the outage, and stop the new cluster too."""
        present = [member for member in old_cluster.members if member.name not in self.request.action.gone]
        members = [Member(name=member.name, peerURLs=list(member.peer_urls)) for member in present]
        self.services.refuse_expired_certificates([MemberStatus(member) for member in members])

    def _make_data(self, plan: ClusterPlan, file: SourceFile, route: Route) -> ClusterPlan:
        source = FileSource(replace(plan, first_member=route.first_member, stages_first=True), self._work)
        with refusing():
            source.prepare(file)
            plan = source.make_data()
        self.output.add_plan((route if plan.first_member == route.first_member else Route(Reason.USERS)).explanation)
        return plan
