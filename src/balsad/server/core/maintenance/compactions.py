"""Compactions: they delete old revisions in batches, with pauses for requests.

Source: etcd server/mvcc/kvstore_compaction.go (1000 revisions, then 10 ms).
"""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.server.core.maintenance.backend_commits import BackendCommits
    from balsad.server.mvcc.compaction import CompactionJob


_BEHIND_S: Final = 0.002
"""The shortest pause while deletions wait for a commit."""
_INDEX_PAUSE_S: Final = 0.002
"""The longest pause after a batch in the index, which needs no disk. etcd makes none there."""
_FREED_MANY: Final = 500
"""A batch that drops this many revisions from the index is followed by a garbage collection."""


class Compactions:
    """Runs CompactionJobs one after the other."""

    def __init__(
        self,
        commits: BackendCommits,
        *,
        pause_s: float,
        failed: Callable[[BaseException], None],
        stepped: Callable[[CompactionJob, float], None],
        finished: Callable[[CompactionJob, float], None],
    ) -> None:
        """`stepped` gets the seconds of each batch, `finished` those of each compaction."""
        self._stepped = stepped
        self._finished = finished
        self._began: dict[CompactionJob, float] = {}
        self._commits = commits
        self._pause_s = pause_s
        self._failed = failed
        self._jobs: list[CompactionJob] = []
        self._waiting: list[tuple[CompactionJob, Callable[[], None]]] = []
        self._timer: asyncio.TimerHandle | None = None
        # Number of deletions for the next commit, and the number of commits before it.
        self._deleted = 0
        self._commits_begun = commits.begun
        self._loop = asyncio.get_running_loop()

    @property
    def is_running(self) -> bool:
        return bool(self._jobs)

    def start(self, job: CompactionJob) -> None:
        self._jobs.append(job)
        self._began[job] = time.perf_counter()
        if self._timer is None:
            self._timer = self._loop.call_later(0, self._step)

    def when_done(self, done: Callable[[], None]) -> None:
        """Call `done` when all compactions scheduled so far are finished and on disk."""
        if self._jobs:
            self._waiting.append((self._jobs[-1], done))
        else:
            self._commits.commit_then(done)

    def replace(self, jobs: Iterable[CompactionJob]) -> None:
        """Continue with the compactions of a new store. Callbacks that wait for old ones are called after these."""
        waiting = [done for _, done in self._waiting]
        self.stop()
        for job in jobs:
            self.start(job)
        for done in waiting:
            self.when_done(done)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._jobs.clear()
        self._began.clear()
        self._waiting.clear()

    def _step(self) -> None:
        self._timer = None
        commits = self._commits
        if commits.begun != self._commits_begun:
            self._commits_begun = commits.begun
            self._deleted = 0
        if self._deleted >= commits.operations_max and commits.is_behind:
            # Deletions that are faster than commits would pile up, and make one commit very long. So they wait for the
            # commit, but not if puts alone have filled it.
            commits.after_batch()
            self._timer = self._loop.call_later(max(self._pause_s, _BEHIND_S), self._step)
            return
        began = time.perf_counter()
        try:
            job = self._jobs[0]
            before, grouped = commits.pending_ops, job.grouped
            finished = job.step()
            self._deleted += commits.pending_ops - before
            if job.grouped - grouped >= _FREED_MANY:
                # The collector runs when more objects were allocated than freed. A compaction frees many, and would
                # delay it until there is a lot to collect at once.
                gc.collect(1)
            self._stepped(self._jobs[0], time.perf_counter() - began)
            if not finished:
                pause_s = min(self._pause_s, _INDEX_PAUSE_S) if job.is_in_index else self._pause_s
                self._timer = self._loop.call_later(pause_s, self._step)
                return
            job = self._jobs.pop(0)
            self._finished(job, time.perf_counter() - self._began.pop(job))
            if self._jobs:
                self._timer = self._loop.call_later(0, self._step)
            finished_for = [done for waits_for, done in self._waiting if waits_for is job]
            self._waiting = [(waits_for, done) for waits_for, done in self._waiting if waits_for is not job]
            for done in finished_for:
                # After the response not even a crash may bring deleted revisions back.
                self._commits.commit_then(done)
        except Exception as error:
            self._failed(error)
