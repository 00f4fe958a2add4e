"""Reads all keys of a db file or of a running member for comparison.py. Values are hashed, and none is kept."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from typing import Final

from google.protobuf.message import DecodeError

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.paging import PrefixScan
from balsad.balsadm.history.comparing.comparison import KeySet, Past, pack_entry
from balsad.balsadm.history.file import reading
from balsad.balsadm.history.live import CALL_S
from balsad.balsadm.output.progress import stage
from balsad.client.client import Client
from balsad.errors import CompactedError, PermissionDeniedError, UserEmptyError
from balsad.server.offline.db_file import compacted_revision, open_view, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View

_ATTEMPTS: Final = 4
"""A compaction can overtake the revision that is being read."""
_PAGE_KEYS_MAX: Final = 20_000
_PAGE_BYTES: Final = 24 << 20
"""Pages are large, because etcd counts all remaining keys for each of them."""


def read_file_keys(path: str) -> KeySet:
    """The keys of a plain db file. `sources.opened_source` makes one of any copy. Raises Problem, OSError."""
    progress = stage("progress.source-keys", os.path.getsize(path))
    try:
        with progress as advance, reading(path), open_view(path, ScanDisk(advance)) as view:
            return _read_view(view)
    except (DecodeError, ValueError) as error:
        raise Problem("no-db-file", code=USAGE, path=path, reason=str(error)) from error


def _read_view(view: View) -> KeySet:
    entries: dict[bytes, bytes] = {}
    last_write, past = 1, Past(compacted_revision(view))
    for data, at, key_sizes, value_sizes in view.batches(schema.KEY):
        for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
            row, at = data[at : at + key_size], at + key_size + value_size
            if not value_size:  # a restore marks its new revision with an empty row
                continue
            kv = KeyValue.FromString(data[at - value_size : at])
            last_write, _, is_deletion = schema.decode_revision(row)
            if is_deletion:
                entries.pop(kv.key, None)
            else:
                entries[kv.key] = pack_entry(kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value)
            past.add(last_write, kv.key, entries.get(kv.key))

    def keys_of(bucket: bytes) -> list[bytes]:
        return [bytes(key) for key, _ in FileBuckets("", view).scan(bucket, b"", None)]

    return KeySet(
        last_write if is_only_raised(view) else max(1, store_revision(view)),
        entries,
        users=frozenset(name.decode(errors="replace") for name in keys_of(schema.AUTH_USERS)),
        roles=frozenset(name.decode(errors="replace") for name in keys_of(schema.AUTH_ROLES)),
        leases=frozenset(int.from_bytes(lease, signed=True) for lease in keys_of(schema.LEASE)),
        past=past,
    )


def is_only_raised(view: View) -> bool:
    """Whether `restore --to-file` or --bump-revision has raised the file's revision, and no member has run on it."""
    buckets, row = FileBuckets("", view), schema.encode_revision(store_revision(view), 0)
    return buckets.get(schema.KEY, row) == b"" and buckets.get(schema.META, schema.FINISHED_COMPACT) != row


async def read_live_keys(client: Client, *, has_quorum: bool = True, revision: int = 0) -> KeySet:
    """The keys of a running member at a revision, by default its present one. Raises RequestError.

    Without a quorum, it cannot list its users, roles and leases.
    """
    keys = await _read_uncompacted(client, revision, serializable=not has_quorum)
    if not has_quorum:
        return keys
    # What this user may not list stays unknown. Users and roles need root, so they come last.
    with suppress(PermissionDeniedError, UserEmptyError):
        keys = replace(keys, leases=await read_lease_ids(client))
        users = await client.auth.user_list(timeout=CALL_S)
        roles = await client.auth.role_list(timeout=CALL_S)
        keys = replace(keys, users=frozenset(users.users), roles=frozenset(roles.roles))
    return keys


async def read_lease_ids(client: Client) -> frozenset[int]:
    """Raises RequestError."""
    response = await client.lease.list(timeout=CALL_S)
    return frozenset(lease.ID for lease in response.leases)


async def _read_uncompacted(client: Client, revision: int, *, serializable: bool) -> KeySet:
    for _ in range(_ATTEMPTS - 1):
        try:
            return await _read_pages(client, revision, serializable=serializable)
        except CompactedError:
            continue
    return await _read_pages(client, revision, serializable=serializable)


async def _read_pages(client: Client, revision: int, *, serializable: bool) -> KeySet:
    entries: dict[bytes, bytes] = {}
    size_bytes = (await client.maintenance.status(timeout=CALL_S)).dbSizeInUse
    scan = PrefixScan(
        client,
        b"",
        CALL_S,
        revision=revision,
        serializable=serializable,
        page_keys_max=_PAGE_KEYS_MAX,
        page_bytes=_PAGE_BYTES,
    )
    with stage("progress.member-keys", size_bytes) as advance:
        async for page in scan:
            for kv in page:
                entries[kv.key] = pack_entry(kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value)
            advance(sum(len(kv.key) + len(kv.value) for kv in page))
    assert scan.revision is not None
    return KeySet(scan.revision, entries)
