"""Comparison of the oldest and newest writes in a member's db file with the data that is kept.

A cluster that is reinstalled with the same flags repeats its IDs, terms and indexes, so only content shows a member's
history. The history is DIFFERENT if one sampled write differs, the SAME if one agrees, and otherwise UNKNOWN:

    the kept data                                                           one sampled put
    has a write at that revision                                            SAME if it is equal, else DIFFERENT
    has none, although it has reached and not compacted that revision       DIFFERENT
    has compacted it, or has not reached it                                 UNKNOWN

A running member also shows a difference by a key that has outlived a sampled deletion, or that it had created at
another revision, or has in no later version, since a compacted put. Unless the sample's last write is found, the keys
of the kept data are also looked up in the sampled file: see surviving_keys.py.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import HostUnreachable
from balsad.balsadm.survey.data.histories import Match, combine
from balsad.balsadm.survey.data.remote_db import read_db
from balsad.balsadm.survey.data.surviving_keys import (
    KeyListing,
    SurvivingKey,
    contradicts,
    decode_write,
    keys_in_db,
    read_writes,
    skips_revision,
)
from balsad.client.client import Client
from balsad.errors import CompactedError
from balsad.server.offline.db_file import compacted_revision, last_revision, open_view, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import DataDir, StorageError, schema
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
    contradicts: Callable[[Sequence[SurvivingKey]], bool] | None = None
    """Looks keys up in the file."""

    def until(self, revision: int) -> Sample:
        return replace(self, writes={row: put for row, put in self.writes.items() if put.mod_revision <= revision})

    @property
    def end(self) -> Sample:
        """The writes of its last revision. Data that has one of them continues the file."""
        return Sample({row: put for row, put in self.writes.items() if put.mod_revision == self.revision})


def read_sample(host: MemberHost, path: str = "") -> Sample:
    """Empty if the db file cannot be read. Raises Problem for an unreachable host."""

    def contradicts_on_host(revision: int, keys: Sequence[SurvivingKey]) -> bool:
        txid = _read_if_readable(host, lambda view: view.txid if contradicts(view, revision, keys) else None, path)
        # A running member reuses pages, which can hide a row from the reader.
        return txid is not None and txid == _read_if_readable(host, lambda view: view.txid, path)

    sample = _read_if_readable(host, sample_of, path)
    return Sample() if sample is None else replace(sample, contradicts=partial(contradicts_on_host, sample.revision))


def _read_if_readable(host: MemberHost, read: Callable[[View], T], path: str = "") -> T | None:
    try:
        return read_db(host, read, path)
    except HostUnreachable:
        raise
    except Problem:
        return None


def sample_of(view: View) -> Sample:
    """It can be compared while `view` is open."""
    last, revision = last_revision(view), store_revision(view)
    if _is_only_raised(view, revision):
        last = revision = max(1, bisect_left(range(last), True, key=lambda at: not read_writes(view, at, _ROWS)) - 1)
    writes = read_writes(view, 0, _ROWS) | read_writes(view, last - _ROWS + 1, _ROWS)
    return Sample(writes, revision, partial(contradicts, view, revision))


def _is_only_raised(view: View, revision: int) -> bool:
    """Whether `restore --to-file` or --bump-revision has raised the file to `revision`, and no member has run on it."""
    buckets, row = FileBuckets("", view), schema.encode_revision(revision, 0)
    return buckets.get(schema.KEY, row) == b"" and buckets.get(schema.META, schema.FINISHED_COMPACT) != row


def _is_open(sample: Sample, matches: Mapping[bytes, Match]) -> bool:
    """Whether the sampled writes show neither a difference nor that the kept data continues the file."""
    return Match.DIFFERENT not in matches.values() and Match.SAME not in map(matches.get, sample.end.writes)


def contradicts_host(sample: Sample, host: MemberHost) -> bool:
    """By what a member's db file shows and its API does not. It may be running. Raises Problem if it is unreachable."""
    return bool(_read_if_readable(host, partial(_contradicts_db, sample)))


def _contradicts_db(sample: Sample, view: View) -> bool:
    if sample.contradicts is None or sample.revision <= 1:
        return False
    last_put = max((write.mod_revision for write in sample.writes.values() if write.version), default=1)
    return skips_revision(view, last_put) or sample.contradicts(keys_in_db(view, sample.revision))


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
            return Match.SAME if decode_write(value) == put else Match.DIFFERENT
        return Match.DIFFERENT if compacted < put.mod_revision <= revision else Match.UNKNOWN

    matches = {row: compare(row, put) for row, put in sample.writes.items() if not schema.decode_revision(row)[2]}
    if _is_open(sample, matches) and _contradicts_db(sample, view):
        return {*matches.values(), Match.DIFFERENT}
    return set(matches.values())


async def compare_with_member(sample: Sample, client: Client, timeout_s: float) -> Match:
    """The member must have reached the sample's revisions. Raises RequestError."""
    return combine(await look_up_in_member(sample, client, timeout_s, KeyListing()))


async def look_up_in_member(sample: Sample, client: Client, timeout_s: float, listing: KeyListing) -> set[Match]:
    """The verdicts on the single writes. Raises RequestError."""

    async def compare(put: KeyValue) -> Match:
        try:
            kvs = (await client.kv.get(put.key, revision=put.mod_revision, serializable=True, timeout=timeout_s)).kvs
        except CompactedError:
            kvs = (await client.kv.get(put.key, serializable=True, timeout=timeout_s)).kvs
            if not kvs or kvs[0].create_revision > put.mod_revision:
                return Match.UNKNOWN
            if put.version and kvs[0].mod_revision > put.mod_revision:
                may_follow = kvs[0].create_revision == put.create_revision and kvs[0].version > put.version
                return Match.UNKNOWN if may_follow else Match.DIFFERENT
        if not put.version:
            return Match.DIFFERENT if kvs and kvs[0].create_revision < put.mod_revision else Match.UNKNOWN
        is_equal = bool(kvs) and (kvs[0].mod_revision, kvs[0].value) == (put.mod_revision, put.value)
        return Match.SAME if is_equal else Match.DIFFERENT

    matches = {row: await compare(put) for row, put in sample.writes.items()}
    if sample.contradicts and _is_open(sample, matches) and sample.contradicts(await listing.read(client, timeout_s)):
        return {*matches.values(), Match.DIFFERENT}
    return set(matches.values())
