"""Log of exceeded limits: at most one line for each limit in ten seconds, so that clients cannot flood the log."""

from __future__ import annotations

import time
from collections.abc import Callable
from enum import Enum
from typing import Final

from balsad.server.observe.logs import get_logger

log = get_logger(__name__)

INTERVAL_S: Final = 10.0


class Limit(Enum):
    """A limit for clients. The value names it in log lines and metrics."""

    CONNECTIONS = "connections"
    MESSAGE_SIZE = "message-size"
    REQUEST_SIZE = "request-size"
    SLOW_READER = "slow-reader"
    STREAMS = "concurrent-streams"
    HEADER_SIZE = "header-size"
    HEADER_TIMEOUT = "header-timeout"
    CONTROL_FRAMES = "control-frames"
    PINGS = "pings"
    HTTP_SIZE = "http-request-size"
    JSON_VALUES = "json-values"
    PARTIAL_REQUESTS = "partial-requests"
    UNSENT_RESPONSES = "unsent-responses"
    WAITING_REQUESTS = "waiting-requests"
    CLIENT_BUDGET = "client-budget"
    # Never exceeded. Their series remain for the queries that name them.
    RESPONSE_SIZE = "response-size"
    JSON_QUEUE = "json-queue"
    UNAPPLIED_ENTRIES = "unapplied-entries"


class LimitLog:
    """Counts and logs exceeded limits."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.counts: dict[Limit, int] = {}
        self._clock = clock
        self._logged: dict[Limit, tuple[float, int]] = {}  # time and count of the last line

    def exceeded(self, limit: Limit, maximum: float, address: str = "") -> None:
        """Record that a limit delayed or rejected a request, or closed the connection from `address`."""
        count = self.counts[limit] = self.counts.get(limit, 0) + 1
        now = self._clock()
        logged_at, logged_count = self._logged.get(limit, (now - 2 * INTERVAL_S, 0))
        if now - logged_at < INTERVAL_S:
            return
        self._logged[limit] = now, count
        fields: dict[str, object] = {"limit": limit.value, "maximum": maximum, "occurrences": count - logged_count}
        if address:
            fields["remote-addr"] = address
        log.warning("client limit exceeded", extra=fields)
