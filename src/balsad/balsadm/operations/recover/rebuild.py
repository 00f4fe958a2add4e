"""Plans a rebuild, which replaces a cluster by a new one with the data of one source. It changes no member's data.

    command                         source                                     method
    recover quorum, recover reset   the member in --from, or the newest log    `from_survivor`
    recover data                    what is left of a member's damaged files   `from_damaged_data`
    restore                         a backup or a db file                      `from_snapshot`

Each method finds the members and their hosts, verifies the source, and makes the new data if it can. So a source that
does not restore is refused before any member stops. invocation/repairs/rebuild.py and its runner use them like this:

    plans = planner.plans(planner.from_survivor)
    next(plans)   # before the confirmation prompt: calls `from_survivor`, which can take long
    next(plans)   # after it, under the cluster's lock: the same source, with the members and hosts checked again
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.placement import fingerprint
from balsad.balsadm.hosts.rejoining import require_intact_files
from balsad.balsadm.operations.engine.file_access import FileAccess
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.outage_gate import (
    refuse_serving,
    unasked_urls,
)
from balsad.balsadm.operations.recover.rebuild_hosts import FoundMembers, HostFinder
from balsad.balsadm.operations.recover.rebuild_layout import LayoutPlanner
from balsad.balsadm.operations.recover.rebuild_request import RebuildRequest
from balsad.balsadm.operations.recover.search import refuse_newer_elsewhere
from balsad.balsadm.operations.recover.source_choice import SourceVerifier, VerifiedSource
from balsad.balsadm.operations.recover.source_conversion import SourceFile, make_data, with_applied_log
from balsad.balsadm.operations.recover.source_report import SourceReport
from balsad.balsadm.operations.recover.succession import revisions_on_hosts
from balsad.balsadm.operations.recover.survivors import COPY, NoSurvivor, choose
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions
from balsad.balsadm.survey.member_search.member_hosts import has_data
from balsad.client.messages import Member


@dataclass(kw_only=True)
class RebuildPlanner:
    """All methods raise Problem.

    Precondition: if the action needs an outage, the caller has passed `refuse_serving` for the configured endpoints.
    """

    session: ClusterSession
    output: Output
    cluster: ClusterClient
    journal: Journal
    request: RebuildRequest
    access: FileAccess
    """Asks the operator whether the files of running pods may be opened."""

    # The caller supplies these three functions, which need the context of the command.
    check_certificates: Callable[[Sequence[MemberStatus]], None]
    """Raises Problem if a certificate of these members has expired."""
    salvage: Callable[[HostWork], tuple[str, bool]]
    """Fetches a member's data dir to COPY, and salvages it. Returns the db file, and whether it lacks no write."""
    is_start_enough: Callable[[], bool]
    """Surveys the cluster, and returns whether starting its stopped members would restore the quorum."""

    def __post_init__(self) -> None:
        self._finder = HostFinder(session=self.session, output=self.output, cluster=self.cluster, request=self.request)
        self._layout = LayoutPlanner(self.session, self.output, self.cluster, self.journal, self.request, self._finder)
        self._found: FoundMembers | None = None

    def find_members(self, fallback: Membership | None = None) -> FoundMembers:
        """Detect the old members, or use `fallback` if none is found. Later calls return the first result."""
        if self._found is None:
            self._found = self._finder.detect_members(fallback, self.access)
        return self._found

    def plans(self, choose_source: Callable[[], ClusterPlan]) -> Iterator[ClusterPlan]:
        """Yield the plan of `choose_source`, one of the `from_*` methods. Each further `next` checks it again."""
        plan = self.access.retry_with_files(choose_source)  # it may need the files of running pods
        prepared = self._layout.complete(plan, self.find_members())
        yield prepared
        while True:
            yield self._layout.check_again(prepared, self.find_members())

    # ---- from a surviving member

    def from_survivor(self) -> ClusterPlan:
        """Plan a cluster with the data of the member in --from, or else of the one with the newest log."""
        detection, from_name = self.find_members(), self.request.source_member
        old_cluster = detection.known
        self._add_endpoints_and_refuse_quorum(old_cluster)
        self._refuse_expired_certificates(old_cluster)
        plan = self._layout.plan_hosts(detection)
        if not from_name:
            self._refuse_two_clusters(detection)

        logs = read_positions(plan.hosts, self.journal.directory, or_ask=self.cluster)
        try:
            chosen_log = choose(logs, from_name, self.session.recorded_id or old_cluster.cluster_id)
        except NoSurvivor:
            # A sole member's damaged files are all there is.
            if len(old_cluster.members) == 1 and has_data(plan.hosts[0]):
                return self._with_salvaged_data(plan)
            raise
        # Without --from, another member with an equal log replaces a chosen one whose data does not restore.
        verified = SourceVerifier(self.cluster, self.journal, old_cluster, plan.hosts).first_intact(
            logs, chosen_log, from_name
        )
        if not from_name:
            self._check_automatic_choice(verified.log, plan, old_cluster)
        SourceReport(self.session, self.output, self.request, self.is_start_enough).report(plan, verified)
        return self._with_survivor_data(plan, verified)

    def _check_automatic_choice(self, chosen: DataPosition, plan: ClusterPlan, old_cluster: Membership) -> None:
        """Refuse a log that balsadm has chosen if it is of another cluster, or if a former host has a newer one."""
        self.session.check_cluster(f"{chosen.cluster_id:x}")
        if not self.request.names_members:
            refuse_newer_elsewhere(self.output, chosen, plan.hosts, [*self.session.recorded, old_cluster])

    def _with_survivor_data(self, plan: ClusterPlan, source: VerifiedSource) -> ClusterPlan:
        """Record the survivor in the plan, and make the new data if there is a consistent copy of its files."""
        # Its data may be copied again after the stop. A deleted file that its process holds open would be gone by then.
        require_intact_files(reinspect(plan.host_of(source.log.name)))
        plan = replace(
            plan,
            source=source.log.name,
            is_fixed=bool(self.request.source_member),
            cluster_id=f"{source.log.cluster_id:x}",
            data_version=source.data_version,
        )
        if source.copy is None:
            return plan  # its files are changing, so the steps copy them once it has stopped
        plan = with_applied_log(plan, self.journal.directory, source.copy.uncommitted)
        return self._make_data(plan, SourceFile(source.copy.db, plan.source, is_from_member=True))

    def _refuse_two_clusters(self, detection: FoundMembers) -> None:
        """Leave the choice to the operator if the members belong to two clusters, with equal evidence for each."""
        old_cluster = detection.known
        if rival_id := detection.roster.rival_id:
            facts = {"found": old_cluster.cluster_id, "other": rival_id, "known": ", ".join(old_cluster.names)}
            retry = self.output.retry_command
            commands = [f"{retry} {command_line(f'--from={name}')} --dry-run" for name in old_cluster.names]
            raise Problem("two-clusters", code=REFUSED, **facts).suggest(*commands)

    # ---- from other sources

    def from_damaged_data(self) -> ClusterPlan:
        """Plan a cluster with what can be salvaged of one member's files."""
        detection = self.find_members()
        self._add_endpoints_and_refuse_quorum(detection.known)
        self._refuse_expired_certificates(detection.known)
        return self._with_salvaged_data(self._layout.plan_hosts(detection))

    def _with_salvaged_data(self, plan: ClusterPlan) -> ClusterPlan:
        """Make the new data from the damaged files of the member in --from, or of the only member."""
        from_name, names = self.request.source_member, [host.name for host in plan.hosts]
        if not from_name and len(names) > 1:
            raise Problem("salvage-which", code=USAGE, known=", ".join(names))
        if from_name and from_name not in names:
            raise Problem("no-such-member", code=USAGE, name=from_name, known=", ".join(names))
        host = plan.host_of(from_name or names[0])
        # The fingerprint changes with every write. It is taken first, so that it covers none that the copy lacks.
        files = fingerprint(host)
        path, is_complete = self.salvage(HostWork(host, plan.stamp))
        source = SourceFile(path, host.name, is_from_member=True, is_partial=not is_complete, salvaged_from=files)
        plan = self._make_data(plan, source)
        shutil.rmtree(self.journal.path(COPY))  # `salvage` has fetched it, and `make_data` was its last reader
        return plan

    def from_snapshot(self, path: str, name: str, in_snapshot: Membership) -> ClusterPlan:
        """Plan a cluster with the data of a db file, which messages call `name` and which lists `in_snapshot`."""
        plan = self._layout.plan_hosts(self.find_members(in_snapshot))
        plan = replace(plan, known=in_snapshot.members)
        if not self.cluster.serving(self.cluster.client.endpoints):  # only the files show the old revision
            plan = replace(plan, reached=max([plan.reached, *revisions_on_hosts(self.output, plan.hosts)]))
        self.output.say("rebuild.snapshot", backup=name)
        plan = self._make_data(plan, SourceFile(path, name))
        if plan.has_v2_keys:
            self.output.find("v2-left", about=name, path=name)
        return plan

    # ---- for every source

    def _add_endpoints_and_refuse_quorum(self, old_cluster: Membership) -> None:
        """If the action needs an outage, add the unasked members to the endpoints, and repeat `refuse_serving`.

        For example, the only configured endpoint is down, and the other two members still have a quorum.
        """
        urls = unasked_urls(self.cluster, old_cluster.members)
        if urls and self.request.action.needs_outage:
            self.cluster.follow([*self.cluster.client.endpoints, *urls])
            refuse_serving(self.session, self.cluster)

    def _refuse_expired_certificates(self, old_cluster: Membership) -> None:
        """An expired certificate would explain the outage, and would also stop the new cluster."""
        members = [Member(name=member.name, peerURLs=list(member.peer_urls)) for member in old_cluster.members]
        self.check_certificates([MemberStatus(member) for member in members])

    def _make_data(self, plan: ClusterPlan, source: SourceFile) -> ClusterPlan:
        """Call `make_data` before any member has stopped. A failure gets the exit code for "nothing was changed"."""
        try:
            return make_data(replace(plan, stages_first=True), source, self.journal.directory)
        except Problem as problem:
            problem.code = REFUSED
            raise
