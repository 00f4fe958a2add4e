"""Reads all keys of a db file or of a running member for comparison.py. Values are hashed, and none is kept."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from itertools import compress, repeat
from operator import attrgetter, ne
from typing import Final

from google.protobuf.message import DecodeError

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.paging import EncodedScan
from balsad.balsadm.history.comparing.comparison import SYSTEM_NAMESPACE, Changes, KeySet, Omitted, Past, pack_entries
from balsad.balsadm.history.file import reading
from balsad.balsadm.history.live import CALL_S
from balsad.balsadm.output.progress import stage
from balsad.client.client import Client
from balsad.errors import CompactedError, PermissionDeniedError, UserEmptyError
from balsad.server.offline.db_file import compacted_revision, open_view, store_revision
from balsad.server.offline.db_rows import PutSelection, Rows, read_rows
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
_DECODED_KEYS_MAX: Final = 500
"""So few at once stay in the processor's cache, and start no garbage collection."""
_FIELDS: Final = attrgetter("key", "create_revision", "mod_revision", "version", "lease", "value")


def read_file_keys(path: str, only: Set[bytes] | None = None) -> KeySet:
    """The keys of a plain db file. `sources.opened_source` makes one of any copy. Raises Problem, OSError.

    With `only`, the other keys become `Omitted`. The file must then be compacted, so that no key has two puts.
    """
    progress = stage("progress.source-keys", os.path.getsize(path))
    try:
        with progress as advance, reading(path), open_view(path, ScanDisk(advance)) as view:
            if only is None:
                return _read_view(view, read_rows(view))
            selection = PutSelection(only, SYSTEM_NAMESPACE)
            keys = _read_view(view, selection.read(view))
            return replace(keys, omitted=Omitted(selection.skipped_count, selection.skipped_revisions))
    except (DecodeError, ValueError) as error:
        raise Problem("no-db-file", code=USAGE, path=path, reason=str(error)) from error


def _decode(kvs: Sequence[bytes]) -> tuple[Sequence[bytes], list[bytes]]:
    """The keys and the packed entries of some encoded KeyValues. Raises DecodeError."""
    keys, *fields = zip(*map(_FIELDS, map(KeyValue.FromString, kvs)), strict=True)
    return keys, pack_entries(*fields)


def _read_view(view: View, groups: Iterable[Rows]) -> KeySet:
    entries: dict[bytes, bytes] = {}
    last_write, past = 1, Past(compacted_revision(view))
    for rows in groups:
        keys, packed = _decode(rows.kvs)
        last_write = rows.revisions[-1]
        if not rows.tombstones:
            entries.update(zip(keys, packed, strict=True))
            past.add(rows.revisions, zip(keys, packed, strict=True))
            continue
        writes: list[tuple[bytes, bytes | None]] = list(zip(keys, packed, strict=True))
        for at in rows.tombstones:
            writes[at] = (keys[at], None)
        for key, entry in writes:
            if entry is None:
                entries.pop(key, None)
            else:
                entries[key] = entry
        past.add(rows.revisions, writes)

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


async def read_live_keys(
    client: Client, *, has_quorum: bool = True, revision: int = 0, similar: KeySet | None = None
) -> KeySet:
    """The keys of a running member at a revision, by default its present one. Raises RequestError.

    Without a quorum, it cannot list its users, roles and leases. `similar` does not change the result: the keys that
    are identical in it share its memory, and `compare` need not find them again.
    """
    known = {} if similar is None else similar.entries
    keys = await _read_uncompacted(client, revision, known, serializable=not has_quorum)
    return await with_auth_and_leases(client, keys) if has_quorum else keys


async def with_auth_and_leases(client: Client, keys: KeySet) -> KeySet:
    """Add the present users, roles and leases of a member that has a quorum. Raises RequestError."""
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


async def _read_uncompacted(
    client: Client, revision: int, known: Mapping[bytes, bytes], *, serializable: bool
) -> KeySet:
    for _ in range(_ATTEMPTS - 1):
        try:
            return await _read_pages(client, revision, known, serializable=serializable)
        except CompactedError:
            continue
    return await _read_pages(client, revision, known, serializable=serializable)


async def _read_pages(client: Client, revision: int, known: Mapping[bytes, bytes], *, serializable: bool) -> KeySet:
    """Read all keys, and hold only those that differ from `known` meanwhile."""
    unseen = dict(known)
    differing: dict[bytes, bytes] = {}
    size_bytes = (await client.maintenance.status(timeout=CALL_S)).dbSizeInUse
    scan = EncodedScan(
        client,
        b"",
        CALL_S,
        revision=revision,
        serializable=serializable,
        page_keys_max=_PAGE_KEYS_MAX,
        page_bytes=_PAGE_BYTES,
    )

    def add_page(kvs: Sequence[bytes]) -> None:
        for start in range(0, len(kvs), _DECODED_KEYS_MAX):
            keys, packed = _decode(kvs[start : start + _DECODED_KEYS_MAX])
            differs = map(ne, packed, map(unseen.pop, keys, repeat(None)))
            differing.update(compress(zip(keys, packed, strict=True), differs))
        advance(sum(map(len, kvs)))

    with stage("progress.member-keys", size_bytes) as advance:
        await scan.read_all(add_page)
    assert scan.revision is not None
    if not known:
        return KeySet(scan.revision, differing)
    absent = list(unseen)
    unseen.clear()
    changes = Changes.applied(known, absent, differing)
    return KeySet(scan.revision, changes.result, changes=changes)
