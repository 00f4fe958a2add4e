"""Plans `recover member`: selects the member, finds its host, and checks that it can be replaced.

The command builds a `MemberPlanner` from the current member list, and calls `plan`. The name that it was given:

    is listed                                        that ID is removed; the member joins again in its old role
    is not listed, as after `member remove`          nothing is removed; it joins at --peer-url as a learner
    is not listed, but its host has the data of a    that ID is removed; it ends as a voter
    nameless member at --peer-url

etcd does not sync the rename that adopts the leader's snapshot. Where the file system cannot be told to, a voter also
joins as a learner, and is promoted once balsadm has synced its data. Elsewhere it joins as a voter, with which the
cluster survives the loss of another member during the transfer.

A member is *nameless* from `member add` until it has joined. An unlisted one is a placeholder with the ID NOT_LISTED.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.next_command import chain
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, ProgramTooNew
from balsad.balsadm.base.urls import is_host_specific
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, is_peer_url
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD, Health
from balsad.balsadm.cluster.zombies import find_zombies
from balsad.balsadm.hosts.data_origin import SettledRecord, parse_record
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import defined_peer_url, supervisor_of
from balsad.balsadm.hosts.directories import may_lose_renames
from balsad.balsadm.hosts.inspection import host_for_script, reinspect
from balsad.balsadm.hosts.installed_program import next_release, require_not_newer
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installers import ClusterNames, Task
from balsad.balsadm.hosts.model.release import series_name
from balsad.balsadm.hosts.retirement import read_records
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.engine.control_planes import ControlPlanes, find_control_planes
from balsad.balsadm.operations.engine.gate import oldest_series, report_finalizing
from balsad.balsadm.operations.engine.joining import refuse_dropped_writes
from balsad.balsadm.operations.engine.links import refuse_broken_links
from balsad.balsadm.operations.membership.addresses import require_reachable_peer_urls
from balsad.balsadm.operations.replacement.plan import NOT_LISTED, MemberPlan, reinstall_commands
from balsad.balsadm.operations.replacement.selection import find_member, is_nameless_at
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.member_hosts import inspect_member, refuse_host_of_another, report_data_dir
from balsad.balsadm.survey.member_search.waiting_members import read_cluster_record
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.client.messages import Member


class MemberPlanner:
    """Changes nothing. All calls raise Problem."""

    def __init__(
        self,
        session: ClusterSession,
        cluster: ClusterClient,
        output: Reporter,
        action: RecoverMember,
        members: Sequence[MemberStatus],
    ) -> None:
        """Divide the surveyed `members` into `old`, which the action names, and the `others`."""
        self._session = session
        self._cluster = cluster
        self._output = output
        self._members = members
        self._peer_url = self._resolve_peer_url(action)
        self.old, self.others = find_member(members, action.member, self._peer_url)

    def plan(
        self, journal: Journal, upgraded_to: str, script_dir: str = "", *, is_diagnosed: bool = False
    ) -> MemberPlan:
        """Find and check the member's host, and return the plan.

        `upgraded_to`: the version to which an upgrade has switched the member, ahead of the others.
        `script_dir`: the directory of --print. The host need not be reachable then, so it is not checked.
        `is_diagnosed`: whether `balsadm recover` has chosen the repair, and checks the local API server afterwards.
        """
        old, others = self.old, self.others
        is_listed = old.member.ID != NOT_LISTED
        if not is_listed and is_host_specific(self._peer_url):
            require_reachable_peer_urls(others)  # a member on another host could not reach peers at localhost

        host = self._find_host(is_for_script=bool(script_dir))
        refuse_host_of_another(host, old, others)
        report_data_dir(self._output, host)
        replaced = old.member
        if not is_listed and not script_dir:
            replaced = self._nameless_entry(host) or replaced
        old_id = replaced.ID
        plan = MemberPlan(
            member=old.name,
            old_id=old_id,
            old_peer_urls=() if set(old.member.peerURLs) & set(host.peer_urls) else tuple(old.member.peerURLs),
            # An additional voter would raise the quorum before it can vote, so it joins as a learner.
            is_learner=replaced.isLearner or old_id == NOT_LISTED,
            is_awaited=replaced.isLearner and not is_listed,
            host=host,
            stamp=journal.stamp,
            script_dir=script_dir,
            data_version=series_name(oldest_series(others)),
            was_healthy=old.is_healthy,
            upgraded_to=upgraded_to,
            was_in_other_cluster=old.health is Health.FOREIGN,
            control_planes=ControlPlanes() if script_dir else self._find_control_planes(host, is_diagnosed),
        )
        if not script_dir:
            plan = self._with_promotion(self._with_rebuild(plan))
            self._require_disk_space(plan)
            self._require_established_program(plan)
            self._require_acceptance_by_peers(host)
        report_finalizing(self._output, self._cluster, old, others)
        return plan

    # ---- the member

    def _resolve_peer_url(self, action: RecoverMember) -> str:
        """Return the peer URL at which the member joins; empty if it keeps the URLs in the member list."""
        if action.peer_url and not is_peer_url(action.peer_url):
            raise Problem("peer-url", code=USAGE, text=action.peer_url)
        named = [peer for peer in self._members if peer.is_called(action.member)]
        # A zombie is a removed member that is listed again.
        for zombie in find_zombies(self._members, self._session.recorded):
            if zombie in named:  # its repair would overwrite the member that has taken its place
                raise Problem("zombie-member", code=REFUSED, name=zombie.name, member_id=f"{zombie.member.ID:x}")
        if named or action.peer_url:
            return action.peer_url
        # A StatefulSet defines the URL of each pod, also of one that the cluster has removed.
        if peer_url := defined_peer_url(action.member):
            return peer_url
        raise self._unknown_member(action.member)

    def _unknown_member(self, name: str) -> Problem:
        """Return the refusal of a name that is not listed. It suggests the member's last recorded peer URL."""
        self._output.add_note("member.unlisted", name=name)
        problem = Problem("no-such-member", code=USAGE, name=name, known=", ".join(peer.name for peer in self._members))
        for record in reversed(self._session.recorded):
            for known in record.members:
                if known.name == name and known.peer_urls:
                    return problem.suggest(self._output.retry_with(f"--peer-url={known.peer_urls[0]}"))
        return problem

    def _nameless_entry(self, host: MemberHost) -> Member | None:
        """Return the member that is listed at the peer URL without a name, if the host has its data.

        The leader may remember its log, so it cannot start empty under that ID, and must be removed first.
        """
        for other in self.others:
            if is_nameless_at(other, self._peer_url) and self._has_data_of(host, other.member.ID):
                return other.member
        return None

    def _with_promotion(self, plan: MemberPlan) -> MemberPlan:
        """Decide whether a voter joins as a learner. Its data then says so, from which any machine can promote it."""
        if self.old.member.isLearner:
            settled = read_records(plan.host).settled
            if settled is not None and settled.is_voter and not plan.is_awaited:
                plan = self._keeping_received_data(replace(plan, is_awaited=True))
        elif not plan.is_learner and self._needs_sync_before_vote(plan.host):
            plan = replace(plan, is_learner=True, is_awaited=True)
        if not plan.is_promoted or not supervisor_of(plan.host).is_data_reachable_while_running:
            return plan
        record = parse_record(plan.record) or SettledRecord(revision=0)
        return replace(plan, record=replace(record, is_voter=True).encode().decode())

    def _needs_sync_before_vote(self, host: MemberHost) -> bool:
        """Whether a power cut could undo the member's snapshot, and a learner can be added and synced instead."""
        has_other_learner = any(other.member.isLearner for other in self.others)  # etcd allows only one
        if has_other_learner or not supervisor_of(host).is_data_reachable_while_running:
            return False
        return may_lose_renames(machine_of(host), f"{host.data_dir}/member/snap")

    def _with_rebuild(self, plan: MemberPlan) -> MemberPlan:
        """For a member that joins a rebuilt cluster: add the hosts' record, and finish what the rebuild has begun."""
        voters = [other for other in self.others if other.is_healthy and not other.member.isLearner]
        if not plan.is_learner or all(voter.revision < REVISIONS_AHEAD for voter in voters):
            return plan
        joining = [KnownMember(name=plan.member, peer_urls=plan.peer_urls)]
        cluster_id = f"{voters[0].cluster_id:x}"
        record = read_cluster_record(self._session, [voter.known for voter in voters], cluster_id, joining)
        if record is None:
            return plan
        plan = replace(plan, record=record.encode().decode())
        if record.rebuild is None or plan.member not in record.rebuild.waiting:
            return plan
        # The leader may remember the log of a learner that has no name yet.
        nameless_ids = [other.member.ID for other in self.others if is_nameless_at(other, self._peer_url)]
        plan = replace(plan, is_awaited=True, old_id=plan.old_id or next(iter(nameless_ids), NOT_LISTED))
        return self._keeping_received_data(plan)

    def _keeping_received_data(self, plan: MemberPlan) -> MemberPlan:
        """Only promote a learner that runs with its own data."""
        if plan.was_listed and supervisor_of(plan.host).pid() and self._has_data_of(plan.host, plan.old_id):
            return replace(plan, new_id=plan.old_id, was_healthy=True)  # it is receiving the data, or has it
        return plan

    def _has_data_of(self, host: MemberHost, member_id: int) -> bool:
        try:
            (position,) = read_positions([host])
        except FilesInUse:  # a plan does not open the files of a running pod
            return False
        return position.member_id == member_id

    # ---- its host

    def _find_host(self, *, is_for_script: bool) -> MemberHost:
        old = self.old
        peer_urls = (self._peer_url,) if self._peer_url else tuple(old.member.peerURLs)
        known = replace(old.known, peer_urls=peer_urls)
        if is_for_script:
            return host_for_script(known, self._session.connection.host_settings(old.name), Task.REPLACE_MEMBER)
        # A distribution such as k3s is refused with its own procedure, which names a healthy member.
        survivor = max(self.others, key=lambda other: other.is_healthy).member
        names = ClusterNames(survivor=hostname_of(survivor.peerURLs[0]), member_id=known.id)
        return inspect_member(self._session, known).require_control(Task.REPLACE_MEMBER, names)

    def _find_control_planes(self, host: MemberHost, is_diagnosed: bool) -> ControlPlanes:
        own = find_control_planes([host], is_local_checked=is_diagnosed)
        if not own.hosts:
            return own
        peers = [other.known for other in self.others if other.is_healthy]
        inspected = on_all(peers, lambda peer: inspect_member(self._session, peer))
        reachable = [installation.host for installation in inspected if installation.problem is None]
        return find_control_planes([host, *reachable], is_local_checked=is_diagnosed)

    def _require_disk_space(self, plan: MemberPlan) -> None:
        """Require space for the largest database of the others. `find_member` has required that they have a quorum."""
        db_bytes = max(peer.status.dbSize for peer in self.others if peer.status is not None)
        HostWork(plan.host, plan.stamp).require_space_to_replace(db_bytes)

    def _require_established_program(self, plan: MemberPlan) -> None:
        """Refuse a program that is newer than the cluster's: the repair would be an upgrade without any checks."""
        versions = [peer.status.version for peer in self._members if peer.is_alive and peer.status is not None]
        member = reinspect(plan.host)
        release = next_release(member)
        for version in versions if release is None else [release.version]:
            refuse_dropped_writes(self._cluster, plan.host, version)
        try:
            require_not_newer(member, [*versions, plan.upgraded_to])
        except ProgramTooNew as problem:
            if commands := reinstall_commands(plan):
                problem.suggest(commands[0])
                line = self._output.advice(chain(*commands))
                self._output.add_note("member.reinstall", name=plan.member, command=line)
            raise

    def _require_acceptance_by_peers(self, host: MemberHost) -> None:
        """Refuse a member that the healthy ones do not trust or cannot connect to: it would never get their data."""
        if not supervisor_of(host).is_data_reachable_while_running:  # a pod
            return
        peers = [other.known for other in self.others if other.is_healthy]
        peer_hosts = on_all(peers, lambda peer: inspect_member(self._session, peer).host)
        refuse_broken_links(self._output.text, [host, *peer_hosts], [host.name])
