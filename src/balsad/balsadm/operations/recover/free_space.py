"""Free space in a cluster whose database is full.

    backup, with the whole history -> compact -> defragment: followers, then the leader, once another one leads
        -> clear the alarm -> a write is taken again

The order matters: an alarm that is cleared before defragmenting comes back with the next write, as the size of the file
is what is compared with the quota. Members that are down are left out: a full cluster cannot wait for them.

If the history is retained, there is no backup and no compaction: members are only defragmented.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.base.problem import FAILED, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.operations.engine.cluster_client import (
    LONG_S,
    ClusterClient,
    is_in_quorum,
    not_healthy,
    refuse_silent,
)
from balsad.balsadm.operations.engine.journal import END, Journal
from balsad.balsadm.operations.engine.steps import Facts, Outcome, Repair, Step
from balsad.balsadm.texts import Note
from balsad.client.errors import CallTimeoutError
from balsad.errors import CompactedError, RequestError

BACKUP: Final = "before.db"
_STILL_S: Final = 5.0
_UNEVEN_BYTES: Final = 256 << 10


@dataclass(frozen=True, slots=True, kw_only=True)
class SpacePlan:
    """`source` is the member whose history was saved in `backup`; the rest of it is compacted at `revision`.

    `revision` is 0 if the history is retained.
    """

    source: str
    backup: str
    revision: int
    left_out: tuple[str, ...] = ()
    """Members that do not respond."""
    size_before: int = 0
    size_after: int = 0
    """Size of the largest db file, before and after defragmenting."""


def plan_space(cluster: ClusterClient, journal: Journal, *, is_full: bool, keeps_all: bool = False) -> SpacePlan:
    """Inspect the cluster, and back up the history unless it is retained. Changes nothing. Raises Problem."""
    members = cluster.look()
    silent = tuple(member.name for member in members if not is_in_quorum(member) and not member.member.isLearner)
    if not is_full or not cluster.has_quorum():
        refuse_silent(members)
        for member in members:
            if member.name in silent:  # it responds, but is cut off or far behind
                raise not_healthy(member)
    voters = (member for member in members if member.name not in silent and not member.member.isLearner)
    source = min(voters, key=lambda member: member.role == "leader")
    if keeps_all:
        return SpacePlan(source=source.name, backup="", revision=0, left_out=silent)
    backup = journal.path(BACKUP)
    cluster.save(source, backup)
    return SpacePlan(source=source.name, backup=backup, revision=source.revision, left_out=silent)


class FreeSpace(Repair[SpacePlan]):
    """The repair; everything is looked up again, except the revision to compact at."""

    KIND = "space"
    PLAN = SpacePlan

    def steps(self) -> list[Step]:
        plan = self.plan
        last = [Step("defragment", self._defragment), Step("clear-alarm", self._clear_alarm)]
        if not plan.revision:
            return last
        return [
            Step("keep-backup", lambda: None, {"path": plan.backup, "member": plan.source}),
            Step("compact", self._compact, {"revision": plan.revision}),
            *last,
        ]

    def outcome(self) -> Outcome:
        plan = self.plan
        places: Facts = {
            "name": self.journal.cluster,
            "path": plan.backup,
            "before": humanize_bytes(plan.size_before),
            "after": humanize_bytes(plan.size_after),
        }
        sentences = [Note("space.done" if plan.revision else "space.defragmented", places)]
        sentences += [Note("space.then-member", {"member": name, "quoted": quote(name)}) for name in plan.left_out]
        result = {"size_before": plan.size_before, "size_after": plan.size_after}
        return Outcome(result=result, sentences=tuple(sentences))

    def _compact(self) -> None:
        try:
            client = self.cluster.client
            self.cluster.run(client.kv.compact(self.plan.revision, physical=True, timeout=LONG_S))
        except CompactedError:
            pass  # the cluster did so itself, or a run before this one
        self._wait_for_all()

    def _wait_for_all(self) -> None:
        """Wait until each member has compacted: the call waits for one alone, and the file of another would stay large.

        They have the same keys, so about the same size is in use. Ends when no size has changed for a while, too.
        """
        last: list[int] = []
        since = time.monotonic()
        while time.monotonic() - since < _STILL_S:
            used = [voter.status.dbSizeInUse for voter in self._voters() if voter.status is not None]
            if max(used) <= 1.25 * min(used) + _UNEVEN_BYTES:
                return
            if used != last:
                last, since = used, time.monotonic()
            time.sleep(0.1)

    def _voters(self) -> list[MemberStatus]:
        """The members to defragment: learners refuse the call. Raises Problem for one that no longer responds."""
        members = [member for member in self.cluster.look() if member.name not in self.plan.left_out]
        refuse_silent(members)
        return [member for member in members if member.role != "learner"]

    def _defragment(self) -> SpacePlan:
        """One member at a time; the next only once the last one has caught up."""
        voters = self._voters()
        for voter in sorted(voters, key=lambda voter: voter.role == "leader"):
            if voter.role == "leader" and len(voters) > 1:
                self._transfer_leadership(voter, voters)
            self.cluster.at(voter.endpoint, lambda client: client.maintenance.defragment(timeout=LONG_S))
            self.cluster.caught_up(voter.member.ID)
        sizes = [
            max(voter.status.dbSize for voter in statuses if voter.status is not None)
            for statuses in (voters, self._voters())
        ]
        return replace(self.plan, size_before=sizes[0], size_after=sizes[1])

    def _transfer_leadership(self, leader: MemberStatus, voters: Sequence[MemberStatus]) -> None:
        successor = next(voter for voter in voters if voter is not leader)
        try:
            self.cluster.at(
                leader.endpoint, lambda client: client.maintenance.move_leader(successor.member.ID, timeout=10)
            )
        except (RequestError, CallTimeoutError):
            # It may no longer be the leader, or the transfer timed out. Defragment it anyway.
            return

    def _clear_alarm(self) -> None:
        """Raises Problem if the cluster still refuses writes."""
        cluster = self.cluster
        cluster.clear_alarm("NOSPACE")
        if not cluster.accepts_writes():
            # Nothing more can be done: after keys are deleted, the repair must be run from the start.
            self.journal.write(END, "done")
            raise Problem("still-full", code=FAILED, reason="database space exceeded")
