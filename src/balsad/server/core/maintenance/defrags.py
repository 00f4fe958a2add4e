"""Defragmentations of the db file, one after the other, while the member serves.

    requested --> the backend commits --> DefragJob copies and catches up, one slice per loop iteration,
    its disk work in a thread --> commits are held back --> copy the last commit --> switch files --> commits continue

Source: etcd server/etcdserver/api/v3rpc/maintenance.go (Defragment); etcd serves no requests meanwhile.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from balsad.server.storage.defrag import DefragJob, Next
from balsad.server.storage.errors import StorageError

if TYPE_CHECKING:
    from balsad.server.core.maintenance.backend_commits import BackendCommits
    from balsad.server.storage.backend import Backend

log = logging.getLogger(__name__)


class Defrags:
    def __init__(
        self,
        backend: Backend,
        commits: BackendCommits,
        *,
        failed: Callable[[BaseException], None],
        expect_rush: Callable[[], None],
        observed: Callable[[float], None],
    ) -> None:
        """`failed` is called with an error that ends the member, `expect_rush` before large writes.

        `observed` gets the seconds of each defragmentation.
        """
        self._observed = observed
        self._began = 0.0
        self._backend = backend
        self._expect_rush = expect_rush
        self._commits = commits
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._job: DefragJob | None = None
        self._waiting: deque[tuple[Callable[[], None], Callable[[str], None]]] = deque()
        """The `done` and `failed` callbacks of each request. The first request is in progress."""
        self._holds = False  # whether the commits of the backend are held back for the switch
        self._flushed: asyncio.Future[None] | None = None
        self._stopped = False

    @property
    def is_running(self) -> bool:
        return bool(self._waiting)

    def start(self, done: Callable[[], None], failed: Callable[[str], None]) -> None:
        """Defragment the db file, after requests made before; `failed` gets the reason if it is not possible."""
        self._waiting.append((done, failed))
        self._expect_rush()
        if len(self._waiting) == 1:
            self._commits.commit_then(self._begin)

    async def stop(self) -> None:
        """Drop an unfinished defragmentation; the old file stays in use."""
        self._stopped = True
        if self._flushed is not None:
            await asyncio.wait([self._flushed])
        if self._job is not None:
            self._job.close()
            self._job = None

    def _begin(self) -> None:
        if self._stopped:
            return
        log.info("starting defragment")
        self._began = time.perf_counter()
        try:
            self._job = DefragJob(self._backend)
        except StorageError as error:
            self._end(error)
            return
        self._loop.call_soon(self._step)

    def _step(self) -> None:
        job = self._job
        if job is None or self._stopped:
            return
        try:
            self._continue(job, job.step())
        except Exception as error:
            self._end(error)

    def _continue(self, job: DefragJob, following: Next) -> None:
        """Do what the job needs next: another slice, disk work in a thread, the switch of the files, or the end."""
        if following is Next.SWITCH:
            if not self._holds:
                # The files can be switched only between commits. `_step` runs again once none is in progress.
                self._holds = True
                self._commits.hold(self._step)
                return
            following = job.switch()
        if following is Next.STEP:
            self._loop.call_soon(self._step)
        elif following is Next.FLUSH:
            self._expect_rush()
            self._flushed = self._loop.run_in_executor(None, job.flush)
            self._flushed.add_done_callback(self._on_flushed)
        else:
            self._end(None)

    def _on_flushed(self, flushed: asyncio.Future[None]) -> None:
        self._flushed = None
        error = flushed.exception()  # Read it in any case: asyncio logs an unread exception.
        if self._stopped:
            return
        if error is not None:
            self._end(error)
        else:
            self._step()

    def _end(self, error: BaseException | None) -> None:
        """Finish the first request and begin the next. A StorageError fails the request, any other error the member."""
        job, self._job = self._job, None
        if job is not None:
            job.close()
        done, failed = self._waiting[0]
        if isinstance(error, StorageError):
            log.warning("failed to defragment", extra={"error": str(error)})
            failed(str(error))
        elif error is not None:
            self._failed(error)
            return
        else:
            log.info("finished defragment")
            self._observed(time.perf_counter() - self._began)
            done()
        self._waiting.popleft()
        if self._holds:
            self._holds = False
            self._commits.release()
        if self._waiting:
            self._commits.commit_then(self._begin)
