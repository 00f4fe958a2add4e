"""Survivors of a cluster: the end of each member's log, and a db file with everything that the best of them holds.

A survivor's log extends past its commit index, and some of those entries were acknowledged. So all of it is applied,
whereas `etcd --force-new-cluster` would truncate it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from typing import Final, TypeAlias

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.salvage import salvage_all
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.transport.machine import FilesInUse
from balsad.balsadm.survey.member_files.histories import has_same_history
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions
from balsad.server.env import Disk
from balsad.server.raft.messages import HardState
from balsad.server.storage import Wal, WalOptions, WalSnapshot
from balsad.server.storage.wal import INLINE, valid_snapshot_entries

Survivor: TypeAlias = DataPosition
COPY: Final = "copy"
SNAPSHOT: Final = "source.db"
"""Beside the journal: the copy of a survivor's data dir, and the db file with its log applied."""


def survey(hosts: Sequence[HostWork], directory: str, or_ask: ClusterClient | None = None) -> list[Survivor]:
    """The end of each member's log, whether it runs or not. Raises Problem."""
    return read_positions([work.host for work in hosts], directory, or_ask=or_ask)


def choose(survivors: Sequence[Survivor], wanted: str = "", cluster_id: str = "") -> Survivor:
    """The requested member, or else the one whose log is most advanced. Raises Problem.

    Only logs of one cluster can be compared: of the one with this id, else of the one that most belong to.
    """
    readable = [survivor for survivor in survivors if survivor.has_log]
    if wanted:
        named = [survivor for survivor in survivors if survivor.name == wanted]
        if not named:
            known = ", ".join(survivor.name for survivor in survivors)
            raise Problem("no-such-member", code=USAGE, name=wanted, known=known)
        readable = [survivor for survivor in named if survivor.has_log]
    if not readable:
        for survivor in survivors:
            if survivor.is_reported and wanted in ("", survivor.name):
                raise FilesInUse(survivor.in_use_on, survivor.name)
        reasons = "; ".join(f"{survivor.name}: {survivor.reason}" for survivor in survivors if not survivor.has_log)
        problem = Problem("no-survivor", code=REFUSED, reason=reasons)
        if not any(survivor.fingerprint or survivor.is_reported for survivor in survivors):  # nothing to salvage
            problem.suggest("balsadm restore latest")
        raise problem
    sizes = Counter(survivor.cluster_id for survivor in readable)
    # Raft's own rule: the last entry's term, then its index.
    newest = max(
        readable,
        key=lambda survivor: (
            f"{survivor.cluster_id:x}" == cluster_id,
            sizes[survivor.cluster_id],
            survivor.term,
            survivor.index,
        ),
    )
    for survivor in readable:
        if survivor.cluster_id == newest.cluster_id and not has_same_history(newest, survivor):
            facts = {"member": newest.name, "log": f"{newest.term}:{newest.index}"}
            facts |= {"other": survivor.name, "other_log": f"{survivor.term}:{survivor.index}"}
            raise Problem("two-histories", code=REFUSED, **facts)
    return newest


def db_of(data_dir: str, scratch: str, path: str) -> int:
    """Write a db file with everything in a stopped member's log and db; its data dir is not changed.

    Returns the number of entries above the commit index. Raises Problem if anything would be lost.
    """
    return salvage_all(data_dir, scratch, path).uncommitted


def commit_whole_log(disk: Disk, wal_dir: str) -> int:
    """The commit index in the log decides what a start applies: move it to the last entry.

    Returns by how much it moved.
    """
    start = (valid_snapshot_entries(disk, wal_dir) or [WalSnapshot()])[-1]
    wal, replay = Wal.open_and_read(disk, wal_dir, WalSnapshot(start.index, start.term), WalOptions(sync=INLINE))
    with closing(wal):
        last, hard = replay.entries[-1].index if replay.entries else start.index, replay.hard_state
        wal.save(HardState(hard.term, hard.vote, last), [])
    return last - hard.commit
