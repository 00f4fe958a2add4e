"""Identical requests share a large response, which is discarded after any change."""

from __future__ import annotations

import os

import pytest

from balsad.errors import CompactedError
from balsad.server.core.kv.ranges import (
    RESPONSE_CACHED_BYTES_MIN,
    RESPONSES_CACHED_BYTES_MAX,
    LargeResponseCache,
    execute_range,
)
from balsad.server.core.kv.responses import HeaderBytes
from balsad.server.proto import rpc_pb2 as rpc
from tests.unit.server.core.test_server_ranges import new_store

KEY_BYTES = RESPONSE_CACHED_BYTES_MIN // 4


class Asked:
    """A store with eight keys whose values are long, and its large answers."""

    def __init__(self) -> None:
        self.store = new_store()
        self.header = HeaderBytes(cluster_id=1, member_id=2)
        self.header.set_term(3)
        self.large = LargeResponseCache(self.store, self.header)
        for number in range(8):
            self.put(b"k%d" % number, os.urandom(KEY_BYTES))

    def put(self, key: bytes, value: bytes) -> None:
        txn = self.store.write()
        txn.put(key, value, 0)
        txn.end()

    def ask(self, request: rpc.RangeRequest) -> bytes:
        """The answer as it should be, having been found right."""
        response = self.large.execute(request.SerializeToString(), request)
        assert response == execute_range(self.store, request, self.header.at)
        return response


ALL = rpc.RangeRequest(key=b"k", range_end=b"l")


def test_identical_requests_share_the_response_bytes() -> None:
    asked = Asked()
    first = asked.ask(ALL)
    assert asked.ask(ALL) is first
    assert asked.large.find(ALL.SerializeToString()) is first
    part = asked.ask(rpc.RangeRequest(key=b"k", range_end=b"l", limit=6))
    assert part != first
    assert asked.ask(ALL) is first


@pytest.mark.parametrize("change", ["put", "delete", "term", "backend"])
def test_a_stale_response_is_never_served(change: str) -> None:
    asked = Asked()
    before = asked.ask(ALL)
    if change == "put":
        asked.put(b"elsewhere", b"")  # the header's revision is a part of the answer
    elif change == "delete":
        txn = asked.store.write()
        txn.delete_range(b"k3", b"")
        txn.end()
    elif change == "term":
        asked.header.set_term(4)
    else:
        asked.store.replace_backend(asked.store.backend.__class__())
    assert asked.large.find(ALL.SerializeToString()) is None
    assert asked.ask(ALL) != before


def test_a_past_revision_is_always_read_from_the_store() -> None:
    """It may be compacted, which does not move the revision."""
    asked = Asked()
    past = rpc.RangeRequest(key=b"k", range_end=b"l", revision=asked.store.current_revision - 1)
    asked.put(b"k1", b"")
    asked.ask(past)
    asked.store.compact(asked.store.current_revision)
    with pytest.raises(CompactedError):
        asked.large.execute(past.SerializeToString(), past)


def test_the_cache_is_bounded_and_skips_small_responses() -> None:
    asked = Asked()
    short = rpc.RangeRequest(key=b"k1")
    asked.ask(short)
    assert asked.large.find(short.SerializeToString()) is None
    raws = []
    size = 0
    for limit in range(5, 5 + 2 * RESPONSES_CACHED_BYTES_MAX // (8 * KEY_BYTES)):
        request = rpc.RangeRequest(key=b"k", range_end=b"l", limit=limit)
        size += len(asked.ask(request))
        raws.append(request.SerializeToString())
    kept = [response for response in map(asked.large.find, raws) if response is not None]
    assert size > RESPONSES_CACHED_BYTES_MAX > sum(map(len, kept)) > 0
    assert asked.large.find(raws[-1]) is not None
