"""Comparison of a member's keys with the leader's.

Their hashes at one revision are compared, with the history. Where that history was just compacted and there are no
writes, etcd gives the hash from before the compaction, which a new member cannot have: then all keys are read from
both.
"""

from __future__ import annotations

import hashlib
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.paging import get_page
from balsad.balsadm.operations.engine.cluster_client import LONG_S, ClusterClient
from balsad.client.client import Client
from balsad.client.messages import HashKVResponse
from balsad.errors import CompactedError

_QUIET_S: Final = 5.0
"""Time to wait for a write, which makes hashes comparable."""
_PAGE_KEYS: Final = 200


def check_same_keys(cluster: ClusterClient, one: MemberStatus) -> None:
    """Compare a member's keys with the leader's. Raises Problem if they differ."""

    def by_hash() -> _Compared | None:
        leader = cluster.leader()
        revision = min(leader.revision, one.revision)
        try:
            own, other = (_hash(cluster, member, revision) for member in (one, leader))
        except CompactedError:
            # Nothing was written since the history was dropped: compare what there is now.
            own, other = (_hash(cluster, member, 0) for member in (one, leader))
            if own.header.revision != other.header.revision:
                return None
            revision = own.header.revision
        if own.compact_revision != other.compact_revision:
            return None  # one of them has just compacted
        return _Compared(own.hash == other.hash, leader.name, revision)

    def by_reading() -> _Compared:
        leader = cluster.leader()
        revision = min(leader.revision, one.revision)
        own, other = (
            cluster.at(member.endpoint, lambda client: _read_all(client, revision)) for member in (one, leader)
        )
        return _Compared(own == other, leader.name, revision)

    try:
        comparison = cluster.until("hash", by_hash, _QUIET_S)
    except Problem:
        comparison = cluster.until("keys", by_reading)
    if not comparison.is_same:
        raise Problem("other-keys", member=one.name, leader=comparison.leader, revision=comparison.revision)


class _Compared(NamedTuple):
    is_same: bool
    leader: str
    revision: int


def _hash(cluster: ClusterClient, seen: MemberStatus, revision: int) -> HashKVResponse:
    return cluster.at(seen.endpoint, lambda client: client.maintenance.hash_kv(revision, timeout=LONG_S))


async def _read_all(client: Client, revision: int) -> bytes:
    """A hash of all keys with their values and revisions. Raises CompactedError."""
    digest, key, more = hashlib.sha256(), b"\0", True
    while more:
        page = await get_page(client, key, b"\0", _PAGE_KEYS, revision=revision, serializable=True, timeout_s=LONG_S)
        for kv in page.kvs:
            digest.update(repr((kv.key, kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value)).encode())
        more = page.more
        key = page.kvs[-1].key + b"\0" if page.kvs else key
    return digest.digest()
