"""The part of a rebuild's plan that is the same for every source: which servers stop, join, or are left behind.

For example, with the members m1, m2 and m3, and `--gone=m3 --only=m1`:

    ClusterPlan.hosts     m1, m2   are stopped
    ClusterPlan.members   m1       forms the new cluster
    ClusterPlan.gone      m3       is left behind, and must not serve: there would be two clusters

`RebuildPlanner` calls three methods, in this order:

    plan_hosts    before the source is chosen
    complete      once the plan has its source, before the confirmation prompt
    check_again   after the prompt, under the cluster's lock
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import PlanChanged, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.hosts.mounts import require_mounted
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.control_planes import find_control_planes
from balsad.balsadm.operations.engine.links import refuse_broken_links, refuse_unverifiable
from balsad.balsadm.operations.engine.verification import require_silent
from balsad.balsadm.operations.member_data.db_metadata import known_series
from balsad.balsadm.operations.membership.relocation import Relocation, plan_relocation, without_force
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.planning.old_hosts import FoundMembers, HostFinder
from balsad.balsadm.operations.rebuild.planning.request import RebuildRequest, wanted_members
from balsad.balsadm.operations.rebuild.refusals.gone_hosts import refuse_writes_on_gone_hosts
from balsad.balsadm.operations.rebuild.refusals.quorum import find_emptied_members, quorum_refusal
from balsad.balsadm.operations.rebuild.refusals.second_cluster import refuse_second_cluster
from balsad.balsadm.operations.rebuild.succession import earlier_rebuilds, read_past
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import report_data_dir
from balsad.balsadm.texts import Note


@dataclass(frozen=True, slots=True)
class LayoutPlanner:
    """Changes nothing. All methods raise Problem."""

    session: ClusterSession
    output: Reporter
    cluster: ClusterClient
    journal: Journal
    request: RebuildRequest
    finder: HostFinder
    source_members: Membership
    """The members that a snapshot lists; none for another source."""

    def plan_hosts(self, found: FoundMembers) -> ClusterPlan:
        """Return a plan that has its members and hosts, but no source yet."""
        old_cluster, request, stamp = found.membership, self.request, self.journal.stamp
        joining_names = wanted_members(self.output, old_cluster, only=request.only, gone=self.request.action.gone)
        not_gone = [member for member in old_cluster.members if member.name not in self.request.action.gone]
        if request.names_members:  # --members may move them to other addresses or hosts
            find_host = partial(self.finder.find_host, everyone=not_gone, roster=found.roster)
            hosts, relocation = plan_relocation(
                self.session, self.output, self.journal, request.ca_keys, not_gone, joining_names, find_host
            )
        else:
            hosts, relocation = self.finder.find_hosts(not_gone, found.roster), Relocation()

        on_all(hosts, require_mounted)  # before their data is compared: the missing disk may have the newest
        for host in hosts:
            report_data_dir(self.output, host)
        joining_hosts = [host for host in hosts if host.name in joining_names]
        retry = None if request.only else self.output.retry_with()
        refuse_broken_links(self.output.text, joining_hosts, joining_names, retry)
        refuse_unverifiable(self.session.connection, joining_hosts)
        gone = self._left_behind(old_cluster, hosts)
        # A sole member may have started again without its data. Members without IDs come from settings.
        may_lack_members = not request.names_members and sum(bool(member.id) for member in old_cluster.members) <= 1
        lists = [old_cluster, self.source_members]
        refuse_second_cluster(self.cluster, hosts, gone, lists, may_lack_members=may_lack_members)
        declared = [member for member in gone if member.name in request.action.gone]
        refuse_writes_on_gone_hosts(self.cluster, declared, hosts, old_cluster.cluster_id)
        past = read_past(self.session, self.output, self.cluster, request.origin)
        earlier = earlier_rebuilds(self.output, hosts)
        old_ids = {*past.cluster_ids, *earlier.cluster_ids, *self._old_ids(found, hosts)}
        return ClusterPlan(
            hosts=tuple(hosts),
            members=tuple(joining_names),
            gone=gone,
            relocation=without_force(self.output, relocation, joining_hosts),  # removes a leftover --force-new-cluster
            stamp=stamp,
            token=f"recovered-{stamp}",
            old_cluster_id=self.session.recorded_id,
            predecessor_ids=tuple(sorted(old_ids - {""})),
            old_members=old_cluster.members,
            origin=request.origin,
            old_revision_min=max(past.revision, earlier.revision),
            may_follow_rebuild=earlier.may_lack_one,
        )

    def _old_ids(self, found: FoundMembers, hosts: Sequence[MemberHost]) -> set[str]:
        """Return the IDs of the clusters that are replaced.

        The source's ID counts only if it was taken at these addresses. Otherwise, its cluster may live on.
        """
        ids = {self.session.recorded_id, *(membership.cluster_id for membership in self.session.recorded)}
        ids.add(found.roster.membership.cluster_id)
        peer_urls = {url for host in hosts for url in host.peer_urls}
        if any(peer_urls.intersection(member.peer_urls) for member in self.source_members.members):
            ids.add(self.source_members.cluster_id)
        return ids

    def _left_behind(self, known: Membership, hosts: Sequence[MemberHost]) -> tuple[KnownMember, ...]:
        """Return the old members that are not stopped, with the client URLs at which they must not serve."""
        gone = []
        for member in known.members:
            if member.name in self.request.action.gone:
                gone.append(member if member.client_urls else self.finder.as_recorded(member))
        # Old voters that --members leaves out count only if they could form a quorum by themselves.
        unlisted = self.finder.unlisted_majority(hosts)
        if unlisted and self.finder.serving_lists:  # the old cluster serves, and --members would not stop it
            require_silent(self.cluster, unlisted)
        return tuple(dict.fromkeys([*gone, *unlisted]))

    def complete(self, plan: ClusterPlan, found: FoundMembers) -> ClusterPlan:
        """Add the old cluster's version, and warn if the members that are not stopped could form their own quorum."""
        is_majority_gone = len(plan.gone) >= quorum_of(len(found.membership.members))
        if is_majority_gone or self.finder.unlisted_majority(plan.hosts):
            gone = ", ".join(member.name for member in plan.gone)
            self.output.add_cost(Note("rebuild.gone-majority", {"members": gone}))
        versions = [plan.former_version, *known_series(plan.hosts), *self._running_series(found)]
        control_planes = find_control_planes(plan.joining_hosts, is_local_checked=self.request.is_diagnosed)
        return replace(plan, former_version=max(versions, key=series_of), control_planes=control_planes)

    def _running_series(self, found: FoundMembers) -> list[str]:
        """Return the release series of the members that respond. During an upgrade, their data has an older one."""
        if not found.roster.responses:  # a probe would only wait for its timeout
            return []
        try:
            members = self.cluster.probe_if_up()
        except Problem:  # the series in their data then decides
            return []
        return [series_name(series_of(member.status.version)) for member in members if member.status]

    def check_again(self, confirmed: ClusterPlan, planned: FoundMembers) -> ClusterPlan:
        """Read the members and their hosts again under the lock, because they may have changed at the prompt.

        `confirmed` is the plan that the operator has confirmed, and `planned` are the members that it was made for.
        """
        if self.request.action.needs_outage and self.cluster.serving(self.cluster.client.endpoints):
            raise quorum_refusal(self.session)
        detected = self.finder.detect_members(fallback=planned.membership)
        before, now = planned.membership, detected.membership
        if now.cluster_id != before.cluster_id or now.places != before.places:  # places: the names and peer URLs
            raise PlanChanged()
        if self.request.action.needs_outage:
            # Raises if members that had restarted empty have accepted writes meanwhile.
            find_emptied_members(self.session, self.cluster, detected.roster.responses)

        current = self.plan_hosts(planned)
        require_silent(self.cluster, current.gone)  # raises if they serve
        # After another rebuild during the prompt, the new db would use that cluster's revisions again.
        if confirmed.has_new_db and current.old_revision_min >= confirmed.revision:
            raise PlanChanged()
        reached = max(confirmed.old_revision_min, current.old_revision_min)
        return replace(
            confirmed, hosts=current.hosts, relocation=current.relocation, gone=current.gone, old_revision_min=reached
        )
