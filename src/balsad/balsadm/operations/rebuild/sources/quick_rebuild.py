"""A survivor that starts alone, on new data that its host makes. Its db file is neither copied nor sent anywhere.

    its db file, read once --+-> the whole log is applied -> new IDs, a raised revision -> NEW_PATCH, and an archive
    the end of its log ------+
    all of its log, streamed -> the db's values are checked

The host applies the patch to a copy of its own file (hosts/db_patch.py). COPY gets only the end of the log, and what
the db file showed. The history is not dropped here: the member compacts it while it serves.

If the files are damaged, are changing or fill the quota, the rebuild uses thorough_rebuild.py instead.
All functions raise Problem, OSError.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from contextvars import copy_context
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from balsad.balsadm.base.files import create_private
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.opening.v2_keys import V2State, fetch_v2_files
from balsad.balsadm.history.wal_replay.intact_data import NotIntactError, applied_log
from balsad.balsadm.history.wal_replay.logged_puts import LoggedPuts
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.db_patch import DD_BYTES, PatchedDb, readable_db, stage_patched
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.last_segment import stream_segments
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.hosts.usage import may_have_v2_keys
from balsad.balsadm.operations.engine.displaced_keys import read_source_keys
from balsad.balsadm.operations.member_data.archives import NEW_PATCH
from balsad.balsadm.operations.member_data.db_metadata import cluster_series
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.sources.interface import (
    KeyCount,
    Workspace,
    quota_of,
    refusing,
    with_source_described,
    write_new_data,
)
from balsad.balsadm.operations.rebuild.sources.leased_rows import DbFile, rows_in_index
from balsad.balsadm.operations.rebuild.sources.survivor import SurvivorSource
from balsad.balsadm.operations.rebuild.sources.survivor_logs import COPY
from balsad.balsadm.operations.rebuild.sources.v2_data import carried_over, supports_v2
from balsad.balsadm.operations.rebuild.sources.way_back import Applied, WayBack, apply_rules
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Sampled
from balsad.balsadm.survey.member_files.local_positions import DbState, read_db_state, read_local_log
from balsad.balsadm.survey.member_files.positions import fetch_recent_log, read_recent_log
from balsad.balsadm.survey.member_files.remote_db import UnreadableDb, read_db
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_on_host
from balsad.server.env.real import real_env
from balsad.server.mvcc.store import Store
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.datadir import DataDir

_DB_STATE: Final = "db-state.json"
_NOSPACE: Final = 1
"""The number of that alarm in a db file."""
_QUOTA_SHARE_MAX: Final = 0.98


class _OwnDb(NamedTuple):
    """What the survivor's db file showed when it was read."""

    head: bytes
    """Its two meta pages, of which every commit changes one."""
    size_bytes: int
    state: DbState
    series: str | None


class QuickRebuildSource(SurvivorSource):
    """`RebuildSource` in interface.py and `SurvivorSource` in survivor.py describe the methods that it overrides."""

    work_file = NEW_PATCH
    compare_text_id = "step.count-all"

    def prepare(self, found: DataPosition) -> bool:
        """Make the patch, which also verifies the member's data. Returns False if its files do not allow one."""
        with refusing():
            patched = _try_patch(replace(self.plan, stages_first=True), self._work, self.way_back)
        self.plan = patched or self.plan
        return patched is not None

    def make_data(self) -> ClusterPlan:
        """Return the plan unchanged: `prepare` and `fetch` have already made the new data."""
        return self.plan

    def fetch(self) -> ClusterPlan | None:
        patched = _try_patch(self.plan, self._work, self.way_back)
        return patched if patched is not None and self._stage_patch(patched) else None

    def stage(self, hosts: Sequence[MemberHost]) -> None:
        self._stage_patch(self.plan)  # if the survivor's db has changed, FETCH makes another patch

    def ensure_staged(self, hosts: Sequence[MemberHost]) -> None:
        """Do nothing: FETCH has staged the patch, which only the survivor's host gets."""

    def _stage_patch(self, plan: ClusterPlan) -> bool:
        """Have the survivor's host make the new db. Returns False if its own db has changed since it was read."""
        work = self._work
        if work.staged_patch != plan.db_id:
            is_staged = stage_patched(self.host, plan.stamp, self._journal.path(NEW_PATCH), plan.db_id)
            work.staged_patch = plan.db_id if is_staged else ""
        return bool(work.staged_patch)

    def is_current(self) -> bool:
        """Whether the patch still fits the member's db. Only the host can tell, so this also stages it."""
        return super().is_current() and self._stage_patch(self.plan)

    def is_outdated_by_interruption(self, with_old_data: Sequence[MemberHost]) -> bool:
        """A patch fits only one state of the db file, so it is made again until the member's data is replaced."""
        return self.host in with_old_data

    def copied_log(self) -> DataPosition:
        return read_patched_source(self.plan.survivor, self._journal.path(COPY))

    def _look_up(self, sample: Sample) -> Sampled:
        """Look the writes up in the survivor's own db file, also after it was moved aside: COPY has none."""
        is_aside = supervisor_of(self.host).is_moved_aside(self.plan.stamp)
        return look_up_on_host(sample, self.host, f"{self.remaining_copy}/snap/db" if is_aside else "")

    def read_keys(self) -> KeySet:
        """Read the survivor's host. Its data is replaced last, after that of all members that are compared with it."""
        return read_source_keys(self._work.cluster, self.host)

    @classmethod
    def expected_keys(cls, plan: ClusterPlan, directory: str) -> KeyCount:
        assert plan.patched_key_count is not None
        return KeyCount(plan.patched_key_count)

    @property
    def remaining_copy(self) -> str:
        return HostWork(self.host, self.plan.stamp).old_data_dir


def _try_patch(plan: ClusterPlan, work: Workspace, way_back: WayBack | None) -> ClusterPlan | None:
    """Write the new data to the journal's directory, and return the updated plan; None if the files do not allow it."""
    directory = work.journal.directory
    copy = os.path.join(directory, COPY)
    shutil.rmtree(copy, ignore_errors=True)
    try:
        with (
            tempfile.TemporaryDirectory(dir=directory) as scratch,
            tempfile.TemporaryFile(dir=scratch) as puts_file,
            ThreadPoolExecutor(3) as pool,
        ):
            return _make_patch(plan, work, way_back, scratch, pool, LoggedPuts(puts_file))
    except (NotIntactError, OpsError, UnreadableDb, HostFailed):
        shutil.rmtree(copy, ignore_errors=True)
        return None


def _make_patch(
    plan: ClusterPlan,
    work: Workspace,
    way_back: WayBack | None,
    scratch: str,
    pool: ThreadPoolExecutor,
    puts: LoggedPuts,
) -> ClusterPlan:
    """Apply the survivor's log to its db, and write the changed pages as the patch. Returns the updated plan.

    Meanwhile, `pool` copies the log, reads the v2 keys and collects the log's puts in `puts`, against which the db's
    values are checked. Raises NotIntactError if the files are damaged or change.
    """
    directory = work.journal.directory
    host, copy = plan.host_of(plan.survivor), os.path.join(directory, COPY)
    found = read_db(host, lambda view: _describe_db(view, quota_of(plan)))
    if found is None:
        raise NotIntactError("the db file is missing")
    on_all(plan.joining_hosts, lambda other: HostWork(other, plan.stamp).require_space(found.size_bytes))
    v2 = pool.submit(copy_context().run, _read_v2_keys, plan, host, found.series, scratch)  # mostly work of the host
    logged = pool.submit(copy_context().run, _read_puts, host, puts)
    fetched = pool.submit(copy_context().run, _fetch_log, host, found.state, copy)

    rows: list[bytes] = []

    def find_rows(store: Store) -> None:
        if way_back is not None:
            rows.extend(rows_in_index(store))

    with ExitStack() as files:
        db = files.enter_context(readable_db(host, scratch))
        position = fetched.result()
        applied = files.enter_context(applied_log(db, DataDir(copy).wal, scratch, logged.result, find_rows))
        plan = with_source_described(plan, applied.disk.path, applied.disk)
        patched = PatchedDb(applied.disk, found.head)
        v2_keys, drops_v2_keys = v2.result()
        rules = Applied(v2=v2_keys)
        if way_back is not None:  # The route has ruled out that it lacks users.
            way_back = replace(way_back, users=None, has_v2_api=supports_v2(found.series or ""))
            rules = apply_rules(way_back, DbFile(applied.disk.path, applied.disk, rows), v2_keys)
        work.applied, plan = rules, replace(plan, has_closed_election=rules.has_closed_election)
        plan = write_new_data(
            plan, applied.disk.path, directory, rules.v2, drops_v2_keys, position.index, patched, rules.added
        )
        # After two commits of a running member, the pages that were read may mix two states.
        if read_db(host, _read_head) != found.head or applied.last_index != position.index:
            raise NotIntactError("the files have changed")
    if plan.origin is not None:  # the backup target will record where the source ended
        plan = replace(plan, origin=replace(plan.origin, revision=plan.mark.revision))
    return replace(
        plan,
        patched_key_count=applied.key_count + rules.key_count_change,
        uncommitted_entries=applied.uncommitted,
        applied_log=position.end,
    )


def _read_puts(host: MemberHost, puts: LoggedPuts) -> LoggedPuts:
    stream_segments(machine_of(host), host.log_dir, puts.add_segment)
    return puts


def _describe_db(view: View, quota_bytes: int) -> _OwnDb:
    """Raises NotIntactError unless the file can be used as it is. `quota_bytes` is 0 if unknown."""
    size_bytes = view.high_water * view.page_size
    alarms = {alarm for _, alarm in schema.read_alarms(FileBuckets("", view))}
    if _NOSPACE in alarms or 0 < quota_bytes * _QUOTA_SHARE_MAX <= size_bytes:
        raise NotIntactError("it must be defragmented")
    if view.page_size % DD_BYTES:
        raise NotIntactError("its pages are too small for a patch")
    return _OwnDb(_read_head(view), size_bytes, read_db_state(view), cluster_series(view))


def _read_head(view: View) -> bytes:
    return bytes(view.mapping[0 : 2 * view.page_size])


def _fetch_log(host: MemberHost, state: DbState, copy: str) -> DataPosition:
    """Copy the end of the log, or else all of it, and store the db's state beside it. Raises NotIntactError."""
    wal_dir = DataDir(copy).wal
    recent = fetch_recent_log(host, state, wal_dir)
    if recent is None:
        shutil.rmtree(wal_dir, ignore_errors=True)
        HostWork(host, "").fetch("wal", wal_dir)
    with create_private(os.path.join(copy, _DB_STATE)) as file:
        file.write(
            json.dumps({"db": to_plain(state), "is_recent": recent is not None, "id": secrets.token_hex(8)}).encode()
        )
    position = recent or read_patched_source(host.name, copy)
    if not position.has_log or not position.has_intact_db or position.is_log_truncated:
        raise NotIntactError(position.reason or position.db_reason)
    return position


def read_patched_source(name: str, copy: str) -> DataPosition:
    """The position of the survivor's files when the patch was made."""
    return _read_source(name, copy, Path(copy, _DB_STATE).read_bytes())


@lru_cache(maxsize=1)
def _read_source(name: str, copy: str, content: bytes) -> DataPosition:
    """Read the copied log once for each `content` of _DB_STATE, which a random ID makes unique to its copy.

    The steps ask for it several times while the cluster is down.
    """
    stored = json.loads(content)
    state, wal_dir = of_plain(DbState, stored["db"]), DataDir(copy).wal
    if stored["is_recent"]:
        return read_recent_log(name, wal_dir, state)
    return read_local_log(real_env().disk, name, wal_dir, state)


def _read_v2_keys(plan: ClusterPlan, host: MemberHost, series: str | None, scratch: str) -> tuple[V2State, bool]:
    """Return the keys of the v2 API that the new members get, and whether any others are left behind."""
    if not supports_v2(series or "") or not may_have_v2_keys(host):
        return V2State(), False
    data_dir = os.path.join(scratch, "v2")
    fetch_v2_files(host, data_dir)
    return carried_over(data_dir, plan.joining_hosts)
