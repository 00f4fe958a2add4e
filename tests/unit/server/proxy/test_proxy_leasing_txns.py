"""Leasing transactions: the compares and operations that the proxy adds to a client's write."""

from __future__ import annotations

from typing import Any, cast

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.proxy.leasing_txns import OPERATIONS_MAX, Write
from balsad.server.transport.call import Call


def put(key: bytes) -> rpc.RequestOp:
    return rpc.RequestOp(request_put=rpc.PutRequest(key=key, value=b"v"))


def delete(key: bytes, end: bytes) -> rpc.RequestOp:
    return rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key=key, range_end=end))


def get(key: bytes) -> rpc.RequestOp:
    return rpc.RequestOp(request_range=rpc.RangeRequest(key=key))


def txn(*success: rpc.RequestOp, **rest: Any) -> rpc.RequestOp:
    return rpc.RequestOp(request_txn=rpc.TxnRequest(success=success, **rest))


def write(operation: rpc.RequestOp) -> Write:
    return Write(cast(Call, None), operation, lambda key, end: (b"L" + key, end and b"L" + end))


CONDITION = rpc.Compare(key=b"c", target=rpc.Compare.VERSION)


@pytest.mark.parametrize(
    ("operation", "ranges"),
    [
        (put(b"a"), [(b"a", b"")]),
        (delete(b"a", b"c"), [(b"a", b"c")]),
        (txn(get(b"a"), compare=[CONDITION]), []),
        (
            txn(put(b"a"), txn(put(b"b"), put(b"a")), failure=[delete(b"x", b"\0")]),
            [(b"a", b""), (b"b", b""), (b"x", b"\0")],
        ),
    ],
)
def test_ranges_are_all_that_may_be_written(operation: rpc.RequestOp, ranges: list[tuple[bytes, bytes]]) -> None:
    assert write(operation).ranges == ranges


def test_own_leasing_keys_do_not_block_a_write() -> None:
    pending = write(txn(put(b"a"), put(b"b"), delete(b"x", b"z"), compare=[CONDITION]))
    pending.seen_revision = 9
    asked = rpc.TxnRequest.FromString(pending.txn(lambda key: 5 if key == b"a" else 0))
    assert [(each.key, each.range_end, each.create_revision) for each in asked.compare] == [
        (b"La", b"", 6),
        (b"Lb", b"", 1),
        (b"Lx", b"Lz", 10),
    ]


@pytest.mark.parametrize("conditions", [0, 1])
def test_a_large_transaction_stays_within_the_limits_of_members(conditions: int) -> None:
    puts = [put(b"%03d" % number) for number in range(OPERATIONS_MAX - conditions)]
    pending = write(txn(*puts, compare=[CONDITION] * conditions))
    asked = rpc.TxnRequest.FromString(pending.txn(lambda _: 0))
    outer = max(len(asked.compare), len(asked.success), len(asked.failure))
    inner = len(puts) if conditions else 0
    assert outer + inner <= OPERATIONS_MAX
    assert pending.ranges[0][0] == b"000"
