"""Reads copies on their hosts: a few pages of each db file first, and a log or all keys only on request."""

from __future__ import annotations

import posixpath
import re
import zlib
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from typing import Final

from balsad.balsadm.base.journal import STAMP
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.history.snapshot_file import opened_snapshot
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import HostListing, StoredFile, fetched
from balsad.balsadm.survey.copies.leads import peer_addresses
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy
from balsad.balsadm.survey.member_files.positions import DataPosition, read_stored
from balsad.balsadm.survey.member_files.sampled_writes import Sample, read_sample
from balsad.balsadm.survey.member_files.stored_keys import (
    read_snapshot_keys,
    salvage_directory_keys,
    salvage_member_keys,
)

_PER_DIRECTORY: Final = 2
_PER_GROUP: Final = 4
_MOVED_BY_REPAIR: Final = re.compile(rf"/(member|repair)\.(?=[\d-]+_){STAMP}(/|$)")


@dataclass(frozen=True, slots=True)
class ReadCopy:
    """A copy with what is needed to compare it."""

    copy: DataCopy
    host: MemberHost
    position: DataPosition
    sample: Sample = field(default_factory=Sample)
    db_path: str = ""
    """Of a file that was found, on `host`. Empty for the server's own."""
    has_unread_log: bool = False


def name_of_path(host: MemberHost, path: str) -> str:
    return f"{host.ssh}:{path}" if host.ssh else path


def of_server(kind: CopyKind, host: MemberHost, position: DataPosition) -> ReadCopy:
    """Raises Problem."""
    copy = _describe(kind, host, f"{host.data_dir}/member", position)
    sample = read_sample(host) if position.db_revision else Sample()
    return ReadCopy(replace(copy, name=host.name, mark=_mark(position, sample)), host, position, sample)


def of_file(kind: CopyKind, host: MemberHost, file: StoredFile, peers: set[str]) -> ReadCopy | None:
    """None unless it has a member at one of the addresses `peers`. Raises Problem, OSError."""
    db_path = file.path if kind is CopyKind.SNAPSHOT else f"{file.path}/snap/db"
    position = read_stored(host, db_path)
    if peers.isdisjoint(peer_addresses(position.members)):
        return None
    if kind is CopyKind.SNAPSHOT and position.db_reason:
        raise Problem("system", path=db_path, reason=position.db_reason)
    sample = read_sample(host, db_path)
    if 0 < sample.revision < position.db_revision:  # a raised revision stands for no write
        position = replace(position, db_revision=sample.revision, revision=sample.revision)
    copy = replace(
        _describe(CopyKind.SNAPSHOT, host, file.path, position),
        kind=kind,
        written_at=file.written_at,
        mark=_mark(position, sample),
        is_trusted=file.is_trusted,
        owner=file.owner,
    )
    return ReadCopy(copy, host, position, sample, db_path, has_unread_log=kind is CopyKind.DIRECTORY)


def with_log(directory: ReadCopy) -> ReadCopy:
    """Transfer the log of a directory, of which only the db file was read. Raises Problem, OSError."""
    copy = directory.copy
    position = read_stored(directory.host, directory.db_path, f"{copy.path}/wal")
    if not position.writes:
        position = replace(position, db_revision=directory.position.db_revision, revision=copy.revision)
    whole = _describe(copy.kind, directory.host, copy.path, position)
    whole = replace(whole, written_at=copy.written_at, mark=copy.mark, is_trusted=copy.is_trusted, owner=copy.owner)
    return replace(directory, copy=whole, position=position, has_unread_log=False)


def _mark(position: DataPosition, sample: Sample) -> str:
    """Identify a db file by its content, so that a choice still holds after the file is renamed or copied."""
    writes = [(write.key, write.mod_revision, write.version) for write in sample.writes.values()]
    return f"{position.db_revision}-{position.db_index}-{zlib.crc32(repr(writes).encode()):08x}"


def packed_mark(file: StoredFile) -> str:
    """Identify a compressed file without opening it."""
    return f"packed-{file.size_bytes}-{int(file.written_at)}"


def of_packed(host: MemberHost, file: StoredFile, peers: set[str], scratch: ExitStack) -> ReadCopy | None:
    """`of_file` for a compressed snapshot, which stays unpacked on this machine until `scratch` is closed."""
    packed = scratch.enter_context(fetched(host.ssh, file.path)) if host.ssh else file.path
    unpacked = replace(file, path=scratch.enter_context(opened_snapshot(packed)))
    if (read := of_file(CopyKind.SNAPSHOT, replace(host, ssh=""), unpacked, peers)) is None:
        return None
    copy = replace(read.copy, name=name_of_path(host, file.path), ssh=host.ssh, path=file.path, mark=packed_mark(file))
    return replace(read, copy=copy)


def _describe(kind: CopyKind, host: MemberHost, path: str, position: DataPosition) -> DataCopy:
    lacks_log = kind is not CopyKind.SNAPSHOT and (not position.has_log or position.is_log_truncated)
    return DataCopy(
        kind=kind,
        name=name_of_path(host, path),
        revision=position.revision,
        written_at=float(position.written),
        is_damaged=lacks_log or not position.db_revision,
        has_db_only=lacks_log,
        ssh=host.ssh,
        path=path,
        peers=frozenset(url for member in position.members for url in member.peer_urls),
        cluster_id=f"{position.cluster_id:x}",
    )


def is_from_repair(directory: StoredFile) -> bool:
    """Whether balsadm has moved it aside, after the operator confirmed what that loses."""
    return bool(_MOVED_BY_REPAIR.search(directory.path))


def is_placed_by_repair(listing: HostListing, origin: DataOrigin) -> bool:
    """Whether balsadm has installed the member's data. It writes the new data before it moves the old aside."""
    return any(is_from_repair(old) and old.written_at >= origin.created_at for old in listing.moved)


def worth_reading(listing: HostListing, origin: DataOrigin | None) -> list[StoredFile]:
    """The newest snapshots, and the last before the member began: a job goes on saving an emptied cluster."""
    earlier = [file for file in listing.snapshots if origin is not None and file.written_at <= origin.placed_at]
    largest = sorted(listing.snapshots, key=lambda file: -file.size_bytes)[:1]
    return list(dict.fromkeys([*_newest(listing.snapshots), *_newest(earlier), *largest]))


def _newest(files: Sequence[StoredFile]) -> list[StoredFile]:
    counts: Counter[str] = Counter()
    selected = []
    for file in files:
        counts[directory := posixpath.dirname(file.path)] += 1
        if counts[directory] <= _PER_DIRECTORY:
            selected.append(file)
    return selected[:_PER_GROUP]


def read_keys(read: ReadCopy) -> KeySet:
    """All keys of a copy, with its log applied. Of damaged files, what a salvage saves. Raises Problem, OSError."""
    if not read.db_path:
        return salvage_member_keys(read.host).keys
    position = read.position
    is_applied = position.has_log and all(index <= position.db_index for index in position.writes)
    if read.copy.kind is CopyKind.SNAPSHOT or read.copy.has_db_only or (is_applied and not position.db_reason):
        return read_snapshot_keys(read.host.ssh, read.db_path)
    return salvage_directory_keys(read.host.ssh, read.copy.path).keys


def salvaged(damaged: ReadCopy) -> tuple[DataCopy, KeySet | None]:
    """A member with what a salvage on this machine saves of its files, if anything. Raises Problem, OSError."""
    try:
        keys, result = salvage_member_keys(damaged.host)
    except Problem as problem:
        if problem.id != "does-not-restore":
            raise
        return replace(damaged.copy, is_unusable=True), None
    holes = (range(first, min(last or result.revision, result.revision) + 1) for first, last in result.loss.revisions)
    return replace(damaged.copy, revision=result.revision, missing_revisions=sum(map(len, holes))), keys
