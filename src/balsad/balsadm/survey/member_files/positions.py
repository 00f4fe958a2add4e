"""The position of a member's data, read from its own files: its cluster, its log, its revision and its member list.

The member may be running or stopped. Nothing is changed. Damage is no error: it becomes the position's `reason` or
`db_reason`. Where a running member's files are in use, a plan uses what its API reports instead.
"""

from __future__ import annotations

import json
import os
import struct
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, member_of_json
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import fetch_log
from balsad.balsadm.hosts.transport.machine import FilesInUse, HostFailed, HostUnreachable, on_all
from balsad.balsadm.survey.member_files.auth_and_leases import StateMark, StoredState, read_state
from balsad.balsadm.survey.member_files.log_summary import LogSummary
from balsad.balsadm.survey.member_files.remote_db import plausible_revision, read_db
from balsad.errors import RequestError
from balsad.server.env import Disk
from balsad.server.env.real import real_env
from balsad.server.offline.db_file import compacted_revision, open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.raft.messages import ConfState, EntryType
from balsad.server.storage import DataDir, StorageError, schema
from balsad.server.storage.bolt import View

UNKNOWN_WRITE: Final = (0, 0)
"""In place of the term and index of the last write, if the log was not read. Journals store it."""
_position_cache: Final[dict[tuple[str, str, str], DataPosition]] = {}
"""By host, data dir and fingerprint: a log is transferred again only if its files have changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DataPosition:
    """What a member's files show. Test `has_log` and `has_db` first: the numbers of an unread file are 0.

    Four fields are Raft indexes. In an intact member, they usually have this order:

        begins            db_index             commit                 index
        |-- in the db file --|-- only in the log --|-- perhaps committed --|
    """

    name: str

    # ---- from the log
    cluster_id: int = 0
    member_id: int = 0
    term: int = 0
    index: int = 0
    """The term and index of its last entry."""
    begins: int = 0
    """The index of its last Raft snapshot, after which the log has entries; 0 if the log is whole."""
    commit: int = 0
    """Up to here all members of the cluster have the same entries."""
    terms: tuple[tuple[int, int], ...] = ()
    """(index, term) of each entry that begins a term."""
    changed: int = 0
    """The index of the last change of members in it; 0 if it has none."""
    writes: tuple[int, ...] = ()
    """The indexes of the entries that may change keys, leases, users or roles."""
    has_v2_writes: bool = False
    checksums: Mapping[int, int] = field(default_factory=dict, compare=False, repr=False)
    """The checksum of each request, by index. Requests have unique IDs, so no other installation repeats one."""
    discarded: Mapping[int, int] = field(default_factory=dict, compare=False, repr=False)
    """The checksums of the writes that --force-new-cluster has cut from the log. They may have been acknowledged."""
    written: float | None = None
    """When its log was last modified."""
    reason: str = ""
    """Why its log cannot be read; empty if it can. See `has_log`."""

    # ---- from the db file, and the log entries after it
    db_revision: int = 0
    """The revision of its db file. See `has_db`."""
    db_reason: str = ""
    """Why its db file cannot be read, or only in part."""
    revision: int = 0
    """The highest revision that applying the whole log can reach. Entries between an older db file and the beginning of
    the log count as one revision each."""
    db_index: int = 0
    """The index of the last entry that its db file has applied."""
    state: StateMark = field(default_factory=StateMark)
    """Digests of its users, roles and leases."""
    compacted: int = 0
    """The revision of its last compaction."""
    members: tuple[KnownMember, ...] = ()
    """A member that had not yet published its name has none."""
    removed: frozenset[str] = frozenset()
    """The IDs of former members."""

    # ---- about the files
    fingerprint: str = ""
    """Changes with every write to the files; empty if there are none."""
    in_use_on: str = ""
    """The address of the running pod that uses its files; empty if they were read. Only a pod's can be in use."""

    closed_at = property(lambda self: self.in_use_on)  # an alias, for compatibility

    @property
    def has_log(self) -> bool:
        return not self.reason

    @property
    def has_db(self) -> bool:
        """Whether its db file could be read. Otherwise, both revisions are unknown."""
        return self.db_revision > 0

    @property
    def has_known_revision(self) -> bool:
        return self.revision > 0

    @property
    def has_applied_writes(self) -> bool:
        """Whether its db file is past revision 1, at which every cluster starts."""
        return self.db_revision > 1

    @property
    def unapplied_indexes(self) -> list[int]:
        """The indexes of the writes that only its log has."""
        return [index for index in self.writes if index > self.db_index]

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
        return bool(self.writes) or self.has_applied_writes

    @property
    def last_write(self) -> tuple[int, int]:
        """The term and index of its last write. If the log has none, those of the last entry that it has dropped."""
        if self.is_reported:
            return UNKNOWN_WRITE
        index = self.writes[-1] if self.writes else self.begins
        return self.term_at(index), index

    @property
    def voters(self) -> set[str]:
        return {member.id for member in self.members if not member.is_learner}

    def term_at(self, index: int) -> int:
        """Return the term of an entry. As in Raft, that of an entry which the log does not have is 0."""
        if index > self.index:
            return 0
        for first_index, term in reversed(self.terms):
            if first_index <= index:
                return term
        return 0


def read_positions(
    hosts: Sequence[MemberHost], directory: str = "", *, or_ask: ClusterClient | None = None
) -> list[DataPosition]:
    """Read the files of these members. Raises Problem for an unreachable host, and OSError.

    `directory` briefly holds a copy of each log. A member whose files are in use is asked through `or_ask`. Without
    that, it raises FilesInUse.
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
    """Build a position from the status that a running pod reports. Its `host.ssh` is its address, and never empty."""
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
    return _read_local_log(real_env().disk, name, place.wal, db)


def read_stored_members(data_dir: str) -> tuple[KnownMember, ...]:
    """The member list in a data dir on this machine; empty if its db file cannot be read. Its member may be running."""
    failures = (OpsError, OSError, ValueError, LookupError, TypeError, struct.error)
    with suppress(*failures), open_view(DataDir(data_dir).db) as view:
        return stored_members(view).members
    return ()


def read_log_end(disk: Disk, name: str, wal_dir: str) -> DataPosition:
    """What a log shows without its db file."""
    return _read_local_log(disk, name, wal_dir, _DbState())


def _read_host(host: MemberHost, directory: str) -> DataPosition:
    """Read one member's files, unless they are unchanged since the last time. Damage becomes a reason."""
    fingerprint = placement.fingerprint(host)
    key = (host.ssh, host.data_dir, fingerprint)
    if fingerprint and key in _position_cache:
        return replace(_position_cache[key], name=host.name)
    try:
        db = read_db(host, _read_db_state) or _DbState()
    except (HostUnreachable, FilesInUse):
        raise
    except Problem as problem:
        db = _DbState(reason=str(problem.facts.get("reason", problem.id)))
    position = replace(_with_log(host, db, directory), fingerprint=fingerprint)
    if position.has_log and not position.db_reason:
        _position_cache[key] = position
    return position


def read_stored(host: MemberHost, db_path: str, wal_dir: str = "") -> DataPosition:
    """The position of other files on a member's host. Raises Problem, OSError."""
    db = read_db(host, _read_db_state, db_path) or _DbState()
    if not wal_dir:
        return replace(db.position(host.name), reason="it has no log")
    with scratch_dir(os.environ, "restores") as scratch:
        return _with_log(replace(host, wal_dir=wal_dir), db, scratch, is_untrusted=True)


def _with_log(host: MemberHost, db: _DbState, directory: str, *, is_untrusted: bool = False) -> DataPosition:
    """Transfer the log, and combine it with the db file. `is_untrusted` is for files that a search has found."""
    with tempfile.TemporaryDirectory(dir=directory) as copy:
        try:
            if is_untrusted:
                fetch_log(host.ssh, host.wal_dir, copy)
            else:
                HostWork(host, "").fetch("wal", copy)
        except HostFailed as problem:
            return replace(db.position(host.name), reason=str(problem.facts["reason"]))
        written = max((file.stat().st_mtime for file in os.scandir(copy)), default=None)
        position = _read_local_log(real_env().disk, host.name, copy, db)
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
    """Read the member list of a db file. Raises StorageError, ValueError, KeyError, TypeError."""
    buckets = FileBuckets("", view)
    rows = (member_of_json(json.loads(value)) for _, value in buckets.scan(schema.MEMBERS, b"", None))
    listed = sorted((member for member in rows if member.peer_urls), key=lambda member: member.name)
    removed = frozenset(key.decode() for key, _ in buckets.scan(schema.MEMBERS_REMOVED, b"", None))
    stored = buckets.get(schema.META, schema.CONF_STATE)  # from etcd 3.5 on
    state = ConfState() if stored is None else schema.decode_conf_state(stored)
    in_raft = {f"{member_id:x}" for member_id in (*state.voters, *state.learners)}
    # Without a stored configuration, or with that of the cluster before a restore, every member would be a zombie.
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
    """What a db file shows without its log. The default is for a missing file."""

    revision: int = 0
    compacted: int = 0
    stored: StoredMembers = field(default_factory=StoredMembers)
    state: StoredState = field(default_factory=StoredState)
    reason: str = ""

    def position(self, name: str) -> DataPosition:
        """Return the position that the db file has alone."""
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
    """Read a few pages of a db file. A truncated one is read as far as possible, and gets a reason."""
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


def _read_local_log(disk: Disk, name: str, wal_dir: str, db: _DbState) -> DataPosition:
    """Read a log on this machine, and combine it with the state of its db file."""
    was_always_alone = len(db.stored.members) == 1 and not db.stored.removed
    try:
        log = LogSummary(disk, wal_dir, was_always_alone=was_always_alone)
    except StorageError as error:
        return replace(db.position(name), reason=str(error))
    last = log.entries[-1] if log.entries else log.start
    position = replace(
        db.position(name),
        cluster_id=log.cluster_id,
        member_id=log.member_id,
        term=last.term,
        index=last.index,
        begins=log.start.index,
        commit=log.commit,
        terms=log.term_starts(),
        changed=max((entry.index for entry in log.entries if entry.type != EntryType.NORMAL), default=0),
        writes=tuple(log.writes),
        has_v2_writes=log.has_v2_writes,
        checksums=log.checksums,
        discarded=log.discarded,
    )
    return _with_unapplied_entries(position, db, log)


def _with_unapplied_entries(position: DataPosition, db: _DbState, log: LogSummary) -> DataPosition:
    """Advance the revision, the leases and the member list by the entries that the db file lacks."""
    unapplied = [log.writes[index] for index in position.unapplied_indexes]
    # An older db file may have been copied here, or the leader's snapshot may not be installed yet.
    skipped_count = max(0, position.begins - position.db_index)
    if position.has_db:
        new_revisions = skipped_count + sum(write.may_change_keys for write in unapplied)
        position = replace(position, revision=position.db_revision + new_revisions)

    state = StateMark()  # unknown, because the skipped entries may have changed it
    if not skipped_count:
        leases = [(write.lease_id, write.is_grant) for write in unapplied if write.lease_id is not None]
        state = db.state.mark(leases, has_pending_auth=any(write.changes_auth for write in unapplied))
    position = replace(position, state=state)

    # Without a db file, only a log that begins with the first entry has all members.
    if position.has_db or position.begins == 0:
        members, removed = log.members_after(position.db_index, position.members, position.removed)
        position = replace(position, members=members, removed=removed)
    return position
