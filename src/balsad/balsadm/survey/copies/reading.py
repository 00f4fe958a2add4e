"""Reads copies on their hosts, in three steps. Each costs more than the last, and most copies need only the first.

    of_server, of_file, of_packed       a `ReadCopy`: the revision, the members, and a sample of the db file's writes
    with_log                            adds the log of an old directory
    read_keys, read_v2_keys, salvaged   all keys

A *copy* is any set of the cluster's data: that of a server, a snapshot file, or an old `member` directory.

    `DataCopy`      what is reported about it; its `mark` is a fingerprint by which an operator's choice is remembered
    `DataPosition`  what its db file and its log (the WAL) show: revision, indexes, members, and damage
    `Sample`        a few of its writes, which are enough to test whether two copies have one history

A *bump* is the amount by which a restore has raised the revision without any write.
"""

from __future__ import annotations

import posixpath
import time
import zlib
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from balsad.balsadm.base.problem import DoesNotRestore, Problem
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.opening.data_dir import data_dir_of, db_of_data_dir
from balsad.balsadm.history.opening.snapshot_file import opened_snapshot
from balsad.balsadm.history.opening.v2_keys import V2State, read_v2, read_v2_on_host
from balsad.balsadm.hosts.files import file_size
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import StoredFile, fetched
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.usage import snapshot_has_v2_keys
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.local_positions import read_rebuilt
from balsad.balsadm.survey.member_files.positions import read_stored
from balsad.balsadm.survey.member_files.remote_db import UnreadableDb
from balsad.balsadm.survey.member_files.sampled_writes import Sample, read_sample
from balsad.balsadm.survey.member_files.stored_keys import (
    read_applied_keys,
    read_once,
    read_snapshot_keys,
    salvage_directory_keys,
    salvage_member_keys,
)
from balsad.balsadm.survey.member_search.leads import peer_addresses
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy
from balsad.balsadm.survey.readings.host import EMPTY_REVISION
from balsad.balsadm.survey.table.copy_order import is_leftover
from balsad.server.storage.wal.segments import segment_name


@dataclass(frozen=True, slots=True)
class ReadCopy:
    """A copy with what is needed to compare it."""

    copy: DataCopy
    host: MemberHost
    position: DataPosition
    sample: Sample = field(default_factory=Sample)
    db_path: str = ""
    """The db file on `host`, if a search has found it. Empty for the server's own."""
    has_unread_log: bool = False
    may_have_v2_keys: bool = False
    """Whether its log or raft snapshot mentions one. Not set while its log is unread."""
    packed_v2: V2State | None = None
    """The v2 keys of a data directory in an archive, which are read while it is unpacked."""

    @property
    def has_writes(self) -> bool:
        return self.position.has_writes or self.may_have_v2_keys


def name_of_path(host: MemberHost, path: str) -> str:
    """Return the name by which commands select a file: HOST:PATH, or the plain path on this machine."""
    return f"{host.ssh}:{path}" if host.ssh else path


def of_server(kind: CopyKind, host: MemberHost, position: DataPosition) -> ReadCopy:
    """Sample the data of a member or a former member, whose log has been read. Raises Problem."""
    sample = read_sample(host) if position.has_db else Sample()
    copy = _describe(kind, host, f"{host.data_dir}/member", position)
    copy = replace(copy, name=host.name, mark=_mark(position, sample))
    return ReadCopy(copy, host, position, sample, may_have_v2_keys=_mentions_v2_keys(host, copy.path, position))


def of_file(kind: CopyKind, host: MemberHost, file: StoredFile, peers: set[str]) -> ReadCopy | None:
    """Sample a snapshot, or the db file of an old directory. Raises Problem, OSError.

    Returns None for the file of another cluster, which lists no member at one of the addresses `peers`.
    An archive of `etcdctl backup` lists no members at all, so it may be this cluster's.
    """
    db_path = file.path if kind is CopyKind.SNAPSHOT else f"{file.path}/snap/db"
    try:
        position = read_stored(host, db_path)
        if kind is CopyKind.DIRECTORY and not position.has_db:
            raise UnreadableDb(db_path, "its db file is missing or empty")
    except UnreadableDb as damage:
        copy = DataCopy(kind=kind, name=file.path, written_at=file.written_at)
        # Only a directory has a log from which to rebuild its db file. That is skipped if its last write is
        # over a week old.
        if kind is CopyKind.SNAPSHOT or is_leftover(copy, time.time()):
            raise
        return _of_rebuilt_directory(host, file, peers, damage)
    # A local data directory without members is taken for the result of `etcdctl backup`.
    is_v2_backup = not position.members and not host.ssh and data_dir_of(db_path) is not None
    if not is_v2_backup and peers.isdisjoint(peer_addresses(position.members)):
        return None
    if kind is CopyKind.SNAPSHOT and position.db_reason:  # the reason why the db file is unusable
        raise Problem("system", path=db_path, reason=position.db_reason)
    sample = read_sample(host, db_path)
    # The last write is below the file's revision if a restore has bumped that. Report the revision of the write.
    if sample.revision is not None and sample.revision < position.db_revision:
        revision = max(sample.revision, EMPTY_REVISION)
        position = replace(position, db_revision=revision, revision=revision)
    copy = replace(
        # Describe a directory as a snapshot too: otherwise its log, which is not read yet, would count as missing.
        _describe(CopyKind.SNAPSHOT, host, file.path, position),
        kind=kind,
        written_at=file.written_at,
        mark=_mark(position, sample),
        is_trusted=file.is_trusted,
        owner=file.owner,
    )
    return ReadCopy(copy, host, position, sample, db_path, has_unread_log=kind is CopyKind.DIRECTORY)


def _of_rebuilt_directory(host: MemberHost, file: StoredFile, peers: set[str], damage: UnreadableDb) -> ReadCopy | None:
    """`of_file` for a directory whose db file must be rebuilt from its log. Raises `damage` if that loses a write.

    Such damage is the usual reason to move a directory aside, and to go back to older data.
    """
    if not file_size(machine_of(host), f"{file.path}/wal/{segment_name(0, 0)}"):  # the first entries were purged
        raise damage
    with suppress(DoesNotRestore), fetched(host.ssh, file.path) as member, db_of_data_dir(member) as db_path:
        position = read_rebuilt(host.name, db_path, f"{member}/wal", str(damage.facts["reason"]))
        if peers.isdisjoint(peer_addresses(position.members)):
            return None
        sample = read_sample(replace(host, ssh=""), db_path).until(position.db_revision)
        copy = replace(
            _describe(CopyKind.DIRECTORY, host, file.path, position),
            is_damaged=True,
            # The time of its db file is that of the damage.
            written_at=max((segment.stat().st_mtime for segment in Path(member).glob("wal/*.wal")), default=None),
            mark=_mark(position, sample),
            is_trusted=file.is_trusted,
            owner=file.owner,
        )
        has_v2 = _mentions_v2_keys(host, file.path, position)
        return ReadCopy(copy, host, position, sample, f"{file.path}/snap/db", may_have_v2_keys=has_v2)
    raise damage


def with_log(directory: ReadCopy) -> ReadCopy:
    """Transfer the log of a directory, of which only the db file was read. Raises Problem, OSError."""
    copy = directory.copy
    position = read_stored(directory.host, directory.db_path, f"{copy.path}/wal")
    if not position.writes:  # the log adds no write, so keep the revision from which `of_file` has removed a bump
        position = replace(position, db_revision=directory.position.db_revision, revision=copy.revision)
    whole = _describe(copy.kind, directory.host, copy.path, position)
    whole = replace(whole, written_at=copy.written_at, mark=copy.mark, is_trusted=copy.is_trusted, owner=copy.owner)
    has_v2 = _mentions_v2_keys(directory.host, copy.path, position)
    return replace(directory, copy=whole, position=position, has_unread_log=False, may_have_v2_keys=has_v2)


def _mentions_v2_keys(host: MemberHost, member_dir: str, position: DataPosition) -> bool:
    """Whether the log, or the raft snapshot before it, has a v2 key. Raises Problem."""
    if host.pod:  # they could not be compared, because the files of a serving pod are not read
        return False
    begins_with_snapshot = position.begins > 0
    return position.has_v2_writes or (begins_with_snapshot and snapshot_has_v2_keys(host, member_dir))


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
    v2 = read_v2(data_dir) if (data_dir := data_dir_of(unpacked.path)) else V2State()
    return replace(read, copy=copy, may_have_v2_keys=bool(v2.saved), packed_v2=v2)


def _describe(kind: CopyKind, host: MemberHost, path: str, position: DataPosition) -> DataCopy:
    """Build the `DataCopy` of the files at `path`. Only a snapshot is intact without a log."""
    lacks_log = kind is not CopyKind.SNAPSHOT and (not position.has_log or position.is_log_truncated)
    return DataCopy(
        kind=kind,
        name=name_of_path(host, path),
        revision=position.revision,
        written_at=position.written,
        is_damaged=lacks_log or not position.has_db,
        has_db_only=lacks_log,
        ssh=host.ssh,
        path=path,
        peers=frozenset(url for member in position.members for url in member.peer_urls),
        cluster_id=f"{position.cluster_id:x}",
    )


def read_keys(read: ReadCopy) -> KeySet:
    """Read all keys of a copy, with its log applied; of damaged files, what is intact. Raises Problem, OSError."""
    copy = read.copy
    if not read.db_path:  # a server's own data
        if not copy.is_damaged and _is_db_file_enough(read):
            with suppress(Problem):  # the log may still rebuild it
                return read_applied_keys(read.host, read.position)
        return salvage_member_keys(read.host, read.position).keys
    # A file or an old directory. `read_once` caches its keys under this identity, which changes with the files.
    identity = (copy.name, copy.mark, copy.written_at, read.position.end)
    if _is_db_file_enough(read):
        return read_once(identity, lambda: read_snapshot_keys(read.host.ssh, read.db_path))
    return read_once(identity, lambda: salvage_directory_keys(read.host.ssh, copy.path).keys)


def _is_db_file_enough(read: ReadCopy) -> bool:
    """Whether the copy has no log, or one that adds nothing to its intact db file."""
    if read.copy.kind is CopyKind.SNAPSHOT or read.copy.has_db_only:
        return True
    position = read.position
    return position.has_log and not position.unapplied_indexes and position.has_intact_db


def read_v2_keys(read: ReadCopy) -> V2State:
    """Read the v2 keys of a copy, which is transferred only if it may have any. Raises Problem, OSError."""
    if read.packed_v2 is not None:
        return read.packed_v2
    if not read.may_have_v2_keys:
        return V2State()
    if not read.db_path:  # a server's own data
        return read_v2_on_host(read.host)
    with fetched(read.host.ssh, read.copy.path) as member:
        return read_v2(posixpath.dirname(member))


def salvaged(damaged: ReadCopy) -> tuple[DataCopy, KeySet | None]:
    """Salvage a copy of a damaged member's files. Raises Problem, OSError.

    Returns the member with the revisions that were saved, and its keys; None in their place if nothing was saved.
    """
    try:
        keys, result = salvage_member_keys(damaged.host, damaged.position)
    except DoesNotRestore:
        return replace(damaged.copy, is_unusable=True), None
    missing_count = 0
    # Count the lost revisions up to the last saved one. They are inclusive ranges, and 0 is an unknown end.
    for first, last in result.loss.revisions:
        is_open_ended = last == 0
        end = result.revision if is_open_ended else min(last, result.revision)
        missing_count += max(0, end - first + 1)
    return replace(damaged.copy, revision=result.revision, missing_revisions=missing_count), keys
