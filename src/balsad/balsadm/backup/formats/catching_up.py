"""Reads the rows of a snapshot as the events of a watch.

A watch from an old revision makes etcd scan all later revisions again for each batch: 200,000 revisions cost a member
40 s of CPU. A snapshot delivers the same rows in one pass.

A row's *name* is its key in the bucket `key`. Its first 8 bytes are the revision, and its value is an encoded KeyValue.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from balsad.balsadm.backup.formats.anchor import digest_changes
from balsad.balsadm.backup.formats.segment import SegmentError
from balsad.base.wire import uvarint
from balsad.server.lease.lessor import decode_lease, lease_key
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View

_BYTES_AT_ONCE: Final = 4 << 20
_END: Final = b"\xff" * 18
_KEY_TAG: Final = 0x0A
PUT_BYTES: Final = 17
"""The length of a put's row name; that of a delete is one byte longer."""


def events_after(view: View, revision: int) -> Iterator[bytes]:
    """The encoded events after a revision, in batches of whole revisions."""
    parts: list[bytes] = []
    size, previous_revision = 0, b""
    for name, value in rows_after(view, revision):
        if size >= _BYTES_AT_ONCE and name[:8] != previous_revision:
            yield b"".join(parts)
            parts, size = [], 0
        previous_revision = name[:8]
        parts.append(_event(name, value))
        size += len(parts[-1])
    if parts:
        yield b"".join(parts)


def snapshot_digests(view: View, first: int, last: int) -> dict[int, str]:
    """The digests of the revisions `first` to `last`, as far as the snapshot contains them. Raises SegmentError."""
    if schema.KEY not in view.buckets:
        return {}
    return digest_changes(_changes_between(view, first, last))


def _changes_between(view: View, first: int, last: int) -> Iterator[tuple[int, bool, bytes]]:
    for name, value in rows_after(view, first - 1):
        revision = int.from_bytes(name[:8], "big")
        if revision > last:
            return
        if not value:
            continue  # A restore with a revision bump adds such a row.
        if value[0] != _KEY_TAG:
            raise SegmentError(f"revision {revision}: expected a key, found {value[:4].hex()}")
        yield revision, len(name) != PUT_BYTES, value


def lease_ttls_of(view: View, leases: Iterable[int]) -> dict[int, int]:
    """The granted TTLs of those leases that still exist in a snapshot."""
    rows = (view.get(schema.LEASE, lease_key(lease)) for lease in leases if schema.LEASE in view.buckets)
    return {lease: ttl_s for lease, ttl_s, _ in map(decode_lease, filter(None, rows))}


def rows_after(view: View, revision: int) -> Iterator[tuple[bytes, bytes]]:
    """The rows of the bucket `key` after a revision, read a few leaves at a time."""
    start: bytes | None = schema.encode_revision(revision + 1, 0)
    while start is not None:
        batches, start = view.batches_between(schema.KEY, start, _END, _BYTES_AT_ONCE)
        for data, at, key_sizes, value_sizes in batches:
            for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
                value_start = at + key_size
                yield data[at:value_start], data[value_start : value_start + value_size]
                at = value_start + value_size


def _event(name: bytes, value: bytes) -> bytes:
    """A row as an element of a response's `events`. A delete has only its key and its revision."""
    # Protobuf tags: 0x5a WatchResponse.events; 0x08 Event.type (1: DELETE); 0x12 Event.kv; 0x18 KeyValue.mod_revision.
    if len(name) == PUT_BYTES:
        event = b"\x12" + uvarint(len(value)) + value
    else:
        value += b"\x18" + uvarint(int.from_bytes(name[:8], "big"))
        event = b"\x08\x01\x12" + uvarint(len(value)) + value
    return b"\x5a" + uvarint(len(event)) + event
