"""Comparison of members' keys with the leader's, or with those of a db file.

Their hashes at one revision are compared, with the history. Where that history was just compacted and there are no
writes, etcd gives the hash from before the compaction, which a new member cannot have: then all keys are read from
each.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import LONG_S, ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.paging import PrefixScan
from balsad.balsadm.output.progress import Advance, stage
from balsad.balsadm.survey.member_files.histories import Match
from balsad.client.client import Client
from balsad.client.messages import HashKVResponse, KeyValue
from balsad.errors import CompactedError, RequestError
from balsad.server.offline.db_file import open_view
from balsad.server.offline.hashkv import hash_of_compacted
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.proto.kv_pb2 import KeyValue as StoredKeyValue
from balsad.server.storage import schema

_QUIET_S: Final = 5.0
"""Time to wait for a write, which makes hashes comparable."""
_HASH_ATTEMPTS: Final = 3
"""A compaction during an attempt makes its hashes incomparable."""
_PAGE_KEYS_MAX: Final = 20_000
_PAGE_BYTES: Final = 32 << 20
"""Pages are large, because etcd counts all remaining keys for each of them."""


class OtherKeys(Problem):
    """A member's keys differ from the leader's."""

    def __init__(self, member: str, leader: str, revision: int) -> None:
        super().__init__("other-keys", member=member, leader=leader, revision=revision)
        self.member = member


def require_leader_revision(cluster: ClusterClient, member_id: int, name: str) -> None:
    """Raise OtherKeys if a member that has applied the leader's log is below the leader's revision.

    Its hash may still be equal at its own revision, and a learner has none.
    """
    leader, probed = cluster.leader_and_members()
    assert leader.status is not None
    committed = leader.status.raftIndex

    def has_applied(members: list[MemberStatus]) -> MemberStatus | None:
        for member in members:
            if member_id == member.member.ID and member.status is not None:
                is_done = member.revision >= leader.revision or member.status.raftAppliedIndex >= committed
                return member if is_done else None
        return None

    # A status has its revision from before its applied index, so only a second one is evidence.
    for first_probe in (probed, None):
        if cluster.await_member(name, has_applied, probed=first_probe).revision >= leader.revision:
            return
    raise OtherKeys(name, leader.name, leader.revision)


def check_same_keys(cluster: ClusterClient, *members: MemberStatus) -> None:
    """Compare the keys of these members with the leader's, all at the same time. Raises Problem if they differ."""

    # `read` returns one digest for each member, the leader's first. None makes `until` try again.
    def compare(read: Callable[[list[MemberStatus], int], _Digests | None]) -> _Compared | None:
        leader = cluster.leader()
        compared = [leader, *members]
        if (digests := read(compared, _common_revision(cluster, compared))) is None:
            return None
        differing = [
            member.name for member, own in zip(compared, digests.values, strict=True) if own != digests.values[0]
        ]
        return _Compared(differing, leader.name, digests.revision)

    def keys(compared: list[MemberStatus], revision: int) -> _Digests:
        read = partial(read_digest, revision=revision)
        return _Digests([cluster.at(member.endpoint, read) for member in compared], revision)

    try:
        comparison = cluster.until("hash", partial(compare, partial(_comparable_hashes, cluster)), _QUIET_S)
    except Problem:
        # The hashes have not become comparable in time, so all keys are read from each member.
        comparison = cluster.until("keys", partial(compare, keys))
    if comparison.differing:
        name = comparison.differing[0]
        raise OtherKeys(name, comparison.leader, comparison.revision)


def compare_hashes(cluster: ClusterClient) -> Match:
    """Whether the running voters have the same keys, by their hashes. Equal logs do not prove that."""
    for _ in range(_HASH_ATTEMPTS):
        voters = [member for member in cluster.probe_if_up() if member.is_alive and not member.member.isLearner]
        if len(voters) < 2:
            return Match.SAME
        try:
            hashes = _comparable_hashes(cluster, voters, min(member.revision for member in voters))
        except RequestError:
            return Match.UNKNOWN
        if hashes is not None:
            return Match.SAME if len(set(hashes.values)) == 1 else Match.DIFFERENT
    return Match.UNKNOWN


def have_hash_of_file(cluster: ClusterClient, members: Sequence[MemberStatus], path: str, revision: int) -> bool:
    """Whether all members have the hash of a compacted db file at its revision. They hash while it is read.

    False proves nothing: a release may hash other rows, or none at a compacted revision. Raises OpsError.
    """

    def hash_file() -> int:
        with stage("progress.source-keys", os.path.getsize(path)) as advance:
            return hash_of_compacted(path, ScanDisk(advance))

    with ThreadPoolExecutor(1) as pool:
        expected = pool.submit(copy_context().run, hash_file)
        try:
            found = _comparable_hashes(cluster, members, revision)
        except RequestError:  # only root may ask
            return False
        return found is not None and found.revision == revision and set(found.values) == {expected.result()}


class _Digests(NamedTuple):
    """Hashes or digests of the members' keys, all at the same revision."""

    values: Sequence[int | str]
    """One for each member."""
    revision: int


class _Compared(NamedTuple):
    """The names of the members whose keys differ from those of `leader` at `revision`."""

    differing: list[str]
    leader: str
    revision: int


def _common_revision(cluster: ClusterClient, members: Sequence[MemberStatus]) -> int:
    """Ask for the newest revision that all members have. The one in their probes may have been compacted since."""
    endpoints = [member.endpoint for member in members]
    statuses = cluster.at_each(endpoints, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
    return min(status.header.revision for status in statuses)


def _comparable_hashes(cluster: ClusterClient, members: Sequence[MemberStatus], revision: int) -> _Digests | None:
    """Return the members' hashes at one revision; None if a write or a compaction has made them incomparable."""
    try:
        responses = _hashes(cluster, members, revision)
    except CompactedError:
        # Nothing was written since the history was dropped: compare what there is now.
        responses = _hashes(cluster, members, 0)
        revision = responses[0].header.revision
        if any(response.header.revision != revision for response in responses):
            return None
    if len({response.compact_revision for response in responses}) > 1:
        return None  # one of them has just compacted
    return _Digests([response.hash for response in responses], revision)


def _hashes(cluster: ClusterClient, members: Sequence[MemberStatus], revision: int) -> list[HashKVResponse]:
    endpoints = [member.endpoint for member in members]
    return cluster.at_each(endpoints, lambda client: client.maintenance.hash_kv(revision, timeout=LONG_S))


async def read_digest(client: Client, revision: int, advance: Advance = int) -> str:
    """Return a hash of all keys with their values, revisions and leases. Raises CompactedError.

    `advance` receives the number of bytes in each page. Its default, `int`, does nothing.
    """
    total = 0
    async for page in PrefixScan(
        client, b"", LONG_S, revision=revision, serializable=True, page_keys_max=_PAGE_KEYS_MAX, page_bytes=_PAGE_BYTES
    ):
        total += sum(map(_key_digest, page))
        advance(sum(len(kv.key) + len(kv.value) for kv in page))
    return f"{total:x}"


def file_digest(path: str) -> str:
    """What `read_digest` returns for the newest revision of a db file. Raises OpsError."""
    digests: dict[bytes, int] = {}
    with stage("progress.source-keys", os.path.getsize(path)) as advance, open_view(path, ScanDisk(advance)) as view:
        for data, at, key_sizes, value_sizes in view.batches(schema.KEY):
            for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
                row, at = data[at : at + key_size], at + key_size + value_size
                if value_size:  # a restore marks its new revision with an empty row
                    stored = StoredKeyValue.FromString(data[at - value_size : at])
                    _, _, is_tombstone = schema.decode_revision(row)
                    digests[stored.key] = 0 if is_tombstone else _key_digest(stored)
    return f"{sum(digests.values()):x}"


def _key_digest(kv: KeyValue | StoredKeyValue) -> int:
    """The digests of all keys are added, because a file has them in another order."""
    head = b"%d %d %d %d %d " % (kv.create_revision, kv.mod_revision, kv.version, kv.lease, len(kv.key))
    return int.from_bytes(hashlib.sha256(head + kv.key + kv.value).digest()[:16])
