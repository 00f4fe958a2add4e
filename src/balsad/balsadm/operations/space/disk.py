"""The disk space of a defragmentation, which writes a copy of the data that is in use beside the db file.

`recover space` needs only the API. A member whose host cannot be examined is named, and defragmented unchecked.
Its planner calls `compacted_bytes` and `check_disks`; the operation calls `require_space` again before each member.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.space.contents import Share
from balsad.balsadm.hosts.defragmentation import available_bytes
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import inspect_member
from balsad.balsadm.texts import Note
from balsad.base.go.sizes import humanize_bytes
from balsad.server.offline.db_store import open_buckets
from balsad.server.storage import schema

NOT_COMPACTED: Final = 0
"""In place of `compacted_bytes`, if the history is retained."""
_ROW_BYTES: Final = 33
"""A row's revision, and its header in the page."""
_PAGE_FILL: Final = 0.8
_MARGIN_BYTES: Final = 1 << 20
_SCAN_ROWS: Final = 1000


def compacted_bytes(path: str, shares: Sequence[Share], revision: int) -> int:
    """Estimate the size of a db file after a compaction at `revision` and a defragmentation.

    What remains is the latest value of each key, which `shares` has counted, and every row above that revision.
    """
    size = sum(share.size_left + _ROW_BYTES * len(share.latest) for share in shares)
    with open_buckets(path) as buckets:
        start = (revision + 1).to_bytes(8)
        while rows := buckets.scan(schema.KEY, start, None, _SCAN_ROWS):
            size += sum(len(value) + _ROW_BYTES for _, value in rows)
            last_key, _ = rows[-1]
            start = last_key + b"\0"
    return int(size / _PAGE_FILL)


def check_disks(
    session: ClusterSession, output: Reporter, voters: Sequence[MemberStatus], copy_bytes: int
) -> tuple[MemberHost, ...]:
    """Apply `require_space` to each voter's disk, and return the hosts that could be examined. Raises Problem."""
    with without_prompts():
        disks = on_all(voters, lambda voter: _examine_disk(session, voter))
    hosts, unchecked = [], []
    for voter, disk in zip(voters, disks, strict=True):
        if disk is None:
            unchecked.append(voter)
        else:
            require_space(voter, disk.host, disk.free_bytes, copy_bytes)
            hosts.append(disk.host)
    if unchecked:
        needed = humanize_bytes(max(_needed_bytes(voter, copy_bytes) for voter in unchecked))
        members = ", ".join(voter.name for voter in unchecked)
        output.add_cost(Note("space.disk-unchecked", {"members": members, "needed": needed}))
    return tuple(hosts)


class _Disk(NamedTuple):
    host: MemberHost
    free_bytes: int


def _examine_disk(session: ClusterSession, voter: MemberStatus) -> _Disk | None:
    """Measure the free space beside a member's db file. Returns None if its host does not show it."""
    try:
        host = inspect_member(session, voter.known).host_with_data()
        free_bytes = available_bytes(host)
    except Problem:
        return None
    return None if free_bytes is None else _Disk(host, free_bytes)


def require_space(voter: MemberStatus, host: MemberHost, free_bytes: int, copy_bytes: int) -> None:
    """Raise Problem unless the copy fits. `copy_bytes` is the result of `compacted_bytes`, or NOT_COMPACTED."""
    if free_bytes < (needed := _needed_bytes(voter, copy_bytes)):
        sizes = {"needed": humanize_bytes(needed), "free": humanize_bytes(free_bytes)}
        raise Problem("defrag-space", code=REFUSED, member=voter.name, host=host.place, path=host.data_dir, **sizes)


def _needed_bytes(voter: MemberStatus, copy_bytes: int) -> int:
    """Return the smaller of the estimates that are available, with a margin."""
    estimates = []
    if voter.status is not None:  # too high: it includes the history, and the pages that the last commit has freed
        estimates.append(voter.status.dbSizeInUse or voter.status.dbSize)  # 0 if it is not reported
    if copy_bytes != NOT_COMPACTED:
        estimates.append(copy_bytes)
    return min(estimates, default=0) + _MARGIN_BYTES
