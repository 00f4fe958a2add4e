"""The screen of a db file: whether other data has its oldest and newest writes. It reads only a few pages.

    the other data                                                          one sampled put
    has a write at that revision                                            SAME if it is equal, else DIFFERENT
    has none, although it has reached and not compacted that revision       DIFFERENT
    has compacted it, or has not reached it                                 UNKNOWN

A running member also shows a difference by a key that has outlived a sampled deletion, or whose present version cannot
follow from a compacted put. Only a comparison of all keys shows what a difference means.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, TypeVar

from google.protobuf.message import DecodeError

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.key_sets import is_only_raised
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import HostUnreachable
from balsad.balsadm.survey.member_files.histories import Match, Sampled, combine
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.client.client import Client
from balsad.errors import CompactedError
from balsad.server.offline.db_file import compacted_revision, last_revision, open_view, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import StorageError, schema
from balsad.server.storage.bolt import View

T = TypeVar("T")
_ROWS: Final = 8
"""From each end. The newest rows differ first, and the oldest are the most likely to survive a compaction."""


@dataclass(frozen=True, slots=True)
class Sample:
    writes: Mapping[bytes, KeyValue] = field(default_factory=dict)
    """By their key in the bucket `key`. A deletion has version 0."""
    revision: int = 0
    """Of the file. A raise that no member has served does not count."""

    def until(self, revision: int) -> Sample:
        return replace(self, writes={row: put for row, put in self.writes.items() if put.mod_revision <= revision})


def read_sample(host: MemberHost, path: str = "") -> Sample:
    """Empty if the db file cannot be read. Raises Problem for an unreachable host."""
    return _read_if_readable(host, sample_of, path) or Sample()


def _read_if_readable(host: MemberHost, read: Callable[[View], T], path: str = "") -> T | None:
    try:
        return read_db(host, read, path)
    except HostUnreachable:
        raise
    except Problem:
        return None


def sample_of(view: View) -> Sample:
    """Raises ValueError, StorageError."""
    last, revision = last_revision(view), store_revision(view)
    if is_only_raised(view):
        last = revision = max(1, bisect_left(range(last), True, key=lambda at: not _read_writes(view, at)) - 1)
    # A large transaction can fill the rows before the last revision.
    return Sample(_read_writes(view, 0) | _read_writes(view, last - _ROWS + 1) | _read_writes(view, last), revision)


def _read_writes(view: View, first_revision: int) -> dict[bytes, KeyValue]:
    writes = {}
    for row, value in FileBuckets("", view).scan(schema.KEY, max(0, first_revision).to_bytes(8), None, _ROWS):
        if value:  # a restore marks its new revision with an empty row
            writes[row] = _decode_write(row, value)
    return writes


def _decode_write(row: bytes, value: bytes) -> KeyValue:
    try:
        write = KeyValue.FromString(value)
    except DecodeError as error:
        raise ValueError(str(error)) from error
    if not write.version:
        write.mod_revision = schema.decode_revision(row)[0]
    return write


def _summarize(sample: Sample, matches: Mapping[bytes, Match]) -> Sampled:
    last = [match for row, match in matches.items() if sample.writes[row].mod_revision == sample.revision]
    match = combine(matches.values())
    return Sampled(match, has_last_write=match is Match.SAME and Match.SAME in last)


def look_up_on_host(sample: Sample, host: MemberHost, path: str = "") -> Sampled:
    """In the member's db file, or in another on its host. Raises Problem for an unreachable host."""
    return _read_if_readable(host, lambda view: look_up_in_db(sample, view), path) or Sampled()


def look_up_in_file(sample: Sample, path: str) -> Sampled:
    """In a db file on this machine."""
    try:
        with open_view(path) as view:
            return look_up_in_db(sample, view)
    except (OpsError, StorageError, ValueError, LookupError, TypeError):
        return Sampled()


def look_up_in_db(sample: Sample, view: View) -> Sampled:
    compacted, revision = compacted_revision(view), store_revision(view)

    def compare(row: bytes, write: KeyValue) -> Match:
        if value := FileBuckets("", view).get(schema.KEY, row):
            if _decode_write(row, value) == write:
                return Match.SAME
        elif not compacted < write.mod_revision <= revision:
            return Match.UNKNOWN
        return Match.DIFFERENT if write.version else Match.UNKNOWN

    return _summarize(sample, {row: compare(row, write) for row, write in sample.writes.items()})


async def look_up_in_member(sample: Sample, client: Client, timeout_s: float) -> Sampled:
    """The member must have reached the sample's revisions. Raises RequestError."""
    surviving = set()

    async def compare(put: KeyValue) -> Match:
        try:
            kvs = (await client.kv.get(put.key, revision=put.mod_revision, serializable=True, timeout=timeout_s)).kvs
        except CompactedError:
            kvs = (await client.kv.get(put.key, serializable=True, timeout=timeout_s)).kvs
            if not kvs or kvs[0].create_revision > put.mod_revision:
                return Match.UNKNOWN
            surviving.add(put.key)
            if put.version and kvs[0].mod_revision > put.mod_revision:
                has_enough_revisions = 0 < kvs[0].version - put.version <= kvs[0].mod_revision - put.mod_revision
                may_follow = kvs[0].create_revision == put.create_revision and has_enough_revisions
                return Match.UNKNOWN if may_follow else Match.DIFFERENT
        if not put.version:
            return Match.DIFFERENT if kvs and kvs[0].create_revision < put.mod_revision else Match.UNKNOWN
        found = [(kv.mod_revision, kv.version, kv.value) for kv in kvs]
        return Match.SAME if found == [(put.mod_revision, put.version, put.value)] else Match.DIFFERENT

    sampled = _summarize(sample, {row: await compare(put) for row, put in sample.writes.items()})
    return replace(sampled, lacks_every_key=sampled.match is Match.UNKNOWN and not surviving)
