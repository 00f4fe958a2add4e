"""Automatic compaction: its times and revisions, by `--auto-compaction-mode` and `--auto-compaction-retention`.

Periodic, kept for 5 minutes: a sample of the revision every 30 s; the first compaction after 5 minutes, then every 5.

    0:00  0:30  ...  4:30  5:00                    ...  10:00
     r0    r1         r9    compact r0, r10              compact r9, r20

For periods above one hour there is a sample every 6 minutes and a compaction every hour, the first after the whole
period. Only the leader compacts; all members take samples, so that a new leader can continue.

Revision, kept 1000: every 5 minutes all revisions but the last 1000 are compacted.

Source: etcd server/etcdserver/api/v3compactor.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.base.go.durations import SECOND, format_seconds
from balsad.errors import RequestError
from balsad.server.config.checks import compaction_retention
from balsad.server.core.mixed_cluster import UnsafeCompactionError
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.mvcc.store import Store

log = logging.getLogger(__name__)

HOUR_S: Final = 3600.0
SAMPLES_PER_INTERVAL: Final = 10
REVISION_INTERVAL_S: Final = 300.0

# A timer that fires this much of an interval early still counts as in time.
_EARLY: Final = 0.01


class AutoCompaction:
    """Base of the two modes below. Call `tick` every `interval_s` or more often."""

    mode = ""

    def __init__(self, interval_s: float) -> None:
        self.interval_s: Final = interval_s
        self._due = 0.0

    @staticmethod
    def from_config(config: ServerConfig) -> PeriodicCompaction | RevisionCompaction | None:
        """The configured mode, None if automatic compaction is off. Raises: StartError."""
        retention = compaction_retention(config.auto_compaction_mode, config.auto_compaction_retention)
        if retention <= 0:
            return None
        if config.auto_compaction_mode == RevisionCompaction.mode:
            return RevisionCompaction(retention)
        return PeriodicCompaction(retention / SECOND)

    def start(self, now: float, current_revision: int = 0) -> None:
        """Begin to count time. Without a revision the first sample does not count."""
        self._due = now + self.interval_s

    def _intervals_until(self, now: float) -> int:
        """The number of intervals that have ended since the last call."""
        if now < self._due - self.interval_s * _EARLY:
            return 0
        passed = 1 + max(0, int((now - self._due) // self.interval_s))
        self._due += passed * self.interval_s
        return passed


class PeriodicCompaction(AutoCompaction):
    mode = "periodic"

    def __init__(self, period_s: float) -> None:
        self.period_s: Final = period_s
        self._every_s: Final = min(period_s, HOUR_S)
        super().__init__(self._every_s / SAMPLES_PER_INTERVAL)
        # One more than fits into the period: with the newest sample, the oldest one is a whole period old.
        self._samples_max: Final = round(period_s / self.interval_s) + 1
        self._samples: deque[int] = deque(maxlen=self._samples_max)
        self._wait_s = period_s  # the time between compactions: the whole period at first, then `_every_s`
        # The time and revision of the last compaction, and of the one before it, to which `failed` reverts.
        self._last_success = 0.0
        self._success_before = 0.0
        self._last_revision = 0
        self._revision_before = 0

    def start(self, now: float, current_revision: int = 0) -> None:
        super().start(now, current_revision)
        self._last_success = now
        self._samples.append(current_revision)

    def tick(self, now: float, current_revision: int, is_leader: bool) -> int | None:
        """The revision to compact now, if any. It counts as compacted unless `failed` is called."""
        passed = self._intervals_until(now)
        if not passed:
            return None
        # Missed samples, as after a suspend of the machine, get the last known revision.
        for _ in range(min(passed - 1, self._samples_max)):
            self._samples.append(self._samples[-1])
        revision = self._samples[0]
        self._samples.append(current_revision)
        early_s = self.interval_s * _EARLY
        if not is_leader or now - self._last_success < self._wait_s - early_s:
            return None
        if revision <= 0 or revision == self._last_revision:
            return None
        self._wait_s = self._every_s
        self._success_before, self._last_success = self._last_success, now
        self._revision_before, self._last_revision = self._last_revision, revision
        return revision

    def failed(self, revision: int) -> None:
        """Record that compacting `revision` has failed: it is tried again after the next interval."""
        if revision == self._last_revision:
            self._last_success = self._success_before
            self._last_revision = self._revision_before

    def fields(self, revision: int) -> dict[str, object]:
        """Fields for the log line of a compaction."""
        return {"revision": revision, "compact-period": format_seconds(self.period_s)}


class RevisionCompaction(AutoCompaction):
    mode = "revision"

    def __init__(self, retention: int) -> None:
        self.retention: Final = retention
        super().__init__(REVISION_INTERVAL_S)
        self._last_revision = 0
        self._revision_before = 0

    def tick(self, now: float, current_revision: int, is_leader: bool) -> int | None:
        """The revision to compact now, if any. It counts as compacted unless `failed` is called."""
        if not self._intervals_until(now) or not is_leader:
            return None
        revision = current_revision - self.retention
        if revision <= 0 or revision == self._last_revision:
            return None
        self._revision_before, self._last_revision = self._last_revision, revision
        return revision

    def failed(self, revision: int) -> None:
        """Record that compacting `revision` has failed: it is tried again after the next interval."""
        if revision == self._last_revision:
            self._last_revision = self._revision_before

    def fields(self, revision: int) -> dict[str, object]:
        """Fields for the log line of a compaction."""
        return {"revision": revision, "revision-compaction-retention": self.retention}


def compact_if_due(
    machine: PeriodicCompaction | RevisionCompaction,
    now: float,
    store: Store,
    driver: Driver,
    proposals: Proposals,
    is_unsafe: Callable[[int], bool] | None = None,
) -> None:
    """Propose a compaction when it is due, and report a failure to `machine`. Revisions that `is_unsafe` fail."""
    revision = machine.tick(now, store.current_revision, driver.is_leader)
    if revision is None:
        return
    log.info("starting auto compaction", extra=machine.fields(revision))

    def done(result: object) -> None:
        if isinstance(result, RequestError):
            machine.failed(revision)
            log.warning("failed auto compaction", extra={"revision": revision, "error": result.text})
        else:
            log.info("completed auto compaction", extra={"revision": revision})

    if is_unsafe is not None and is_unsafe(revision):
        done(UnsafeCompactionError())
    else:
        proposals.propose("compaction", rpc_pb2.CompactionRequest(revision=revision), done)
