"""Reads a WAL on this machine. It may have gigabytes of values, so only each request's kind and checksum is kept.

local_positions.py uses the summary to compare members. A later record can replace earlier ones. For example, the file
has puts at the indexes 60 and 61, and then the removal of a member at 61, from --force-new-cluster. Then `writes` has
only 60, and `discarded` has 61.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from balsad.balsadm.cluster.member_records import KnownMember, member_of_json
from balsad.balsadm.history.wal_replay.log_entries import may_write_keys, operation_of, store_request
from balsad.balsadm.survey.member_files.auth_and_leases import LOCK_IDS
from balsad.balsadm.survey.member_files.member_list import hex_ids, promoted
from balsad.base.wire import WireError
from balsad.server.env.protocols import Disk
from balsad.server.raft.codec import decode_conf_change
from balsad.server.raft.messages import ConfChange, ConfChangeType, Entry, EntryType
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.record import WalSnapshot, decode_metadata
from balsad.server.storage.wal.replay import Decoder, Replay, read_log, valid_snapshot_entries
from balsad.server.storage.wal.replay import replay as replay_log
from balsad.server.storage.wal.segments import segments_from
from balsad.server.v2store.requests import Request, is_of_clients, request_in

_KEY_WRITES: Final = ("put", "delete_range", "txn", "lease_revoke")
_AUTH_READS: Final = ("_get", "_list", "_status")


class LoggedWrite(NamedTuple):
    """A request that may change a client's keys, leases, users or roles."""

    operation: str
    lease_id: int | None = None
    """The lease that it grants or revokes."""

    @property
    def may_change_keys(self) -> bool:
        return self.operation in _KEY_WRITES

    @property
    def is_grant(self) -> bool:
        return self.operation == "lease_grant"

    @property
    def changes_auth(self) -> bool:
        return self.operation.startswith("auth_") and not self.operation.endswith(_AUTH_READS)


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSummary:
    """The log after its last Raft snapshot, `start`. The mappings are by index."""

    cluster_id: int
    member_id: int
    start: WalSnapshot
    commit: int
    entries: Sequence[Entry]
    """Only the membership changes still have their data."""
    writes: Mapping[int, LoggedWrite]
    checksums: Mapping[int, int]
    """Of all requests, also those that are no writes."""
    discarded: Mapping[int, int]
    """The checksums of the writes that --force-new-cluster has cut off."""
    has_v2_writes: bool
    published: Mapping[str, str]
    """What the cluster itself has written to the v2 tree, by path."""

    def term_starts(self) -> tuple[tuple[int, int], ...]:
        """Return the index and the term of each entry that begins a term."""
        term = self.start.term
        starts = [(self.start.index, term)]
        for entry in self.entries:
            if entry.term != term:
                term = entry.term
                starts.append((entry.index, term))
        return tuple(starts)

    def has_own_removal(self) -> bool:
        """Whether an entry removes this member. A removed member often does not learn that it was committed."""
        return f"{self.member_id:x}" in self.changed_ids(ConfChangeType.REMOVE_NODE)

    def changed_ids(self, kind: ConfChangeType) -> frozenset[str]:
        """Return the members for which it has a change of this kind. ADD_NODE adds a voter, or promotes a learner."""
        changes = []
        for entry in self.entries:
            if entry.type == EntryType.CONF_CHANGE:
                with suppress(ValueError):  # the cluster has rejected a malformed change too
                    changes.append(decode_conf_change(entry.data))
        return hex_ids(change.node_id for change in changes if change.type == kind)

    def members_after(
        self, index: int, listed: Iterable[KnownMember], removed_ids: Iterable[str]
    ) -> tuple[tuple[KnownMember, ...], frozenset[str]]:
        """Apply the membership changes after `index`. Returns the members and the IDs of the removed ones."""
        members = {member.id: member for member in listed}
        removed = set(removed_ids)
        changes = [entry for entry in self.entries if entry.type == EntryType.CONF_CHANGE and entry.index > index]
        for entry in changes:
            # A leader proposes a change only when the one before it is committed.
            is_committed = entry.index <= self.commit or entry is not changes[-1]
            with suppress(ValueError):  # the cluster has rejected a malformed change too
                change = decode_conf_change(entry.data)
                member_id = f"{change.node_id:x}"
                if change.type != ConfChangeType.REMOVE_NODE:
                    if member_id not in removed:
                        _add_or_update(members, change)
                elif is_committed and member_id in members:
                    del members[member_id]
                    removed.add(member_id)
        return tuple(members.values()), frozenset(removed)


def summarize_log(disk: Disk, wal_dir: str, *, was_always_alone: bool, since: int = 0) -> LogSummary:
    """Read a WAL. `was_always_alone` says that its member has never had a peer. Raises StorageError.

    With `since`, the directory has only the segments from that committed entry on. It is read as if the member had
    taken a Raft snapshot there.
    """
    snapshots = valid_snapshot_entries(disk, wal_dir)
    start = snapshots[-1] if snapshots else WalSnapshot()
    requests = _RequestRecorder(max(start.index, since), was_always_alone=was_always_alone)
    if start.index < since:
        start, replay = _replay_since(disk, wal_dir, since, requests.record)
    else:
        replay = read_log(disk, wal_dir, start, requests.record)
    member_id, cluster_id = decode_metadata(replay.metadata)
    return LogSummary(
        cluster_id=cluster_id,
        member_id=member_id,
        start=start,
        commit=replay.hard_state.commit,
        entries=replay.entries,
        writes=requests.writes,
        checksums=requests.checksums,
        discarded=requests.discarded,
        has_v2_writes=requests.has_v2_writes,
        published=requests.published,
    )


def _replay_since(
    disk: Disk, wal_dir: str, index: int, abridge: Callable[[Entry], Entry]
) -> tuple[WalSnapshot, Replay]:
    """Read the entries after a committed one, and return them with its position."""
    with closing(Decoder(disk, segments_from(disk, wal_dir, index), stop_when_torn=True)) as decoder:
        replayed = replay_log(decoder, WalSnapshot(index - 1, 0), abridge, is_recorded=False)
    if not replayed.entries:
        raise StorageError(wal_dir, f"wal: entry {index} not found")
    return WalSnapshot(index, replayed.entries.pop(0).term), replayed


class _RequestRecorder:
    """Gets each entry while the WAL is read, so that the values need not stay in memory."""

    def __init__(self, snapshot_index: int, *, was_always_alone: bool) -> None:
        self.writes: dict[int, LoggedWrite] = {}
        self.checksums: dict[int, int] = {}
        self.discarded: dict[int, int] = {}
        self.has_v2_writes = False
        self.published: dict[str, str] = {}
        self._snapshot_index = snapshot_index
        self._was_always_alone = was_always_alone
        self._last_index = 0

    def record(self, entry: Entry) -> Entry:
        """Record the next entry of the file, and return it without its request."""
        self._forget_replaced(entry)
        self._last_index = entry.index
        is_request = entry.type == EntryType.NORMAL and bool(entry.data)
        if entry.index <= self._snapshot_index or not is_request:
            return entry
        self.checksums[entry.index] = zlib.crc32(entry.data)
        if (write := _write_in(entry)) is not None:
            self.writes[entry.index] = write
        elif (request := _v2_write_in(entry)) is not None:
            if is_of_clients(request):
                self.has_v2_writes = True
            else:
                self.published[request.path] = request.val
        return Entry(entry.type, entry.term, entry.index, b"")

    def _forget_replaced(self, entry: Entry) -> None:
        """Drop the earlier entries from this entry's index on. A WAL is append-only, so it still has their records."""
        # A later leader replaces entries with an empty one, and --force-new-cluster with the removal of a member.
        # A member without peers has no other leader, so only that flag can have replaced its entries.
        is_forced = entry.type != EntryType.NORMAL or self._was_always_alone
        for index in range(entry.index, self._last_index + 1):
            if is_forced and index in self.writes:
                self.discarded[index] = self.checksums[index]
            self.writes.pop(index, None)
            self.checksums.pop(index, None)


def _add_or_update(members: dict[str, KnownMember], change: ConfChange) -> None:
    """Apply an addition, a promotion or new peer URLs, unless etcd would reject it. Raises ValueError."""
    fields = json.loads(change.context or b"{}")
    new = member_of_json({**fields, "id": change.node_id})
    old = members.get(new.id)
    if old is not None and fields.get("isPromote"):
        members[new.id] = promoted(old)
        return
    others = [member for member in members.values() if member is not old]
    is_url_taken = any(set(new.peer_urls) & set(other.peer_urls) for other in others)
    if new.peer_urls and not is_url_taken:
        members[new.id] = new if old is None else replace(old, peer_urls=new.peer_urls)


def _write_in(entry: Entry) -> LoggedWrite | None:
    """Classify a request. None unless it may change a client's data, which balsadm's own lock does not."""
    if (request := store_request(entry)) is None:
        return None
    operation = operation_of(request)
    if operation in ("lease_grant", "lease_revoke"):
        lease_id = getattr(request, operation).ID
        return None if lease_id in LOCK_IDS else LoggedWrite(operation, lease_id)
    write = LoggedWrite(operation)
    if write.changes_auth or (write.may_change_keys and may_write_keys(request)):
        return write
    return None


def _v2_write_in(entry: Entry) -> Request | None:
    try:
        request = request_in(entry.data)
    except (WireError, DecodeError):  # no member can have applied it
        return None
    return request if request is not None and request.method in ("PUT", "POST") else None
