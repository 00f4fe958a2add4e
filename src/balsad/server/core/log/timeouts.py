"""Finds the requests that have timed out, and selects the error for each."""

from __future__ import annotations

from itertools import takewhile

from balsad.errors import (
    DeadlineExceededError,
    RequestError,
    RequestTimedOutError,
    TimeoutDueToConnectionLostError,
    TimeoutDueToLeaderFailError,
)
from balsad.server.core.log.propose import Pending


def overdue(waiting: dict[int, Pending], made_until: float) -> list[Pending]:
    """The requests that were made until this time. `waiting` has the oldest request first."""
    return list(takewhile(lambda pending: pending.born <= made_until, waiting.values()))


def why_late(
    born: float, led_since: float, election_timeout_s: float, connected_since: float | None, is_held: bool
) -> RequestError:
    """The error for a request that was created at time `born` and got no response.

    `is_held`: it still waits for a leader. It can then never be applied, and the error says so: Go's clients retry a
    write only after this code. All other requests may still be applied.

    `led_since`: when this member last learned of a new leader.
    `connected_since`: when the leader's connection began (0: there is none), None if this member leads or there is no
    leader.

    Source: etcd parseProposeCtxErr.
    """
    if is_held:
        return DeadlineExceededError("context deadline exceeded")
    was_made_during_election = led_since - 2 * election_timeout_s < born < led_since
    if was_made_during_election:
        return TimeoutDueToLeaderFailError()
    if connected_since is not None and (not connected_since or connected_since > born):
        return TimeoutDueToConnectionLostError()
    return RequestTimedOutError()
