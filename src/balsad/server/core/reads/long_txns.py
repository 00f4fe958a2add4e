"""Long read-only transactions: all ranges at one revision, one slice in each event-loop iteration."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from balsad.server.core.kv.execute import begin_read
from balsad.server.core.kv.requests import RANGE
from balsad.server.core.kv.responses import txn_head
from balsad.server.core.reads.long_reads import Read
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.apply.tally import Tally
    from balsad.server.core.kv.requests import Operation, Txn
    from balsad.server.core.reads.long_ranges import LongRanges
    from balsad.server.core.reads.response_plan import ResponsePlan
    from balsad.server.mvcc import Store
    from balsad.server.transport import Call


def _range_requests(operations: list[Operation]) -> list[rpc_pb2.RangeRequest]:
    return [operation[6] for operation in operations if operation[0] == RANGE]


def _all_requests(operations: list[Operation]) -> list[rpc_pb2.RangeRequest]:
    """The ranges, including those of one key."""
    return [request if kind == RANGE else rpc_pb2.RangeRequest(key=key) for kind, key, *_, request in operations]


class LongTxns:
    def __init__(self, store: Store, header: Callable[[int], bytes], tally: Tally, long: LongRanges) -> None:
        self._store = store
        self._header = header
        self._tally = tally
        self._long = long

    def is_long(self, txn: Txn) -> bool:
        """Whether a branch of this read-only txn has a long range."""
        if not txn.has_ranges:
            return False
        # Each operation may read all keys.
        operations = max(len(txn.success), len(txn.failure))
        if operations * (self._store.key_count + len(self._store.index.dead)) < self._long.long_from():
            return False
        return self._is_long(_range_requests(txn.success)) or self._is_long(_range_requests(txn.failure))

    def _is_long(self, ranges: list[rpc_pb2.RangeRequest]) -> bool:
        return sum(map(self._long.keys_of, ranges)) >= self._long.long_from()

    def begin(self, call: Call, txn: Txn) -> None:
        """Respond to `call` later."""

        def start() -> tuple[ResponsePlan, Iterator[None]]:
            succeeded, operations = begin_read(self._store, txn, self._tally)
            plan = self._long.plan(_all_requests(operations))
            return plan, plan.plan_txn(txn_head(self._header(plan.revision), succeeded))

        rows = sum(map(self._long.rows_of, _all_requests(txn.success + txn.failure)))
        self._long.reads.submit(call, Read(b"", rows, start))
