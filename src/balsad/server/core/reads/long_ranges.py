"""Long ranges: decides which ranges have too many keys to be read at once, and hands them to `long_reads`.

"Too many" is fewer keys where values are large or must be read from the disk. This is an estimate: a range that turns
out to be large also becomes a long one.

A *row* is one stored version of a key. `fetched(request)` is the number of keys that a request's limit lets it read,
and 0 if it must read them all. `store.size_of` bounds the number of keys in a range without reading them.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.server.core.kv.ranges import LargeResponseCache, fetched
from balsad.server.core.reads.long_reads import LongReads, Read
from balsad.server.core.reads.read_views import ReadViews
from balsad.server.core.reads.response_plan import ResponsePlan
from balsad.server.env.file_reads import fits_page_cache
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.service import Service
    from balsad.server.transport.call import Call

KEYS_MIN: Final = 10_000
"""A range of this many keys is read in slices: at once it would take 20 ms or more."""
AT_ONCE: Final = 2000
"""The number of keys in one slice."""
LONG_BYTES: Final = 8 << 20
"""A range is also read in slices if its values are expected to have this size."""
UNCACHED_KEYS_MIN: Final = 64
"""KEYS_MIN, and the size of a slice, if the database exceeds the page cache: each value may need a disk access."""
_LONG_KEYS_MIN: Final = 16
"""However large the values are, a range with fewer keys is not expected to be long."""


class LongRanges:
    """Recognizes long ranges (`is_long`), and serves them (`begin`). `long_txns` uses its sizes and plans too.

    `large` caches responses, so that a repeated request need not be read again.
    """

    def __init__(self, service: Service, large: LargeResponseCache) -> None:
        self.keys_min = KEYS_MIN
        self.at_once = AT_ONCE
        self.reads = LongReads(service)
        self._store = service.parts.store
        self._backend = service.parts.booted.backend
        self._header = service.parts.header
        self._large = large
        self._views = ReadViews(self._store, self._backend)

    def long_from(self) -> int:
        """The number of keys from which a range is long."""
        by_size = self._long_by_size()
        return by_size if fits_page_cache(self._backend.size) else min(by_size, UNCACHED_KEYS_MIN)

    def _long_by_size(self) -> int:
        """Return how many rows of average size make LONG_BYTES, between _LONG_KEYS_MIN and `keys_min`."""
        store = self._store
        size = self._backend.size
        if size <= LONG_BYTES:
            return self.keys_min
        # An estimate of the rows in the file: one for each key, and one for each revision since the last compaction.
        rows = store.key_count + store.current_revision - max(0, store.compact_revision)
        return min(self.keys_min, max(_LONG_KEYS_MIN, LONG_BYTES * rows // size))

    def is_long(self, request: rpc_pb2.RangeRequest) -> bool:
        """Whether the range has to read `long_from` keys or more."""
        end = request.range_end
        if not end:
            return False
        store = self._store
        keys_min = self.long_from()
        # The whole store is too small, even with the deleted keys that the index still has (`dead`).
        if store.key_count + len(store.index.dead) < keys_min:
            return False
        # A count, or a page with a small limit, is first tried at once. At an old revision it may have to scan many
        # more keys than it returns. That attempt then gives up (see `Store.scan_keys_left`), and the range becomes a
        # long one after all.
        if request.count_only or 0 < fetched(request) < keys_min:
            return False
        return store.size_of(request.key, end, request.revision) >= keys_min

    def keys_of(self, request: rpc_pb2.RangeRequest) -> int:
        """An upper limit of the number of keys to read."""
        end = request.range_end
        if not end:
            return 1
        if request.count_only:
            return 0
        size = self._store.size_of(request.key, end, request.revision)
        return min(size, fetched(request) or size)

    def rows_of(self, request: rpc_pb2.RangeRequest) -> int:
        """The memory that the plan of a range needs, in rows."""
        if request.count_only:
            return 0
        rows = self._store.size_of(request.key, request.range_end, request.revision)
        if request.sort_target == rpc_pb2.RangeRequest.VALUE:
            return self.reads.rows_max  # a sort by value holds values too, so claim the most that a read can
        return min(rows, fetched(request) or rows)

    def plan(self, requests: list[rpc_pb2.RangeRequest]) -> ResponsePlan:
        """Open these ranges at one revision, with slices that are smaller if values come from the disk.

        Raises: CompactedError, FutureRevError.
        """
        is_in_memory = fits_page_cache(self._backend.size) or all(request.count_only for request in requests)
        at_once = self.at_once if is_in_memory else min(self.at_once, UNCACHED_KEYS_MIN)
        return ResponsePlan(self._store, self._views, self.reads.allowance, requests, at_once)

    def begin(self, call: Call, raw: bytes, request: rpc_pb2.RangeRequest) -> None:
        """Queue the range as a long read, which responds to `call` later.

        `raw` is the encoded request, by which equal requests share one response and find it in the cache.
        """

        def start() -> tuple[ResponsePlan, Iterator[None]]:
            """Open the plan once the read leaves the queue; returns it and the generator that completes it."""
            plan = self.plan([request])
            return plan, plan.plan_range(self._header.at(plan.revision))

        self.reads.submit(call, Read(raw, self.rows_of(request), start, partial(self._large.keep, raw, request)))
