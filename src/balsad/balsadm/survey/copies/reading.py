"""Reads copies on their hosts: a few pages of each db file, and the log if there is one."""

from __future__ import annotations

import os
import posixpath
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.base.journal import STAMP
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.salvage import salvage
from balsad.balsadm.history.snapshot_file import opened_snapshot
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import HostListing, StoredFile, fetched
from balsad.balsadm.survey.copies.leads import peer_addresses
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy
from balsad.balsadm.survey.data.positions import DataPosition, read_stored
from balsad.balsadm.survey.data.sampled_writes import Sample, read_sample

_PER_DIRECTORY: Final = 2
_PER_GROUP: Final = 4
_MOVED_BY_REPAIR: Final = re.compile(rf"/(member|repair)\.(?=[\d-]+_){STAMP}(/|$)")


@dataclass(frozen=True, slots=True)
class ReadCopy:
    """A copy with what is needed to compare it."""

    copy: DataCopy
    host: MemberHost
    position: DataPosition
    sample: Sample


def name_of_path(host: MemberHost, path: str) -> str:
    return f"{host.ssh}:{path}" if host.ssh else path


def of_server(kind: CopyKind, host: MemberHost, position: DataPosition) -> ReadCopy:
    """Raises Problem."""
    copy = _describe(kind, host, f"{host.data_dir}/member", position)
    return ReadCopy(
        replace(copy, name=host.name), host, position, read_sample(host) if position.db_revision else Sample()
    )


def of_file(kind: CopyKind, host: MemberHost, file: StoredFile, peers: set[str]) -> ReadCopy | None:
    """None unless it has a member at one of the addresses `peers`. Raises Problem, OSError."""
    db_path = file.path if kind is CopyKind.SNAPSHOT else f"{file.path}/snap/db"
    position = read_stored(host, db_path)
    if peers.isdisjoint(peer_addresses(position.members)):
        return None
    if kind is CopyKind.SNAPSHOT and position.db_reason:
        raise Problem("system", path=db_path, reason=position.db_reason)
    if kind is CopyKind.DIRECTORY:
        position = read_stored(host, db_path, f"{file.path}/wal")
    sample = read_sample(host, db_path)
    if 0 < sample.revision < position.db_revision and not position.writes:  # a raised revision stands for no write
        position = replace(position, db_revision=sample.revision, revision=sample.revision)
    copy = replace(_describe(kind, host, file.path, position), written_at=file.written_at)
    return ReadCopy(copy, host, position, sample)


def of_packed(host: MemberHost, file: StoredFile, peers: set[str], scratch: ExitStack) -> ReadCopy | None:
    """`of_file` for a compressed snapshot, which stays unpacked on this machine until `scratch` is closed."""
    packed = scratch.enter_context(fetched(host.ssh, file.path)) if host.ssh else file.path
    unpacked = replace(file, path=scratch.enter_context(opened_snapshot(packed)))
    if (read := of_file(CopyKind.SNAPSHOT, replace(host, ssh=""), unpacked, peers)) is None:
        return None
    return replace(read, copy=replace(read.copy, name=name_of_path(host, file.path), ssh=host.ssh, path=file.path))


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


def is_placed_by_repair(listing: HostListing) -> bool:
    """Whether balsadm has installed the member's data. It writes the new data before it moves the old aside."""
    return any(is_from_repair(old) and old.written_at >= listing.began_at for old in listing.moved)


def worth_reading(listing: HostListing) -> list[StoredFile]:
    """The newest snapshots, and the last before the member began: a job goes on saving an emptied cluster."""
    earlier = [file for file in listing.snapshots if file.written_at <= listing.began_at]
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


def salvaged(damaged: ReadCopy) -> DataCopy:
    """With what a salvage on this machine saves of a member's files. Raises Problem, OSError."""
    with scratch_dir(os.environ, "restores") as directory:
        files, scratch, path = (os.path.join(directory, name) for name in ("copy", "work", "db"))
        HostWork(damaged.host, "").fetch_data_dir(files)
        try:
            result = salvage(files, scratch, path)
        except Problem as problem:
            if problem.id != "does-not-restore":
                raise
            return replace(damaged.copy, is_unusable=True)
    holes = (range(first, min(last or result.revision, result.revision) + 1) for first, last in result.loss.revisions)
    return replace(damaged.copy, revision=result.revision, missing_revisions=sum(map(len, holes)))
