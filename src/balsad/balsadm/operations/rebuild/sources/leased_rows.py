"""Reads and edits the leases of a db file, and the keys on which way_back.py decides.

Those are the keys with a lease, and the keys of Patroni (a manager of PostgreSQL clusters), some of which have none.
A *row* is an entry of bbolt's bucket `key`, which is named by its revision. There are two kinds of file:

    a compacted one                  each key has one row. The file is scanned, and a key is removed with its row
    a survivor's, with its history   the member's index names the rows, and a key is removed with a tombstone
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.elections import INDEX
from balsad.balsadm.history.writing.lease_rule import Holder
from balsad.server.env.protocols import Disk
from balsad.server.lease.lessor import Lease, decode_lease, encode_lease, lease_key
from balsad.server.mvcc.store import Store
from balsad.server.offline.db_file import last_revision, open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.tree import View

_MARKS: Final = (b"/" + patroni.INITIALIZE, INDEX)
"""A file without a lease, and without a key that contains one of these, has nothing for the rules to change."""
_TOMBSTONES_FROM: Final = 1 << 31
"""They continue the file's last revision, after every write that it can have."""


@dataclass(frozen=True, slots=True)
class DbFile:
    path: str
    disk: Disk = field(default_factory=ScanDisk)
    rows: Sequence[bytes] | None = None
    """The result of `rows_in_index` for a file with history; None for a compacted one."""


@dataclass(slots=True)
class LeasedRows:
    """The leases of a db file, and the keys that a restore may have to remove."""

    ttls: dict[int, int]
    """In seconds, by lease ID."""
    has_auth: bool
    holders: dict[bytes, Holder] = field(default_factory=dict)
    """For each key with a lease: the lease's ID, and the key's create revision."""
    patroni_values: dict[bytes, bytes] = field(default_factory=dict)
    """The values of the keys that may be Patroni's."""
    rows: dict[bytes, bytes] = field(default_factory=dict)
    """The row of each key in `holders` or `patroni_values`, and of each index key of an election."""
    last_row: bytes = b""
    """The file's newest row, which determines its revision; empty if the rows were not read."""


def rows_in_index(store: Store) -> list[bytes]:
    """The rows of the keys that `read_leased_rows` needs, found without reading the file."""
    live, leased = store.index.live, store.leases.lease_by_key
    keys, names = set(leased), b"\0".join(live)
    if any(mark in names for mark in _MARKS) or any(map(patroni.scope_of, leased)):
        keys.update(filter(_is_needed, live))
    return sorted(schema.encode_revision(*live[key][:2]) for key in keys)


def _is_needed(key: bytes) -> bool:
    return patroni.scope_of(key) is not None or key.startswith(INDEX)


def read_leased_rows(db: DbFile) -> LeasedRows:
    """Read the leases of a db file, and the keys that have a lease or may be Patroni's."""
    with open_view(db.path, db.disk) as view:
        buckets = FileBuckets("", view)
        leases = (decode_lease(bytes(value)) for _, value in buckets.scan(schema.LEASE, b"", None))
        has_auth = buckets.get(schema.AUTH, schema.AUTH_ENABLED) == b"\1"
        found = LeasedRows({lease: ttl_s for lease, ttl_s, _ in leases}, has_auth)
        rows: Iterator[tuple[bytes, KeyValue]]
        if db.rows is not None:
            rows = ((row, KeyValue.FromString(bytes(buckets.get(schema.KEY, row) or b""))) for row in db.rows)
        elif found.ttls or _mentions(view, _MARKS[0]):
            rows = _rows(view)
        else:
            return found  # there is nothing to find, so no row is decoded
        for row, kv in rows:
            found.last_row, key = row, kv.key
            if kv.lease:
                found.holders[key], found.rows[key] = Holder(kv.lease, kv.create_revision), row
            if kv.create_revision and _is_needed(key):  # a tombstone has no create revision
                found.patroni_values[key], found.rows[key] = kv.value, row
    return found


def edit_leased_rows(
    db: DbFile, found: LeasedRows, *, removed: Collection[bytes], ended: Collection[int], granted: Mapping[int, int]
) -> int:
    """Delete the keys `removed` and the leases `ended`, and add the leases `granted` (TTLs by ID), in place.

    `found` is the result of `read_leased_rows` for this file. A removed key need not exist. Returns how many did.
    """
    rows, last_row = {key: found.rows[key] for key in removed if key in found.rows}, found.last_row
    with open_view(db.path, db.disk) as view:
        revision = last_revision(view)
        # `found` does not know all these keys, so scan the file. The loop also leaves the newest row in `last_row`.
        if db.rows is None and len(rows) < len(removed):
            for last_row, kv in _rows(view):
                if kv.key in removed:
                    rows[kv.key] = last_row
    with closing(Backend.open(db.disk, db.path, appends=True)) as backend:
        for sub_revision, (key, row) in enumerate(rows.items(), _TOMBSTONES_FROM):
            if db.rows is not None:
                tombstone = schema.encode_revision(revision, sub_revision) + b"t"
                backend.put(schema.KEY, tombstone, KeyValue(key=key).SerializeToString())
                continue
            backend.delete(schema.KEY, row)
            # Deleting the newest row would lower the file's revision, so an empty row takes its place.
            if row == last_row:
                backend.put(schema.KEY, schema.encode_revision(*schema.decode_revision(row)[:2]), b"")
        for lease in ended:
            backend.delete(schema.LEASE, lease_key(lease))
        for lease, ttl_s in granted.items():
            backend.put(schema.LEASE, lease_key(lease), encode_lease(Lease(lease, ttl_s)))
        backend.commit()
    return len(rows)


def _rows(view: View) -> Iterator[tuple[bytes, KeyValue]]:
    """Yield the name and the decoded value of each row, oldest first."""
    # In a batch, names and values alternate in `data` from the offset `at` on.
    for data, at, key_sizes, value_sizes in view.batches(schema.KEY):
        for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
            row, at = data[at : at + key_size], at + key_size + value_size
            yield row, KeyValue.FromString(data[at - value_size : at])


def _mentions(view: View, text: bytes) -> bool:
    """Search the rows without decoding them."""
    # The pages of a run also have unused bytes, so a match in them is checked. A run of large rows has no `data`.
    runs = FileBuckets("", view).runs(schema.KEY, 0) or ()
    batches = (batch for run in runs if not run.data or text in run.data for batch in run.batches())
    return any(data.find(text, at, at + sum(keys) + sum(values)) >= 0 for data, at, keys, values in batches)
