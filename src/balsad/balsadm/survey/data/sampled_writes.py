"""Comparison of the oldest and newest writes in a member's db file with the data that is kept.

A cluster that is reinstalled with the same flags repeats its IDs, terms and indexes, so only content shows a member's
history. The history is DIFFERENT if one sampled write differs, the SAME if one agrees, and otherwise UNKNOWN:

    the kept data                                                           one sampled put
    has a write at that revision                                            SAME if it is equal, else DIFFERENT
    has none, although it has reached and not compacted that revision       DIFFERENT
    has compacted it, or has not reached it                                 UNKNOWN

A running member also shows a difference by a key that has outlived a sampled deletion, or that it had created at
another revision before a compacted put.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeAlias, TypeVar

from google.protobuf.message import DecodeError

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import HostUnreachable
from balsad.balsadm.survey.data.histories import Match, combine
from balsad.balsadm.survey.data.remote_db import read_db
from balsad.client.client import Client
from balsad.errors import CompactedError
from balsad.server.offline.db_file import compacted_revision, last_revision, open_view, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import DataDir, StorageError, schema
from balsad.server.storage.bolt import View

T = TypeVar("T")
Sample: TypeAlias = Mapping[bytes, KeyValue]
"""Writes, by their key in the bucket `key`. A deletion has version 0."""
_ROWS: Final = 8
"""From each end. The newest rows differ first, and the oldest are the most likely to survive a compaction."""


def read_sample(host: MemberHost, path: str = "") -> Sample:
    """Empty if the db file cannot be read. Raises Problem for an unreachable host."""
    return _read_if_readable(host, _sample, path) or {}


def _read_if_readable(host: MemberHost, read: Callable[[View], T], path: str = "") -> T | None:
    try:
        return read_db(host, read, path)
    except HostUnreachable:
        raise
    except Problem:
        return None


def _sample(view: View) -> Sample:
    buckets, newest = FileBuckets("", view), max(0, last_revision(view) - _ROWS + 1)
    rows = [row for start in (0, newest) for row in buckets.scan(schema.KEY, start.to_bytes(8), None, _ROWS)]
    # A restore marks its new revision with an empty row.
    sample = {row: _decode(value) for row, value in rows if value}
    for row, write in sample.items():
        if not write.version:
            write.mod_revision = schema.decode_revision(row)[0]
    return sample


def _decode(value: bytes) -> KeyValue:
    try:
        return KeyValue.FromString(value)
    except DecodeError as error:
        raise ValueError(str(error)) from error


def compare_with_host(sample: Sample, host: MemberHost) -> Match:
    """Raises Problem for an unreachable host."""
    return combine(look_up_on_host(sample, host))


def look_up_on_host(sample: Sample, host: MemberHost) -> set[Match]:
    """The verdicts on the single writes. Raises Problem for an unreachable host."""
    return _read_if_readable(host, lambda view: look_up_in_db(sample, view)) or set()


def compare_with_data_dir(sample: Sample, data_dir: str) -> Match:
    """The data dir is on this machine."""
    try:
        with open_view(DataDir(data_dir).db) as view:
            return combine(look_up_in_db(sample, view))
    except (OpsError, StorageError, ValueError, LookupError, TypeError):
        return Match.UNKNOWN


def look_up_in_db(sample: Sample, view: View) -> set[Match]:
    compacted, revision = compacted_revision(view), store_revision(view)

    def compare(row: bytes, put: KeyValue) -> Match:
        if value := FileBuckets("", view).get(schema.KEY, row):
            return Match.SAME if _decode(value) == put else Match.DIFFERENT
        return Match.DIFFERENT if compacted < put.mod_revision <= revision else Match.UNKNOWN

    return {compare(row, put) for row, put in sample.items() if not schema.decode_revision(row)[2]}


async def compare_with_member(sample: Sample, client: Client, timeout_s: float) -> Match:
    """The member must have reached the sample's revisions. Raises RequestError."""
    return combine(await look_up_in_member(sample, client, timeout_s))


async def look_up_in_member(sample: Sample, client: Client, timeout_s: float) -> set[Match]:
    """The verdicts on the single writes. Raises RequestError."""

    async def compare(put: KeyValue) -> Match:
        try:
            kvs = (await client.kv.get(put.key, revision=put.mod_revision, serializable=True, timeout=timeout_s)).kvs
        except CompactedError:
            kvs = (await client.kv.get(put.key, serializable=True, timeout=timeout_s)).kvs
            if not kvs or kvs[0].create_revision > put.mod_revision:
                return Match.UNKNOWN
            if put.version and kvs[0].mod_revision > put.mod_revision:
                return Match.UNKNOWN if kvs[0].create_revision == put.create_revision else Match.DIFFERENT
        if not put.version:
            return Match.DIFFERENT if kvs and kvs[0].create_revision < put.mod_revision else Match.UNKNOWN
        is_equal = bool(kvs) and (kvs[0].mod_revision, kvs[0].value) == (put.mod_revision, put.value)
        return Match.SAME if is_equal else Match.DIFFERENT

    return {await compare(put) for put in sample.values()}
