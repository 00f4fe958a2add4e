"""What only a member's host can tell: etcd's slow-request log, and whether a thread hangs in a sync."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.detection import configured_host, supervisor_of
from balsad.balsadm.hosts.diagnostics import ProcessReport, find_hung_sync, read_recent_log
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.performance.slow_log import LINE_PATTERN, PERIOD_S, SlowLog

HUNG_S: Final = 2


@dataclass(frozen=True, slots=True)
class HostReport:
    log: SlowLog | None = None
    hangs_in_sync: bool = False


class HostProbe:
    """It changes nothing on the host, and starts no helper pod. All calls block, and raise Problem."""

    def __init__(self, member: KnownMember, settings: Mapping[str, str]) -> None:
        self._member, self._settings = member, settings
        self._host = configured_host(member.name, member.peer_urls, settings)
        self._installation: Installation | None = None

    def read_log(self) -> HostReport:
        if (text := supervisor_of(self._host).recent_log(PERIOD_S)) is not None:
            return HostReport(log=SlowLog(text))
        report = self._ask(lambda machine, server: read_recent_log(machine, server, LINE_PATTERN))
        if not report.log or not report.now:
            raise Problem("top-no-log", host=self._host.place)
        now = datetime.fromisoformat(report.now)
        return HostReport(log=SlowLog(report.log, since=now.timestamp() - PERIOD_S, zone=now.tzinfo))

    def check_threads(self) -> HostReport:
        supervisor_of(self._host).require_visible_process()
        report = self._ask(lambda machine, server: find_hung_sync(machine, server, HUNG_S))
        return HostReport(hangs_in_sync=report.hangs_in_sync)

    def _ask(self, question: Callable[[Machine, EtcdServer], ProcessReport]) -> ProcessReport:
        cached, self._installation = self._installation, None
        with without_prompts():
            installation = cached or inspect_installation(self._member, self._settings)
            if installation.running is None:
                raise installation.problem or Problem("top-no-process", host=installation.host.place)
            report = question(machine_of(installation.host), installation.running)
        if cached is not None and not report.is_running:
            return self._ask(question)  # the member has restarted
        self._installation = installation
        return report
