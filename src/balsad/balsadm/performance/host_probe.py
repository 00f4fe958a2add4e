"""What only a member's host can tell: its limits and sockets, its log, hanging syncs, and metrics on loopback."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final, TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.metrics import Metrics
from balsad.balsadm.cluster.metrics_endpoint import ClockBounds, clock_bounds
from balsad.balsadm.hosts.detection import configured_host, supervisor_of
from balsad.balsadm.hosts.diagnostics import ProcessReport, find_hung_sync, read_recent_log
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import DATA_DIRS
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.interface import HostFailed, HostUnreachable, SshMissing
from balsad.balsadm.hosts.transport.machine import HostSkipped, machine_of
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.hosts.usage import UsageQuery, UsageReport, fetch_page, find_embedded_server, read_usage
from balsad.balsadm.performance.slow_log import LINE_PATTERN, PERIOD_S, SlowLog
from balsad.balsadm.texts import Texts

T = TypeVar("T")
R = TypeVar("R", ProcessReport, UsageReport)
HUNG_S: Final = 2
"""How long a thread must wait in a sync to count as hung."""
RETRY_S: Final = 300.0
"""After a host could not be read."""


@dataclass(frozen=True, slots=True)
class HostReport:
    log: SlowLog | None = None
    hangs_in_sync: bool = False


class HostProbe:
    """Reads the host of one member. It changes nothing there, and starts no helper pod.

    All calls block, and raise Problem.
    """

    def __init__(self, member: KnownMember, settings: Mapping[str, str], known: Installation | None = None) -> None:
        """`known` saves the first inspection of the host."""
        self._member, self._settings = member, settings
        self._known = None if known is None or isinstance(known.problem, HostSkipped) else known
        self._host = configured_host(member.name, member.peer_urls, settings)
        self._process: tuple[MemberHost, EtcdServer] | None = None
        self._mutex = threading.Lock()

    def read_log(self) -> HostReport:
        """Read the slow requests that the member has logged in the last PERIOD_S."""
        if (text := supervisor_of(self._host).recent_log(PERIOD_S)) is not None:
            return HostReport(log=SlowLog(text))
        report = self._ask(lambda host, server: read_recent_log(machine_of(host), server, LINE_PATTERN))
        if not report.log or not report.now:
            raise Problem("top-no-log", host=self._host.place)
        now = datetime.fromisoformat(report.now)
        return HostReport(log=SlowLog(report.log, since=now.timestamp() - PERIOD_S, zone=now.tzinfo))

    def check_threads(self) -> HostReport:
        """Test whether a thread of the member has been waiting in a sync for HUNG_S."""
        report = self._ask(lambda host, server: find_hung_sync(machine_of(host), server, HUNG_S))
        return HostReport(hangs_in_sync=report.hangs_in_sync)

    def read_usage(self, query: UsageQuery) -> UsageReport:
        return self._ask(lambda host, server: read_usage(host, server, query))

    def read_metrics(self) -> tuple[Metrics, ClockBounds]:
        """Fetch the metrics on the host, from a port that may listen only on its loopback address.

        It also returns the bounds of the host's clock.
        """
        host, server = self.locate()
        listed = (server.flags.get(name, "") for name in ("listen-metrics-urls", "listen-client-http-urls"))
        urls = [url.strip().rstrip("/") for url in ",".join(listed).split(",") if url.strip().startswith("http://")]
        if not urls:
            raise Problem("top-no-metrics-port", host=host.place)
        requested = time.monotonic()
        try:
            with without_prompts():
                now, page = fetch_page(host, server, f"{urls[0]}/metrics")
        except Problem:
            self._process = None  # it may have restarted with other settings
            raise
        metrics = Metrics(page)
        if self._member.id not in metrics.by_label("etcd_server_id", "server_id"):
            raise Problem("top-no-metrics-port", host=host.place)
        return metrics, clock_bounds(now, requested, time.monotonic())

    def locate(self) -> tuple[MemberHost, EtcdServer]:
        """The member's host with its directories, and its process."""
        supervisor_of(self._host).require_visible_process()
        with self._mutex, without_prompts():
            self._process = process = self._process or self._inspect()
        return process

    def _inspect(self) -> tuple[MemberHost, EtcdServer]:
        installation = self._known or inspect_installation(self._member, self._settings)
        self._known = None  # it is outdated once the member restarts
        host, server = installation.host, installation.running
        # A distribution such as k3s runs etcd inside its own process.
        if server is None and installation.installer in DATA_DIRS:
            server = find_embedded_server(machine_of(host), host.name, installation.host_with_data().data_dir)
        if server is None:
            if isinstance(installation.problem, HostUnreachable | SshMissing | HostFailed | PermissionMissing):
                raise installation.problem
            raise Problem("top-no-process", host=host.place)
        return replace(host, data_dir=host.data_dir or server.data_dir, wal_dir=host.wal_dir or server.wal_dir), server

    def _ask(self, question: Callable[[MemberHost, EtcdServer], R]) -> R:
        """Query the member's process, and locate it once more if it has restarted."""
        for _ in range(2):
            process = self.locate()
            with without_prompts():
                report = question(*process)
            if report.is_running:
                return report
            self._process = None  # the member has restarted
        raise Problem("top-no-process", host=self._host.place)


def probe_of(
    member: KnownMember, connection: Connection, *, uses_ssh: bool, known: Installation | None = None
) -> HostProbe | None:
    """A probe of a member's host; None if that needs ssh and `uses_ssh` is false."""
    settings = connection.host_settings(member.name)
    if uses_ssh or not configured_host(member.name, member.peer_urls, settings).ssh:
        return HostProbe(member, settings, known)
    return None


def why_no_metrics(texts: Texts, reason: str, at_host: Problem | None) -> str:
    """Explain why a member that responds to gRPC has no metrics. `at_host` is why its host has not supplied them
    either.
    """
    host_reason = texts.reason(at_host.id, at_host.facts).rstrip(".。") if at_host else "-"
    return texts("top.no-metrics", reason=reason, host_reason=host_reason)


def in_thread(function: Callable[[], T]) -> Future[T]:
    """Run a function in a daemon thread which, unlike an executor's, does not delay the program's exit."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(function())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future
