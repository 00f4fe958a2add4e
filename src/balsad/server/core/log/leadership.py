"""Confirmation of leadership, for responses that come from the leader's memory and not from the log: those on leases.

A member that believes it leads may have been replaced while its process, disk or network stalled. The only evidence is
a quorum's response to a ReadIndex request, which shows that there was no successor when the request was sent:

    request sent            half an election timeout          an election timeout
    |---- leads without asking again ----|------------------------------|
      a successor is elected after this, and starts every TTL no earlier than here

So a renewal within that time never promises more than a successor grants.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.errors import LeaderChangedError, RequestError

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.env.protocols import Clock

_LEASE_REVOKE_TAG: Final = b"\x4a"
"""The first byte of an InternalRaftRequest that revokes a lease."""


class Leadership:
    """Lets the leader respond at once if its role `is_certain`, and otherwise confirms it with a quorum first.

    `read_index.confirmed_at` is when the last request that a quorum has confirmed was sent.
    """

    def __init__(self, driver: Driver, clock: Clock, election_timeout_s: float) -> None:
        self._driver = driver
        self._monotonic = clock.monotonic
        self._election_timeout_s = election_timeout_s
        self._scanned_index = 0  # the committed entries up to here were searched for revocations of leases
        self._revocation_index = 0  # the last revocation that was found

    def is_certain(self) -> bool:
        """Whether this member may respond as the leader without asking a quorum first."""
        driver = self._driver
        node = driver.node
        if not self._leads() or node.raft.lead_transferee:  # it is handing over its leadership
            return False
        if node.commits_alone(node.term):  # the only voter can have no successor
            return True
        if self._monotonic() - driver.read_index.confirmed_at > self._election_timeout_s / 2:
            return False
        if self._has_unapplied_revocation():
            return False
        # Members that lose the connection may elect another leader without a timeout.
        return node.is_quorum(self._is_connected)

    def confirm(self, done: Callable[[RequestError | None], None], needs_applied: bool = False) -> None:
        """Call `done(None)` once this member's role is certain for the requests received so far, or `done(error)`.

        The member may be a follower by then. `needs_applied`: also wait until the committed entries are applied.
        """
        driver = self._driver
        is_behind = needs_applied and driver.applier.applied_index < driver.node.committed
        if not driver.is_leader or (self.is_certain() and not is_behind):
            done(None)
        else:
            self._ask(done, needs_applied)

    def _ask(self, done: Callable[[RequestError | None], None], needs_applied: bool) -> None:
        """Send a ReadIndex request. With `waits`, its response also waits until the committed entries are applied."""
        on_response = partial(self._on_response, done, needs_applied)
        waits = needs_applied or not self._leads() or self._has_unapplied_revocation()
        self._driver.read_index.read(on_response, self._monotonic(), waits)

    def _on_response(
        self, done: Callable[[RequestError | None], None], needs_applied: bool, error: RequestError | None
    ) -> None:
        """Pass the result to `done`, or ask again if the leader has changed or the confirmation is outdated.

        It is outdated if the driver still shows this member as the leader, but the request was sent over two election
        timeouts ago or `_leads` is false.
        """
        # The response itself may have waited for a stalled disk.
        is_recent = self._monotonic() - self._driver.read_index.confirmed_at <= 2 * self._election_timeout_s
        is_outdated = error is None and self._driver.is_leader and not (is_recent and self._leads())
        if is_outdated or isinstance(error, LeaderChangedError):
            self._ask(done, needs_applied)
        else:
            done(error)

    def _leads(self) -> bool:
        """Whether raft leads, and all entries of earlier leaders are applied. The driver's view lags during a save."""
        node = self._driver.node
        return node.leads and self._driver.applier.applied_term == node.term

    def _has_unapplied_revocation(self) -> bool:
        """Whether followers may have revoked a lease that still exists here. Other entries need not delay renewals."""
        driver = self._driver
        applied = driver.applier.applied_index
        first = max(applied, self._scanned_index) + 1
        last = min(driver.node.committed, driver.log_storage.last_index())
        if first <= last:
            self._scanned_index = last
            for entry in driver.log_storage.entries(first, last + 1):
                if entry.data.startswith(_LEASE_REVOKE_TAG):
                    self._revocation_index = entry.index
        return self._revocation_index > applied

    def _is_connected(self, voter: int) -> bool:
        return self._driver.links.active_since(voter) > 0.0
