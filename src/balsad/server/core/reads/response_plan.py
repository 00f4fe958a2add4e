"""Response plans: the length and the pieces of a large response, without its values in memory.

    scan the index --> filter --> sort --> limit --> measure the values

    | header | rows, encoded | rows, encoded | rows by key | rows by key | ... | more, count |

gRPC needs the length first, so all values are read once to measure them. The first ones and the small ones stay
encoded, as far as a shared allowance permits; the others are read again when they are sent. The generators here yield
after each slice of work.

A *row* is one version of a key. Its `meta` has the revisions by which `view` loads its KeyValue (`kv`), even after
later writes. A `RangeJob` scans the index in steps, and collects `keys` and `metas`.
"""

from __future__ import annotations

import heapq
from collections.abc import Generator, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from balsad.base.merge_sort import MergeSort
from balsad.server.core.kv.execute import holds_for, reads_values
from balsad.server.core.kv.ranges import BY_KEY, BY_VALUE, DESCEND, fetched, order_of, pass_filters, sort_keys_of
from balsad.server.core.kv.requests import Compare
from balsad.server.core.kv.responses import (
    RANGE_TAG,
    inner_header,
    range_response,
    range_rows,
    range_rows_size,
    response_head,
)
from balsad.server.mvcc.key_value import without_value
from balsad.server.mvcc.range_job import RangeJob
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.reads.read_views import ReadViews
    from balsad.server.mvcc.revision import KeyMeta
    from balsad.server.mvcc.store import Store

PIECE_BYTES: Final = 128 << 10
SLICE_BYTES: Final = 1 << 20
"""Bytes that are measured in one event-loop iteration. A write takes several iterations, and waits in each."""
WHOLE_BYTES_MAX: Final = 8 << 20
"""The size of the largest response that is sent in one piece."""
_LARGE_ROW_BYTES: Final = 4 << 10
"""Reading a row of this size again costs no more than the page faults for keeping it."""
_SCANNED_PER_READ: Final = 4
"""Number of keys that are scanned in the time of reading one."""
_MERGED_RUNS: Final = 8
"""The number of sorted runs that a sort by value merges at a time."""
_SORT_ENTRY_BYTES: Final = 80
"""The memory for sorting one row, without its value."""


@dataclass(slots=True)
class Rows:
    """Rows whose values are not loaded: their keys and revisions."""

    keys: list[bytes]
    metas: list[KeyMeta]
    keys_only: bool


@dataclass(slots=True)
class Allowance:
    """Bytes that all plans together may still keep, encoded or for sorting."""

    bytes_left: int


class ResponsePlan:
    """The response to one range, or to the ranges of a txn, all at the present revision. Close it."""

    def __init__(
        self, store: Store, views: ReadViews, allowance: Allowance, requests: list[rpc_pb2.RangeRequest], at_once: int
    ) -> None:
        """`at_once`: the number of rows in a slice. Raises: CompactedError, FutureRevError."""
        self.revision = store.current_revision
        self.pieces: list[bytes | Rows] = []
        """The response in order: encoded bytes, or `Rows` that `encode` loads when they are sent."""
        self.size = 0
        self.summary = b""
        """The response without its rows."""
        self.row_counts: list[int] = []
        """The number of rows in the response to each range."""
        self._views = views
        self._allowance = allowance
        self._kept_bytes = 0  # this plan's part of the allowance, which `close` refunds
        self._at_once = at_once
        self._slice_rows = self._slice_bytes = 0  # the work since `_ends_slice` last returned True
        self._ranges = [(request, _scan(store, request)) for request in requests]
        self.view = views.open(min([job.read_at for _, job in self._ranges], default=self.revision))

    def close(self) -> None:
        for _, job in self._ranges:
            job.close()
        self._views.close(self.view)
        self._keep(-self._kept_bytes)
        self.pieces = []

    def encode(self, piece: bytes | Rows) -> bytes:
        """Return the bytes of a piece. The values of `Rows` are loaded now."""
        if isinstance(piece, bytes):
            return piece
        kvs = map(self.view.load, piece.keys, piece.metas)
        return range_rows(list(map(without_value, kvs) if piece.keys_only else kvs))

    def plan_range(self, header: bytes) -> Iterator[None]:
        """Plan a RangeResponse."""
        self.summary = yield from self._add_range(*self._ranges[0], header)

    def evaluate(self, compare: Compare, place: int) -> Generator[None, None, bool]:
        """Whether a compare holds for the range at `place` in the requests."""
        job = self._ranges[place][1]
        while not job.step(self._at_once):
            yield
        # Values may be large, so they are loaded one at a time. Other compares need only the metas.
        count = 1 if reads_values(compare) else self._at_once
        keys, metas = job.keys, job.metas
        job.keys, job.metas = [], []
        for at in range(0, len(keys), count):
            kvs = [self.view.load(keys[at], metas[at])] if reads_values(compare) else []
            if not holds_for(compare, kvs, metas[at : at + count]):
                return False
            self._slice_bytes += sum(map(len, kvs))
            if self._ends_slice(count):
                yield
        # It has held for every key. For a range without keys, `holds_for` decides on empty lists.
        return bool(keys) or holds_for(compare, [], [])

    def keep_ranges(self, start: int, stop: int) -> None:
        """Leave all other requests out of the response."""
        for _, job in self._ranges[:start] + self._ranges[stop:]:
            job.close()
        self._ranges = self._ranges[start:stop]

    def plan_txn(self, head: bytes) -> Iterator[None]:
        """Plan a TxnResponse that begins with `head`."""
        self._add(head)
        self.summary = head
        for request, job in self._ranges:
            yield
            position, size_before = len(self.pieces), self.size
            summary = yield from self._add_range(request, job, inner_header(self.revision))
            # An operation's head has its length, so it is inserted before its pieces once they are measured.
            operation_head = response_head(RANGE_TAG, self.size - size_before)
            self.pieces.insert(position, operation_head)
            self.size += len(operation_head)
            self.summary += response_head(RANGE_TAG, len(summary)) + summary

    def _add(self, data: bytes) -> None:
        self.pieces.append(data)
        self.size += len(data)

    def _add_range(self, request: rpc_pb2.RangeRequest, job: RangeJob, header: bytes) -> Generator[None, None, bytes]:
        """Add the pieces of a RangeResponse; returns it without its rows."""
        rows = yield from self._select(request, job)
        if request.sort_target != BY_KEY:
            rows = yield from self._sort(request, rows)
        elif order_of(request) == DESCEND:
            rows.keys.reverse()
            rows.metas.reverse()
        more = 0 < request.limit < len(rows.keys)
        if more:
            del rows.keys[request.limit :], rows.metas[request.limit :]
        self.row_counts.append(len(rows.keys))
        tail = range_response(b"", [], more=more, count=job.count)
        self._add(header)
        yield from self._measure(rows)
        self._add(tail)
        return header + tail

    def _select(self, request: rpc_pb2.RangeRequest, job: RangeJob) -> Generator[None, None, Rows]:
        """Scan the index for the range, and return the rows that pass the request's revision filters."""
        at_once = self._at_once * _SCANNED_PER_READ
        while not job.step(at_once):
            yield
        rows = Rows([], [], request.keys_only)
        for start in range(0, len(job.keys), at_once):
            if start:
                yield
            keys, metas = pass_filters(request, job.keys[start : start + at_once], job.metas[start : start + at_once])
            rows.keys += keys
            rows.metas += metas
        job.keys, job.metas = [], []
        return rows

    def _ends_slice(self, rows: int) -> bool:
        """Count rows as processed; returns whether it is time to yield."""
        self._slice_rows += rows
        if self._slice_rows < self._at_once and self._slice_bytes < SLICE_BYTES:
            return False
        self._slice_rows = self._slice_bytes = 0
        return True

    def _sort(self, request: rpc_pb2.RangeRequest, rows: Rows) -> Generator[None, None, Rows]:
        """A stable merge sort of positions. A run has as many rows as the allowance has memory for.

        Each run is sorted by itself and cut to the rows that are `wanted`. Then `width` runs at a time are merged until
        one is left. A merge by value holds one value for each run in memory, so it takes few runs.
        """
        target, is_descending = request.sort_target, order_of(request) == DESCEND
        # One row beyond the limit shows whether there are `more`.
        wanted = request.limit + 1 if request.limit > 0 else len(rows.keys)

        def sort_key(at: int) -> Any:
            kvs = [self.view.load(rows.keys[at], rows.metas[at])] if target == BY_VALUE else []
            self._slice_bytes += sum(map(len, kvs))
            return sort_keys_of(target, kvs, [rows.metas[at]]) or []

        runs: list[list[int]] = []
        start = 0
        while start < len(rows.keys):
            run = yield from self._sort_run(target, -1 if is_descending else 1, rows, start)
            start += len(run)
            runs.append(run[:wanted])
        width = _MERGED_RUNS if target == BY_VALUE else len(runs)
        while len(runs) > 1:
            groups = [runs[first : first + width] for first in range(0, len(runs), width)]
            runs = []
            for group in groups:
                runs.append([])
                for at in islice(heapq.merge(*group, key=sort_key, reverse=is_descending), wanted):
                    runs[-1].append(at)
                    if self._ends_slice(1):
                        yield
        ordered = Rows([], [], rows.keys_only)
        order = runs[0] if runs else []
        at_once = self._at_once * _SCANNED_PER_READ
        for start in range(0, len(order), at_once):
            positions = order[start : start + at_once]
            ordered.keys += map(rows.keys.__getitem__, positions)
            ordered.metas += map(rows.metas.__getitem__, positions)
            yield
        return ordered

    def _sort_run(self, target: int, direction: int, rows: Rows, start: int) -> Generator[None, None, list[int]]:
        """Sort the rows from `start` on that fit into memory; returns their positions.

        `direction` is 1 for ascending and -1 for descending. A run takes at least SLICE_BYTES, even without allowance.
        """
        entries: list[tuple[Any, int]] = []
        run_bytes = 0
        while start < len(rows.keys) and (run_bytes < SLICE_BYTES or self._allowance.bytes_left > 0):
            kvs = self._load_piece(rows, start) if target == BY_VALUE else []
            metas = rows.metas[start : start + (len(kvs) or self._at_once)]
            # The position breaks ties, so that equal rows stay in the order of their keys in both directions.
            tie_breakers = range(direction * start, direction * (start + len(metas)), direction)
            entries += zip(sort_keys_of(target, kvs, metas) or [0] * len(metas), tie_breakers, strict=True)
            start += len(metas)
            size = sum(map(len, kvs)) + len(metas) * _SORT_ENTRY_BYTES
            run_bytes += size
            self._keep(size)
            if self._ends_slice(len(metas)):
                yield
        # The sort is always ascending. For a descending run, the positions were negated above, and the result is read
        # backwards; `abs` restores them.
        sort = MergeSort(entries)
        while not sort.step(self._at_once * _SCANNED_PER_READ):
            yield
        positions: list[int] = []
        for chunk in sort.chunks[::direction]:
            positions += [abs(entry[1]) for entry in chunk[::direction]]
            if self._ends_slice(len(chunk) // _SCANNED_PER_READ):
                yield
        self._keep(-run_bytes)
        return positions

    def _keep(self, size: int) -> None:
        """Charge the allowance, or refund it with a negative size."""
        self._allowance.bytes_left -= size
        self._kept_bytes += size

    def _measure(self, rows: Rows) -> Iterator[None]:
        """Add all rows as pieces, which reads their values and adds their length to `size`."""
        start = 0
        while start < len(rows.keys):
            count = self._add_piece(rows, start)
            start += count
            if self._ends_slice(count):
                yield

    def _load_piece(self, rows: Rows, start: int) -> list[bytes]:
        """The KeyValues from this row on, about PIECE_BYTES of them."""
        stop = min(len(rows.keys), start + self._at_once)
        kvs = self.view.load_from(rows.keys, rows.metas, start, stop, PIECE_BYTES)
        self._slice_bytes += sum(map(len, kvs))
        return kvs

    def _add_piece(self, rows: Rows, start: int) -> int:
        """Add the piece that begins with this row; returns its number of rows."""
        kvs = self._load_piece(rows, start)
        if rows.keys_only:
            kvs = [without_value(kv) for kv in kvs]
        size = range_rows_size(kvs)
        self.size += size
        is_worth_keeping = self.size <= WHOLE_BYTES_MAX or size < len(kvs) * _LARGE_ROW_BYTES
        if is_worth_keeping and size <= self._allowance.bytes_left:
            self._keep(size)
            self.pieces.append(range_rows(kvs))
        else:
            stop = start + len(kvs)
            self.pieces.append(Rows(rows.keys[start:stop], rows.metas[start:stop], rows.keys_only))
        return len(kvs)


def _scan(store: Store, request: rpc_pb2.RangeRequest) -> RangeJob:
    """Return a job that finds the keys of the request's range, without loading values."""
    end = request.range_end or request.key + b"\0"
    job = RangeJob(
        store, request.key, end, revision=request.revision, limit=fetched(request), count_only=request.count_only
    )
    job.loads_values = False
    return job
