"""The *source* of a rebuild: the data from which the new cluster is made. Each kind has a module.

    kind                    module                the *new db*, on which the cluster starts, is made
    QuickRebuildSource      quick_rebuild.py      on the survivor's host, from its own db file and a patch
    ThoroughRebuildSource   thorough_rebuild.py   on this machine, from a copy of the survivor's data dir
    FileSource              file.py               on this machine, from a backup, a snapshot or salvaged data

The planner calls `prepare` and `make_data`. The steps create a source from the journal's plan (kinds.py), and call the
rest. A further kind needs a subclass, a field of the plan by which `kinds.kind_of` knows it, and a `_from_...` method
of the planner that finds it and calls `choose_route`.

The new data has two parts: the new db, and for each member an *archive* with its small log. To *stage* the new db is to
put it on a host beside the old data. The plan's `founding_hosts` start on the new db. Its `later_hosts` are added while
the cluster serves, and `joining_hosts` are both. `plan.db_id` has the new db's size and checksum.
"""

from __future__ import annotations

import json
import os
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import ClassVar, Final, Generic, NamedTuple, TypeVar

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.comparing.key_sets import read_file_keys
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_origin import RECORD_NAME, read_marks
from balsad.balsadm.hosts.db_patch import PatchedDb
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.work_files import is_whole_archive
from balsad.balsadm.operations.member_data.archives import NEW_DB, write_archives
from balsad.balsadm.operations.member_data.db_metadata import cluster_series, has_corrupt_alarm, storage_version
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.sources.v2_data import KEPT_V2, V2Comparison, record_kept
from balsad.balsadm.operations.rebuild.sources.way_back import Applied
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss
from balsad.balsadm.survey.write_loss.snapshot_mark import read_mark
from balsad.client.messages import KeyValue
from balsad.server.env.protocols import Disk
from balsad.server.offline.db_file import open_view

Found = TypeVar("Found")
"""What the planner passes to `prepare`: a survivor's `DataPosition`, or a `SourceFile`."""
_NO_QUOTA: Final = 0


@dataclass(slots=True)
class Workspace:
    """What the sources of one process share. They keep their files in the journal's directory."""

    cluster: ClusterClient
    journal: Journal
    v2: V2Comparison = field(default_factory=V2Comparison)
    """The comparison of the keys of the v2 API."""
    staged_patch: str = ""
    """The ID of the new db that the survivor's host has built for this process. One from an earlier run is not used."""
    applied: Applied | None = None
    """What the rules for going back in time have changed in the data that this process has made last."""


class KeyCount(NamedTuple):
    """The new cluster must have this many keys. Their values are not compared."""

    count_of_keys: int


class SameKeys(NamedTuple):
    """The new cluster must have the keys of the db file at `path`, or keys with this `digest`.

    At most one of the two is set. The journal of an earlier release may have neither.
    """

    path: str
    digest: str


class RebuildSource(ABC, Generic[Found]):
    """One kind of source. All methods raise Problem.

    `positions` always describe the old data on `hosts`, in the same order.
    """

    can_change: ClassVar[bool]
    """Whether it can get writes until the members stop. If so, the new data may have to be made again."""
    work_file: ClassVar[str] = NEW_DB
    """Beside the journal: the new db, or what it is made of."""
    stage_text_id: ClassVar[str] = ""
    """The ID of the text for the step STAGE, which calls `stage`; empty if the plan lists that as a transfer."""
    compare_text_id: ClassVar[str] = ""
    """The ID of the text for the final step COMPARE; empty if that compares all keys with the source."""

    def __init__(self, plan: ClusterPlan, work: Workspace) -> None:
        self.plan = plan
        self._work = work
        self._journal = work.journal

    # ---- making the new data

    @abstractmethod
    def prepare(self, found: Found) -> bool:
        """Read and check what the planner has found, and update `plan`. False if another kind must be used."""

    @abstractmethod
    def make_data(self) -> ClusterPlan:
        """Make the new db and each member's archive, if that is possible yet. Returns the updated plan."""

    def stage(self, hosts: Sequence[MemberHost]) -> None:
        """Put the new db on these hosts while their members still run."""
        self.ensure_staged(hosts)

    def ensure_staged(self, hosts: Sequence[MemberHost]) -> None:
        """Send the new db to those of the hosts that lack it."""
        if self.plan.has_new_db:  # in the plan of an earlier release, each archive has its own db instead
            staging.ensure_staged(hosts, self.plan.stamp, self._journal.path(NEW_DB), self.plan.db_id)

    # ---- whether the new data is still current

    @abstractmethod
    def newer_logs(self, hosts: Sequence[MemberHost]) -> list[DataPosition]:
        """Return the logs on these hosts that could be the source, and have writes that the new data lacks."""

    def is_outdated_by_interruption(self, with_old_data: Sequence[MemberHost]) -> bool:
        """Whether a resumed run must make the new data again, even if no member has run meanwhile.

        `with_old_data` are the hosts whose data has not been replaced yet.
        """
        return False

    def find_lost_file(self) -> str:
        """Return a missing or damaged file of those that the new data is made of; empty if there is none."""
        plan, journal = self.plan, self._journal
        if not plan.has_new_db:
            return ""
        for host in plan.founding_hosts:
            if not is_whole_archive(archive := journal.path(archive_name(host.name))):
                return archive
        if os.path.exists(v2_keys := journal.path(KEPT_V2)) and not is_json(v2_keys):
            return v2_keys
        if lost := self._find_lost_copy():
            return lost
        db = journal.path(self.work_file)
        # An ID is SIZE-CHECKSUM, and only the checksums are compared.
        has_checksum = os.path.exists(db) and staging.identify(db).partition("-")[2] == plan.db_id.partition("-")[2]
        return "" if has_checksum else db

    def _find_lost_copy(self) -> str:
        """Return the path of the copied data dir if it is missing or damaged. Only a survivor has one."""
        return ""

    # ---- for the data gate, which refuses to lose writes that the plan has not announced

    @abstractmethod
    def describe(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> Kept:
        """Return the data that survives, with the evidence of how each member's data relates to it."""

    def read_keys(self) -> KeySet:
        """Read all keys of the source."""
        # The new db has a raised revision, which would make it seem ahead of every member.
        return replace(read_file_keys(self._journal.path(NEW_DB)), revision=self.plan.mark.revision)

    def read_differing_keys(self, endpoint: str) -> tuple[KeySet, KeySet] | None:
        """Read the source's keys and a serving member's, without the identical ones; None if all must be read."""
        return None

    @abstractmethod
    def lost_v2_keys(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> list[V2Loss]:
        """Return the members that have keys of the v2 API which the new cluster does not get."""

    # ---- the result

    @classmethod
    def expected_keys(cls, plan: ClusterPlan, directory: str) -> KeyCount | SameKeys:
        """Return what the new cluster's keys are compared with. `directory` is the journal's.

        That is the new db, unless a digest of its keys has been recorded because the file was removed.
        """
        has_file = plan.has_new_db and not plan.source_digest
        return SameKeys(os.path.join(directory, NEW_DB) if has_file else "", plan.source_digest)

    @property
    def remaining_copy(self) -> str:
        """The path of a member's data dir that still has all of the source after the rebuild; empty without one."""
        return ""


@contextmanager
def refusing() -> Iterator[None]:
    """For work before any member has stopped. A failure gets the exit code for "nothing was changed"."""
    try:
        yield
    except Problem as problem:
        problem.code = REFUSED
        raise


def is_json(path: str) -> bool:
    try:
        json.loads(Path(path).read_bytes().decode(errors="replace"))
    except (FileNotFoundError, ValueError):
        return False
    return True


def quota_of(plan: ClusterPlan) -> int:
    """The lowest quota of the new members; 0 if none is known."""
    return min((host.quota_bytes for host in plan.joining_hosts if host.quota_bytes > 0), default=_NO_QUOTA)


def write_new_data(
    plan: ClusterPlan,
    db: str,
    directory: str,
    v2: V2State,
    drops_v2_keys: bool,
    source_index: int,
    patched: PatchedDb | None = None,
    added: Sequence[KeyValue] = (),
) -> ClusterPlan:
    """Rewrite the file `db` for the new cluster, write the archives to `directory`, and return the updated plan.

    `v2` has the keys of the v2 API that the new cluster gets, and `drops_v2_keys` says that it does not get them all.
    `source_index` is the last index of the source's log, if `db` does not show it. `patched` is for a db
    that the survivor's host patches itself. `added` are keys that `db` lacks. Raises Problem.
    """
    record_kept(directory, v2)
    # Carry over the fingerprints of the copies that the operator has given up, so that no survey asks about them again.
    marks = tuple(sorted({mark for own_marks in on_all(plan.joining_hosts, read_marks) for mark in own_marks}))
    data = write_archives(
        db,
        plan.founding_hosts,
        directory,
        plan.token,
        plan.old_revision_min,
        includes_db=False,
        v2_tree=v2.saved,
        earlier_marks=marks,
        source_index=source_index,
        patched=patched,
        added=added,
        rebuild=plan.record,
        # A rebuild raises the revision by billions. If an unknown one may have run, leave a further billion to it.
        skipped_billions=int(plan.may_follow_rebuild),
    )
    # These hosts get no archive, so the record of the rebuild is kept for them in a file of its own.
    if plan.later_hosts:
        Path(directory, RECORD_NAME).write_bytes(data.record.encode())
    return replace(
        plan,
        revision=data.revision,
        written_cluster_id=f"{data.cluster_id:x}",
        db_id=data.db_id,
        drops_v2_keys=drops_v2_keys,
        keeps_all_v2_keys=not drops_v2_keys,
    )


def with_source_described(
    plan: ClusterPlan, path: str, disk: Disk | None = None, *, is_partial: bool = False, salvaged_from: str = ""
) -> ClusterPlan:
    """Record where the source ends and which releases can open it, before a compaction changes the file.

    The result is the plan's `source_mark`, with which the members' data is compared later. `is_partial` and
    `salvaged_from` are stored in it.
    """
    with open_view(path, disk) as view:
        mark = read_mark(view, is_partial=is_partial, salvaged_from=salvaged_from)
        if (series := cluster_series(view)) is not None:
            plan = replace(plan, former_version=max(plan.former_version, series, key=series_of))
    return with_db_described(replace(plan, source_mark=mark, source_digest=""), path, disk)


def with_db_described(plan: ClusterPlan, path: str, disk: Disk | None = None) -> ClusterPlan:
    """Record the db's storage version, and whether it has a CORRUPT alarm. Any state of the source's db will do."""
    return replace(plan, data_version=storage_version(path, disk), was_corrupt=has_corrupt_alarm(path, disk))
