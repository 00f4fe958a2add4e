"""Decides whether a failed call is sent again, and holds back the writes that wait for a leader.

A write is sent again only if it provably had no effect:

    status                                  where etcd returns it                      write   repeatable call
    refused stream, GOAWAY, never sent      before the server has read the request     again   again
    no leader, for the header `hasleader`   the interceptor, before the handler        again   again
    rpc not supported for learner           the interceptor, before the handler        again   again
    invalid token, empty user, old users    before the proposal, or instead of apply   again   again
    DeadlineExceeded                        `Propose`, which raft may have taken       fails   again
    Unavailable, a lost connection          at any point                               fails   again

Without a leader etcd would hold a write in `Propose` and end it with DeadlineExceeded. So a write carries `hasleader`,
and waits in the client instead.

The grant and the revocation of a lease can be checked, so `lease.py` repeats them after the last two kinds as well.

Source: etcd v3rpc/interceptor.go, etcdserver/v3_server.go, raft node.go.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any, Final

from balsad.client.grpc_status import DEADLINE_EXCEEDED, UNAVAILABLE, Status
from balsad.client.loops import wake

if TYPE_CHECKING:
    from balsad.client.loop_protocols import Handle, Loop

NO_LEADER: Final = "etcdserver: no leader"
BAD_TOKEN: Final = "etcdserver: invalid auth token"
OLD_USERS: Final = "etcdserver: revision of auth store is old"
NO_USER: Final = "etcdserver: user name is empty"
LOCAL_SERVICES: Final = ("/etcdserverpb.Maintenance/", "/etcdserverpb.Cluster/")
"""A member without a leader completes some of their calls, and refuses others with a more specific error."""
RETRY_WAIT_S: Final = 0.025
_LEARNER: Final = "etcdserver: rpc not supported for learner"
_PROBE_INTERVAL_S: Final = 0.05


class Attempts:
    """Counts of the earlier attempts of one call."""

    __slots__ = ("failed", "heard", "leaderless", "logins")

    def __init__(self) -> None:
        self.failed = 0  # those that count towards `Channel.attempts_max`
        self.heard = 0  # reported to `Channel.on_failure`
        self.leaderless = 0  # refused because the member had no leader
        self.logins = 0  # repeated after an authentication error


def may_resend(status: Status, *, repeatable: bool, endpoint_count: int) -> bool:
    """Whether a call is sent again after a status that neither a new token nor a new leader resolves."""
    if status.text == _LEARNER:
        return endpoint_count > 1  # another endpoint may be a voter
    return repeatable and status.code in (UNAVAILABLE, DEADLINE_EXCEEDED)


class LeaderWait:
    """The writes that were refused for lack of a leader. One at a time tries again; if it is accepted, all do."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._waiters: deque[Any] = deque()
        self._timer: Handle | None = None

    async def wait(self, deadline: float | None) -> None:
        """Return when this write should try again, or at its deadline."""
        loop = self._loop
        waiter = loop.create_future()
        self._waiters.append(waiter)
        if self._timer is None:
            self._timer = loop.call_later(_PROBE_INTERVAL_S, self._release_first)
        timer = None if deadline is None else loop.call_later(max(0.0, deadline - loop.time()), wake, waiter)
        try:
            await waiter
        finally:
            wake(waiter)  # a cancelled write must not count as waiting
            if timer is not None:
                timer.cancel()

    def release_all(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        while self._waiters:
            wake(self._waiters.popleft())

    def _release_first(self) -> None:
        while self._waiters and self._waiters[0].done():
            self._waiters.popleft()
        if self._waiters:
            wake(self._waiters.popleft())
        self._timer = self._loop.call_later(_PROBE_INTERVAL_S, self._release_first) if self._waiters else None
