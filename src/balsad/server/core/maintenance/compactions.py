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
    """Runs CompactionJobs one after the other, one batch in each call of the timer `_step`.

    A job drops old revisions from the index in memory, and deletes their rows from the backend. Those deletions are
    only pending until `commits` writes the backend's next commit.
    """

    def __init__(
        self,
        commits: BackendCommits,
        *,
        pause_s: float,
        failed: Callable[[BaseException], None],
        stepped: Callable[[CompactionJob, float], None],
        finished: Callable[[CompactionJob, float], None],
    ) -> None:
        """`pause_s` is the pause between two batches. `failed` gets any exception of a batch.

        `stepped` is called after each batch and `finished` after each job, with the job and the seconds that it took.
        """
        self._stepped = stepped
        self._finished = finished
        self._began: dict[CompactionJob, float] = {}
        self._commits = commits
        self._pause_s = pause_s
        self._failed = failed
        self._jobs: list[CompactionJob] = []  # the first one is running
        # The callbacks of `when_done`, each with the job that must finish first.
        self._waiting: list[tuple[CompactionJob, Callable[[], None]]] = []
        self._timer: asyncio.TimerHandle | None = None
        # `_deleted` counts the deletions since the last commit began. `commits.begun` counts the commits, so a
        # difference from `_commits_begun` shows that another one has begun.
        self._deleted = 0
        self._commits_begun = commits.begun
        self._loop = asyncio.get_running_loop()

    @property
    def is_running(self) -> bool:
        return bool(self._jobs)

    def start(self, job: CompactionJob) -> None:
        """Queue a job. It runs after those that are already queued."""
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
        """Drop the present jobs, and run those of a new store. Waiting callbacks now wait for the new jobs."""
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
        """Run one batch of the first job, and schedule the next batch."""
        self._timer = None
        commits = self._commits
        if commits.begun != self._commits_begun:
            self._commits_begun = commits.begun
            self._deleted = 0
        if self._deleted >= commits.operations_max and commits.is_behind:
            # The deletions alone have reached the size of one commit. More would pile up and make that commit very
            # long, so request it and pause. A backlog that consists of puts does not pause the compaction.
            commits.after_batch()
            self._timer = self._loop.call_later(max(self._pause_s, _BEHIND_S), self._step)
            return
        began = time.perf_counter()
        try:
            job = self._jobs[0]
            # `pending_ops` counts the uncommitted changes, and `grouped` the revisions dropped from the index.
            pending_before, dropped_before = commits.pending_ops, job.grouped
            finished = job.step()
            self._deleted += commits.pending_ops - pending_before
            if job.grouped - dropped_before >= _FREED_MANY:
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
