"""The plan of a new cluster. rebuild.py creates it, and the steps in new_cluster.py add their results to it."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import StrEnum

from balsad.balsadm.backup.timelines.restores import RestoreOrigin
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.membership.relocation import Relocation
from balsad.balsadm.survey.copies.model import REVISIONS_AHEAD
from balsad.balsadm.survey.write_loss.snapshot_mark import SnapshotMark


class RebuildStep(StrEnum):
    """The steps in their order, with the IDs that journals store."""

    STAGE = "stage-all"
    STOP = "stop-all"
    FETCH = "fetch-source"
    APPLY = "apply-log"
    MAKE = "make-all"
    PLACE = "place-all"
    COMPARE = "compare-all"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterPlan:
    """All `hosts` are stopped, and those of `members` make the new cluster.

    Journals store these fields by name. A field keeps its default until the planner or a step has produced it.
    """

    hosts: tuple[MemberHost, ...]
    members: tuple[str, ...]
    stamp: str
    """The unique name of the operation, and of the data that it moves aside."""
    token: str
    """The initial cluster token, from which etcd derives the new IDs."""

    # ---- the source, and the old cluster
    source: str = ""
    """The member whose data is taken; empty for a snapshot, whose data was made before anything was stopped."""
    is_fixed: bool = False
    """Whether the user chose the source; else it is looked up again once all have stopped."""
    cluster_id: str = ""
    """The ID of the old cluster. Its logs are preferred to those of any other."""
    known: tuple[KnownMember, ...] = ()
    """The members as they were, with the addresses at which they served."""
    gone: tuple[KnownMember, ...] = ()
    """The members whose hosts are lost or not in --members, and so are not stopped."""
    origin: RestoreOrigin | None = None
    """What the backup target records as the source."""
    reached: int = 0
    """The highest revision that the old cluster is known to have had."""

    # ---- the new data, and the new cluster
    revision: int = 0
    """The first revision of the new cluster."""
    data_version: str = ""
    """The oldest release that opens the new data."""
    former_version: str = ""
    """The highest release series that the members ran, or that their old data or the source records."""
    source_mark: SnapshotMark | None = None
    source_digest: str = ""
    """The digest of the source's keys, in journals whose `compare-all` has removed the db file."""
    db_id: str = ""
    """The ID of the new db file (see `staging.identify`). It stays empty if the archives contain the db."""
    stages_first: bool = False
    """Whether the db is sent to the hosts before any member stops."""
    applied_log: tuple[int, int] = (0, 0)
    """The term and index of the last entry of the survivor's log that the db contains."""
    made_id: str = ""
    """The id of the new cluster, once its data is made."""
    new_cluster_id: str = ""
    """The ID that the new cluster reports, once it serves."""
    tail: int | None = None
    """The number of entries that the survivor's log had above its commit index."""
    has_v2_keys: bool = False
    """Whether the source has v2 keys that the new cluster does not get."""
    keeps_v2: bool = False
    """Whether the members' archives have the source's whole v2 tree, which may be empty."""
    was_corrupt: bool = False
    """Whether the source had the alarm CORRUPT."""
    relocation: Relocation = field(default_factory=Relocation)
    """What the hosts need to serve at the addresses of --members."""

    def is_new_cluster(self, cluster_id: str) -> bool:
        """Whether this ID is the one that the unique token yields. A journal without `made_id` accepts any."""
        return not self.made_id or cluster_id == self.made_id

    @property
    def has_new_db(self) -> bool:
        """Whether `make_data` has written the db file that all members get."""
        return bool(self.db_id)

    def without_new_db(self) -> ClusterPlan:
        return replace(self, db_id="")

    def host_of(self, name: str) -> MemberHost:
        return next(host for host in self.hosts if host.name == name)

    @property
    def is_from_survivor(self) -> bool:
        """Whether the source is a member's intact data, which can grow until that member stops."""
        return bool(self.source)

    @property
    def mark(self) -> SnapshotMark:
        """Where the source ends. A journal without `source_mark` yields only a revision."""
        if self.source_mark is not None:
            return self.source_mark
        if self.origin is not None and self.origin.revision:
            return SnapshotMark(revision=self.origin.revision)
        # `revision` is the source's plus whole billions, so the remainder is a lower bound.
        return SnapshotMark(revision=self.revision % REVISIONS_AHEAD)
