"""Free space in a cluster whose database is full.

    backup, with the whole history -> compact -> defragment: followers, then the leader, once another one leads
        -> clear the alarm -> a write is taken again

The order matters: an alarm that is cleared before defragmenting comes back with the next write, as the size of the file
is what is compared with the quota. Members that are down are left out: a full cluster cannot wait for them.

If the history is retained, there is no backup and no compaction: members are only defragmented.

`recover space` calls `save_history` while it plans. The runner in engine/ then executes `FreeSpace.steps()`.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import LONG_S, ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.defragmentation import available_bytes, durable_defragmentation, remove_abandoned_copies
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostUnreachable
from balsad.balsadm.operations.engine.gate import Disruption, is_in_quorum
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.rolling import transfer_leadership
from balsad.balsadm.operations.engine.steps import JournalFacts, Operation, Outcome, Step, StepState
from balsad.balsadm.operations.space.disk import require_space
from balsad.balsadm.operations.space.plan import SpaceGoal, SpacePlan, voters_to_defragment
from balsad.balsadm.output.report import NextStep
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.texts import Note
from balsad.base.go.sizes import humanize_bytes
from balsad.errors import CompactedError, RequestError

BACKUP: Final = "before.db"
_SIZES_STABLE_S: Final = 5.0
_WATCHER_WAIT_S: Final = 20
_SLOW_WATCHERS: Final = "etcd_debugging_mvcc_slow_watcher_total"
_UNEVEN_RATIO: Final = 1.25
_UNEVEN_BYTES: Final = 256 << 10
"""By this ratio and this margin, the used sizes of members with the same keys may differ."""


def save_history(cluster: ClusterClient, path: str) -> MemberStatus:
    """Save the snapshot of a voter, if possible a follower, and return that member. Raises Problem."""
    followers = [member for member in cluster.probe() if is_in_quorum(member) and member.role == "follower"]
    source = followers[0] if followers else cluster.leader()
    save_snapshot(cluster, source, path)
    return source


def _are_about_equal(used_bytes: Sequence[int]) -> bool:
    return max(used_bytes) <= _UNEVEN_RATIO * min(used_bytes) + _UNEVEN_BYTES


def _largest_db_bytes(members: Sequence[MemberStatus]) -> int:
    return max((member.status.dbSize for member in members if member.status is not None), default=0)


class FreeSpace(Operation[SpacePlan]):
    """Compacts at the planned revision, defragments the voters, and clears the alarm."""

    KIND = "space"
    PLAN = SpacePlan
    GOAL = SpaceGoal

    def implied_goal(self) -> SpaceGoal:
        return SpaceGoal(keeps_history=not self.plan.compacts)

    def intent(self) -> Intent:
        return Intent(clears_alarm="NOSPACE")

    def assumptions(self) -> object:
        return self.plan.left_out

    def steps(self) -> list[Step]:
        plan = self.plan
        final_steps = [Step("defragment", self._defragment), Step("clear-alarm", self._clear_alarm)]
        if not plan.compacts:
            return final_steps
        return [
            # The planner has saved it. The step shows it in the plan, and checks that the file still exists.
            Step("keep-backup", lambda: None, {"path": plan.backup, "member": plan.source}, saves=plan.backup),
            Step("compact", self._compact, {"revision": plan.revision}),
            *final_steps,
        ]

    def outcome(self) -> Outcome:
        plan = self.plan
        text_fields: JournalFacts = {
            "name": self.runtime.session.connection.label,
            "path": plan.backup,
            "before": humanize_bytes(plan.size_before),
            "after": humanize_bytes(plan.size_after),
        }
        sentences = [Note("space.done" if plan.compacts else "space.defragmented", text_fields)]
        repairs = [NextStep.of("space.then-member", RecoverMember(name).line, member=name) for name in plan.left_out]
        result = {"size_before": plan.size_before, "size_after": plan.size_after}
        return Outcome(result=result, sentences=tuple(sentences), next_steps=tuple(repairs))

    def _compact(self) -> None:
        await_watchers(self.cluster, self.runtime.output, self._voters())
        try:
            endpoint, revision = self.cluster.leader().endpoint, self.plan.revision
            self.cluster.at(endpoint, lambda client: client.kv.compact(revision, physical=True, timeout=LONG_S))
        except CompactedError:
            pass  # the cluster did so itself, or a run before this one
        self._await_compaction()

    def _await_compaction(self) -> None:
        """Wait until all members use about the same size, or no size has changed for a while.

        The request waits only for the leader. A follower that is defragmented too early would keep a large file.
        """
        previous_sizes: list[int] = []
        changed_at = time.monotonic()
        while time.monotonic() - changed_at < _SIZES_STABLE_S:
            used_sizes = [voter.status.dbSizeInUse for voter in self._voters() if voter.status is not None]
            if not used_sizes or _are_about_equal(used_sizes):
                return
            if used_sizes != previous_sizes:
                previous_sizes, changed_at = used_sizes, time.monotonic()
            time.sleep(0.1)

    def _voters(self) -> list[MemberStatus]:
        return voters_to_defragment(self.cluster.probe(), self.plan)

    def _defragment(self) -> SpacePlan:
        """Defragment one member at a time, the leader last. Each must catch up before the next begins."""
        voters = self._voters()
        # An interrupted run may have shrunk the files already. The baseline has their sizes before the operation.
        former_sizes = [self.runtime.baseline.db_bytes.get(voter.name, 0) for voter in voters]
        size_before = max([_largest_db_bytes(voters), *former_sizes])
        for voter in sorted(voters, key=lambda voter: voter.role == "leader"):
            part = f"defragment:{voter.member.ID:x}"
            if part in self.journal.done:  # before an interruption
                continue
            members = self.runtime.pass_gate(
                Disruption(name=voter.name, member_id=voter.member.ID, may_pause=True, known_down=self.plan.left_out)
            )
            present = next((member for member in members if member.member.ID == voter.member.ID), None)
            if present is None or not present.is_alive:
                raise self.fail(Problem("member-unhealthy-after", member=voter.name, state=Health.DOWN.value))
            self._defragment_member(voter, is_leader=present.role == "leader")
            self.cluster.caught_up(voter.member.ID, voter.name)
            self.journal.write(part, StepState.DONE)
        return replace(self.plan, size_before=size_before, size_after=_largest_db_bytes(self._voters()))

    def _defragment_member(self, voter: MemberStatus, *, is_leader: bool) -> None:
        """Defragment a member if its disk has room, and leave no temporary file after a failure."""
        host = next((host for host in self.plan.hosts if host.name == voter.name), None)
        if host is not None:  # the plan has only the hosts whose disks could be examined
            self._remove_copies(host)
            with suppress(HostUnreachable, FilesInUse):  # the plan has checked it
                if (free_bytes := available_bytes(host)) is not None:
                    require_space(voter, host, free_bytes, self.plan.copy_bytes)
        if is_leader:
            transfer_leadership(self.cluster, voter.name)
        try:
            with durable_defragmentation(host):
                self.cluster.at(voter.endpoint, lambda client: client.maintenance.defragment(timeout=LONG_S))
        except RequestError:
            if host is None or not self._remove_copies(host):
                self.runtime.output.add_note("space.copy-may-remain", member=voter.name)
            raise

    def _remove_copies(self, host: MemberHost) -> bool:
        """Remove the temporary files of failed defragmentations. Returns False if the host cannot be asked."""
        try:
            paths = remove_abandoned_copies(host)
        except Problem:
            return False
        for path in paths:
            self.runtime.output.add_note("space.copy-removed", host=host.place, path=path)
        return True

    def _clear_alarm(self) -> None:
        self.cluster.clear_alarm("NOSPACE")


def await_watchers(cluster: ClusterClient, output: Reporter, voters: Sequence[MemberStatus]) -> None:
    """Give slow watchers time to catch up, and warn of those that do not.

    A compaction costs them their previous values and, before etcd 3.5.18, even the last delete event.
    """
    deadline = time.monotonic() + _WATCHER_WAIT_S
    for voter in voters:
        while slow_count := cluster.metrics(voter).value(_SLOW_WATCHERS):
            if time.monotonic() > deadline:
                output.find("watchers-behind", about=voter.name, seconds=_WATCHER_WAIT_S)
                break
            time.sleep(0.5)
        if slow_count is None:  # the metric could not be read; 0 means that all have caught up
            output.add_note("space.watchers-unchecked", member=voter.name)
