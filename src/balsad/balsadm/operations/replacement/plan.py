"""The plan and the goal of `recover member`.

planner.py creates the plan, and the steps in operation.py add `new_id`. Journals store its fields by name.
The runner checks the goal after the last step. With --print, the operator starts the member later, so the goal then
requires only that the old ID is gone, and that the script and its archive exist.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.base.plain import STORED_AS
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name, script_name
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.operations.engine.control_planes import ControlPlanes
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.same_keys import check_same_keys

NOT_LISTED: Final = 0
"""`MemberPlan.old_id` of a member that the cluster does not list, so that none is removed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberPlan:
    """The member as it was, and its host: neither can be looked up once the old member is gone."""

    member: str
    old_id: int
    """The ID that is removed, or NOT_LISTED."""
    old_peer_urls: tuple[str, ...] = ()
    """Where that ID is listed, if that is not `peer_urls`, because the member moves to another host."""
    is_learner: bool
    """Whether it is added as a learner: it was one, it was not listed, or its data must be synced before it votes."""
    host: MemberHost
    stamp: str
    """The unique name of the operation, and of the data that it moves aside."""
    script_dir: str = field(default="", metadata={STORED_AS: "print"})
    """The directory of --print, which gets an archive and a script; empty if balsadm changes the host itself."""
    data_version: str = ""
    """The cluster version once the old member has left."""
    was_healthy: bool = False
    """Its health when the plan was made. The plan under the lock must agree with the confirmed one."""
    upgraded_to: str = ""
    """The version to which an upgrade has switched it, ahead of the others; empty if there is none."""
    was_in_other_cluster: bool = False
    """Whether a server of another cluster responded at its address."""
    control_planes: ControlPlanes = field(default_factory=ControlPlanes)
    """Those of all members, if its own host has one."""
    is_awaited: bool = False
    """Whether it was a voter, or a rebuild has planned it as one. It is then promoted, even as a listed learner."""
    record: str = ""
    """The cluster's encoded `SettledRecord`, for a member that joins a rebuilt cluster or awaits its promotion."""
    new_id: int = 0
    """The ID of the new member; 0 until it is added. It is `old_id` for a learner that only needs its promotion."""

    # No planner sets the next two fields. They let an interrupted journal of an earlier release resume, in which the
    # member starts from a snapshot (its seed) instead of an empty data dir.
    db_id: str = ""
    """The ID of the seed on the host."""
    has_own_seed: bool = False
    """Whether the seed is a file of its own, and not the backup."""

    @property
    def was_listed(self) -> bool:
        return self.old_id != NOT_LISTED

    @property
    def is_promoted(self) -> bool:
        """Whether the operation promotes it from a learner to a voter."""
        return (self.is_awaited or not self.was_listed) and not self.script_dir

    @property
    def keeps_data(self) -> bool:
        """Whether it is a learner that already has or receives the data, and only needs its promotion."""
        return self.was_listed and self.new_id == self.old_id

    @property
    def peer_urls(self) -> tuple[str, ...]:
        return self.host.peer_urls


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberGoal(Goal[MemberPlan]):
    """The member has a new ID, the leader's keys and the cluster's release."""

    member: str
    """Its name or its old ID."""
    peer_url: str = ""
    """The peer URL that it must have; empty for any."""
    script_dir: str = ""
    """The directory of --print; empty without that flag."""

    def require(self, survey: FinalState, plan: MemberPlan | None) -> None:
        assert plan is not None
        name = self.member
        for old in survey.baseline.members:  # the member list before the operation
            if self.member in (old.name, old.id):
                name = old.name
                _require_removed(survey, int(old.id, 16), plan.new_id)
                break
        if self.script_dir:
            self._require_files(name)
            return

        member = survey.healthy(name)
        if self.peer_url and self.peer_url not in member.member.peerURLs:
            raise Problem("goal-other-address", member=name, address=self.peer_url)
        if not supervisor_of(plan.host).runs_image:  # the image of a pod or container is the operator's choice
            survey.require_established_release(member, plan.upgraded_to)
        if member.role != "learner":  # etcd does not let a learner be asked for its hash
            check_same_keys(survey.cluster, survey.cluster.caught_up(member.member.ID, name))

    def _require_files(self, name: str) -> None:
        for file in (script_name(name), archive_name(name)):
            path = os.path.join(self.script_dir, file)
            if not os.path.exists(path):
                raise Problem("goal-file-missing", path=path)


def _require_removed(survey: FinalState, old_id: int, new_id: int) -> None:
    """Require that the old ID is no longer listed. A baseline that was taken on resuming may have the new one."""
    if old_id != new_id and any(old_id == member.member.ID for member in survey.members):
        raise Problem("goal-member-remains", member=f"{old_id:x}")


def reinstall_commands(plan: MemberPlan) -> list[NextCommand]:
    """Return the commands that reinstall the member with the others' program; none if its kind of host has none."""
    host = plan.host
    if supervisor_of(host).installer() is None:
        return []
    address = hostname_of(plan.peer_urls[0])
    add = balsadm("member add", plan.member, f"--host={host.ssh or address}", f"--address={address}")
    return [balsadm("member remove", plan.member), add] if plan.was_listed else [add]
