"""Entries that etcd commits and the protobuf library rejects are writes like any other to the tools that read a log."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.balsadm.history.wal_replay.log_entries import export_entries, operation_of, store_request, written_keys
from balsad.base.wire import bytes_field
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.proto.rpc_pb2 import TxnRequest
from balsad.server.raft.messages import Entry, EntryType
from balsad.server.v2store.requests import Request, encode_request, request_in

LEGACY_NAME = "müller".encode("latin-1")
DEPTH = 1200
"""Beyond Python's recursion limit. etcd accepts it with a higher `--max-txn-ops`."""


def by_legacy_user(**fields: object) -> bytes:
    encoded = InternalRaftRequest(header={"ID": 7, "username": "mXller"}, **fields).SerializeToString()
    return encoded.replace(b"mXller", LEGACY_NAME)


def deep_txn() -> bytes:
    txn = TxnRequest(success=[{"request_put": {"key": b"k", "value": b"v"}}]).SerializeToString()
    for level in range(DEPTH):
        txn = bytes_field(2 + level % 2, bytes_field(4, txn))
    return bytes_field(6, txn)


@pytest.mark.parametrize(
    ("data", "operation", "keys"),
    [
        (by_legacy_user(put={"key": b"k"}), "put", [b"k"]),
        (by_legacy_user(txn={"failure": [{"request_delete_range": {"key": b"k"}}]}), "txn", [b"k"]),
        (by_legacy_user(txn={}), "txn", []),
        (by_legacy_user(auth_user_delete={"name": "mXller"}), "auth_user_delete", []),
        (deep_txn(), "txn", [b"k"]),
        (by_legacy_user() + deep_txn(), "txn", [b"k"]),
    ],
    ids=["put", "txn", "empty-txn", "auth", "deep", "deep-by-legacy-user"],
)
def test_the_write_is_found_and_exported(data: bytes, operation: str, keys: list[bytes], tmp_path: Path) -> None:
    entry = Entry(EntryType.NORMAL, 2, 43, data)

    request = store_request(entry)
    export_entries([entry], str(tmp_path / "unapplied.jsonl"))

    assert request is not None
    assert (operation_of(request), written_keys(request)) == (operation, keys)
    assert (tmp_path / "unapplied.jsonl").read_text().startswith(f'{{"index": 43, "{operation}": ')
    assert request_in(data) is None


def test_a_v2_request_does_not_concern_the_store() -> None:
    data = encode_request(Request(id=7, method="PUT", path="/1/k", val="v"))

    assert store_request(Entry(EntryType.NORMAL, 2, 43, data)) is None
