"""Survivors of a cluster: the end of each member's log, and a db file with everything that the best of them holds.

A survivor's log extends past its commit index, and some of those entries were acknowledged. So all of it is applied,
whereas `etcd --force-new-cluster` would truncate it.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.history.salvage import salvage_all
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.machine import HostFailed, on_all
from balsad.server.env import Disk
from balsad.server.env.real import real_env
from balsad.server.raft.messages import EntryType, HardState
from balsad.server.storage import StorageError, Wal, WalOptions, WalSnapshot
from balsad.server.storage.wal import INLINE, decode_metadata, read_log, valid_snapshot_entries


@dataclass(frozen=True, slots=True, kw_only=True)
class Survivor:
    """A member's log; with a `reason` there is none that can be read."""

    name: str
    cluster_id: int = 0
    term: int = 0
    index: int = 0
    begins: int = 0
    """The index after which the log has entries."""
    commit: int = 0
    """Up to here all members of the cluster have the same entries."""
    terms: tuple[tuple[int, int], ...] = ()
    """(index, term) of each entry that begins a term."""
    changed: int = 0
    """The index of the last change of members in it."""
    written: float = 0.0
    reason: str = ""


def survey(hosts: Sequence[HostWork], directory: str) -> list[Survivor]:
    """Fetch the log of each member, running or not, and find its end. Raises Problem."""
    os.makedirs(directory, exist_ok=True)
    return on_all(hosts, lambda host: _fetch_log(host, directory))


def _fetch_log(host: HostWork, directory: str) -> Survivor:
    target = tempfile.mkdtemp(dir=directory)
    try:
        host.fetch("wal", target)
        written = max((file.stat().st_mtime for file in os.scandir(target)), default=0.0)
        return replace(read_survivor(real_env().disk, host.name, target), written=written)
    except HostFailed as problem:
        return Survivor(name=host.name, reason=str(problem.facts["reason"]))
    finally:
        shutil.rmtree(target, ignore_errors=True)


def read_survivor(disk: Disk, name: str, wal_dir: str) -> Survivor:
    """Read a log and find its end."""
    try:
        start = (valid_snapshot_entries(disk, wal_dir) or [WalSnapshot()])[-1]
        replay = read_log(disk, wal_dir, start)
    except StorageError as error:
        return Survivor(name=name, reason=str(error))
    last = replay.entries[-1] if replay.entries else start
    return Survivor(
        name=name,
        cluster_id=decode_metadata(replay.metadata)[1],
        term=last.term,
        index=last.index,
        begins=start.index,
        commit=replay.hard_state.commit,
        terms=_terms([(start.index, start.term), *((entry.index, entry.term) for entry in replay.entries)]),
        changed=max((entry.index for entry in replay.entries if entry.type != EntryType.NORMAL), default=0),
    )


def _terms(entries: Sequence[tuple[int, int]]) -> tuple[tuple[int, int], ...]:
    before = (None, *(term for _, term in entries))
    return tuple(entry for entry, last in zip(entries, before, strict=False) if entry[1] != last)


def has_same_history(newest: Survivor, other: Survivor) -> bool:
    """Whether two logs of one cluster can be of the same members' history; `newest` is the more advanced one.

    Members that lost their data and started over under their old names have the same cluster id, and another history.
    """
    if other.commit > newest.index:
        return False  # the newest log has all that was ever committed
    at = min(newest.commit, other.commit)
    if at <= max(newest.begins, other.begins):
        return True  # no log has an entry that the other one has, too
    newest_term, other_term = (max(begin for begin in log.terms if begin[0] <= at)[1] for log in (newest, other))
    return newest_term == other_term


def term_at(disk: Disk, wal_dir: str, index: int) -> int:
    """The term of an entry; 0 if the log does not have it. Raises StorageError."""
    starts = [snapshot for snapshot in valid_snapshot_entries(disk, wal_dir) if snapshot.index <= index] or [
        WalSnapshot()
    ]
    if starts[-1].index == index:
        return starts[-1].term
    return next((entry.term for entry in read_log(disk, wal_dir, starts[-1]).entries if entry.index == index), 0)


def choose(survivors: Sequence[Survivor], wanted: str = "", cluster_id: str = "") -> Survivor:
    """The requested member, or else the one whose log is most advanced. Raises Problem.

    Only logs of one cluster can be compared: of the one with this id, else of the one that most belong to.
    """
    readable = [survivor for survivor in survivors if not survivor.reason]
    if wanted:
        named = [survivor for survivor in survivors if survivor.name == wanted]
        if not named:
            known = ", ".join(survivor.name for survivor in survivors)
            raise Problem("no-such-member", code=USAGE, name=wanted, known=known)
        readable = [survivor for survivor in named if not survivor.reason]
    if not readable:
        reasons = "; ".join(f"{survivor.name}: {survivor.reason}" for survivor in survivors if survivor.reason)
        raise Problem("no-survivor", code=REFUSED, reason=reasons)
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
