"""The plan of a rebuild, which replaces a cluster by a new one with the data of one *source*.

The source is either a *survivor*, a member with intact data, or a file: a snapshot or salvaged data. The planner
creates the plan, and the steps return updated copies. The fields are filled in by group:

    group             valid if             set by
    1. the layout     always               the planner
    2. the survivor   `survivor` is set    the planner; updated by the steps FETCH and APPLY
    3. the new data   `has_new_db`         the source: in the planner, or in MAKE if the survivor's files have changed
    4. the result     COMPARE is done      JOIN and COMPARE

Until then, a field has its default. Journals store each field under its name or its STORED_AS key.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from balsad.balsadm.backup.catalog.restores import RestoreOrigin
from balsad.balsadm.base.plain import STORED_AS
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.rebuild_record import RebuildRecord
from balsad.balsadm.operations.engine.control_planes import ControlPlanes
from balsad.balsadm.operations.membership.relocation import Relocation
from balsad.balsadm.survey.write_loss.snapshot_mark import SnapshotMark


class RebuildStep(StrEnum):
    """The steps in their order, with the IDs that journals store. steps/operation.py describes them."""

    STAGE = "stage-all"
    STOP = "stop-all"
    FETCH = "fetch-source"
    APPLY = "apply-log"
    MAKE = "make-all"
    PLACE = "place-all"
    JOIN = "join-all"
    COMPARE = "compare-all"


@dataclass(frozen=True, slots=True, kw_only=True)
class PossibleGap:
    """The writes that a survivor may have missed. Its data then goes back in time, like that of a restore."""

    since_s: float | None
    """The latest time at which its data is known to have been current."""
    is_present_served: bool = False
    """Whether other members serve the present keys."""
    may_lack_users: bool = False
    """Whether it has no authentication, and there is a sign that the cluster had."""
    restores_leases: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterPlan:
    # ---- 1. the layout
    hosts: tuple[MemberHost, ...]
    """The hosts whose servers are stopped."""
    members: tuple[str, ...]
    """The names of those `hosts` that form the new cluster."""
    stamp: str
    """The unique name of the operation, and of the data that it moves aside."""
    token: str
    """The initial cluster token, from which etcd derives the new IDs."""
    old_cluster_id: str = field(default="", metadata={STORED_AS: "cluster_id"})
    """The ID of the old cluster, whose logs are preferred to those of any other; empty if it is unknown."""
    predecessor_ids: tuple[str, ...] = ()
    """The IDs of the clusters whose place the new one takes."""
    old_members: tuple[KnownMember, ...] = field(default=(), metadata={STORED_AS: "known"})
    """The old member list, with the old addresses. For a snapshot, it is the list in that file."""
    gone: tuple[KnownMember, ...] = ()
    """The old members whose hosts are lost or not in --members, and so are not stopped."""
    origin: RestoreOrigin | None = None
    """What the backup target records as the source. With None, it records nothing."""
    old_revision_min: int = field(default=0, metadata={STORED_AS: "reached"})
    """A lower bound of the old cluster's last revision. The new cluster starts far above it."""
    may_follow_rebuild: bool = False
    """Whether a host was retired for an unknown reason. A rebuild may have used revisions above that bound."""
    former_version: str = ""
    """The highest release series of the old members, their data and the source, such as "3.5"; empty if unknown."""
    data_version: str = ""
    """The oldest release that opens the source, and therefore the new data."""
    relocation: Relocation = field(default_factory=Relocation)
    """What the hosts need to serve at the addresses of --members."""
    control_planes: ControlPlanes = field(default_factory=ControlPlanes)
    """Those of the new members' hosts on which Kubernetes is restarted."""
    stages_first: bool = False
    """Whether the planner has made the new db, so that STAGE sends it before any member stops."""
    first_member: str = ""
    """The member that starts alone, and that the others join (route.py); empty if all start at once."""

    # ---- 2. the survivor
    survivor: str = field(default="", metadata={STORED_AS: "source"})
    """Its name; empty if the source is a file."""
    is_survivor_named: bool = field(default=False, metadata={STORED_AS: "is_fixed"})
    """Whether the operator has named it with --from. Otherwise, FETCH chooses again once all members have stopped."""
    possible_gap: PossibleGap | None = None
    """None if it has every acknowledged write, and in the journals of earlier releases."""
    lacks_root: bool = False
    """Whether its data has authentication enabled, and balsadm's credentials do not have the role root."""
    uncommitted_entries: int | None = field(default=None, metadata={STORED_AS: "tail"})
    """The number of entries that its log had above its commit index; None until that log is applied to a db file."""
    applied_log: tuple[int, int] = (0, 0)
    """The term and index of the last entry that was applied. It is set together with `uncommitted_entries`."""

    # ---- 3. the new data
    db_id: str = ""
    """Identifies the new db file, which the `founding_hosts` get (see `staging.identify`)."""
    patched_key_count: int | None = None
    """The number of its keys, if the survivor's host makes it from its own file (quick_rebuild.py)."""
    written_cluster_id: str = field(default="", metadata={STORED_AS: "made_id"})
    """The cluster ID that is written in the new data."""
    revision: int = 0
    """The first revision of the new cluster."""
    source_mark: SnapshotMark | None = None
    """The source's revision and last writes, with which old data is compared. Read it through `mark`."""
    drops_v2_keys: bool = field(default=False, metadata={STORED_AS: "has_v2_keys"})
    """Whether the source has keys of the v2 API that the new cluster does not get."""
    keeps_all_v2_keys: bool = field(default=False, metadata={STORED_AS: "keeps_v2"})
    """The opposite of `drops_v2_keys`. The journal of an earlier release may have neither: it is unknown."""
    has_closed_election: bool = False
    """Whether Patroni waits in the new data, until balsadm opens its election."""

    # ---- 4. the result
    reported_cluster_id: str = field(default="", metadata={STORED_AS: "new_cluster_id"})
    """The cluster ID that the running members report."""
    added_ids: Mapping[str, int] = field(default_factory=dict)
    """By name: the ID with which JOIN has last added a member."""
    joined: tuple[str, ...] = ()
    """The names of those that it has promoted."""
    was_corrupt: bool = False
    """Whether the source had the alarm CORRUPT."""

    # ---- only in journals of earlier releases, which may also lack `db_id`, `written_cluster_id` and `source_mark`
    source_digest: str = ""
    """The digest of the source's keys. It stands in for the new db, which their COMPARE has removed."""

    def is_new_cluster(self, cluster_id: str) -> bool:
        """Whether this is the ID of the new data. The journal of an earlier release may lack it, and accepts any."""
        return not self.written_cluster_id or cluster_id == self.written_cluster_id

    @property
    def has_new_db(self) -> bool:
        """Whether the source has made the db file that all members get."""
        return bool(self.db_id)

    @property
    def is_quick(self) -> bool:
        """Whether the survivor's host makes the new db. Only that kind of source counts its keys."""
        return self.patched_key_count is not None

    def without_new_db(self) -> ClusterPlan:
        """Mark the new data as outdated, so that APPLY and MAKE make it again."""
        return replace(self, db_id="", patched_key_count=None)

    @property
    def joining_hosts(self) -> list[MemberHost]:
        """The hosts of the new cluster's members."""
        return [host for host in self.hosts if host.name in self.members]

    @property
    def founding_hosts(self) -> list[MemberHost]:
        """The hosts that get the new db, and start on it."""
        return [self.host_of(self.first_member)] if self.first_member else self.joining_hosts

    @property
    def later_hosts(self) -> list[MemberHost]:
        """The hosts whose members are added while the cluster serves."""
        return [host for host in self.joining_hosts if host not in self.founding_hosts]

    @property
    def record(self) -> RebuildRecord:
        """What the hosts are told about this rebuild. It is complete once the plan `has_new_db`."""
        listed_urls = {member.name: member.client_urls for member in self.old_members}
        return RebuildRecord(
            operation=self.stamp,
            machine=socket.gethostname(),
            cluster_id=self.written_cluster_id,
            revision=self.revision,
            replaced_id=self.old_cluster_id,
            predecessor_ids=self.predecessor_ids,
            first_member=self.first_member,
            members=tuple(
                KnownMember(
                    name=host.name,
                    peer_urls=host.peer_urls,
                    client_urls=host.client_urls or listed_urls.get(host.name, ()),
                )
                for host in self.joining_hosts
            ),
            waiting=tuple(host.name for host in self.later_hosts),
            is_restore=not self.survivor,
        )

    def with_survivor(self, name: str) -> ClusterPlan:
        """Select the source. A member that starts alone is the source itself, unless that is left out."""
        starts_alone = bool(self.first_member) and name in self.members
        return replace(self, survivor=name, first_member=name if starts_alone else self.first_member)

    def host_of(self, name: str) -> MemberHost:
        return next(host for host in self.hosts if host.name == name)

    @property
    def mark(self) -> SnapshotMark:
        """Where the source ends. A journal without `source_mark` yields only a revision."""
        if self.source_mark is not None:
            return self.source_mark
        if self.origin is not None and self.origin.revision:
            return SnapshotMark(revision=self.origin.revision)
        # `revision` is the source's plus whole billions, so the remainder is a lower bound.
        return SnapshotMark(revision=self.revision % REVISIONS_AHEAD)
