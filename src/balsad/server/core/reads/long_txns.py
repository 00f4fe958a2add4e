"""Long read-only transactions: all ranges at one revision, one slice in each event-loop iteration.

A txn becomes one `ResponsePlan`, which is a list of ranges that are all opened at the same revision:

`[one range for each compare] [the ranges of the failure branch] [those of the success branch]`

Once the compares are evaluated, the plan keeps only the ranges of the chosen branch. `long_reads` schedules the slices.
Operations and compares are tuples, whose fields `core/kv/requests.py` lists. A read-only txn has two kinds of
operations: GET reads one key, and RANGE has a RangeRequest as its last field.
"""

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
    """Return the requests of the RANGE operations, without the reads of one key."""
    return [request for kind, _, _, _, _, _, request in operations if kind == RANGE]


def _all_requests(operations: list[Operation]) -> list[rpc_pb2.RangeRequest]:
    """Return a request for every operation, including the reads of one key."""
    return [request if kind == RANGE else rpc_pb2.RangeRequest(key=key) for kind, key, *_, request in operations]


def _compared_ranges(txn: Txn) -> list[rpc_pb2.RangeRequest]:
    """Return the range of keys that each compare examines."""
    return [rpc_pb2.RangeRequest(key=key, range_end=end) for _, _, key, _, _, end in txn.compares]


class LongTxns:
    """Recognizes long read-only txns (`is_long`), and serves them (`begin`).

    `header` encodes the response header for a revision, and `tally` counts operations for the metrics. `long` supplies
    the number of keys from which a read is long (`long_from`), the sizes of ranges, and the plans.
    """

    def __init__(self, store: Store, header: Callable[[int], bytes], tally: Tally, long: LongRanges) -> None:
        self._store = store
        self._header = header
        self._tally = tally
        self._long = long

    def is_long(self, txn: Txn) -> bool:
        """Whether the compares together with either branch of this read-only txn read too many keys for one slice."""
        if not txn.may_scan:
            return False
        # A cheap bound first: even if each operation read all keys, including the deleted ones that the index still
        # has, the txn would be short.
        operations = len(txn.compares) + max(len(txn.success), len(txn.failure))
        if operations * (self._store.key_count + len(self._store.index.dead)) < self._long.long_from():
            return False
        compared = _compared_ranges(txn)
        return any(self._is_long(compared + _range_requests(branch)) for branch in (txn.success, txn.failure))

    def _is_long(self, ranges: list[rpc_pb2.RangeRequest]) -> bool:
        return sum(map(self._long.keys_of, ranges)) >= self._long.long_from()

    def begin(self, call: Call, txn: Txn) -> None:
        """Queue the txn as a long read, which responds to `call` later."""
        # The memory that the plan needs, in keys. Both branches count, because both are opened.
        rows = sum(map(self._long.rows_of, _compared_ranges(txn) + _all_requests(txn.success + txn.failure)))
        # With b"" in place of the request's bytes, equal requests do not share this response.
        self._long.reads.submit(call, Read(b"", rows, partial(self._start, txn)))

    def _start(self, txn: Txn) -> tuple[ResponsePlan, Iterator[None]]:
        """Open the plan of the txn; returns it and the work that completes it."""
        # The branch is chosen later, so both are opened at this revision.
        requests = _compared_ranges(txn)
        # A branch that asks for a compacted or future revision fails the txn only if it is chosen.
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
        # Compare N has position N in the plan. The first one that does not hold ends the evaluation.
        compared, succeeded = 0, True
        while succeeded and compared < len(txn.compares):
            succeeded = yield from plan.evaluate(txn.compares[compared], compared)
            compared += 1
        branch = branches[succeeded]  # False is 0, the failure branch
        if not isinstance(branch, range):
            raise branch
        self._tally.add(compared + len(branch))  # like etcd, count a compare as a range
        plan.keep_ranges(branch.start, branch.stop)
        yield from plan.plan_txn(txn_head(self._header(plan.revision), succeeded))
