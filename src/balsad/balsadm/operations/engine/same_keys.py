"""Comparison of a member's keys with the leader's, or with those of a db file.

Their hashes at one revision are compared, with the history. Where that history was just compacted and there are no
writes, etcd gives the hash from before the compaction, which a new member cannot have: then all keys are read from
both.
"""

from __future__ import annotations

import hashlib
import os
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.paging import FIRST_PAGE_KEYS, get_page, next_page_keys
from balsad.balsadm.operations.engine.cluster_client import LONG_S, ClusterClient
from balsad.balsadm.output.progress import Advance, stage
from balsad.client.client import Client
from balsad.client.messages import HashKVResponse, KeyValue
from balsad.errors import CompactedError
from balsad.server.offline.db_file import open_view
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.proto.kv_pb2 import KeyValue as StoredKeyValue
from balsad.server.storage import schema

_QUIET_S: Final = 5.0
"""Time to wait for a write, which makes hashes comparable."""
_PAGE_KEYS_MAX: Final = 20_000
_PAGE_BYTES: Final = 32 << 20
"""Pages are large, because etcd counts all remaining keys for each of them."""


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
            cluster.at(member.endpoint, lambda client: read_digest(client, revision)) for member in (one, leader)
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


async def read_digest(client: Client, revision: int, advance: Advance = int) -> str:
    """A hash of all keys with their values, revisions and leases. Raises CompactedError."""
    total, key, more, limit = 0, b"\0", True, FIRST_PAGE_KEYS
    while more:
        page = await get_page(client, key, b"\0", limit, revision=revision, serializable=True, timeout_s=LONG_S)
        total += sum(map(_key_digest, page.kvs))
        advance(sum(len(kv.key) + len(kv.value) for kv in page.kvs))
        more, limit = page.more, next_page_keys(limit, page.kvs, _PAGE_KEYS_MAX, _PAGE_BYTES)
        key = page.kvs[-1].key + b"\0" if page.kvs else key
    return f"{total:x}"


def file_digest(path: str) -> str:
    """What `read_digest` returns for the newest revision of a db file. Raises OpsError."""
    digests: dict[bytes, int] = {}
    with stage("progress.source-keys", os.path.getsize(path)) as advance, open_view(path, ScanDisk(advance)) as view:
        for data, at, key_sizes, value_sizes in view.stretches(schema.KEY):
            for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
                row, at = data[at : at + key_size], at + key_size + value_size
                if value_size:  # a restore marks its new revision with an empty row
                    stored = StoredKeyValue.FromString(data[at - value_size : at])
                    digests[stored.key] = 0 if schema.decode_revision(row)[2] else _key_digest(stored)
    return f"{sum(digests.values()):x}"


def _key_digest(kv: KeyValue | StoredKeyValue) -> int:
    """The digests of all keys are added, because a file has them in another order."""
    head = b"%d %d %d %d %d " % (kv.create_revision, kv.mod_revision, kv.version, kv.lease, len(kv.key))
    return int.from_bytes(hashlib.sha256(head + kv.key + kv.value).digest()[:16])
