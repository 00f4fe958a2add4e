"""What only a member's host can tell: etcd's slow-request log, and whether a thread hangs in a sync."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.performance.slow_log import LINE_PATTERN, PERIOD_S, SlowLog

HUNG_S: Final = 2
# The first line with a time shows that there is a log, even if it has no slow request.
_LOG: Final = """
recent_log() {
    for file in "$output" "/proc/$pid/fd/2" /var/log/containers/*-"${container:-none}".log; do
        if [ -f "$file" ]; then tail -c 2000000 "$file"; return; fi
    done
    if [ -n "$container" ]; then
        for runtime in docker podman crictl; do
            lines=$("$runtime" logs --timestamps --tail 3000 "$container" 2>&1) && printf '%s\\n' "$lines" && return
        done
    fi
    journalctl -q -a -o short-iso -n 3000 "_PID=$pid"
}
section now; date +%Y-%m-%dT%H:%M:%S%z
section log; recent_log | awk -v pattern="$pattern" '$0 ~ pattern || (/:[0-9][0-9]:/ && !seen++)'
"""
# A thread hangs if it is in the same fsync or fdatasync twice, and has not run in between. balsad may sync in a child.
_HUNG: Final = """
case $(uname -m) in x86_64) calls='74|75' ;; ppc64* | s390x | arm* | i?86) calls='118|148' ;; *) calls='82|83' ;; esac
syncing() {
    for process in "$pid" $(cat /proc/"$pid"/task/*/children); do
        for call in $(grep -lE "^($calls) " /proc/"$process"/task/*/syscall); do
            status=${call%/*}/status
            grep -q '^State:.T' "$status" || echo "$call" $(grep ctxt_switches "$status")
        done
    done
}
first=$(syncing)
section hung; if [ -n "$first" ]; then sleep "$hung_s"; syncing | grep -Fx "$first"; fi
"""


@dataclass(frozen=True, slots=True)
class HostReport:
    log: SlowLog | None = None
    hangs_in_sync: bool = False


class HostProbe:
    """It changes nothing on the host, and starts no helper pod. All calls block, and raise Problem."""

    def __init__(self, member: KnownMember, settings: Mapping[str, str]) -> None:
        self._member, self._settings = member, settings
        self._pod = configured_host(member.name, member.peer_urls, settings).pod
        self._installation: Installation | None = None

    def read_log(self) -> HostReport:
        if self._pod and (statefulset := routes.selected()):
            options = ("--all-containers", f"--since={PERIOD_S:.0f}s", "--tail=3000")
            command = shlex.join(statefulset.kubectl.command("logs", self._pod, *options))
            return HostReport(log=SlowLog(Machine("", self._member.name).run(command)))
        probe = self._ask(_LOG)
        if not probe.text("log") or not probe.text("now"):
            raise Problem("top-no-log", host=probe.machine.place)
        now = datetime.fromisoformat(probe.text("now"))
        return HostReport(log=SlowLog(probe.text("log"), since=now.timestamp() - PERIOD_S, zone=now.tzinfo))

    def check_threads(self) -> HostReport:
        if self._pod:
            raise Problem("top-pod", pod=self._pod)
        return HostReport(hangs_in_sync=bool(self._ask(_HUNG).text("hung")))

    def _ask(self, script: str) -> Probe:
        cached, self._installation = self._installation, None
        with without_prompts():
            installation = cached or inspect_installation(self._member, self._settings)
            if installation.running is None:
                raise installation.problem or Problem("top-no-process", host=installation.host.place)
            is_running = 'section running; [ -d "/proc/$pid" ] && echo yes'
            probe = Probe(machine_of(installation.host)).ask(_variables(installation.running), is_running, script)
        if cached is not None and not probe.text("running"):
            return self._ask(script)  # the member has restarted
        self._installation = installation
        return probe


def _variables(server: EtcdServer) -> str:
    output = ""
    for name in server.flags.get("log-outputs", "").split(","):
        if name == "stdout":
            output = f"/proc/{server.pid}/fd/1"
        elif name not in ("", "default", "stderr", "systemd/journal"):
            output = f"/proc/{server.pid}/{'root' if name.startswith('/') else 'cwd'}/{name}"
            break
    values = {"pid": server.pid, "container": server.container_id, "output": output, "pattern": LINE_PATTERN}
    return " ".join(f"{name}={shlex.quote(value)}" for name, value in values.items()) + f" hung_s={HUNG_S}"
