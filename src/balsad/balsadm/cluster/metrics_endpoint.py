"""Fetches a member's `/metrics`."""

from __future__ import annotations

import time
from contextlib import closing
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from ssl import SSLContext
from typing import Final

from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.members import PROBE_TIMEOUT_S
from balsad.balsadm.cluster.metrics import Metrics

_METRICS_BYTES_MAX: Final = 16 << 20


def fetch_metrics(endpoint: str, tls: SSLContext | None) -> tuple[Metrics, tuple[float, float] | None]:
    """`/metrics` and the bounds of the server's clock. Raises OSError, HTTPException; ValueError for an HTTP error."""
    with closing(routes.connect_http(endpoint, tls, PROBE_TIMEOUT_S)) as connection:
        requested = time.monotonic()
        connection.request("GET", "/metrics")
        response = connection.getresponse()
        clock = _clock(response.getheader("Date", ""), requested, time.monotonic())
        if response.status != HTTPStatus.OK:
            raise ValueError(f"HTTP {response.status}")
        return Metrics(response.read(_METRICS_BYTES_MAX).decode(errors="replace")), clock


def _clock(date: str, requested: float, responded: float) -> tuple[float, float] | None:
    """A `Date` header was written between request and response, and is truncated to whole seconds."""
    try:
        reported = parsedate_to_datetime(date).timestamp()
    except ValueError:
        return None
    return reported - responded, reported + 1 - requested
