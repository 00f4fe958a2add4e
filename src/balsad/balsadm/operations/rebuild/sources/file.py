"""A source that is a db file: a backup, a snapshot, or what was salvaged from damaged files. It never changes.

    verify it -> record where it ends -> compact it -> way_back.py -> check the quota -> write the archives

`make_from_file` works in the journal's directory, where COPY is the fetched data dir of a member, and NEW_DB is the
result. The copy of a survivor takes the same path once its log is applied. --print calls `make_db`, and writes its own
archives.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.problem import os_errors_as
from balsad.balsadm.base.state_dir import is_scratch_file
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.opening.data_dir import data_dir_of
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.history.opening.verifier import compact_source, index_source, require_quota
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.member_data.archives import NEW_DB
from balsad.balsadm.operations.member_data.db_metadata import revision_of
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.root_access import has_root_role
from balsad.balsadm.operations.rebuild.sources.ancestry import hash_source, read_differing_keys, save_ancestry
from balsad.balsadm.operations.rebuild.sources.interface import (
    RebuildSource,
    Workspace,
    quota_of,
    with_source_described,
    write_new_data,
)
from balsad.balsadm.operations.rebuild.sources.leased_rows import DbFile
from balsad.balsadm.operations.rebuild.sources.survivor_logs import COPY
from balsad.balsadm.operations.rebuild.sources.v2_data import can_start_with_v2, carried_over, read_kept, supports_v2
from balsad.balsadm.operations.rebuild.sources.way_back import Applied, WayBack, apply_rules
from balsad.balsadm.survey.member_files.auth_and_leases import StateMark, read_state
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept
from balsad.balsadm.survey.write_loss.kept_snapshot import KeptSnapshot
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss
from balsad.server.mvcc.key_index import KeyIndex
from balsad.server.offline.db_file import open_view
from balsad.server.storage.bolt.tree import View


@dataclass(frozen=True, slots=True)
class SourceFile:
    """The db file from which the new cluster is made."""

    path: str
    name: str
    """What messages call it."""
    way_back: WayBack | None
    """None only if it is known to have every acknowledged write."""
    is_from_member: bool = False
    """Whether this operation has made it from COPY, a member's data dir. It is then verified, and may be used up."""
    is_partial: bool = False
    """Whether it was salvaged from damaged files, and lacks writes."""
    salvaged_from: str = ""
    """The fingerprint of the files from which it was salvaged; empty if it was not."""
    v2: V2State = field(default_factory=V2State)
    """The keys of the v2 API that a backup has beside it."""
    may_exceed_quota: bool = False
    """True for a survivor's intact data: a full cluster is better than none."""
    index: KeyIndex | None = field(default=None, repr=False)
    """From its verification, if this process has done that."""


class FileSource(RebuildSource[SourceFile]):
    can_change = False
    _file: SourceFile

    def prepare(self, found: SourceFile) -> bool:
        self._file = found if found.is_from_member else replace(found, index=index_source(found.path, found.name))
        return True

    def make_data(self) -> ClusterPlan:
        return make_from_file(self.plan, self._file, self._work)

    def newer_logs(self, hosts: Sequence[MemberHost]) -> list[DataPosition]:
        """No member's log can replace a file. The data gate asks before more writes are lost."""
        return []

    def describe(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> Kept:
        return KeptSnapshot(self.plan.mark, positions)

    def read_differing_keys(self, endpoint: str) -> tuple[KeySet, KeySet] | None:
        return read_differing_keys(self._work.cluster, self._journal, endpoint)

    def lost_v2_keys(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> list[V2Loss]:
        return self._work.v2.losses(hosts, positions, read_kept(self._journal.directory), source_log=None)


def make_db(source: SourceFile, db: str, v2: V2State, quota_bytes: int = 0) -> Applied:
    """Write the db file of a new cluster from a verified source. `quota_bytes` is 0 if unknown. Raises Problem."""
    with os_errors_as("system", path=db):
        moves_it = source.is_from_member or is_scratch_file(source.path)
        compact_source(source.path, source.name, db, quota_bytes, moves_it=moves_it, index=source.index)
        applied = Applied(v2=v2) if source.way_back is None else apply_rules(source.way_back, DbFile(db), v2)
    if not source.may_exceed_quota:
        require_quota(db, source.name, quota_bytes)
    return applied


def make_from_file(plan: ClusterPlan, source: SourceFile, work: Workspace) -> ClusterPlan:
    """Write the new db and each member's archive beside the journal, and return the updated plan. Raises Problem."""
    plan = with_source_described(plan, source.path, is_partial=source.is_partial, salvaged_from=source.salvaged_from)

    hosts, directory = plan.joining_hosts, work.journal.directory
    db = os.path.join(directory, NEW_DB)
    v2, drops_v2_keys = _read_v2_keys(plan, source, directory, hosts)
    if source.way_back is not None:
        source = replace(source, way_back=replace(source.way_back, has_v2_api=supports_v2(plan.former_version)))
    source_hash = None
    if source.index is not None and source.way_back is not None and source.way_back.cluster is not None:
        source_hash = hash_source(source.way_back.cluster, source.path, plan.mark.revision, source.index)
    work.applied = applied = make_db(source, db, v2, quota_of(plan))
    save_ancestry(work.journal, source_hash, applied.edited_keys)
    plan = replace(plan, has_closed_election=applied.has_closed_election)
    if applied.is_edited:
        plan = replace(plan, source_mark=replace(plan.mark, is_edited=True))
    if applied.auth is not None:
        with open_view(db) as view:  # so that the data gate does not announce the loss of these users
            plan = replace(plan, source_mark=replace(plan.mark, state=_with_users(plan.mark.state, view)))
        # The route was chosen for the source's users, so all members start at once.
        plan = replace(plan, first_member="", lacks_root=not has_root_role(work.cluster.session, applied.auth))
    on_all(hosts, lambda host: HostWork(host, plan.stamp).require_space(os.path.getsize(db)))
    if plan.origin is not None and plan.origin.is_member:  # the backup target will record where the source ended
        plan = replace(plan, origin=replace(plan.origin, revision=revision_of(db)))

    _, source_index = plan.applied_log
    return write_new_data(plan, db, directory, applied.v2, drops_v2_keys, source_index, added=applied.added)


def _with_users(state: StateMark, view: View) -> StateMark:
    return replace(read_state(view).auth, lease_digest=state.lease_digest)


def _read_v2_keys(
    plan: ClusterPlan, source: SourceFile, directory: str, hosts: list[MemberHost]
) -> tuple[V2State, bool]:
    """Return the keys of the v2 API that the new members get, and whether any others are left behind.

    They are not in a db file, so only a whole data dir or a backup can supply them.
    """
    data_dir = os.path.join(directory, COPY) if source.is_from_member else data_dir_of(source.path)
    if data_dir and supports_v2(plan.former_version):
        return carried_over(data_dir, hosts)
    if source.v2.saved and not can_start_with_v2(hosts, [plan.former_version]):
        return V2State(), True  # a member runs a release that would not start with them
    return source.v2, False
