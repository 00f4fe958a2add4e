"""Reads a member's host in the background, as often as a CPU budget allows, and derives rates from the readings.

A *reading* runs a script on the host, and returns a `UsageReport`. On request it includes the *socket table*, which
lists the connections of the member's clients. Rates need a *pair* of consecutive readings.
"""

from __future__ import annotations

import time
from collections import defaultdict, deque
from collections.abc import Collection
from concurrent.futures import Future
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.usage import HostUsage, Volume
from balsad.balsadm.hosts.usage import KILL_REPORTED_S, UsageQuery, UsageReport
from balsad.balsadm.performance.host_probe import RETRY_S, HostProbe, in_thread
from balsad.balsadm.performance.traffic import Addresses, traffic_between

CORES_MAX: Final = 0.004
"""What the readings may use on the host, on average."""
_BURST_S: Final = 60.0
"""The budget of this time can be spent at once."""
_LOGIN_S: Final = 0.02
"""An estimate of the CPU time that a reading takes besides what its script measures, such as for the login."""
_VOLUME_READINGS: Final = 30


class UsageMonitor:
    """Call `begin` and `collect` alternately. The public attributes describe the latest reading."""

    def __init__(self, host: HostProbe) -> None:
        self.usage: HostUsage | None = None
        self.addresses: Addresses | None = None
        """The traffic by client address; None until two consecutive readings have listed the sockets."""
        self.error: Problem | None = None
        self.sockets_error = ""
        self._host = host
        self._call: Future[tuple[UsageReport, float]] | None = None
        """The reading that was begun and is not collected yet."""
        self._last: tuple[UsageReport, float] | None = None
        """The latest report and its monotonic time."""
        self._has_rates = False
        """Whether a pair of readings of the present process is complete."""
        self._affordable_at = float("-inf")
        """When the budget allows the next reading. Each reading defers it by its CPU time divided by CORES_MAX."""
        self._retry_at = float("-inf")
        """After a failed reading, none begins before this time."""
        self._used: dict[str, deque[tuple[float, int]]] = defaultdict(lambda: deque(maxlen=_VOLUME_READINGS))
        """By volume path: the time and the used bytes of its recent readings."""

    @property
    def is_reading(self) -> bool:
        return self._call is not None and not self._call.done()

    def forget_process(self) -> None:
        """Discard the readings, because the member has restarted or could not be read."""
        self.usage, self.addresses, self._last, self._has_rates = None, None, None, False
        self._retry_at = float("-inf")

    def begin(self, pause_s: float, *, wants_clients: bool) -> None:
        """Start a reading in a thread, if one is due and the CPU budget allows it.

        One is due `pause_s` after the previous one, or at once if a wanted socket table is missing (`wants_clients`). A
        reading that completes a pair, and so yields the first rates or the first traffic, ignores the pause and the
        budget.
        """
        now = time.monotonic()
        if self._call is not None or now < self._retry_at:
            return
        last, read_at = self._last or (None, float("-inf"))
        has_socket_table = wants_clients and last is not None and last.sockets is not None
        completes_pair = last is not None and (not self._has_rates or (has_socket_table and self.addresses is None))
        lacks_socket_table = wants_clients and not has_socket_table and not self.sockets_error
        is_due = lacks_socket_table or now >= read_at + pause_s
        if completes_pair or (is_due and now >= self._affordable_at):
            # Only the first reading asks how the previous process has ended. Closed sockets matter only in a pair.
            query = UsageQuery(last_exit=last is None, sockets=wants_clients, closed_sockets=has_socket_table)
            self._call = in_thread(lambda: (self._host.read_usage(query), time.monotonic()))

    def collect(self, own_sockets: Collection[str]) -> None:
        """Update the public attributes if a reading has finished. `own_sockets`, the sampler's, are left out."""
        if self._call is None or not self._call.done():
            return
        call, self._call = self._call, None
        try:
            report, at = call.result()
        except Problem as problem:
            self.forget_process()
            self.error, self._retry_at = problem, time.monotonic() + RETRY_S
            return
        # Charge the reading to the budget. Unused budget accumulates for at most _BURST_S.
        self._affordable_at = max(self._affordable_at, at - _BURST_S) + (report.cost_s + _LOGIN_S) / CORES_MAX
        usage = replace(report.usage, volumes=tuple(self._with_growth(volume, at) for volume in report.usage.volumes))
        self.error, self.sockets_error, self.addresses = None, report.sockets_error, None
        if self._last is not None and self.usage is not None:
            before, seconds = self._last[0], at - self._last[1]
            usage = replace(
                usage,
                # The share of the interval in which the member's CPU was throttled.
                throttled=min(1.0, max(0.0, report.throttled_s - before.throttled_s) / seconds),
                # Only the first reading finds this out, so it is carried forward while it is recent.
                was_killed=self.usage.was_killed and usage.uptime_s <= KILL_REPORTED_S,
            )
            if before.sockets is not None and report.sockets is not None:
                self.addresses = traffic_between(before.sockets, report.sockets, seconds, own_sockets)
            self._has_rates = True
        self.usage, self._last = usage, (report, at)

    def _with_growth(self, volume: Volume, at: float) -> Volume:
        """Add how fast a volume fills, in bytes per second.

        The recent readings are split into two halves, and the slower half counts, so that one new file is no trend.
        """
        readings = self._used[volume.path]
        readings.append((at, volume.used))
        if len(readings) < 3:
            return volume
        first, middle, last = readings[0], readings[len(readings) // 2], readings[-1]
        growth = min((end[1] - start[1]) / (end[0] - start[0]) for start, end in ((first, middle), (middle, last)))
        return replace(volume, growth_per_s=round(growth), observed_s=round(at - first[0])) if growth > 0 else volume
