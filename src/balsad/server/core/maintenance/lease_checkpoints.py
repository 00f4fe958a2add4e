"""Lease checkpoints: remaining times of leases, kept in the log, so that a new leader does not reset their TTLs.

    leader, every 500 ms   leases whose record is due: LeaseCheckpoint with their remaining time
    a renewal of one       LeaseCheckpoint of 0 first: its full TTL applies again

Followers keep the records; with `--experimental-enable-lease-checkpoint-persist` also across a restart.

A *record* is a lease's last checkpoint. A *clear* is the checkpoint of 0 that a renewal needs. No older checkpoint of
that lease may follow a clear in the log, because the next leader would then shorten the renewed lease.

Source: etcd server/lease/lessor.go (checkpointScheduledLeases, Renew), server/etcdserver/server.go (SetCheckpointer).
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.log.propose import Result
    from balsad.server.lease.lessor import Lessor

log = logging.getLogger(__name__)

CHECKPOINT_INTERVAL_S: Final = 300
CHECK_INTERVAL_S: Final = 0.5
BATCHES_IN_FLIGHT_MAX: Final = 10


class LeaseCheckpoints:
    """Proposes checkpoints and clears. Only the leader, whose lessor `is_primary`, measures the leases' time."""

    def __init__(self, proposals: Proposals, driver: Driver, lessor: Lessor) -> None:
        self._proposals = proposals
        self._driver = driver
        self._lessor = lessor
        self._in_flight = 0  # the batches of checkpoints that are proposed, and have no result yet
        self._clearing: Counter[int] = Counter()  # by lease ID, the clears that are proposed but not yet applied
        self._unsettled = (0, 0)  # the term and the log's last index when a clear last failed

    def check(self, now: float) -> None:
        """Propose the records that are due by `now`."""
        if not self._lessor.is_primary:
            return
        if (self._driver.node.term, self._driver.applier.applied_index) < self._unsettled:
            # A clear that timed out may still be in the log. Wait until that part of the log is applied, or the term
            # has changed. Otherwise a renewal could overlook a checkpoint that follows the clear.
            return
        while self._in_flight < BATCHES_IN_FLIGHT_MAX:
            due = self._lessor.due_checkpoints(now)  # the next batch, as (lease ID, remaining TTL)
            if not due:
                return
            # A checkpoint that follows a clear in the log would undo the renewal at the next election.
            due = [checkpoint for checkpoint in due if checkpoint[0] not in self._clearing]
            if not due:
                continue
            before = self._in_flight
            self._in_flight += 1
            self._propose(due, self._on_recorded)
            if self._in_flight == before:
                return  # the proposal was refused at once, so `_on_recorded` has already run

    def clear(self, lease_id: int, done: Callable[[RequestError | None], None]) -> None:
        """Clear the record of a lease that is being renewed; calls `done(None)` when that is applied here."""

        def on_cleared(result: Result) -> None:
            self._clearing[lease_id] -= 1
            if not self._clearing[lease_id]:
                del self._clearing[lease_id]
            if isinstance(result, RequestError):
                self._unsettled = (self._driver.node.term, self._driver.node.raft.log.last_index())
            done(result if isinstance(result, RequestError) else None)

        self._clearing[lease_id] += 1
        self._propose([(lease_id, 0)], on_cleared)

    def _propose(self, checkpoints: list[tuple[int, int]], done: Callable[[Result], None]) -> None:
        request = rpc_pb2.LeaseCheckpointRequest(
            checkpoints=[rpc_pb2.LeaseCheckpoint(ID=lease_id, remaining_TTL=left) for lease_id, left in checkpoints]
        )
        # The remaining times of a deposed leader are outdated: they must not be forwarded to the new one.
        self._proposals.propose("lease_checkpoint", request, done, only_as_leader=True)

    def _on_recorded(self, result: Result) -> None:
        """Count a batch as finished. The lessor offers the leases of a failed one again after the next interval."""
        self._in_flight -= 1
        if isinstance(result, RequestError):
            log.warning("failed to checkpoint leases", extra={"error": result.text})
