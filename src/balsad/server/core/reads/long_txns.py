"""Long read-only transactions: all ranges at one revision, one slice in each event-loop iteration."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from balsad.errors import RequestError
from balsad.server.core.kv.requests import RANGE
from balsad.server.core.kv.responses import txn_head
from balsad.server.core.reads.long_reads import Read
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.apply.tally import Tally
    from balsad.server.core.kv.requests import Operation, Txn
    from balsad.server.core.reads.long_ranges import LongRanges
    from balsad.server.core.reads.response_plan import ResponsePlan
    from balsad.server.mvcc.store import Store
    from balsad.server.transport.call import Call


def _range_requests(operations: list[Operation]) -> list[rpc_pb2.RangeRequest]:
    return [request for kind, _, _, _, _, _, request in operations if kind == RANGE]


def _all_requests(operations: list[Operation]) -> list[rpc_pb2.RangeRequest]:
    """The ranges, including those of one key."""
    return [request if kind == RANGE else rpc_pb2.RangeRequest(key=key) for kind, key, *_, request in operations]


def _compared_ranges(txn: Txn) -> list[rpc_pb2.RangeRequest]:
    return [rpc_pb2.RangeRequest(key=key, range_end=end) for _, _, key, _, _, end in txn.compares]


class LongTxns:
    def __init__(self, store: Store, header: Callable[[int], bytes], tally: Tally, long: LongRanges) -> None:
        self._store = store
        self._header = header
        self._tally = tally
        self._long = long

    def is_long(self, txn: Txn) -> bool:
        """Whether the compares or a branch of this read-only txn have a long range."""
        if not txn.may_scan:
            return False
        # Each operation may read all keys.
        operations = len(txn.compares) + max(len(txn.success), len(txn.failure))
        if operations * (self._store.key_count + len(self._store.index.dead)) < self._long.long_from():
            return False
        compared = _compared_ranges(txn)
        return any(self._is_long(compared + _range_requests(branch)) for branch in (txn.success, txn.failure))

    def _is_long(self, ranges: list[rpc_pb2.RangeRequest]) -> bool:
        return sum(map(self._long.keys_of, ranges)) >= self._long.long_from()

    def begin(self, call: Call, txn: Txn) -> None:
        """Respond to `call` later."""
        rows = sum(map(self._long.rows_of, _compared_ranges(txn) + _all_requests(txn.success + txn.failure)))
        self._long.reads.submit(call, Read(b"", rows, partial(self._start, txn)))

    def _start(self, txn: Txn) -> tuple[ResponsePlan, Iterator[None]]:
        """Open the plan of the txn; returns it and the work that completes it."""
        # The branch is chosen later, so both are opened at this revision.
        requests = _compared_ranges(txn)
        branches: list[range | type[RequestError]] = []
        for branch in (_all_requests(txn.failure), _all_requests(txn.success)):
            try:
                for request in branch:
                    if request.revision:
                        self._store.check_readable(request.revision)
            except RequestError as refusal:
                branches.append(type(refusal))
            else:
                branches.append(range(len(requests), len(requests) + len(branch)))
                requests += branch
        plan = self._long.plan(requests)
        return plan, self._run(txn, plan, branches)

    def _run(self, txn: Txn, plan: ResponsePlan, branches: list[range | type[RequestError]]) -> Iterator[None]:
        """Evaluate the compares, then plan the response of the chosen branch.

        `branches`: for failure and success, the positions of its ranges in the plan, or its error.
        """
        compared, succeeded = 0, True
        while succeeded and compared < len(txn.compares):
            succeeded = yield from plan.evaluate(txn.compares[compared], compared)
            compared += 1
        branch = branches[succeeded]
        if not isinstance(branch, range):
            raise branch
        self._tally.add(compared + len(branch))
        plan.keep_ranges(branch.start, branch.stop)
        yield from plan.plan_txn(txn_head(self._header(plan.revision), succeeded))
