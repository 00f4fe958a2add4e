"""Survivors of a cluster: the end of each member's log, and a db file with everything that the best of them holds.

A survivor's log extends past its commit index, and some of those entries were acknowledged. So all of it is applied,
whereas `etcd --force-new-cluster` would truncate it.

A rebuild calls `survey`, `choose_survivor` and `apply_whole_log`, in this order. As in Raft, the term counts first: of
two logs that end at term 2, index 90 and at term 3, index 80, the second is newer.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.wal_replay.salvage import salvage_all
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import may_share_history, newest_log
from balsad.balsadm.survey.member_files.positions import read_positions

Survivor: TypeAlias = DataPosition
COPY: Final = "copy"
SNAPSHOT: Final = "source.db"
"""Beside the journal: the copy of a survivor's data dir, and the db file with its log applied."""


class NoSurvivor(Problem):
    """No member that could be the source has a readable log."""


def survey(hosts: Sequence[HostWork], directory: str, or_ask: ClusterClient | None = None) -> list[Survivor]:
    """Read the end of each member's log, whether it runs or not. Raises Problem."""
    return read_positions([work.host for work in hosts], directory, or_ask=or_ask)


def choose_survivor(survivors: Sequence[Survivor], wanted: str = "", cluster_id: str = "") -> Survivor:
    """Return the member named `wanted`, or else the one with the newest log, preferably of the cluster `cluster_id`.

    An empty `wanted` or `cluster_id` states no preference.
    Raises Problem if it has no readable log, or if the logs of its cluster contradict each other.
    """
    candidates = [survivor for survivor in survivors if not wanted or survivor.name == wanted]
    if wanted and not candidates:
        raise Problem(
            "no-such-member", code=USAGE, name=wanted, known=", ".join(survivor.name for survivor in survivors)
        )
    readable = [survivor for survivor in candidates if survivor.has_log]
    if not readable:
        raise _unreadable(candidates)

    newest = newest_log(readable, cluster_id)
    for survivor in readable:
        # A member that has restarted empty keeps the cluster ID, and its log may be the longer one.
        if survivor.cluster_id == newest.cluster_id and not may_share_history(newest, survivor):
            facts = {"member": newest.name, "log": f"{newest.term}:{newest.index}"}
            facts |= {"other": survivor.name, "other_log": f"{survivor.term}:{survivor.index}"}
            raise Problem("two-histories", code=REFUSED, **facts)
    return newest


def _unreadable(candidates: Sequence[Survivor]) -> Problem:
    """Return the refusal for members without a readable log. For a running pod, the caller can open its files."""
    for survivor in candidates:
        if survivor.is_reported:  # through the API, because its files are in use
            return FilesInUse(survivor.in_use_on, survivor.name)
    reasons = "; ".join(f"{survivor.name}: {survivor.reason}" for survivor in candidates)
    return NoSurvivor("no-survivor", code=REFUSED, reason=reasons)


def apply_whole_log(data_dir: str, scratch: str, path: str) -> int:
    """Write a db file with everything in a stopped member's log and db; its data dir is not changed.

    Returns the number of entries above the commit index. Raises Problem if anything would be lost.
    """
    return salvage_all(data_dir, scratch, path).uncommitted
