"""RangeStream: the messages add up to the Range response, and each has a bounded size."""

from __future__ import annotations

import random

import pytest

from balsad.errors import CompactedError, FutureRevError
from balsad.server.core.kv.ranges import execute_range
from balsad.server.core.kv.responses import HeaderBytes
from balsad.server.core.reads.range_streams import CHUNK_BYTES, FIRST_KEYS, range_messages
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.checkers.mvcc_model import put
from tests.kit.fakes.memory_backend import MemoryBackend

HEADER = HeaderBytes(cluster_id=1, member_id=2)


@pytest.fixture
def store() -> Store:
    new_store = Store(MemoryBackend(), leases=NoLeases())
    new_store.restore()
    return new_store


def delete(store: Store, key: bytes, end: bytes = b"") -> None:
    txn = store.write()
    txn.delete_range(key, end)
    txn.end()


def parts(store: Store, request: rpc.RangeRequest) -> list[rpc.RangeResponse]:
    messages = range_messages(store, request, HEADER.at)
    return [rpc.RangeStreamResponse.FromString(message).range_response for message in messages if message]


def merged(answers: list[rpc.RangeResponse]) -> rpc.RangeResponse:
    whole = rpc.RangeResponse()
    for response in answers:
        whole.MergeFrom(response)
    return whole


def test_the_chunks_add_up_to_the_range_response(store: Store) -> None:
    """Over keys that live, are gone, came back, and came later than the revision that is asked for."""
    rand = random.Random(3)
    for _ in range(400):
        key = b"k%03d" % rand.randrange(150)
        if rand.random() < 0.3:
            delete(store, key, rand.choice([b"", key + b"\xff"]))
        else:
            put(store, key, bytes(rand.choice([0, 5, 200])))
    delete(store, b"k04", b"k07")

    for _ in range(300):
        request = rpc.RangeRequest(
            key=rand.choice([b"k", b"k04", b"k1", b"\0", b"z", b"k003"]),
            range_end=rand.choice([b"", b"l", b"\0", b"k12", b"k07", b"a"]),
            limit=rand.choice([0, 1, 9, 10, 11, 50, 1000, -1]),
            revision=rand.choice([0, 3, 100, 250, store.current_revision - 1, store.current_revision]),
            count_only=rand.random() < 0.1,
            keys_only=rand.random() < 0.2,
        )
        whole = rpc.RangeResponse.FromString(execute_range(store, request, HEADER.at))
        assert merged(parts(store, request)) == whole, request


def test_chunk_sizes_grow_up_to_a_limit(store: Store) -> None:
    for number in range(400):
        put(store, b"k%03d" % number, b"v")
    for number in range(20):
        put(store, b"large%02d" % number, bytes(CHUNK_BYTES // 2 + 1))

    small = [len(response.kvs) for response in parts(store, rpc.RangeRequest(key=b"k", range_end=b"l"))]
    large = [len(response.kvs) for response in parts(store, rpc.RangeRequest(key=b"l", range_end=b"m"))]

    assert small == [FIRST_KEYS, 20, 40, 80, 160, 90]
    assert large == [2] * 10


def test_concurrent_writes_are_not_visible_to_a_stream(store: Store) -> None:
    for number in range(100):
        put(store, b"k%03d" % number, b"old")
    messages = range_messages(store, rpc.RangeRequest(key=b"k", range_end=b"l"), HEADER.at)

    read = [next(messages)]
    delete(store, b"k05", b"k07")
    put(store, b"k080", b"new")
    put(store, b"k999", b"new")
    read += messages

    whole = merged([rpc.RangeStreamResponse.FromString(message).range_response for message in read])
    assert [kv.value for kv in whole.kvs] == [b"old"] * 100
    assert (whole.count, whole.header.revision) == (100, 101)


def test_a_compaction_does_not_wait_for_a_stream(store: Store) -> None:
    for number in range(100):
        put(store, b"k%03d" % number, b"old")
    messages = range_messages(store, rpc.RangeRequest(key=b"k", range_end=b"l"), HEADER.at)
    next(messages)
    # At the very revision that is read nothing is lost.
    store.compact(store.current_revision)
    next(messages)
    put(store, b"k", b"")
    store.compact(store.current_revision)

    with pytest.raises(CompactedError):
        next(messages)
    with pytest.raises(CompactedError):
        parts(store, rpc.RangeRequest(key=b"k", revision=5))
    with pytest.raises(FutureRevError):
        parts(store, rpc.RangeRequest(key=b"k", revision=5000))
