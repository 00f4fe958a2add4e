"""The format of `unapplied.jsonl`, from which operators repeat the writes that `recover data` could not apply."""

from __future__ import annotations

import json
from pathlib import Path

from balsad.balsadm.history.wal_replay.log_entries import export_entries
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.raft.messages import Entry, EntryType
from tests.kit.samples import FORMAT_SAMPLES

SAMPLE = FORMAT_SAMPLES / "history" / "unapplied.jsonl"
REQUESTS = [
    InternalRaftRequest(header={"ID": 7}, put={"key": b"/k/038", "value": b"\xff\0", "lease": 2**62}),
    InternalRaftRequest(delete_range={"key": b"/k/", "range_end": b"/k0"}),
    InternalRaftRequest(),
    InternalRaftRequest(
        txn={
            "compare": [{"key": b"/lock", "target": "CREATE", "create_revision": 0}],
            "success": [{"request_put": {"key": b"/lock", "value": b"a"}}],
        }
    ),
    InternalRaftRequest(lease_grant={"TTL": 60, "ID": 5}),
]


def lines_of(path: Path) -> list[dict]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_writes_are_exported_as_in_the_sample(tmp_path: Path) -> None:
    entries = [Entry(EntryType.NORMAL, 2, index, item.SerializeToString()) for index, item in enumerate(REQUESTS, 43)]

    export_entries(entries, str(tmp_path / "unapplied.jsonl"))

    assert lines_of(tmp_path / "unapplied.jsonl") == lines_of(SAMPLE)
