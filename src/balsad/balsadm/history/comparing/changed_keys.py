"""Reads only the keys that may differ, if a db file is provably an earlier state of a running member.

    the file's revision            the member's revision
            |---------------------------------|
    HashKV of the member equals     a watch names every key that
    the hash of the file            was written or deleted since

All other keys are identical on both sides, so `compare` needs only their number and their revisions. The hash does not
cover users, roles and leases, which are read in full. As a further check, the member must have the resulting number of
keys. If anything fails, such as after a compaction beyond the file's revision, the caller reads all keys (key_sets.py).
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.backup.members import member as watching
from balsad.balsadm.cluster.cluster_client import LONG_S
from balsad.balsadm.history.changes import PART_KEYS
from balsad.balsadm.history.comparing.comparison import KeySet, pack_entry
from balsad.balsadm.history.comparing.key_sets import read_file_keys, with_auth_and_leases
from balsad.balsadm.history.file import reading
from balsad.balsadm.history.live import CALL_S, LiveState, first_revision
from balsad.balsadm.output.progress import stage
from balsad.client.client import Client
from balsad.client.messages import RangeResponse, WatchCreateRequest, WatchRequest
from balsad.errors import RequestError
from balsad.server.mvcc.key_index import KeyIndex
from balsad.server.offline.hashkv import hash_after_compaction
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.proto.kv_pb2 import Event
from balsad.server.proto.rpc_pb2 import WatchResponse

_ALL: Final = b"\0"
_KEYS_PER_REVISION: Final = 25
"""So many keys are read in the time in which a watch delivers one revision, with a margin."""
_REVISIONS_MAX: Final = 20_000
"""For each 1,000 revisions of a watch, etcd reads all remaining ones."""
_GROWTH_BYTES_MAX: Final = 128 << 20
"""One response of a watch may have all changes."""

_Changes = dict[bytes, bytes | None]
"""The last entry of each changed key; None if it was deleted."""


@dataclass(frozen=True, slots=True)
class FileHash:
    """What HashKV returns at a file's revision, on a member of its history that is compacted at `compacted`."""

    revision: int
    compacted: int
    """1 without a compaction, because no row has an earlier revision."""
    hash: int


async def has_few_changes(client: Client, revision: int, key_count: int, size_bytes: int) -> bool:
    """Whether the changes since a file with these figures are read sooner than all keys. Raises RequestError."""
    status = await client.maintenance.status(timeout=CALL_S)
    revisions_max = min(key_count // _KEYS_PER_REVISION, _REVISIONS_MAX)
    if status.header.revision - revision > revisions_max or status.dbSizeInUse - size_bytes > _GROWTH_BYTES_MAX:
        return False
    return 2 * (await _count_keys(client)).count > key_count  # deleted keys cost a watch more than a range


async def hash_file(client: Client, path: str, revision: int, index: KeyIndex) -> FileHash | None:
    """Hash a file with its history, given its newest revision and its index. Raises Problem, RequestError.

    None if the member is behind that revision, or has compacted it.
    """
    present = (await client.kv.get(_ALL, count_only=True, timeout=CALL_S)).header.revision
    compacted = await first_revision(client, _ALL, present)
    if not compacted <= revision <= present:
        return None
    with stage("progress.source-keys", os.path.getsize(path)) as advance, reading(path):
        return FileHash(revision, compacted, hash_after_compaction(path, index, revision, compacted, ScanDisk(advance)))


async def read_changed_keys(
    client: Client, path: str, original: FileHash, edited: Sequence[bytes] = ()
) -> tuple[KeySet, KeySet] | None:
    """Return the keys of a file and of the member, without those that are identical; None without a proof.

    `path` is a compacted copy of the `original` file, and differs from it in no keys but the `edited` ones.
    Raises Problem, OSError, RequestError.
    """
    present = await _count_keys(client)
    revision = present.header.revision
    if revision < original.revision or (changes := await _read_proven_changes(client, original, revision)) is None:
        return None
    unread = sorted(key for key in edited if key not in changes)
    changes.update(dict.fromkeys(unread))
    for start in range(0, len(unread), PART_KEYS):
        for key, kv in (await LiveState(client, revision).load(unread[start : start + PART_KEYS])).items():
            changes[key] = pack_entry(kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value)

    ours = replace(read_file_keys(path, only=changes.keys()), revision=original.revision)
    entries = {key: entry for key, entry in {**ours.entries, **changes}.items() if entry is not None}
    theirs = KeySet(revision, entries, omitted=ours.omitted)
    if theirs.key_count != present.count:
        return None
    return ours, await with_auth_and_leases(client, theirs)


async def _count_keys(client: Client) -> RangeResponse:
    return await client.kv.get(_ALL, from_key=True, count_only=True, timeout=CALL_S)


async def _read_proven_changes(client: Client, original: FileHash, last: int) -> _Changes | None:
    """Read the changes up to revision `last` while the member hashes its keys. None unless it has the file's hash."""

    async def has_hash() -> bool:
        with suppress(RequestError):  # only root may ask, and not for a compacted revision
            found = await client.maintenance.hash_kv(original.revision, timeout=LONG_S)
            return (max(1, found.compact_revision), found.hash) == (original.compacted, original.hash)
        return False

    is_same_history = client.loop.create_task(has_hash())
    try:
        changes = await _watch_changes(client, original.revision, last)
        return changes if changes is not None and await is_same_history else None
    except (watching.CompactedError, watching.StreamEndedError):
        return None
    finally:
        is_same_history.cancel()


async def _watch_changes(client: Client, after: int, last: int) -> _Changes | None:
    """Read the changes after one revision, up to another. None if one of these revisions has no event."""
    changes: _Changes = {}
    if after == last:
        return changes
    stream = await client.channel.stream(watching.WATCH, deadline=client.loop.time() + CALL_S, require_leader=True)
    try:
        # No `fragment`: etcd's fragmenting is quadratic. So each response has whole revisions.
        request = WatchCreateRequest(key=_ALL, range_end=_ALL, start_revision=after + 1)
        stream.send(WatchRequest(create_request=request))
        reached = after
        while reached < last:
            for event in WatchResponse.FromString(await watching.read_events(stream)).events:
                kv = event.kv
                if kv.mod_revision not in (reached, reached + 1):
                    return None
                if kv.mod_revision > last:
                    break
                reached = kv.mod_revision
                if event.type == Event.DELETE:
                    changes[kv.key] = None
                else:
                    changes[kv.key] = pack_entry(kv.create_revision, reached, kv.version, kv.lease, kv.value)
    finally:
        stream.cancel()
    return changes
