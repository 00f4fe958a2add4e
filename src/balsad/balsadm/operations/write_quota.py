"""Refuses to write old keys if they would fill the database: the NOSPACE alarm would stop all clients' writes."""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.rollback import TXN_BYTES
from balsad.balsadm.operations.engine.verification import quota_command

_PAGE_BYTES: Final = 4096
_FILL_SHARE: Final = 0.9
_ROW_BYTES: Final = 64
"""The revision, the header of a page element, and the numbers of a KeyValue."""
_FREE_SPACE: Final = balsadm("recover space")


def stored_bytes(size_bytes: int) -> int:
    """The share of the db file that a write takes. bbolt puts at least two rows into a leaf of whole pages."""
    row_bytes = size_bytes + _ROW_BYTES
    rows = max(2, int(_FILL_SHARE * _PAGE_BYTES / row_bytes))
    return ceil(rows * row_bytes / _PAGE_BYTES) * _PAGE_BYTES // rows


def require_room(
    session: ClusterSession, sizes: Sequence[int], *, needs_history: bool, is_dry_run: bool
) -> list[Finding]:
    """Raise Problem unless puts of these sizes fit on each member. Returns warnings.

    `needs_history`: the values come from the cluster's own history, which a compaction would discard.
    """
    if not sizes:
        return []
    # etcd adds the size of a request to that of its file, and a commit copies the last pages.
    reserve = max(min(sum(sizes), TXN_BYTES), *sizes)
    growth = ceil(sum(map(stored_bytes, sizes)) / _FILL_SHARE)
    cluster, is_checked = ClusterClient(session.client, session.loop, session), False
    for member in cluster.probe_if_up():
        if (status := member.status) is None or (quota := cluster.quota_bytes(member)) is None:
            continue
        is_checked = True
        is_full = any("NOSPACE" in error for error in status.errors)
        if is_full and is_dry_run:  # a preview stays possible under the alarm
            return [Finding(id="keys-wait-for-space", remedy="")]
        total = max(status.dbSize, status.dbSizeInUse + growth) + reserve
        if is_full or (quota and total > quota):
            needed, used, limit = map(humanize_bytes, (growth + reserve, status.dbSize, quota))
            free = _FREE_SPACE.with_arguments("--keep", "all") if needs_history else _FREE_SPACE
            least = status.dbSizeInUse if needs_history else 0
            enlarge = quota_command(max(total, quota))
            facts = {"needed": needed, "size": used, "quota": limit, "command": enlarge}
            if least + growth + reserve >= quota:
                raise Problem("keys-exceed-quota", code=REFUSED, **facts).suggest(enlarge)
            raise Problem("keys-need-space", code=REFUSED, free=free, **facts).suggest(free, enlarge)
    return [] if is_checked else [Finding(id="quota-unchecked", remedy="", facts={"needed": humanize_bytes(growth)})]
