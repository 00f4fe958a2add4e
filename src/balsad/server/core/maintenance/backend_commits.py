"""Backend commits: they write applied changes to the db file every 100 ms, or after 10,000 writes.

Pages are built in slices between event-loop iterations, and written in a thread. No request waits for it: the WAL makes
writes durable, and `consistent_index` in the same commit says where replay begins.

A commit has a fixed cost, with two syncs, so it is postponed while a light load of writes continues: until 100 ms after
the last write, and for at most 500 ms in all. A change of anything but keys, such as a member, is never postponed.

A commit also begins when the waiting changes reach half of the backend's budget. If they fill the budget while the
previous commit is still in progress, the member stops applying entries until the next commit begins.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.server.core.snapshots.disposal import Disposal
from balsad.server.storage import schema

if TYPE_CHECKING:
    from balsad.server.storage.backend import Backend
    from balsad.server.storage.commit_job import CommitJob

CHANGE_OVERHEAD: Final = 200
"""Bytes of memory that a pending change takes besides its key and value."""
LIGHT_BYTES: Final = 512 << 10
"""A commit of more than this is not postponed."""
POSTPONED_INTERVALS_MAX: Final = 5


class BackendCommits:
    """Schedules and runs the commits of the backend, one at a time.

        _arm --> timer, or a request --> _begin --> _step (builds pages) ... --> _flushed --> _end --> _arm

    `_job` is the commit in progress. `hold` suspends this cycle, and `halt` ends it.
    """

    def __init__(
        self,
        backend: Backend,
        *,
        interval_s: float,
        operations_max: int,
        failed: Callable[[BaseException], None],
        observed: Callable[[float, float, float], None],
    ) -> None:
        """`observed` gets the seconds of each commit: in total, for building its pages, for writing them."""
        self._backend = backend
        self._interval_s = interval_s
        self.operations_max = operations_max
        self.begun = 0
        """Number of commits so far, including the one in progress."""
        self._failed = failed
        self._observed = observed
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._job: CommitJob | None = None
        self._began = 0.0
        self._built_s = 0.0
        self._flush_began = 0.0
        self._flush_s = 0.0
        self._idle = asyncio.Event()
        self._idle.set()
        self._stopped = False
        self._disposal = Disposal()
        self._committed: list[Callable[[], None]] = []  # called after the commit in progress
        self._next: list[Callable[[], None]] = []  # called after the next commit
        self._next_begun: list[Callable[[], None]] = []  # called when it has begun
        self._is_notifying = False  # whether the callbacks in `_committed` are being called
        self._held = False
        self._holder: Callable[[], None] | None = None  # called when commits are held back and none is in progress
        self._bytes_max = 1 << 62  # unlimited until `limit` is called
        self._put_bytes: Callable[[], int] = lambda: 0
        self._put_bytes_committed = 0
        self._on_full: Callable[[bool], None] = lambda is_full: None
        self._is_full = False
        self.stalls = 0
        """Number of times that the budget was full."""
        self.may_postpone: Callable[[], bool] = lambda: False
        """Whether commits may be postponed now. The member replaces this function at its start."""
        self._armed_at = 0.0  # when the wait for the next commit began
        self._written_at = float("-inf")  # the time of the last batch that left changes pending
        self._arm()

    def limit(self, bytes_max: int, put_bytes: Callable[[], int], on_full: Callable[[bool], None]) -> None:
        """Limit the pending changes. `put_bytes` returns the total size of all keys and values put so far."""
        self._bytes_max = bytes_max
        self._put_bytes = put_bytes
        self._on_full = on_full
        self.after_batch()

    @property
    def pending_bytes(self) -> int:
        """Memory of the changes that wait for the next commit."""
        return self._put_bytes() - self._put_bytes_committed + self._backend.pending_ops * CHANGE_OVERHEAD

    def _set_full(self, is_full: bool) -> None:
        if is_full != self._is_full:
            self._is_full = is_full
            self.stalls += is_full
            self._on_full(is_full)

    def _arm(self) -> None:
        """Between two commits: notify a caller of `hold`, begin a requested commit, or set the timer for the next."""
        if self._held:
            holder, self._holder = self._holder, None
            if holder is not None:
                holder()
        elif self._next:
            self._begin()
        else:
            self._armed_at = self._loop.time()
            self._timer = self._loop.call_later(self._interval_s, self._on_timer)

    def _on_timer(self) -> None:
        """Begin a commit, or postpone it while a light load of writes continues."""
        interval_s = self._interval_s
        due = min(self._written_at + interval_s, self._armed_at + POSTPONED_INTERVALS_MAX * interval_s)
        delay_s = due - self._loop.time()
        # A very short delay is not worth another wake-up.
        if delay_s > interval_s / 10 and self._is_light() and self.may_postpone():
            self._timer = self._loop.call_later(delay_s, self._on_timer)
        else:
            self._begin()

    def _is_light(self) -> bool:
        """Whether few changes wait, and only those of keys."""
        backend = self._backend
        return self.pending_bytes <= LIGHT_BYTES and len(backend.pending_of(schema.KEY)) == backend.pending_ops

    def commit_then(self, done: Callable[[], None], *, begun: Callable[[], None] | None = None) -> None:
        """Call `done` when all present changes of the backend are on disk and no commit is in progress.

        `begun` is called before, in the iteration in which that commit begins: it contains what is applied by then.
        """
        self._next.append(done)
        if begun is not None:
            self._next_begun.append(begun)
        self._begin_early()

    def hold(self, held: Callable[[], None]) -> None:
        """Hold back commits until `release`; call `held` when none is in progress."""
        assert not self._held
        self._held = True
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._job is None:
            held()
        else:
            self._holder = held

    def release(self) -> None:
        """Allow commits again."""
        self._held = False
        self._holder = None
        if self._job is None and not self._stopped:
            self._arm()
            self.after_batch()

    @property
    def pending_ops(self) -> int:
        """Number of changes that wait for the next commit."""
        return self._backend.pending_ops

    @property
    def is_behind(self) -> bool:
        """Whether enough changes wait to begin the next commit early."""
        pending = self._backend.pending_ops
        # With a limit below one, an empty backend would count as behind for ever.
        return pending > 0 and pending >= self.operations_max

    def after_batch(self) -> None:
        """Begin a commit after an applied batch if many changes wait."""
        pending = self._backend.pending_ops
        if pending:
            self._written_at = self._loop.time()
        size = self._put_bytes() - self._put_bytes_committed + pending * CHANGE_OVERHEAD
        if (pending and pending >= self.operations_max) or 2 * size > self._bytes_max:
            self._begin_early()
            self._set_full(self.pending_bytes > self._bytes_max)

    def _begin_early(self) -> None:
        if self._job is None and not self._held and not self._stopped and not self._is_notifying:
            if self._timer is not None:
                self._timer.cancel()
            self._begin()

    def _begin(self) -> None:
        """Take the pending changes as a new commit. If there are none, call the waiting callbacks at once."""
        self._timer = None
        if self._job is not None or self._held or self._stopped:
            return
        try:
            self._began = time.perf_counter()
            # Entries without a change leave nothing pending. But a snapshot needs their index in the db, too.
            self._job = self._backend.commit_job(with_hooks=bool(self._next))
            next_begun, self._next_begun = self._next_begun, []
            for begun in next_begun:
                begun()
        except Exception as error:
            self._failed(error)
            return
        self._committed, self._next = self._next, []
        self._put_bytes_committed = self._put_bytes()
        self._set_full(False)
        if self._job is None:
            self._end(None)
            return
        self.begun += 1
        self._built_s = self._flush_s = 0.0
        self._idle.clear()
        self._loop.call_soon(self._step)

    def _step(self) -> None:
        """Build one slice of the commit's pages. After the last slice, write them in a thread."""
        job = self._job
        if job is None:
            return
        began = time.perf_counter()
        try:
            if not job.step():
                self._built_s += time.perf_counter() - began
                self._loop.call_soon(self._step)
                return
        except Exception as error:
            self._end(error)
            return
        self._flush_began = time.perf_counter()
        self._built_s += self._flush_began - began
        flushed = self._loop.run_in_executor(None, job.flush)
        flushed.add_done_callback(self._flushed)

    def _flushed(self, flushed: asyncio.Future[None]) -> None:
        error = flushed.exception()
        self._flush_s = time.perf_counter() - self._flush_began
        if error is None:
            job = self._job
            assert job is not None
            try:
                job.finish()
            except Exception as finish_error:
                error = finish_error
            else:
                if job.is_large:
                    # Free its memory in slices.
                    self._disposal.take(job)
        self._end(error)

    def _end(self, error: BaseException | None) -> None:
        """Report the commit's failure, or call its callbacks and schedule the next commit."""
        was_empty = self._job is None
        self._job = None
        self._idle.set()
        if error is not None:
            self._failed(error)
            return
        if not was_empty:
            self._observed(time.perf_counter() - self._began, self._built_s, self._flush_s)
        committed, self._committed = self._committed, []
        # A callback that asks for another commit gets it after all were called: each may rely on none being in
        # progress.
        self._is_notifying = True
        try:
            for done in committed:
                done()
        except Exception as failure:
            self._failed(failure)
            return
        finally:
            self._is_notifying = False
        if not self._stopped:
            self._arm()
            self.after_batch()

    def halt(self) -> None:
        """Begin no more commits."""
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()

    async def stop(self) -> None:
        """Begin no more commits, and wait for the one in progress."""
        self.halt()
        await self._idle.wait()
