"""Long read-only transactions: all ranges at one revision, one slice in each event-loop iteration.

compares, choice of the branch --at once--> a RangeJob for each range, all at the present revision
                                           --step, one after the other, alternating with long ranges--> one response
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from balsad.server.core.kv.execute import begin_read
from balsad.server.core.kv.ranges import execute_range, fetched
from balsad.server.core.kv.requests import RANGE
from balsad.server.core.kv.responses import RANGE_TAG, add_found, add_response, inner_header, response_head, txn_head
from balsad.server.mvcc import RangeJob

if TYPE_CHECKING:
    from balsad.server.core.apply.tally import Tally
    from balsad.server.core.kv.requests import Operation, Txn
    from balsad.server.core.reads.long_ranges import LongRanges
    from balsad.server.mvcc import Store
    from balsad.server.proto import rpc_pb2
    from balsad.server.transport import Call


def _range_requests(operations: list[Operation]) -> list[rpc_pb2.RangeRequest]:
    return [operation[6] for operation in operations if operation[0] == RANGE]


class _Jobs:
    """The ranges of one txn. Until they are closed, compactions keep what they read."""

    __slots__ = ("current", "jobs")

    def __init__(self, current: int) -> None:
        self.current = current
        self.jobs: list[RangeJob] = []

    def close(self) -> None:
        for job in self.jobs:
            job.close()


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
        """Respond to `call` later. Raises: CompactedError, FutureRevError."""
        store = self._store
        succeeded, operations = begin_read(store, txn, self._tally)
        jobs = _Jobs(store.current_revision)
        # Finished ResponseOps, and ranges that are still to be read.
        pieces: list[bytes | tuple[rpc_pb2.RangeRequest, RangeJob]] = []
        for kind, key, _, _, _, _, request in operations:
            ready: list[bytes] = []
            if kind != RANGE:
                add_found(ready, inner_header(jobs.current), store.get(key))
            elif not request.range_end:
                add_response(ready, RANGE_TAG, execute_range(store, request, inner_header))
            else:
                # All read the present revision, even if there are writes before they run.
                revision = request.revision if request.revision > 0 else jobs.current
                limit = fetched(request)
                job = RangeJob(
                    store, key, request.range_end, revision=revision, limit=limit, count_only=request.count_only
                )
                jobs.jobs.append(job)
                pieces.append((request, job))
            pieces += ready
        self._long.begin_work(call, jobs, self._work(jobs, succeeded, pieces))

    def _work(
        self, jobs: _Jobs, succeeded: bool, pieces: list[bytes | tuple[rpc_pb2.RangeRequest, RangeJob]]
    ) -> Iterator[bytes]:
        header = inner_header(jobs.current)
        # Long parts are joined once, at the end.
        parts = [txn_head(self._header(jobs.current), succeeded)]
        for piece in pieces:
            if isinstance(piece, bytes):
                parts.append(piece)
                continue
            request, job = piece
            response = yield from self._long.parts(job, request, header)
            yield b""
            parts.append(response_head(RANGE_TAG, sum(map(len, response))))
            parts += response
        jobs.close()
        yield b"".join(parts)
