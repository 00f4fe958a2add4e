"""Reads one member for the sampler: its metrics, a timed read, balsad's load counters, and its host if necessary."""

from __future__ import annotations

import json
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from http.client import HTTPException
from ssl import SSLContext
from typing import Any, Final, TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.metrics import Metrics
from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics
from balsad.balsadm.cluster.probing import reach, read_linearizably, why_unreachable
from balsad.balsadm.cluster.verdict import Read
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.usage import socket_name
from balsad.balsadm.performance import loads
from balsad.balsadm.performance.calls import MethodCalls
from balsad.balsadm.performance.host_probe import HUNG_S, RETRY_S, HostProbe, HostReport, in_thread, why_no_metrics
from balsad.balsadm.performance.readings import MemberSeries, Reading
from balsad.balsadm.performance.samples import Gap, MemberSample
from balsad.balsadm.performance.usage_monitor import UsageMonitor
from balsad.balsadm.texts import Texts
from balsad.base.load import LOAD_METHOD, Load
from balsad.client.client import Client
from balsad.client.codec import Message, field
from balsad.client.encoding import BYTES
from balsad.client.loops import sleep
from balsad.errors import RequestError

T = TypeVar("T")
_REQUEST_S: Final = 2.0
_PROBING_S_MAX: Final = 1.0
_SCRAPE_S: Final = 10.0
_HOST_WAIT_S: Final = 15.0
_LOG_PAUSE_S_MAX: Final = 30.0
_PROBLEM_GAP_S: Final = 8.0
"""A problem that returns within this time is the same one, such as a client that lists every few seconds."""
_METRICS_RETRY_S: Final = 30.0
_OWN_SOCKETS_MAX: Final = 200
_POLL_S: Final = 0.02
_SLOW_REQUESTS_MIN: Final = 10


class LoadResponse(Message):
    report: bytes = field(1, BYTES)


class MemberReader:
    """Reads one member. The public attributes describe the latest call of `read`.

    For each sample, the sampler calls `read`, `add_usage` and `ask_host`, in this order, and each updates `sample`.
    `gaps` and `usage_gaps` then name the sources that could not be read.
    """

    def __init__(
        self,
        member: KnownMember,
        client: Client,
        metrics_url: str,
        tls: SSLContext | None,
        host: HostProbe | None,
        probes: int = 1,
    ) -> None:
        """`client` has only this member's endpoint. Each reading times `probes` linearizable reads."""
        self._probes = probes
        self.member, self.client = member, client
        self.sample = MemberSample(name=member.name)
        self.prefixes: loads.Loads = {}
        self.clients: loads.Loads = {}
        self.is_balsad = False
        self.is_blocked = False
        """Whether the request for its metrics, or the timed read, has timed out."""
        self.has_been_slow = False
        """Whether it has counted several slow applies since it started."""
        self.serves_reads = False
        self.counters_error = ""
        """Why balsad's load counters, from which `prefixes` and `clients` come, could not be read."""
        self.host_error = None if host else Problem("top-host-skipped")
        self._metrics_url, self._tls, self._host = metrics_url, tls, host
        self.monitor = UsageMonitor(host) if host else None
        self._serves_only_grpc = False
        """Whether it responds to requests, although its metrics URL does not work from this machine."""
        self._scrapes_at_host = False
        self._metrics_error: Problem | None = self.host_error
        self._metrics_retry_at = self._started_at = 0.0
        self._reading: Reading | None = None
        self._own_sockets: deque[str] = deque(maxlen=_OWN_SOCKETS_MAX)
        self._series = MemberSeries(member.name, hostname_of(next(iter(member.peer_urls), "")))
        self._counters: tuple[loads.Loads, loads.Loads] | None = None
        # The state of `ask_host`: its call in flight, the end of its pause after a failure, and a hanging sync.
        self._host_call: Future[HostReport] | None = None
        self._host_retry_at = 0.0
        self._hung_since: float | None = None
        # The durations of the last status requests. The shortest is taken for the round trip to the member.
        self._status_s: deque[float] = deque(maxlen=5)
        # The log as it was last read, and the state of the growing pause between its readings.
        self._log = HostReport()
        self._log_due_at = self._log_pause_s = self._log_wanted_at = 0.0

    @property
    def calls(self) -> Mapping[str, MethodCalls]:
        """The gRPC calls in the latest sample, by method."""
        return self._series.calls

    async def read(self, peer_names: Mapping[str, str]) -> None:
        """Take a reading, and set `sample` to what has happened since the last one. `peer_names` are by member ID."""
        self.prefixes, self.clients, self.counters_error, self.serves_reads = {}, {}, "", False
        earlier_counters, self._counters = self._counters, None
        try:
            metrics = await self._read_metrics()
        except (OSError, HTTPException, ValueError) as error:
            self.sample, self.is_blocked = self._series.fail(why_unreachable(error)), isinstance(error, TimeoutError)
            return
        reading, token = Reading(metrics, time.monotonic()), self.client.channel.token
        self.is_balsad = metrics.value("balsad_memory_budget_bytes") is not None
        self.has_been_slow = reading.gauge("etcd_server_slow_apply_total") >= _SLOW_REQUESTS_MIN
        if self.is_balsad:
            await self._read_counters()
        with suppress(RequestError):
            reading = await self._with_timed_read(reading)
        # The client has logged in meanwhile. That call is the sampler's own, and no load.
        if self.client.channel.token != token:
            reading = replace(reading, own_calls={**reading.own_calls, "Authenticate": 1})
        self.sample, self.is_blocked = self._series.add(reading, peer_names), reading.is_blocked
        self._reading = reading
        # The member has restarted, so the monitor must find its new process.
        if self.monitor is not None and self._started_at not in (0, self.sample.started_at):
            self.monitor.forget_process()
        self._started_at = self.sample.started_at
        self.serves_reads = reading.quorum_s is not None
        if earlier_counters is not None and self._counters is not None and self.sample.seconds:
            self.prefixes, self.clients = map(loads.increase, earlier_counters, self._counters)
            self.sample = replace(self.sample, has_counters=True)

    def add_usage(self, other_client: Client) -> None:
        """Add the host's latest reading to `sample`. The connections of `other_client` are balsadm's as well."""
        usage = addresses = None
        if self.monitor is not None:
            self.monitor.collect({*self._own_sockets, *_sockets_of(self.client), *_sockets_of(other_client)})
            usage, addresses = self.monitor.usage, self.monitor.addresses
        if self._reading is not None and not self.sample.error:
            log_bytes = self._reading.log_bytes(usage.snapshot_index if usage and usage.volumes else None)
            self.sample = replace(
                self.sample, usage=usage, addresses=addresses, log_bytes=log_bytes, is_balsad=self.is_balsad
            )

    def usage_gaps(self, texts: Texts) -> Iterator[Gap]:
        """Yield what could not be read on the member's host: its resources or its sockets."""
        monitor, name = self.monitor, self.member.name
        if self.sample.error:
            return
        if problem := (self.host_error if monitor is None else monitor.error):
            yield Gap("resources", name, texts.reason(problem.id, problem.facts))
        elif monitor is not None and monitor.usage is not None:
            if not monitor.usage.has_cgroup:
                yield Gap("resources", name, texts("top.no-cgroup"))
            elif not monitor.usage.volumes:
                yield Gap("resources", name, texts("problem.top-no-data-dir"))
            if monitor.sockets_error:
                yield Gap("sockets", name, monitor.sockets_error)

    def gaps(self, texts: Texts) -> Iterator[Gap]:
        """Yield what could not be read from the member itself: its load counters or its metrics."""
        if self.counters_error:
            yield Gap("counters", self.member.name, self.counters_error)
        if self.sample.error and self._serves_only_grpc:
            yield Gap("metrics", self.member.name, why_no_metrics(texts, self.sample.error, self._metrics_error))

    async def _read_metrics(self) -> Metrics:
        """Fetch the metrics; through its host if its client URL serves only gRPC. Raises like `fetch_metrics`."""
        if self._scrapes_at_host and (metrics := await self._scrape_at_host()) is not None:
            return metrics
        self._serves_only_grpc = False
        try:
            return await self._result(in_thread(self._scrape), _SCRAPE_S)
        except (OSError, HTTPException, ValueError) as error:
            self._serves_only_grpc = not isinstance(error, TimeoutError) and await self._responds()
            if self._serves_only_grpc and (metrics := await self._scrape_at_host()) is not None:
                return metrics
            raise

    async def _scrape_at_host(self) -> Metrics | None:
        """Fetch the metrics on the member's host; None if that fails, or has failed recently."""
        if self._host is None or time.monotonic() < self._metrics_retry_at:
            return None
        try:
            metrics, _ = await self._result(in_thread(self._host.read_metrics), _HOST_WAIT_S)
        except Problem as problem:
            self._metrics_error = problem
        except TimeoutError:
            self._metrics_error = Problem("top-host-slow", seconds=int(_HOST_WAIT_S))
        else:
            self._scrapes_at_host = True
            return metrics
        if not self._scrapes_at_host:  # otherwise the member is probably restarting
            self._metrics_retry_at = time.monotonic() + _METRICS_RETRY_S
        self._scrapes_at_host = False
        return None

    async def _responds(self) -> bool:
        try:
            await reach(self.client, _REQUEST_S)
            return await read_linearizably(self.client, _REQUEST_S) is Read.SERVED
        except RequestError:
            return False

    def _scrape(self) -> Metrics:
        """Fetch the metrics from this machine, and record the socket as balsadm's own. It blocks."""
        metrics, _ = fetch_metrics(self._metrics_url, self._tls, lambda own: self._own_sockets.append(_name_of(own)))
        if self.member.id not in metrics.by_label("etcd_server_id", "server_id"):
            raise ValueError("another server responds at its address")
        return metrics

    async def _read_counters(self) -> None:
        channel = self.client.channel
        try:
            response = await channel.unary(LOAD_METHOD, b"", LoadResponse, deadline=channel.deadline(_REQUEST_S))
        except RequestError as error:
            self.counters_error = error.text
            return
        report = json.loads(response.report)
        self._counters = _table(report["prefixes"]), _table(report["clients"])

    async def _with_timed_read(self, reading: Reading) -> Reading:
        """Time pairs of a linearizable read and a status request, and add their durations to the reading.

        A status request involves no other member, so its duration is that of the way to this one. The rest of the
        read's duration was spent waiting for the quorum.
        """
        await reach(self.client, _REQUEST_S)
        probes_s: list[tuple[float, float]] = []
        deadline = time.monotonic() + _PROBING_S_MAX
        while len(probes_s) < self._probes and (started := time.monotonic()) < deadline:
            outcome = await read_linearizably(self.client, _REQUEST_S)
            read_s = time.monotonic() - started
            reading = replace(reading, own_calls={"Range": len(probes_s) + 1, "Status": len(probes_s)})
            if outcome is not Read.SERVED:
                if probes_s:
                    break
                return replace(reading, read_s=read_s, is_blocked=True) if outcome is Read.TIMED_OUT else reading
            with suppress(RequestError):  # a refusal takes the same way
                await self.client.maintenance.status(timeout=_REQUEST_S)
            probes_s.append((read_s, time.monotonic() - started - read_s))
        # The medians and limits of the diagnosis refer to one read for each reading.
        read_s, status_s = probes_s[0]
        self._status_s.append(status_s)
        return replace(
            reading,
            read_s=read_s,
            quorum_s=max(0.0, read_s - min(self._status_s)),
            status_s=status_s,
            jitter_s=max(self._status_s) - min(self._status_s),
            probes_s=tuple(probes_s),
            own_calls={**reading.own_calls, "Status": len(probes_s)},
        )

    async def ask_host(self, *, wants_log: bool) -> HostReport:
        """Ask why the member is blocked, or else for its log. A hanging sync is recorded in `sample`."""
        report = HostReport()
        if self._host is not None and time.monotonic() >= self._host_retry_at:
            if self.is_blocked and not self.sample.stalled_s:
                report = await self._call_host(self._host.check_threads)
            elif wants_log and not self.is_blocked:
                report = await self._read_log(self._host)
        # Once the log has not been wanted for a while, the problem is over, and the next one is read at once.
        if wants_log:
            self._log_wanted_at = time.monotonic()
        elif time.monotonic() - self._log_wanted_at > _PROBLEM_GAP_S:
            self._log_due_at = self._log_pause_s = 0.0
        if report.hangs_in_sync:
            # The member had already missed a request's deadline.
            self._hung_since = self._hung_since or time.monotonic() - HUNG_S - _REQUEST_S
            self.sample = replace(self.sample, stalled_s=time.monotonic() - self._hung_since)
        else:
            self._hung_since = None
        return report

    async def _read_log(self, host: HostProbe) -> HostReport:
        """The longer a problem lasts, the less often its log is read."""
        if time.monotonic() >= self._log_due_at:
            self._log = await self._call_host(host.read_log)
            self._log_due_at = time.monotonic() + self._log_pause_s
            self._log_pause_s = min(2 * self._log_pause_s + 1, _LOG_PAUSE_S_MAX)
        return self._log

    async def _call_host(self, call: Callable[[], HostReport]) -> HostReport:
        """A host with a stalled disk may never respond, so it gets one call at a time."""
        if self._host_call is None or self._host_call.done():
            self._host_call, self.host_error = in_thread(call), None
            try:
                return await self._result(self._host_call, _HOST_WAIT_S)
            except Problem as problem:
                self.host_error, self._host_retry_at = problem, time.monotonic() + RETRY_S
            except TimeoutError:
                self.host_error = Problem("top-host-slow", seconds=int(_HOST_WAIT_S))
        return HostReport()

    async def _result(self, future: Future[T], timeout_s: float) -> T:
        """Wait for the result of a thread. Raises TimeoutError.

        It polls, because the client's loop must keep running, and another thread cannot wake it.
        """
        deadline = time.monotonic() + timeout_s
        while not future.done() and time.monotonic() < deadline:
            await sleep(self.client.loop, _POLL_S)
        return future.result(timeout=0)


def _table(rows: Mapping[str, Any]) -> loads.Loads:
    """Convert the rows of a load report. A later release may append values to them."""
    width = len(Load().values())
    return {name: Load(*values[:width]) for name, values in rows.items()}


def _name_of(address: Any) -> str:
    return socket_name(f"{address[0]}:{address[1]}") if isinstance(address, tuple) else ""


def _sockets_of(client: Client) -> Iterator[str]:
    """The local addresses of a client's connections. Its channel returns them in turn."""
    for _ in client.endpoints:
        transport = getattr(client.channel.ready_wire(), "transport", None)
        if transport is not None:
            yield _name_of(transport.get_extra_info("sockname"))
