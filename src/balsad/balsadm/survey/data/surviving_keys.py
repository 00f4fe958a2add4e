"""What a compaction leaves of a history: the revisions and versions of the keys that remain.

A copy whose own writes can no longer be looked up is compared in the other direction. Its db file is of another history
if it contradicts a key of the kept data:

    the key                                       a copy of its history, if it has reached that revision
    was last written at revision 40               has that write, also after a compaction, and no later one
    was created at revision 30                    has that write, unless it has compacted it
    has reached version 70 at revision 100        leaves it enough revisions for that many writes

Nothing is left to compare if every write to the kept data between the fork and the copy's revision has been deleted
or overwritten, and the versions fit.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from heapq import nlargest
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from balsad.balsadm.cluster.paging import PrefixScan
from balsad.client.client import Client
from balsad.server.offline.db_file import compacted_revision, last_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.bolt import View

_LISTED_KEYS_MAX: Final = 20_000
_LISTED_BYTES_MAX: Final = 16 << 20
_LOOKUPS: Final = 4
"""Of the latest writes that the copy must have. If any is after a fork, these are."""
_ROWS: Final = 16


class SurvivingKey(NamedTuple):
    key: bytes
    create_revision: int
    mod_revision: int
    version: int
    is_current: bool
    """Whether it is known to be the key's newest version, which no compaction removes."""


class KeyListing:
    """The first keys of a running cluster. A filter by revision would make etcd load all values at once."""

    def __init__(self) -> None:
        self._keys: list[SurvivingKey] | None = None

    async def read(self, client: Client, timeout_s: float) -> list[SurvivingKey]:
        """Only the first call sends requests. Raises RequestError."""
        if self._keys is None:
            keys: list[SurvivingKey] = []
            scan, size_bytes = PrefixScan(client, b"", timeout_s), 0
            while scan.has_more and len(keys) < _LISTED_KEYS_MAX and size_bytes < _LISTED_BYTES_MAX:
                for kv in await scan.next_page():
                    keys.append(SurvivingKey(kv.key, kv.create_revision, kv.mod_revision, kv.version, is_current=True))
                    size_bytes += len(kv.key) + len(kv.value)
            self._keys = keys
        return self._keys


def read_writes(view: View, first_revision: int, limit: int, last: int = 0) -> dict[bytes, KeyValue]:
    """By their key in the bucket `key`. A deletion has version 0. Raises ValueError, StorageError."""
    end = (last + 1).to_bytes(8) if last else None
    rows = FileBuckets("", view).scan(schema.KEY, max(0, first_revision).to_bytes(8), end, limit)
    # A restore marks its new revision with an empty row.
    writes = {row: decode_write(value) for row, value in rows if value}
    for row, write in writes.items():
        if not write.version:
            write.mod_revision = schema.decode_revision(row)[0]
    return writes


def decode_write(value: bytes) -> KeyValue:
    try:
        return KeyValue.FromString(value)
    except DecodeError as error:
        raise ValueError(str(error)) from error


def _last_writes(view: View, revision: int) -> dict[bytes, KeyValue]:
    """Some of the last up to `revision`. A scan only runs forwards, so its start moves back."""
    distance = 1
    while not (writes := read_writes(view, revision - distance, _ROWS, revision)) and distance < revision:
        distance *= 2
    return writes


def skips_revision(view: View, revision: int) -> bool:
    """Whether a restore with --bump-revision has jumped over this revision.

    It leaves an empty row at the sum of its snapshot's revision and the bump. Only a round bump can be recognized:
    rows at 18 and 1,000,000,021 mean that a snapshot of revision 21 was restored.
    """
    following = FileBuckets("", view).scan(schema.KEY, revision.to_bytes(8), None, 1)
    if not following or following[0][1]:
        return False
    before = max((write.mod_revision for write in _last_writes(view, revision).values()), default=1)
    gap = schema.decode_revision(following[0][0])[0] - before
    unit: int = 10 ** (len(str(gap)) - 1)
    return unit > 10 * (revision - before) and before + gap % unit < revision


def keys_in_db(view: View, revision: int) -> list[SurvivingKey]:
    """The newest puts, and the last up to `revision`."""
    writes = _last_writes(view, revision) | read_writes(view, last_revision(view) - _ROWS + 1, _ROWS)
    puts = (write for write in writes.values() if write.version)
    return [SurvivingKey(put.key, put.create_revision, put.mod_revision, put.version, is_current=False) for put in puts]


def contradicts(copy: View, revision: int, keys: Sequence[SurvivingKey]) -> bool:
    """The copy had reached `revision` before the keys were read. Raises ValueError, StorageError."""
    compacted = compacted_revision(copy)
    retained = [key for key in keys if key.is_current or key.mod_revision > compacted]
    expected = {(key.mod_revision, key.key, key.version) for key in retained}
    expected |= {(key.create_revision, key.key, 1) for key in keys if key.create_revision > compacted}
    for number, name, version in nlargest(_LOOKUPS, (write for write in expected if write[0] <= revision)):
        found = [(write.key, write.version) for write in read_writes(copy, number, _ROWS, number).values()]
        if len(found) < _ROWS and (name, version) not in found:
            return True
    newest = _whole_revisions(copy, max(compacted, revision - _ROWS) + 1, revision)
    if any(_has_too_many_versions(key, newest) for key in keys if key.mod_revision > revision):
        return True
    unchanged = {key.key: key.mod_revision for key in keys if key.is_current and key.mod_revision < revision}
    writes = _spread_writes(copy, revision) if unchanged else ()
    return any(write.mod_revision > unchanged.get(write.key, revision) for write in writes)


def _spread_writes(copy: View, revision: int) -> Iterator[KeyValue]:
    """At growing distances from the end, because the newest are often heartbeats of a few keys."""
    distance, last = _ROWS, revision
    while last > 1:
        yield from read_writes(copy, revision - distance + 1, _ROWS, last).values()
        distance, last = 2 * distance, revision - distance


def _whole_revisions(copy: View, first: int, last: int) -> dict[int, dict[bytes, int]]:
    """The version of each key that a revision wrote."""
    writes = read_writes(copy, first, 2 * _ROWS, last)
    versions: dict[int, dict[bytes, int]] = defaultdict(dict)
    for write in writes.values():
        versions[write.mod_revision][write.key] = write.version
    if len(writes) == 2 * _ROWS:
        del versions[max(versions)]
    return versions


def _has_too_many_versions(key: SurvivingKey, newest: dict[int, dict[bytes, int]]) -> bool:
    """Each version needs a revision, and those in which the copy wrote only other keys are taken."""
    own = [(number, versions[key.key]) for number, versions in newest.items() if key.key in versions]
    since, version = max([(key.create_revision, 1), *own])
    return key.version - version > key.mod_revision - since - sum(number > since for number in newest)
