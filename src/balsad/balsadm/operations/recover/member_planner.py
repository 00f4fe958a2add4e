"""Plans `recover member`: selects the member, finds its host, and checks that it can be replaced."""

from __future__ import annotations

from contextlib import suppress

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, is_peer_url
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.zombies import find_zombies
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import defined_peer_url
from balsad.balsadm.hosts.inspection import host_for_script, reinspect
from balsad.balsadm.hosts.installed_program import require_not_newer
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installers import ClusterNames, Task
from balsad.balsadm.hosts.model.release import series_name
from balsad.balsadm.hosts.transport.machine import FilesInUse
from balsad.balsadm.operations.engine.gate import oldest_series, probe_after_election, report_finalizing
from balsad.balsadm.operations.recover.replace_member import (
    MemberGoal,
    MemberPlan,
    find_member,
    reinstall_commands,
)
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.member_hosts import (
    inspect_member,
    refuse_host_of_another,
    report_data_dir,
)


class MemberPlanner:
    """Changes nothing. All calls raise Problem."""

    def __init__(self, session: ClusterSession, cluster: ClusterClient, output: Output, goal: MemberGoal) -> None:
        """Selects the member, which is `old`."""
        self._session, self._cluster, self._output, self._goal = session, cluster, output, goal
        peer_url = goal.peer_url
        if peer_url and not is_peer_url(peer_url):
            raise Problem("peer-url", code=USAGE, text=peer_url)
        self.members = members = probe_after_election(session)
        zombies = find_zombies(members, session.recorded)
        named = [peer for peer in members if goal.member in (peer.member.name, f"{peer.member.ID:x}")]
        if zombie := next((peer for peer in named if peer in zombies), None):
            raise Problem("zombie-member", code=REFUSED, name=zombie.name, member_id=f"{zombie.member.ID:x}")
        if not named and not peer_url:
            peer_url = defined_peer_url(goal.member)
            if not peer_url:
                raise self._unlisted()
        self.old, self.others = find_member(members, goal.member, peer_url)
        self._peer_url = peer_url

    def plan(self, journal: Journal, upgraded_to: str) -> MemberPlan:
        """`upgraded_to`: the version to which an upgrade has switched the member, ahead of the others."""
        old, others, peer_url, script_dir = self.old, self.others, self._peer_url, self._goal.script_dir
        known = KnownMember(
            name=old.name, id=f"{old.member.ID:x}", peer_urls=(peer_url,) if peer_url else tuple(old.member.peerURLs)
        )
        if script_dir:
            host = host_for_script(known, self._session.connection.host_settings(old.name), Task.REPLACE_MEMBER)
        else:
            survivor = max(others, key=lambda other: other.is_healthy).member
            names = ClusterNames(survivor=hostname_of(survivor.peerURLs[0]), member_id=known.id)
            host = inspect_member(self._session, known).require_control(Task.REPLACE_MEMBER, names)
        refuse_host_of_another(host, old, others)
        report_data_dir(self._output, host)
        db_bytes = max((peer.status.dbSize for peer in others if peer.status is not None), default=0)
        if not script_dir:
            HostWork(host, journal.stamp).require_space_to_replace(db_bytes)
        old_id = old.member.ID or (0 if script_dir else self._nameless_id(host))
        plan = MemberPlan(
            member=old.name,
            old_id=old_id,
            is_learner=old.member.isLearner or not old_id,
            host=host,
            stamp=journal.stamp,
            print=script_dir,
            data_version=series_name(oldest_series(others)),
            was_healthy=old.is_healthy,
            upgraded_to=upgraded_to,
        )
        if not script_dir:
            self._require_established_program(plan)
        report_finalizing(self._output, self._cluster, old, others)
        return plan

    def _nameless_id(self, host: MemberHost) -> int:
        """Of a voter that is listed without a name, but has run on this host; 0 if there is none.

        The leader may remember its log, so it cannot start empty under that ID.
        """
        listed = [other.member for other in self.others if self._peer_url in other.member.peerURLs]
        ids = [member.ID for member in listed if not member.name and not member.isLearner]
        with suppress(FilesInUse):  # a plan does not open the files of a running pod
            if ids and read_positions([host])[0].member_id == ids[0]:
                return ids[0]
        return 0

    def _require_established_program(self, plan: MemberPlan) -> None:
        """After a package update, the repair would be an upgrade without any checks."""
        versions = [peer.status.version for peer in self.members if peer.is_alive and peer.status is not None]
        try:
            require_not_newer(reinspect(plan.host), [*versions, plan.upgraded_to])
        except Problem as problem:
            if problem.id == "program-too-new":
                problem.suggest(*reinstall_commands(plan)[:1])
                if both := " && ".join(map(self._session.for_this_cluster, reinstall_commands(plan))):
                    self._output.note("member.reinstall", name=plan.member, command=both)
            raise

    def _unlisted(self) -> Problem:
        """The member may have been removed, or be listed without a name. Its last address may still be on record."""
        name = self._goal.member
        self._output.note("member.unlisted", name=name)
        problem = Problem("no-such-member", code=USAGE, name=name, known=", ".join(peer.name for peer in self.members))
        recorded = [known for record in self._session.recorded for known in record.members if known.name == name]
        if recorded and recorded[-1].peer_urls:
            problem.suggest(f"{self._output.retry_command} --peer-url={quote(recorded[-1].peer_urls[0])}")
        return problem
