"""The end of a WAL shows whether it has writes after an index. Any doubt counts as a write."""

import random
from contextlib import closing

import pytest

from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.survey.member_files.log_tail import may_have_writes_after
from balsad.server.env.real import real_env
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.raft.messages import Entry, EntryType, HardState
from balsad.server.storage.wal import NO_SYNC, Wal, WalOptions
from balsad.server.storage.wal.record import encode_batch

RECORDS = encode_batch([Entry(EntryType.NORMAL, 2, index, b"") for index in range(1, 20_000)], None, 0)[0]
VALUES = {"small": b"v", "random": random.Random(0).randbytes(400_001), "zeros": bytes(400_000), "records": RECORDS}


def put(value):
    return InternalRaftRequest(put={"key": b"k", "value": value}).SerializeToString()


def write_log(directory, requests):
    options = WalOptions(sync=NO_SYNC, segment_bytes=8_000_000)
    with closing(Wal.create(real_env().disk, str(directory / "wal"), b"", options)) as wal:
        for index, request in enumerate(requests, 1):
            wal.save(HardState(2, 0, index - 1), [Entry(EntryType.NORMAL, 2, index, request)])


def has_writes_after(directory, index):
    host = configured_host("m1", [], {"data-dir": str(directory)})
    return may_have_writes_after(host, str(directory / "wal"), index)


@pytest.mark.parametrize("name", VALUES)
def test_only_writes_after_the_index_count(tmp_path, name):
    write_log(tmp_path, [put(VALUES[name])] * 5 + [b""])

    assert [has_writes_after(tmp_path, index) for index in (0, 4, 5, 6)] == [True, True, False, False]


@pytest.mark.parametrize("shift", range(8))
def test_a_write_that_begins_before_the_piece_counts_whatever_its_value(tmp_path, shift):
    write_log(tmp_path, [b"", put(bytes(shift) + RECORDS * 3), b""])

    assert has_writes_after(tmp_path, 1)


def test_a_missing_or_damaged_log_proves_nothing(tmp_path):
    assert has_writes_after(tmp_path, 1)

    write_log(tmp_path, [b"", put(b"value"), b"", b""])
    (segment,) = tmp_path.glob("wal/*.wal")
    segment.write_bytes(segment.read_bytes().replace(put(b"value"), b"\xff" * len(put(b"value"))))

    assert has_writes_after(tmp_path, 1)
