"""The position of a member's data, read from its own files: its cluster, its log, its revision and its member list.

The member may be running or stopped. Nothing is changed. The roster, the data gate and the choice of a survivor all
read files through this module. Where a running member's files are in use, a plan uses what its API reports instead.
"""

from __future__ import annotations

import json
import os
import struct
import tempfile
import zlib
from collections.abc import Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, member_of_json
from balsad.balsadm.history.log_entries import operation_of, store_request, written_keys
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import fetch_log
from balsad.balsadm.hosts.transport.machine import FilesInUse, HostFailed, HostUnreachable, on_all
from balsad.balsadm.survey.member_files.auth_and_leases import LOCK_IDS, StateMark, StoredState, read_state
from balsad.balsadm.survey.member_files.remote_db import plausible_revision, read_db
from balsad.errors import RequestError
from balsad.server.env import Disk
from balsad.server.env.real import real_env
from balsad.server.offline.db_file import compacted_revision, open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.raft.codec import decode_conf_change
from balsad.server.raft.messages import ConfChangeType, ConfState, Entry, EntryType
from balsad.server.storage import DataDir, StorageError, WalSnapshot, schema
from balsad.server.storage.bolt import View
from balsad.server.storage.wal import decode_metadata, read_log, valid_snapshot_entries

_KEY_WRITES: Final = ("put", "delete_range", "txn", "lease_revoke")
_AUTH_READS: Final = ("_get", "_list", "_status")
UNKNOWN_WRITE: Final = (0, 0)
_read_positions: Final[dict[tuple[str, str, str], DataPosition]] = {}
"""By host, data dir and fingerprint: a log is transferred again only if its files have changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DataPosition:
    """What a member's files show."""

    name: str
    cluster_id: int = 0
    member_id: int = 0
    term: int = 0
    index: int = 0
    begins: int = 0
    """The index after which the log has entries."""
    commit: int = 0
    """Up to here all members of the cluster have the same entries."""
    terms: tuple[tuple[int, int], ...] = ()
    """(index, term) of each entry that begins a term."""
    changed: int = 0
    """The index of the last change of members in it."""
    writes: tuple[int, ...] = ()
    """The indexes of the entries that may change keys, leases, users or roles."""
    checksums: Mapping[int, int] = field(default_factory=dict, compare=False, repr=False)
    """Of each request, by index. Requests have unique IDs, so another installation does not repeat them."""
    discarded: Mapping[int, int] = field(default_factory=dict, compare=False, repr=False)
    """The same of the writes that --force-new-cluster has cut from the log, which a quorum may have acknowledged."""
    written: float = 0.0
    reason: str = ""
    """Why its log cannot be read; empty if it can. See `has_log`."""
    db_revision: int = 0
    """0 if the db file is missing or cannot be read."""
    db_reason: str = ""
    """Why its db file cannot be read, or only in part."""
    revision: int = 0
    """The highest revision that applying the whole log can reach. Entries between an older db file and the beginning of
    the log count as one revision each."""
    db_index: int = 0
    """Of the last entry that its db file has applied."""
    state: StateMark = field(default_factory=StateMark)
    compacted: int = 0
    members: tuple[KnownMember, ...] = ()
    """A member that had not yet published its name has none."""
    removed: frozenset[str] = frozenset()
    """The IDs of former members."""
    fingerprint: str = ""
    """Changes with every write to the files; empty if there are none."""
    in_use_on: str = ""
    """The host on which its files are in use; empty if they were read. See `is_reported`."""

    closed_at = property(lambda self: self.in_use_on)  # an alias, for compatibility

    @property
    def has_log(self) -> bool:
        return not self.reason

    @property
    def is_log_truncated(self) -> bool:
        """Whether its db file has applied entries that its log has lost. Raft would not count those."""
        return self.has_log and self.db_index > self.index

    @property
    def has_data(self) -> bool:
        """Whether its log or its db file could be read."""
        return bool(self.cluster_id or self.db_revision)

    @property
    def is_reported(self) -> bool:
        """Whether its files are in use, so that this is only what the running member reports.

        `index` is then its commit index and `term` its current term: its log may be longer, and end in an earlier term.
        """
        return bool(self.in_use_on)

    @property
    def has_exact_revision(self) -> bool:
        """Whether its db file has every write to a key. A write that only the log has may fail, or change nothing."""
        return self.revision == self.db_revision

    @property
    def end(self) -> tuple[int, int]:
        """The term and index of its last entry, by which Raft orders logs."""
        return self.term, self.index

    @property
    def has_writes(self) -> bool:
        return bool(self.writes) or self.db_revision > 1

    @property
    def last_write(self) -> tuple[int, int]:
        """Its term and index. A write before the first entry counts as the last entry that the log has dropped."""
        if self.is_reported:
            return UNKNOWN_WRITE
        index = self.writes[-1] if self.writes else self.begins
        return self.term_at(index), index

    @property
    def voters(self) -> set[str]:
        return {member.id for member in self.members if not member.is_learner}

    def term_at(self, index: int) -> int:
        """0 if the log does not have this entry."""
        if index > self.index:
            return 0
        return max((begin for begin in self.terms if begin[0] <= index), default=(0, 0))[1]


def read_positions(
    hosts: Sequence[MemberHost], directory: str = "", *, or_ask: ClusterClient | None = None
) -> list[DataPosition]:
    """`directory` briefly holds a copy of each log. Raises Problem for an unreachable host, and OSError.

    A member whose files are in use is asked through `or_ask`. Without that, it raises FilesInUse.
    """

    def read(host: MemberHost) -> DataPosition | None:
        try:
            return _read_host(host, scratch)
        except FilesInUse:
            if or_ask is None:
                raise
            return None

    with nullcontext(directory) if directory else scratch_dir(os.environ, "restores") as scratch:
        os.makedirs(scratch, exist_ok=True)
        positions = on_all(hosts, read)
    return [position or _ask_member(or_ask, host) for host, position in zip(hosts, positions, strict=True)]


def _ask_member(cluster: ClusterClient | None, host: MemberHost) -> DataPosition:
    assert cluster is not None
    unknown = DataPosition(name=host.name, in_use_on=host.ssh)
    try:
        status = cluster.at(host.client_urls[0], lambda client: client.maintenance.status(timeout=cluster.timeout_s))
    except (RequestError, Problem):
        return replace(unknown, reason="it is running but does not report its status, and its files are in use")
    return replace(
        unknown,
        cluster_id=status.header.cluster_id,
        member_id=status.header.member_id,
        term=status.raftTerm,
        index=status.raftIndex,
        begins=status.raftIndex,
        commit=status.raftIndex,
        db_revision=status.header.revision,
        revision=status.header.revision,
        members=tuple(member for listed in cluster.memberships(host.client_urls[:1]) for member in listed.members),
    )


def read_copy(name: str, data_dir: str) -> DataPosition:
    """The position of a data dir on this machine."""
    place = DataDir(data_dir)
    try:
        with open_view(place.db) as view:
            db = _read_db_state(view)
    except (OpsError, ValueError, LookupError, TypeError) as error:
        db = _DbState(reason=str(error))
    return _position(real_env().disk, name, place.wal, db)


def read_stored_members(data_dir: str) -> tuple[KnownMember, ...]:
    """The member list in a data dir on this machine; empty if its db file cannot be read. Its member may be running."""
    failures = (OpsError, OSError, ValueError, LookupError, TypeError, struct.error)
    with suppress(*failures), open_view(DataDir(data_dir).db) as view:
        return stored_members(view).members
    return ()


def read_log_end(disk: Disk, name: str, wal_dir: str) -> DataPosition:
    """What a log shows without its db file."""
    return _position(disk, name, wal_dir, _DbState())


def _read_host(host: MemberHost, directory: str) -> DataPosition:
    fingerprint = placement.fingerprint(host)
    key = (host.ssh, host.data_dir, fingerprint)
    if fingerprint and key in _read_positions:
        return replace(_read_positions[key], name=host.name)
    try:
        db = read_db(host, _read_db_state) or _DbState()
    except (HostUnreachable, FilesInUse):
        raise
    except Problem as problem:
        db = _DbState(reason=str(problem.facts.get("reason", problem.id)))
    position = replace(_with_log(host, db, directory), fingerprint=fingerprint)
    if position.has_log and not position.db_reason:
        _read_positions[key] = position
    return position


def read_stored(host: MemberHost, db_path: str, wal_dir: str = "") -> DataPosition:
    """The position of other files on a member's host. Raises Problem, OSError."""
    db = read_db(host, _read_db_state, db_path) or _DbState()
    if not wal_dir:
        return replace(db.position(host.name), reason="it has no log")
    with scratch_dir(os.environ, "restores") as scratch:
        return _with_log(replace(host, wal_dir=wal_dir), db, scratch, is_found=True)


def _with_log(host: MemberHost, db: _DbState, directory: str, *, is_found: bool = False) -> DataPosition:
    with tempfile.TemporaryDirectory(dir=directory) as copy:
        try:
            if is_found:
                fetch_log(host.ssh, host.wal_dir, copy)
            else:
                HostWork(host, "").fetch("wal", copy)
        except HostFailed as problem:
            return replace(db.position(host.name), reason=str(problem.facts["reason"]))
        written = max((file.stat().st_mtime for file in os.scandir(copy)), default=0.0)
        position = _position(real_env().disk, host.name, copy, db)
    reason = position.reason.replace(copy, host.wal_dir or f"{host.data_dir}/member/wal")
    return replace(position, written=written, reason=reason)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredMembers:
    """The member list in a db file."""

    index: int = 0
    members: tuple[KnownMember, ...] = ()
    zombies: tuple[KnownMember, ...] = ()
    """Listed members that were removed, or that raft's configuration lacks."""
    removed: frozenset[str] = frozenset()


def stored_members(view: View) -> StoredMembers:
    """Raises StorageError, ValueError, KeyError, TypeError."""
    buckets = FileBuckets("", view)
    rows = (member_of_json(json.loads(value)) for _, value in buckets.scan(schema.MEMBERS, b"", None))
    listed = sorted((member for member in rows if member.peer_urls), key=lambda member: member.name)
    removed = frozenset(key.decode() for key, _ in buckets.scan(schema.MEMBERS_REMOVED, b"", None))
    stored = buckets.get(schema.META, schema.CONF_STATE)  # from etcd 3.5 on
    state = ConfState() if stored is None else schema.decode_conf_state(stored)
    in_raft = {f"{member_id:x}" for member_id in (*state.voters, *state.learners)}
    is_comparable = any(member.id in in_raft for member in listed)
    zombies = [member for member in listed if member.id in removed or (is_comparable and member.id not in in_raft)]
    return StoredMembers(
        index=schema.read_consistent_index(buckets)[0],
        members=tuple(member for member in listed if member not in zombies),
        zombies=tuple(zombies),
        removed=removed,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class _DbState:
    revision: int = 0
    compacted: int = 0
    stored: StoredMembers = field(default_factory=StoredMembers)
    state: StoredState = field(default_factory=StoredState)
    reason: str = ""

    def position(self, name: str) -> DataPosition:
        """Without the log."""
        return DataPosition(
            name=name,
            db_revision=self.revision,
            db_reason=self.reason,
            db_index=self.stored.index,
            revision=self.revision,
            state=self.state.mark(),
            compacted=self.compacted,
            members=self.stored.members,
            removed=self.stored.removed,
        )


def _read_db_state(view: View) -> _DbState:
    revision = max(1, plausible_revision(view))
    size, needed = len(view.mapping), view.high_water * view.page_size
    reason = f"{view.path} is truncated: it has {size} of {needed} bytes" if size < needed else ""
    return _DbState(
        revision=revision,
        compacted=compacted_revision(view),
        stored=stored_members(view),
        state=read_state(view),
        reason=reason,
    )


def _position(disk: Disk, name: str, wal_dir: str, db: _DbState) -> DataPosition:
    requests: dict[int, tuple[_Write, int]] = {}  # by index, with the checksum
    discarded: dict[int, int] = {}
    end = 0
    was_always_alone = len(db.stored.members) == 1 and not db.stored.removed  # so no other leader has replaced entries

    def abridge(entry: Entry) -> Entry:
        """A log may have gigabytes of values."""
        nonlocal end
        for index in range(entry.index, end + 1):
            write, checksum = requests.pop(index, (_Write(), 0))
            # A later leader replaces entries with an empty one, and --force-new-cluster with the removal of a member.
            if write.operation and (entry.type != EntryType.NORMAL or was_always_alone):
                discarded[index] = checksum
        end = entry.index
        if entry.index <= start.index or entry.type != EntryType.NORMAL or not entry.data:
            return entry
        requests[entry.index] = (_write_in(entry), zlib.crc32(entry.data))
        return Entry(entry.type, entry.term, entry.index, b"")

    try:
        start = (valid_snapshot_entries(disk, wal_dir) or [WalSnapshot()])[-1]
        replay = read_log(disk, wal_dir, start, abridge)
    except StorageError as error:
        return replace(db.position(name), reason=str(error))
    entries, commit = replay.entries, replay.hard_state.commit
    last = entries[-1] if entries else start
    kept = {entry.index: requests[entry.index] for entry in entries if entry.index in requests}
    writes = {index: write for index, (write, _) in kept.items() if write.operation}
    unapplied = [write for index, write in writes.items() if index > db.stored.index]
    # An older db file may have been copied here, or the leader's snapshot may not be installed yet.
    skipped = max(0, start.index - db.stored.index)
    revision = db.revision + skipped + sum(write.operation in _KEY_WRITES for write in unapplied)
    state = db.state.mark(
        [(write.lease_id, write.operation == "lease_grant") for write in unapplied if write.lease_id],
        has_pending_auth=any(write.operation.startswith("auth_") for write in unapplied),
    )
    # Without a db file, only a log that begins with the first entry has all members.
    members, removed = _members_after(db.stored, entries, commit) if db.revision or not start.index else ((), ())
    member_id, cluster_id = decode_metadata(replay.metadata)
    return replace(
        db.position(name),
        cluster_id=cluster_id,
        member_id=member_id,
        term=last.term,
        index=last.index,
        begins=start.index,
        commit=commit,
        terms=_terms([(start.index, start.term), *((entry.index, entry.term) for entry in entries)]),
        changed=max((entry.index for entry in entries if entry.type != EntryType.NORMAL), default=0),
        writes=tuple(writes),
        checksums={index: checksum for index, (_, checksum) in kept.items()},
        discarded=discarded,
        revision=revision if db.revision else 0,
        state=StateMark() if skipped else state,
        members=members,
        removed=frozenset(removed),
    )


def _terms(entries: Sequence[tuple[int, int]]) -> tuple[tuple[int, int], ...]:
    before = (None, *(term for _, term in entries))
    return tuple(entry for entry, last in zip(entries, before, strict=False) if entry[1] != last)


class _Write(NamedTuple):
    operation: str = ""
    lease_id: int = 0
    """Of a lease that it grants or revokes."""


def _write_in(entry: Entry) -> _Write:
    """Empty unless the entry may change a client's data, which balsadm's own lock does not."""
    if (request := store_request(entry)) is None:
        return _Write()
    operation, lease_id = operation_of(request), 0
    if operation in ("lease_grant", "lease_revoke"):
        lease_id = getattr(request, operation).ID
        is_write = lease_id not in LOCK_IDS
    elif operation.startswith("auth_"):
        is_write = not operation.endswith(_AUTH_READS)
    else:
        is_write = operation in _KEY_WRITES and bool(written_keys(request))
    return _Write(operation, lease_id) if is_write else _Write()


def _members_after(
    stored: StoredMembers, entries: Sequence[Entry], commit: int
) -> tuple[tuple[KnownMember, ...], Iterable[str]]:
    """The members and the removed IDs after the changes that the db lacks. An uncommitted removal does not count."""
    members, removed = {member.id: member for member in stored.members}, set(stored.removed)
    changes = [entry for entry in entries if entry.type == EntryType.CONF_CHANGE and entry.index > stored.index]
    for entry in changes:
        with suppress(ValueError):  # the cluster has rejected it too
            change = decode_conf_change(entry.data)
            member_id = f"{change.node_id:x}"
            if change.type == ConfChangeType.REMOVE_NODE:
                # A leader proposes a change only when the one before it is committed.
                if (entry.index <= commit or entry is not changes[-1]) and member_id in members:
                    del members[member_id]
                    removed.add(member_id)
                continue
            fields = json.loads(change.context or b"{}")
            new, old = member_of_json({**fields, "id": change.node_id}), members.get(member_id)
            is_taken = any(set(new.peer_urls) & set(other.peer_urls) for other in members.values() if other is not old)
            if old is not None and fields.get("isPromote"):
                members[member_id] = replace(old, is_learner=False)
            elif new.peer_urls and not is_taken and member_id not in removed:
                members[member_id] = new if old is None else replace(old, peer_urls=new.peer_urls)
    return tuple(members.values()), removed
