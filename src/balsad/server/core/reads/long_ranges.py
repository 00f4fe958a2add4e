"""Long ranges: reads of very many keys, one slice in each event-loop iteration.

range --(few keys)--> response at once
      --(many)------> RangeJob --step, one per iteration, round-robin with other ranges--> composed --> response
                         ^
      --(the same, and nothing was written since)--+ joins it

"Many" is fewer keys where values are large or must be read from the disk. The KeyValues that all running ranges have
loaded are limited in size.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Generator, Iterator
from typing import TYPE_CHECKING, Any, Final, Protocol

from balsad.base.merge_sort import MergeSort
from balsad.errors import Code, RequestError
from balsad.server.core.kv.ranges import (
    BY_KEY,
    DESCEND,
    LargeResponseCache,
    compose,
    fetched,
    order_of,
    pass_filters,
    sort_keys_of,
)
from balsad.server.core.kv.responses import HeaderBytes, range_response, range_rows
from balsad.server.env.file_reads import fits_page_cache
from balsad.server.mvcc import RangeJob, without_value

if TYPE_CHECKING:
    from balsad.server.mvcc import KeyMeta, Store
    from balsad.server.proto import rpc_pb2
    from balsad.server.transport import Call

KEYS_MIN: Final = 10_000
"""A range of this many keys is read in slices: at once it would take 20 ms or more."""
AT_ONCE: Final = 2000
_COUNTED_FOR: Final = 4
"""Number of keys that are counted in the time of reading one."""
LONG_BYTES: Final = 8 << 20
"""A range is also read in slices if its values are expected to have this size."""
UNCACHED_KEYS_MIN: Final = 64
"""KEYS_MIN, and the size of a slice, if the database exceeds the page cache: each value may need a disk access."""
_LONG_KEYS_MIN: Final = 16
_BY_VALUE: Final = 4


class RangeTooLargeError(RequestError):
    code = Code.RESOURCE_EXHAUSTED
    message = "etcdserver: range exceeds the member's memory budget; use a limit and read it in pages"


class Reading(Protocol):
    """One or more RangeJobs."""

    @property
    def current(self) -> int: ...

    def close(self) -> None: ...


class _Running:
    __slots__ = ("calls", "job", "loaded_bytes", "raw", "request", "work")

    def __init__(
        self, job: Reading, work: Iterator[bytes], raw: bytes, request: rpc_pb2.RangeRequest | None, call: Call
    ) -> None:
        self.job = job
        self.work = work
        self.raw = raw
        self.request = request
        self.calls = [call]
        self.loaded_bytes = 0


class LongRanges:
    def __init__(
        self,
        store: Store,
        header: HeaderBytes,
        large: LargeResponseCache,
        *,
        flush: Callable[[], None],
        db_bytes: Callable[[], int] = lambda: 0,
        bytes_max: int = 0,
        on_exceeded: Callable[[], None] = lambda: None,
    ) -> None:
        """`flush` writes the gathered responses. `bytes_max` limits the loaded KeyValues; 0 means no limit."""
        self._db_bytes = db_bytes
        self._bytes_max = bytes_max
        self._on_exceeded = on_exceeded
        self._stepping: _Running | None = None
        self.keys_min = KEYS_MIN
        self.at_once = AT_ONCE
        self._store = store
        self._header = header
        self._large = large
        self._flush = flush
        self._loop = asyncio.get_running_loop()
        self._running: deque[_Running] = deque()

    def long_from(self) -> int:
        """The number of keys from which a range is long."""
        by_size = self._long_by_size()
        return by_size if fits_page_cache(self._db_bytes()) else min(by_size, UNCACHED_KEYS_MIN)

    def _long_by_size(self) -> int:
        """`long_from` at the average size of this store's rows, if they are in memory."""
        store = self._store
        size = self._db_bytes()
        if size <= LONG_BYTES:
            return self.keys_min
        rows = store.key_count + store.current_revision - max(0, store.compact_revision)
        return min(self.keys_min, max(_LONG_KEYS_MIN, LONG_BYTES * rows // size))

    def is_long(self, request: rpc_pb2.RangeRequest) -> bool:
        """Whether the range has to scan `long_from` keys or more."""
        end = request.range_end
        if not end:
            return False
        store = self._store
        keys_min = self.keys_min if request.count_only else self.long_from()
        if store.key_count + len(store.index.dead) < keys_min:
            return False
        # During a long write the present revision is the one before it.
        revision = request.revision if request.revision > 0 else store.current_revision
        is_few = request.count_only or 0 < fetched(request) < keys_min
        is_old = store.compact_revision <= revision < store.head
        if (is_few and not is_old) or store.size_of(request.key, end, revision) < keys_min:
            return False
        return not (is_few and store.knows_what_changed_since(revision))

    def keys_of(self, request: rpc_pb2.RangeRequest) -> int:
        """An upper limit of the number of keys to scan."""
        end = request.range_end
        if not end:
            return 1
        store = self._store
        revision = request.revision
        fetch_limit = 0 if request.count_only else fetched(request)
        size = store.size_of(request.key, end, revision)
        if not request.count_only and not fetch_limit:
            return size
        is_old = store.compact_revision <= revision < store.head and revision > 0
        return size if is_old and not store.knows_what_changed_since(revision) else min(size, fetch_limit)

    def begin(self, call: Call, raw: bytes, request: rpc_pb2.RangeRequest) -> None:
        """Respond to `call` later. Raises: CompactedError, FutureRevError."""
        for running in self._running:
            if running.raw == raw and running.job.current == self._store.current_revision:
                running.calls.append(call)
                return
        job = RangeJob(
            self._store,
            request.key,
            request.range_end,
            revision=request.revision,
            limit=fetched(request),
            count_only=request.count_only,
        )
        job.may_expire = request.revision > 0
        self._run(_Running(job, self._work(job, request), raw, request, call))

    def begin_work(self, call: Call, job: Reading, work: Iterator[bytes]) -> None:
        """Run `work` alternately with long ranges, and respond to `call` with its last result. `job` is closed if it
        fails.
        """
        self._run(_Running(job, work, b"", None, call))

    def _run(self, running: _Running) -> None:
        if not self._running:
            self._loop.call_soon(self._step)
        self._running.append(running)

    def _step(self) -> None:
        running = self._stepping = self._running.popleft()
        job = running.job
        running.calls = [call for call in running.calls if not call.closed]
        if not running.calls:
            job.close()
            self._stepping = None
            if self._running:
                self._loop.call_soon(self._step)
        else:
            try:
                response = next(running.work)
                if response:
                    self._respond(running, response)
                else:
                    self._running.append(running)
            except RequestError as refusal:
                job.close()
                for call in running.calls:
                    call.fail(refusal.code, refusal.text)
            except Exception:
                # The error stops the member. Close the job, so that compactions do not wait for it.
                job.close()
                raise
            finally:
                self._stepping = None
                if self._running:
                    self._loop.call_soon(self._step)
            self._flush()

    def _respond(self, running: _Running, response: bytes) -> None:
        if running.request is not None and running.job.current == self._store.current_revision:
            self._large.keep(running.raw, running.request, response)
        for call in running.calls:
            call.respond(response)

    def _work(self, job: RangeJob, request: rpc_pb2.RangeRequest) -> Iterator[bytes]:
        """Yields b"" after each slice, and the response at the end. Raises: CompactedError, FutureRevError."""
        parts = yield from self.parts(job, request)
        yield b"".join(parts)

    def _load(self, job: RangeJob, request: rpc_pb2.RangeRequest, at_once: int) -> Iterator[bytes]:
        """Run the job, and yield b"" after each slice. Raises: RangeTooLargeError, CompactedError, FutureRevError."""
        drops_values = request.keys_only and request.sort_target != _BY_VALUE
        kvs, known = job.kvs, 0
        while True:
            is_last = job.step(at_once * _COUNTED_FOR if request.count_only else at_once)
            if job.kvs is not kvs:  # the job has started again
                kvs, known = job.kvs, 0
            if drops_values:
                kvs[known:] = [without_value(kv) for kv in kvs[known:]]
            self._charge(sum(map(len, kvs[known:])))
            known = len(kvs)
            if is_last:
                return
            yield b""

    def _charge(self, size: int) -> None:
        running = self._stepping
        if running is None or not self._bytes_max:
            return
        running.loaded_bytes += size
        if size and running.loaded_bytes + sum(other.loaded_bytes for other in self._running) > self._bytes_max:
            self._on_exceeded()
            raise RangeTooLargeError

    def parts(
        self, job: RangeJob, request: rpc_pb2.RangeRequest, header: bytes = b""
    ) -> Generator[bytes, None, list[bytes]]:
        """Yields b"" after each slice; returns the parts of the response, with `header` if given.

        Raises: CompactedError, FutureRevError.
        """
        at_once = self.at_once
        if not request.count_only and self._long_by_size() < self.keys_min:
            at_once = min(at_once, self._long_by_size() // 2)
        is_in_memory = request.count_only or fits_page_cache(self._db_bytes())
        yield from self._load(job, request, at_once if is_in_memory else min(at_once, UNCACHED_KEYS_MIN))
        kvs, metas = job.kvs, job.metas
        job.kvs = []
        if len(kvs) > at_once:
            yield b""
            kept: list[bytes] = []
            kept_metas: list[KeyMeta] = []
            for start in range(0, len(kvs), at_once):
                filtered = pass_filters(request, kvs[start : start + at_once], metas[start : start + at_once])
                kept += filtered[0]
                kept_metas += filtered[1]
                yield b""
            kvs, metas = kept, kept_metas
        header = header or self._header.at(job.current)
        if len(kvs) <= at_once:
            return [compose(request, header, kvs, metas, job.count)]
        is_descending = order_of(request) == DESCEND
        if request.sort_target == BY_KEY:
            kvs = kvs[::-1] if is_descending else kvs
        else:
            # Equal rows keep their order.
            sign = -1 if is_descending else 1
            rows: list[tuple[Any, int]] = []
            for start in range(0, len(kvs), at_once):
                sort_keys = sort_keys_of(
                    request.sort_target, kvs[start : start + at_once], metas[start : start + at_once]
                )
                if sort_keys is None:
                    break
                rows += [(sort_key, sign * (start + at)) for at, sort_key in enumerate(sort_keys)]
                yield b""
            if rows:
                sort = MergeSort(rows)
                while not sort.step(at_once):
                    yield b""
                in_order: list[bytes] = []
                for chunk in sort.stretches[::-1] if is_descending else sort.stretches:
                    places = [sign * at for _, at in chunk]
                    in_order += [kvs[at] for at in (places[::-1] if is_descending else places)]
                    yield b""
                kvs = in_order
        more = 0 < request.limit < len(kvs)
        if more:
            kvs = kvs[: request.limit]
        parts = [header]
        for start in range(0, len(kvs), at_once):
            some_kvs = kvs[start : start + at_once]
            kvs[start : start + at_once] = [b""] * len(some_kvs)  # free the rows as their copies are made
            if request.keys_only:
                some_kvs = [without_value(kv) for kv in some_kvs]
            parts.append(range_rows(some_kvs))
            yield b""
        parts.append(range_response(b"", [], more=more, count=job.count))
        return parts
