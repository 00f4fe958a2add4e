"""Prober: measures round trip time and clock difference to another member every four seconds.

Source: etcd rafthttp probing_status.go, xiang90/probing prober.go, status.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final

from balsad.base.go import json as go_json
from balsad.base.go.durations import format_seconds
from balsad.server.membership.ids import format_id
from balsad.server.observe.logs import get_logger
from balsad.server.transport.http1_client import HttpClient, RequestFailedError
from balsad.server.transport.http1_response import reason

if TYPE_CHECKING:
    from balsad.server.env.protocols import Clock
    from balsad.server.peer.link import UrlPicker

log = get_logger(__name__)

INTERVAL_S: Final = 4.0
PROBE_S_MAX: Final = 5.0
REPORT_S: Final = 30.0
REPORT_ERRORS_S: Final = 5.0
CLOCK_DRIFT_S_MAX: Final = 1.0
RESPONSE_BYTES_MAX: Final = 64 << 10
_WEIGHT: Final = 0.125

RAFT_MESSAGE: Final = "ROUND_TRIPPER_RAFT_MESSAGE"
SNAPSHOT: Final = "ROUND_TRIPPER_SNAPSHOT"


@dataclass(slots=True)
class ProbeStatus:
    """Results of the probes of one member."""

    is_healthy: bool = False
    round_trip_s: float = 0.0
    """Smoothed round trip time: each new one counts for an eighth."""
    clock_diff_s: float = 0.0
    """The lead of this machine's clock."""
    error: str = ""

    def record(self, round_trip_s: float, here: float, there: float) -> None:
        """Record a probe that came back at `here`, when the other clock showed `there` (Unix seconds)."""
        self.is_healthy = True
        self.round_trip_s = (1 - _WEIGHT) * self.round_trip_s + _WEIGHT * round_trip_s
        self.clock_diff_s = here - there - self.round_trip_s / 2
        self.error = ""

    def fail(self, error: str) -> None:
        self.is_healthy = False
        self.error = error


class Prober:
    """Probes one member and reports; both run until cancelled."""

    def __init__(
        self,
        name: str,
        *,
        peer_id: int,
        client: HttpClient,
        picker: UrlPicker,
        clock: Clock,
        observe_round_trip_s: Callable[[int, float], None],
    ) -> None:
        self.status = ProbeStatus()
        self._name = name
        self._peer_id = peer_id
        self._client = client
        self._picker = picker
        self._clock = clock
        self._observe_s = observe_round_trip_s
        self._pinned = 0  # selects the URL to probe; each failure moves on to the next

    async def probe(self) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time()
        while True:
            due = max(due + INTERVAL_S, loop.time())
            await asyncio.sleep(due - loop.time())
            await self._probe_once()

    async def report(self) -> None:
        # The first report comes early, for members that cannot be reached.
        interval_s = REPORT_ERRORS_S
        while True:
            await asyncio.sleep(interval_s)
            interval_s = self.report_once()

    def report_once(self) -> float:
        """Log and count the present results; returns the seconds until the next report."""
        status = self.status
        fields: dict[str, object] = {"round-tripper-name": self._name, "remote-peer-id": format_id(self._peer_id)}
        result: dict[str, object] = {"rtt": format_seconds(status.round_trip_s)}
        if status.error:
            result["error"] = status.error
        if not status.is_healthy:
            log.warning("prober detected unhealthy status", extra={**fields, **result})
        if status.clock_diff_s > CLOCK_DRIFT_S_MAX:
            drift = format_seconds(status.clock_diff_s)
            log.warning("prober found high clock drift", extra={**fields, "clock-drift": drift, **result})
        self._observe_s(self._peer_id, status.round_trip_s)
        return REPORT_S if status.is_healthy else REPORT_ERRORS_S

    async def _probe_once(self) -> None:
        urls = self._picker.urls
        url = urls[self._pinned % len(urls)]
        begun = self._clock.monotonic()
        try:
            response = await self._client.request(
                "GET", url, "/raft/probing", timeout_s=PROBE_S_MAX, body_bytes_max=RESPONSE_BYTES_MAX
            )
            if response.status != 200:
                raise RequestFailedError(
                    f"got unexpected HTTP status code {response.status} {reason(response.status)} "
                    f"from {url}/raft/probing"
                )
            remote_time = clock_of(response.body)
        except (RequestFailedError, ValueError) as error:
            self.status.fail(str(error))
            self._pinned += 1
            return
        self.status.record(self._clock.monotonic() - begun, self._clock.time(), remote_time)


def clock_of(body: bytes) -> float:
    """The Unix seconds in the response to a probe. Raises: ValueError."""
    health = go_json.loads(body)
    if not isinstance(health, dict) or health.get("OK") is not True or not isinstance(health.get("Now"), str):
        raise ValueError(f"unexpected response to a probe: {body[:64]!r}")
    # Python knows microseconds, Go writes nanoseconds.
    head, dot, tail = health["Now"].partition(".")
    digits = len(tail) - len(tail.lstrip("0123456789"))
    microseconds, zone = tail[:digits][:6].ljust(6, "0"), tail[digits:]
    text = f"{head}.{microseconds}{zone}" if dot else head
    return datetime.fromisoformat(text).timestamp()
