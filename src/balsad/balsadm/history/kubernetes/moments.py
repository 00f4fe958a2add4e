"""The revision of a time in a Kubernetes cluster. etcd stores no timestamps, but Lease objects do.

The holder of a Lease writes the time into it every few seconds, so a binary search over the uncompacted revisions finds
the two renewals around a time.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Final

from balsad.balsadm.backup.formats.times import TIME_TOLERANCE_MS
from balsad.balsadm.history.live import LiveState, first_revision
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.values import decode
from balsad.client import Client
from balsad.client.messages import KeyValue

_LEASES: Final = ("kube-system/", "kube-node-lease/")
"""Controllers renew theirs every two seconds, nodes every ten."""


async def revision_at(client: Client, at: datetime, root: str) -> int:
    """The highest possible revision of a time; 0 if the leases do not reach so far back."""
    return (await revisions_at(client, at, root))[1]


async def revisions_at(client: Client, at: datetime, root: str) -> tuple[int, int]:
    """The lowest and highest possible revision of a time; zeros if the leases do not reach so far back."""
    lease_key = await _last_renewed_lease(client, root)
    if lease_key is None:
        return 0, 0
    live = await LiveState.at(client, lease_key)

    def is_before(kv: KeyValue | None) -> bool:
        written = renewed(kv)
        return written is not None and written <= at

    current = (await live.load([lease_key])).get(lease_key)
    if current is None:
        return 0, 0
    first = max(await first_revision(client, lease_key, live.revision), current.create_revision)
    if not is_before((await LiveState(client, first).load([lease_key])).get(lease_key)):
        return 0, 0
    last = live.revision if is_before(current) else await live.last_revision(lease_key, first, live.revision, is_before)
    renewal = (await LiveState(client, last).load([lease_key]))[lease_key]
    written = renewed(renewal)
    if written is None or renewal.mod_revision < first:
        return 0, 0
    is_close = (at - written).total_seconds() * 1000 <= TIME_TOLERANCE_MS
    highest = renewal.mod_revision if is_close else last
    return renewal.mod_revision, highest


async def is_unchanged(client: Client, prefix: bytes, first: int, last: int) -> bool:
    """Whether a prefix has the same versions of the same keys at two revisions."""
    return await LiveState(client, first).keys(prefix) == await LiveState(client, last).keys(prefix)


async def _last_renewed_lease(client: Client, root: str) -> bytes | None:
    """The key of the Lease that serves as the clock; None if there is none."""
    for namespace in _LEASES:
        prefix = f"{root}/leases/{namespace}".encode()
        leases = (await client.kv.get(prefix, prefix=True, limit=100, timeout=30.0)).kvs
        times = [(written, kv.key) for kv in leases if (written := renewed(kv)) is not None]
        if times:
            return max(times)[1]
    return None


def renewed(kv: KeyValue | None) -> datetime | None:
    """The time at which a lease was renewed; None for anything else."""
    try:
        spec: Any = decode(kv.value).get("spec") if kv else None
        return datetime.fromisoformat(spec["renewTime"]).astimezone(UTC) if spec else None
    except (UnreadableValueError, KeyError, TypeError, ValueError):
        return None
