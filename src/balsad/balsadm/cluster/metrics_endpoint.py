"""Fetches a member's `/metrics`."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from ssl import SSLContext
from typing import Any, Final

from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.members import PROBE_TIMEOUT_S
from balsad.balsadm.cluster.metrics import Metrics

_METRICS_BYTES_MAX: Final = 16 << 20

ClockBounds = tuple[float, float]
"""The lower and upper bound, in seconds, of a server's clock minus this machine's monotonic clock."""


def fetch_metrics(
    endpoint: str, tls: SSLContext | None, on_connect: Callable[[Any], None] | None = None
) -> tuple[Metrics, ClockBounds | None]:
    """Return the metrics, and the server's clock according to its `Date` header, if it sends one.

    `on_connect` gets the socket's own address. Raises OSError, HTTPException; ValueError for an HTTP error.
    """
    with closing(routes.connect_http(endpoint, tls, PROBE_TIMEOUT_S)) as connection:
        if on_connect is not None and (address := connection.sock.getsockname()):  # a tunnel has none
            on_connect(address)
        requested = time.monotonic()
        connection.request("GET", "/metrics")
        response = connection.getresponse()
        clock = _clock(response.getheader("Date", ""), requested, time.monotonic())
        if response.status != HTTPStatus.OK:
            raise ValueError(f"HTTP {response.status}")
        return Metrics(response.read(_METRICS_BYTES_MAX).decode(errors="replace")), clock


def _clock(date: str, requested: float, responded: float) -> ClockBounds | None:
    try:
        return clock_bounds(parsedate_to_datetime(date).timestamp(), requested, responded)
    except ValueError:
        return None


def clock_bounds(reported: float, requested: float, responded: float) -> ClockBounds:
    """The reported time was read between request and response, and is truncated to whole seconds."""
    return reported - responded, reported + 1 - requested
