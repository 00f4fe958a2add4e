"""Applies the log of an intact member to its db file, in one pass over that file and without a copy of it.

It applies the entries after the db's consistent index, like salvage.py also those above the commit index. Unlike
that, it repairs nothing, and raises NotIntactError unless all of these are right:

    the checksum of each record in the end of the log
    the tree of pages, and the fields of each row
    the revisions since the last compaction
    the keys and values, as far as the whole log has them (value_check.py)
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from balsad.balsadm.history.opening.verifier import MEMBER_ERRORS, run_member
from balsad.balsadm.history.wal_replay.log_entries import append_entries
from balsad.balsadm.history.wal_replay.logged_puts import LoggedPuts
from balsad.balsadm.history.wal_replay.salvage import restore_membership
from balsad.balsadm.history.wal_replay.value_check import suspect_rows
from balsad.server.mvcc.history import change_count, changes_between
from balsad.server.mvcc.store import Store
from balsad.server.offline.db_file import open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.restore import trial_member
from balsad.server.offline.scan_disk import CopyOnWriteDisk, ScanDisk
from balsad.server.offline.wal_scan import ScannedLog, scan_log
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.datadir import DataDir


class NotIntactError(Exception):
    """The files need a salvage, or have changed while they were read. Its text says why."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AppliedLog:
    disk: CopyOnWriteDisk
    """Shows the db file with the whole log at `disk.path`."""
    last_index: int
    uncommitted: int
    """The number of applied entries that were above the commit index."""
    key_count: int


@contextmanager
def applied_log(
    db: str,
    wal_dir: str,
    scratch: str,
    await_puts: Callable[[], LoggedPuts],
    inspect: Callable[[Store], None] = lambda _: None,
) -> Iterator[AppliedLog]:
    """Neither `db` nor `wal_dir` is changed. `scratch` is an empty directory. Raises NotIntactError, OSError.

    `wal_dir` needs only the end of the log. `await_puts` returns the puts of all of it, which are read meanwhile.
    `inspect` is called with the store that has applied the log.
    """
    member, key_counts = DataDir(os.path.join(scratch, "data")), []

    def count_and_inspect(store: Store) -> None:
        key_counts.append(_count_keys_if_complete(store))
        inspect(store)

    with ExitStack() as files:
        try:
            with scan_log(wal_dir) as log, open_view(db, ScanDisk()) as view:
                applied = schema.read_consistent_index(FileBuckets(db, view))[0]
                last_index, commit = _require_continuation(view, applied, log), log.commit
                disk = files.enter_context(trial_member(db, member.path, check_it=None))
                append_entries(member.wal, log.entries(range(applied + 1, last_index + 1)))
                run_member(member.path, disk, count_and_inspect)
                restore_membership(view, disk)
                puts = await_puts()
                if puts.last_index < min(applied, log.last_index) and applied > log.snapshot_index:
                    raise ValueError("the log could not be read to its end")
                if suspects := suspect_rows(view, applied, puts):
                    raise ValueError(f"revision {suspects[0].revision} differs from the log")
        except MEMBER_ERRORS as error:
            raise NotIntactError(str(error)) from error
        yield AppliedLog(
            disk=disk, last_index=last_index, uncommitted=max(0, last_index - commit), key_count=key_counts[0]
        )


def _require_continuation(view: View, applied: int, log: ScannedLog) -> int:
    """Require that the log is this db's, and has all entries after it. Returns the last index. Raises ValueError."""
    if len(view.mapping) < view.high_water * view.page_size:
        raise ValueError("the db file is truncated")
    if FileBuckets("", view).get(schema.MEMBERS, b"%x" % log.member_id) is None:
        raise ValueError("the db file does not list the member of the log")
    # A write that a crash has interrupted was never acknowledged.
    for defect in log.damage:
        is_interrupted_write = defect.is_torn and defect in log.damage_at_end
        if not is_interrupted_write:
            raise ValueError(defect.reason)
    last_index = log.unbroken_until(applied)
    if last_index != max(log.last_index, log.snapshot_index):
        raise ValueError("the log does not continue the db file")
    return last_index


def _count_keys_if_complete(store: Store) -> int:
    """Count the keys. Raises ValueError if a revision after the last compaction has no row, as after a lost write."""
    compacted = max(store.compact_revision, 1)
    count = store.current_revision - compacted
    rows = len(store.index.live) + sum(map(change_count, store.index.history.values()))
    if count > rows:
        raise ValueError("revisions are missing")
    is_present = bytearray(count)
    for change in _changes(store):
        revision = change[0]
        if revision > compacted:
            is_present[revision - compacted - 1] = 1
    if 0 in is_present:
        raise ValueError(f"revision {compacted + 1 + is_present.index(0)} is missing")
    return store.key_count - (b"" in store.index.live)  # the empty row with which a restore has raised the revision


def _changes(store: Store) -> Iterator[tuple[int, ...]]:
    yield from store.index.live.values()
    for history in store.index.history.values():
        yield from changes_between(history, 0, change_count(history))
