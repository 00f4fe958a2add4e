"""Reads and edits the leases of a compacted db file, and the keys on which old_leases.py decides.

Those are the keys with a lease, and the keys of Patroni (a manager of PostgreSQL clusters), some of which have none.
The file is compacted, so each key has one *row*: the entry of bbolt's bucket `key` that is named by its revision.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field

from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.lease_rule import Holder
from balsad.server.lease.lessor import Lease, decode_lease, encode_lease, lease_key
from balsad.server.offline.db_file import open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.tree import View


@dataclass(slots=True)
class LeasedRows:
    """The leases of a db file, and the keys that a restore may have to remove."""

    ttls: dict[int, int]
    """In seconds, by lease ID."""
    holders: dict[bytes, Holder] = field(default_factory=dict)
    """For each key with a lease: the lease's ID, and the key's create revision."""
    patroni_values: dict[bytes, bytes] = field(default_factory=dict)
    """The values of the keys that may be Patroni's."""
    rows: dict[bytes, bytes] = field(default_factory=dict)
    """The row of each key in `holders` or `patroni_values`."""
    last_row: bytes = b""
    """The file's newest row, which determines its revision; empty if the rows were not read."""


def read_leased_rows(db: str) -> LeasedRows:
    """Read the leases of the db file at the path `db`, and the keys that have a lease or may be Patroni's."""
    with open_view(db, ScanDisk()) as view:
        leases = (decode_lease(bytes(value)) for _, value in FileBuckets("", view).scan(schema.LEASE, b"", None))
        found = LeasedRows({lease: ttl_s for lease, ttl_s, _ in leases})
        # Without any lease or Patroni's key `initialize`, there is nothing to find, so no row is decoded.
        if not found.ttls and not _mentions(view, b"/" + patroni.INITIALIZE):
            return found
        for row, kv in _rows(view):
            found.last_row, key = row, kv.key
            if kv.lease:
                found.holders[key], found.rows[key] = Holder(kv.lease, kv.create_revision), row
            if kv.create_revision and patroni.may_belong(key):  # a tombstone has no create revision
                found.patroni_values[key], found.rows[key] = kv.value, row
    return found


def edit_leased_rows(
    db: str,
    found: LeasedRows,
    *,
    removed: Collection[bytes],
    ended: Collection[int],
    granted: Mapping[int, int],
) -> None:
    """Delete the keys `removed` and the leases `ended`, and add the leases `granted` (TTLs by ID), in place.

    `found` is the result of `read_leased_rows` for this file. A removed key need not exist.
    """
    rows, last_row = [found.rows[key] for key in removed if key in found.rows], found.last_row
    # `found` does not know all these keys, so scan the file. The loop also leaves the newest row in `last_row`.
    if len(rows) < len(removed):
        with open_view(db, ScanDisk()) as view:
            rows = []
            for last_row, kv in _rows(view):
                if kv.key in removed:
                    rows.append(last_row)
    with closing(Backend.open(ScanDisk(), db, appends=True)) as backend:
        for row in rows:
            backend.delete(schema.KEY, row)
            # Deleting the newest row would lower the file's revision, so an empty row takes its place.
            if row == last_row:
                backend.put(schema.KEY, schema.encode_revision(*schema.decode_revision(row)[:2]), b"")
        for lease in ended:
            backend.delete(schema.LEASE, lease_key(lease))
        for lease, ttl_s in granted.items():
            backend.put(schema.LEASE, lease_key(lease), encode_lease(Lease(lease, ttl_s)))
        backend.commit()


def _rows(view: View) -> Iterator[tuple[bytes, KeyValue]]:
    """Yield the name and the decoded value of each row, oldest first."""
    # In a batch, names and values alternate in `data` from the offset `at` on.
    for data, at, key_sizes, value_sizes in view.batches(schema.KEY):
        for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
            row, at = data[at : at + key_size], at + key_size + value_size
            yield row, KeyValue.FromString(data[at - value_size : at])


def _mentions(view: View, text: bytes) -> bool:
    """Search the rows without decoding them."""
    batches = view.batches(schema.KEY)
    return any(data.find(text, at, at + sum(keys) + sum(values)) >= 0 for data, at, keys, values in batches)
