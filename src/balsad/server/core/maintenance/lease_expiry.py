"""Lease expiry: the leader revokes expired leases, through the log like any other write.

Source: etcd server/etcdserver/server.go (revokeExpiredLeases): every 500 ms, at most 16 in flight.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError, StoppedError
from balsad.server.membership.ids import format_id
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.log.propose import Result
    from balsad.server.core.protocols import AuditTrail
    from balsad.server.lease.lessor import Lessor

log = logging.getLogger(__name__)

INTERVAL_S: Final = 0.5
PENDING_MAX: Final = 16
PER_PASS: Final = 500
"""Leases revoked in a pass; two passes a second make 1000, as in etcd."""


class LeaseExpiry:
    def __init__(self, proposals: Proposals, driver: Driver, lessor: Lessor, audit: AuditTrail | None = None) -> None:
        self._proposals = proposals
        self._driver = driver
        self._lessor = lessor
        self._audit = audit
        self._pending: set[int] = set()
        self._queue: dict[int, None] = {}  # in order of expiry
        self._now = 0.0  # time of the last check
        self.expired_total = 0

    def check(self, now: float) -> None:
        """Propose to revoke the leases that have expired by `now`."""
        self._now = now
        if not self._driver.is_leader:
            self._queue.clear()
            return
        expired = self._lessor.expired(now, PER_PASS)
        self.expired_total += len(expired)
        # The lessor reports an expired lease again until it is revoked.
        self._queue.update(dict.fromkeys(lease_id for lease_id in expired if lease_id not in self._pending))
        self._propose()

    def _propose(self) -> None:
        while self._queue and len(self._pending) < PENDING_MAX:
            lease_id = next(iter(self._queue))
            del self._queue[lease_id]
            lease = self._lessor.lookup(lease_id)
            if lease is None or lease.expiry > self._now:
                # The lease was renewed, or this member led again in between, which extends all leases.
                continue
            self._pending.add(lease_id)
            # Not forwarded: a deposed leader must not make the new one revoke leases that were renewed there.
            request = rpc_pb2.LeaseRevokeRequest(ID=lease_id)
            self._proposals.propose("lease_revoke", request, partial(self._finish, lease_id), only_as_leader=True)
            if lease_id not in self._pending:
                return  # refused

    def _finish(self, lease_id: int, result: Result) -> None:
        self._pending.discard(lease_id)
        if self._audit is not None:
            self._audit.on_expired(lease_id, result)
        if isinstance(result, RequestError) and not isinstance(result, StoppedError):
            log.warning("failed to revoke lease", extra={"lease-id": format_id(lease_id), "error": result.text})
        if not isinstance(result, StoppedError):
            self._propose()
