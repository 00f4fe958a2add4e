"""Raft log entries as salvage needs them: which change the store, which keys they name, and how to replay them.

To *salvage* is to recover the keys of a damaged data directory, by replaying the intact entries of its log. The *store*
here is what clients change through the v3 API: keys, leases, users and alarms.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import chain
from typing import Final

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError

from balsad.balsadm.base.files import private_opener
from balsad.server.env.real import UnsyncedDisk
from balsad.server.proto.entries import decode_entry, recursion_limit_for
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.proto.rpc_pb2 import PutRequest, RequestOp, TxnRequest
from balsad.server.raft.codec import decode_conf_change
from balsad.server.raft.messages import ConfChangeType, Entry, EntryType, HardState
from balsad.server.storage.wal.options import NO_SYNC, WalOptions
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.replay import valid_snapshot_entries
from balsad.server.storage.wal.writer import Wal
from balsad.server.v2store.requests import is_request as is_v2_request

_NOT_OF_STORE: Final = frozenset(
    {"header", "ID", "v2", "authenticate", "cluster_version_set", "cluster_member_attr_set", "downgrade_info_set"}
)
"""The fields of an InternalRaftRequest that are no operation on the store."""
_BATCH_BYTES: Final = 4 << 20


def store_request(entry: Entry) -> InternalRaftRequest | None:
    """The request of an entry that concerns keys, leases, users or alarms; None for any other entry."""
    if entry.type != EntryType.NORMAL or is_v2_request(entry.data):
        return None
    try:
        request = decode_entry(entry.data)
    except DecodeError:  # no member can have applied it
        return None
    return request if operation_of(request) and not request.HasField("v2") else None


def operation_of(request: InternalRaftRequest) -> str:
    """The name of the operation, such as `put`; empty if it does not concern the store."""
    return next((field.name for field, _ in request.ListFields() if field.name not in _NOT_OF_STORE), "")


def written_keys(request: InternalRaftRequest) -> list[bytes]:
    """The keys that a request may put or delete; of a range, its start."""
    return list(dict.fromkeys(_written_keys(request)))


def may_write_keys(request: InternalRaftRequest) -> bool:
    """Whether it has `written_keys`. It stops at the first."""
    return any(_written_keys(request))


def _written_keys(request: InternalRaftRequest) -> Iterator[bytes]:
    # Protobuf returns an empty key for each operation that the request does not have. Those are filtered out.
    return filter(None, chain((request.put.key, request.delete_range.key), _txn_keys(request.txn)))


def possible_puts(txn: TxnRequest) -> list[PutRequest]:
    """The puts of all branches, in the order in which they would be applied."""
    puts = []
    for operation in txn.success[:] + txn.failure[:]:
        kind = operation.WhichOneof("request")
        if kind == "request_put":
            puts.append(operation.request_put)
        elif kind == "request_txn":
            puts += [inner.request_put for inner in _operations(operation.request_txn) if inner.HasField("request_put")]
    return puts


def _txn_keys(txn: TxnRequest) -> Iterator[bytes]:
    """Yield the key of each put and delete in a txn, and empty keys for the operations of another kind."""
    for operation in _operations(txn):
        yield operation.request_put.key
        yield operation.request_delete_range.key


def _operations(txn: TxnRequest) -> Iterator[RequestOp]:
    """Yield the operations of both branches in order, each nested txn followed by its own. It uses no recursion."""
    levels = [chain(txn.success, txn.failure)]
    while levels:
        for operation in levels[-1]:
            yield operation
            if operation.HasField("request_txn"):
                levels.append(chain(operation.request_txn.success, operation.request_txn.failure))
                break
        else:
            levels.pop()


def export_entries(entries: Iterable[Entry], path: str) -> None:
    """Write requests as JSON lines in the format of etcd's gateway. Only the owner may read the file."""
    with open(path, "w", opener=private_opener) as file:
        for entry in entries:
            if (request := store_request(entry)) is not None:
                name = operation_of(request)
                with recursion_limit_for(entry.data):
                    fields = MessageToDict(request, preserving_proto_field_name=True)
                    file.write(json.dumps({"index": entry.index, name: fields[name]}) + "\n")


def member_rows(entries: Iterable[Entry]) -> dict[bytes, bytes]:
    """Replay the membership changes, and return the rows of the db's bucket `members`. Raises ValueError.

    Each row has a member's ID in hex, and its JSON.
    """
    members: dict[int, dict[str, object]] = {}
    for entry in entries:
        if entry.type != EntryType.CONF_CHANGE:
            continue
        change = decode_conf_change(entry.data)
        if change.type == ConfChangeType.REMOVE_NODE:
            members.pop(change.node_id, None)
            continue
        # `context` has the member as JSON. A promotion is logged as an addition with `isPromote`.
        fields = json.loads(change.context or b"{}")
        if fields.get("isPromote"):
            members.get(change.node_id, {}).pop("isLearner", None)
        else:
            members.setdefault(change.node_id, {}).update(fields)
    return {b"%x" % member_id: json.dumps(member).encode() for member_id, member in members.items()}


def append_entries(wal_dir: str, entries: Iterable[Entry]) -> None:
    """Append the store's entries to the log of a freshly restored member, renumbered and committed."""
    disk = UnsyncedDisk()
    # The log of a restored member ends at its last snapshot, so the new entries are numbered from there.
    start = valid_snapshot_entries(disk, wal_dir)[-1]
    wal, replay = Wal.open_and_read(disk, wal_dir, WalSnapshot(start.index, start.term), WalOptions(sync=NO_SYNC))
    term, vote, index = replay.hard_state.term, replay.hard_state.vote, start.index
    batch: list[Entry] = []
    batch_bytes = 0
    with closing(wal):
        for entry in entries:
            if store_request(entry) is None:
                continue
            index += 1
            # Each batch is saved with a HardState whose commit index is its last entry, so the member applies it.
            batch.append(Entry(EntryType.NORMAL, term, index, entry.data))
            batch_bytes += len(entry.data)
            if batch_bytes > _BATCH_BYTES:
                wal.save(HardState(term, vote, index), batch)
                batch, batch_bytes = [], 0
        wal.save(HardState(term, vote, index), batch)
