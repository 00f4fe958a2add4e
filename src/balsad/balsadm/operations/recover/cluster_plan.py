"""The plan of a new cluster, and `make_data`, which turns its source into the members' data."""

from __future__ import annotations

import os
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final

from balsad.balsadm.backup.timelines.restores import RestoreOrigin
from balsad.balsadm.base.problem import os_errors_as
from balsad.balsadm.base.state_dir import is_scratch_file
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.history.data_dir import data_dir_of
from balsad.balsadm.history.v2_keys import V2State
from balsad.balsadm.history.verifier import compact_source, require_quota, verify_source
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.membership.relocation import Relocation
from balsad.balsadm.operations.recover.new_data import (
    NEW_DB,
    cluster_series,
    revision_of,
    storage_version,
    write_archives,
)
from balsad.balsadm.operations.recover.survivors import COPY
from balsad.balsadm.operations.recover.v2_data import carried_over, record_kept, supports_v2
from balsad.balsadm.survey.copies.model import REVISIONS_AHEAD
from balsad.balsadm.survey.member_files.positions import read_copy
from balsad.balsadm.survey.write_loss.kept_data import SnapshotMark
from balsad.balsadm.survey.write_loss.kept_evidence import read_mark, with_earlier_members
from balsad.server.offline.db_file import open_view

_NO_QUOTA: Final = 0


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


@dataclass(frozen=True, slots=True)
class SourceFile:
    """The db file from which the new cluster is made."""

    path: str
    name: str
    """What messages call it."""
    is_from_member: bool = False
    """Whether this operation has made it from COPY, a member's data dir. It is then verified, and may be used up."""
    is_partial: bool = False
    """Whether it was salvaged from damaged files, and lacks writes."""
    salvaged_from: str = ""
    """The fingerprint of the files from which it was salvaged; empty if it was not."""


def make_data(plan: ClusterPlan, source: SourceFile, directory: str) -> ClusterPlan:
    """Write the new db and each member's archive to `directory`, and return the updated plan. Raises Problem."""
    if not source.is_from_member:
        verify_source(source.path, source.name)
    plan = _with_source_described(plan, source)

    hosts = [host for host in plan.hosts if host.name in plan.members]
    db = os.path.join(directory, NEW_DB)
    quota_bytes = min((host.quota_bytes for host in hosts if host.quota_bytes > 0), default=_NO_QUOTA)
    with os_errors_as("system", path=db):
        compact_source(
            source.path, source.name, db, quota_bytes, moves_it=source.is_from_member or is_scratch_file(source.path)
        )
    if not plan.is_from_survivor:  # A survivor's data is accepted anyway: a full cluster is better than none.
        require_quota(db, source.name, quota_bytes)
    on_all(hosts, lambda host: HostWork(host, plan.stamp).require_space(os.path.getsize(db)))
    if plan.origin is not None and plan.origin.is_member:
        plan = replace(plan, origin=replace(plan.origin, revision=revision_of(db)))

    # The keys of the v2 API are not in a db file, so only a whole data dir can supply them.
    data_dir = os.path.join(directory, COPY) if source.is_from_member else data_dir_of(source.path)
    v2, leaves_v2_keys = V2State(), False
    if data_dir and supports_v2(plan.former_version):
        v2, leaves_v2_keys = carried_over(data_dir, hosts)
    record_kept(directory, v2)

    data = write_archives(db, hosts, directory, plan.token, plan.reached, includes_db=False, v2_tree=v2.saved)
    return replace(
        plan,
        revision=data.revision,
        made_id=f"{data.cluster_id:x}",
        db_id=data.db_id,
        has_v2_keys=leaves_v2_keys,
        keeps_v2=not leaves_v2_keys,
    )


def _with_source_described(plan: ClusterPlan, source: SourceFile) -> ClusterPlan:
    """Record where the source ends and which releases can open it, before a compaction changes the file."""
    with open_view(source.path) as view:
        mark = read_mark(view, is_partial=source.is_partial, salvaged_from=source.salvaged_from)
        if not plan.is_from_survivor:
            mark = with_earlier_members(mark, view, plan.hosts)
        if (series := cluster_series(view)) is not None:
            plan = replace(plan, former_version=max(plan.former_version, series, key=series_of))
    return replace(plan, source_mark=mark, source_digest="", data_version=storage_version(source.path))


def with_applied_log(plan: ClusterPlan, directory: str, tail: int) -> ClusterPlan:
    """Record that the db contains the whole log of COPY, of which `tail` entries were above the commit index."""
    position = read_copy(plan.source, os.path.join(directory, COPY))
    return replace(plan, tail=tail, applied_log=(position.term, position.index))
