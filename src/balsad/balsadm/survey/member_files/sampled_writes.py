"""A cheap test of whether two copies of the data have one history. It reads only a few pages of each.

`read_sample` takes the oldest and newest writes of one db file, and the `look_up_*` functions search the other data
for them. A db file stores each write as a *row* of the bucket `key`, under its revision.

    the other data                                                          one sampled put
    has a write at that revision                                            SAME if it is equal, else DIFFERENT
    has none, although it has reached and not compacted that revision       DIFFERENT
    has compacted it, or has not reached it                                 UNKNOWN

served_writes.py asks a running member instead. Only a comparison of all keys shows what a difference means.

If the cluster has compacted a copy's writes, the test is reversed: `read_surviving_puts` samples the cluster's file,
and `is_seen_to_lack` searches the copy for these puts.

An empty `path` stands for the member's own db file.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, TypeVar

from google.protobuf.message import DecodeError

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.comparing.key_sets import is_only_raised
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.survey.member_files.histories import Match, Sampled, combine
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.server.offline.db_file import compacted_revision, last_revision, open_view, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError

T = TypeVar("T")
_ROWS: Final = 8
"""From each end. The newest rows differ first, and the oldest are the most likely to survive a compaction."""


@dataclass(frozen=True, slots=True)
class Sample:
    """The first and last writes of a db file."""

    writes: Mapping[bytes, KeyValue] = field(default_factory=dict)
    """By their key in the bucket `key`. A deletion has version 0."""
    revision: int | None = None
    """The revision of the file, without the bump of a restore on which no member has run. None if it is unreadable."""

    def until(self, revision: int) -> Sample:
        """Leave out the writes after a revision."""
        return replace(self, writes={row: put for row, put in self.writes.items() if put.mod_revision <= revision})


def read_sample(host: MemberHost, path: str = "") -> Sample:
    """Sample the member's db file, or the one at `path`. Raises Problem for an unreachable host.

    An unreadable file gives an empty sample, whose verdict is always UNKNOWN.
    """
    return _read_if_readable(host, sample_of, path, Sample())


def _read_if_readable(host: MemberHost, read: Callable[[View], T], path: str, otherwise: T) -> T:
    try:
        return _read_existing(host, read, path)
    except HostUnreachable:
        raise
    except Problem:
        return otherwise


def _read_existing(host: MemberHost, read: Callable[[View], T], path: str) -> T:
    """Like `read_db`, but also raise Problem for a file that is missing or empty."""
    results = read_db(host, lambda view: [read(view)], path)  # `read` itself may return None
    if results is None:
        raise Problem("system", path=path or DataDir(host.data_dir).db, reason="the file is missing or empty")
    return results[0]


def sample_of(view: View) -> Sample:
    """Sample an open db file. Raises ValueError, StorageError."""
    last, revision = last_revision(view), store_revision(view)
    if is_only_raised(view):  # a restore has raised the revision, and nothing was written since
        last = revision = _last_row_until(view, last - 1)
    writes = _read_writes(view, 0)
    writes |= _read_writes(view, last - _ROWS + 1)
    writes |= _read_writes(view, last)  # a large transaction can fill the rows before the last revision
    return Sample(writes, revision)


def _last_row_until(view: View, revision: int) -> int:
    """Find the highest revision with a write, up to this one; 1 without any. A scan only goes forward."""

    def is_empty_from(first: int) -> bool:
        rows = FileBuckets("", view).scan(schema.KEY, first.to_bytes(8), (revision + 1).to_bytes(8), _ROWS)
        return not any(value for _, value in rows)

    # Steps that double touch few pages, because the write is usually near.
    first, step = revision, 1
    while is_empty_from(first):
        if first == 0:
            return 1
        first = max(0, first - step)
        step *= 2
    # The last write is just before the first revision from which on there is none.
    return bisect_left(range(revision + 1), True, lo=first, key=is_empty_from) - 1


def read_surviving_puts(revision: int, host: MemberHost, path: str = "") -> Sample:
    """Sample the last puts up to `revision` that have survived a later compaction. Raises Problem.

    They were current at that revision, so each copy of this history at that revision has them.
    The sample is empty if no finished compaction has reached that revision.
    """

    def read(view: View) -> Sample:
        finished = FileBuckets("", view).get(schema.META, schema.FINISHED_COMPACT)
        if finished is None or schema.decode_revision(finished)[0] < revision:
            return Sample()
        writes = _read_writes(view, _last_row_until(view, revision))
        return Sample({row: write for row, write in writes.items() if not is_deletion(write)}).until(revision)

    return _read_existing(host, read, path)


def is_seen_to_lack(sample: Sample, host: MemberHost, path: str) -> bool:
    """Whether a db file lacks a sampled write. Raises Problem if it cannot be read."""
    return _read_existing(
        host, lambda view: any(_write_at(view, row) != put for row, put in sample.writes.items()), path
    )


def _write_at(view: View, row: bytes) -> KeyValue | None:
    value = FileBuckets("", view).get(schema.KEY, row)
    return _decode_write(row, value) if value else None


def is_deletion(write: KeyValue) -> bool:
    return write.version == 0


def _read_writes(view: View, first_revision: int) -> dict[bytes, KeyValue]:
    """Read a few rows from a revision on."""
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
    if is_deletion(write):  # its row has only the key
        write.mod_revision = schema.decode_revision(row)[0]
    return write


def summarize(sample: Sample, matches: Mapping[bytes, Match]) -> Sampled:
    """Combine the verdicts on the rows of a sample."""
    at_last_revision = [match for row, match in matches.items() if sample.writes[row].mod_revision == sample.revision]
    match = combine(matches.values())
    return Sampled(match, has_last_write=match is Match.SAME and Match.SAME in at_last_revision)


def look_up_or_fail(sample: Sample, host: MemberHost, path: str = "") -> Sampled:
    """Like `look_up_on_host`, but raise Problem instead of returning UNKNOWN for a file that cannot be read."""
    return _read_existing(host, lambda view: look_up_in_db(sample, view), path)


def look_up_on_host(sample: Sample, host: MemberHost, path: str = "") -> Sampled:
    """Look up a sample in the member's db file, or in the one at `path`. Raises Problem for an unreachable host."""
    return _read_if_readable(host, lambda view: look_up_in_db(sample, view), path, Sampled())


def look_up_in_file(sample: Sample, path: str) -> Sampled:
    """Look up a sample in a db file on this machine. The verdict is UNKNOWN if that cannot be read."""
    try:
        with open_view(path) as view:
            return look_up_in_db(sample, view)
    except (OpsError, StorageError, ValueError, LookupError, TypeError):
        return Sampled()


def look_up_in_db(sample: Sample, view: View) -> Sampled:
    """Look up a sample in an open db file, by the table above."""
    compacted, revision = compacted_revision(view), store_revision(view)
    matches = {}
    for row, write in sample.writes.items():
        found = _write_at(view, row)
        must_have_row = compacted < write.mod_revision <= revision
        if found == write:
            matches[row] = Match.SAME
        elif (found is not None or must_have_row) and not is_deletion(write):
            matches[row] = Match.DIFFERENT
        else:
            matches[row] = Match.UNKNOWN
    return summarize(sample, matches)
