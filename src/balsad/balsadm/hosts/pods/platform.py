"""The platform of hosts named `pod:NAMESPACE/NAME`: the pods of the selected cluster's StatefulSet."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.installation import Installation
from balsad.balsadm.hosts.machine import HostFailed, HostUnreachable, Machine
from balsad.balsadm.hosts.platform import POD_PREFIX, Platform
from balsad.balsadm.hosts.pods import bitnami
from balsad.balsadm.hosts.pods.helper import helpers_for
from balsad.balsadm.hosts.pods.hold import PodSupervisor
from balsad.balsadm.hosts.pods.member_pod import MemberPod
from balsad.balsadm.hosts.pods.obstacles import require_repairable
from balsad.balsadm.hosts.servers import HostSurvey
from balsad.balsadm.kubectl.shells import Consumer
from balsad.balsadm.kubectl.statefulset import StatefulSet

# kubectl's own failures have the exit code 1. They must not be mistaken for a statement about the member's data.
_SCRIPT_FAILED: Final = 99
_RUN: Final = f"""if [ "$(id -u)" != 0 ]; then export runs_as_member=yes; fi
sh -c "$1"; code=$?
if [ $code = 0 ] || [ $code -gt 128 ]; then exit $code; fi
exit {_SCRIPT_FAILED}"""


class PodUnreachable(HostUnreachable):
    def __init__(self, host: str, member: str, reason: str) -> None:
        Problem.__init__(self, "pod-unreachable", host=host, member=member, reason=reason)


class PodPlatform(Platform):
    def command_line(self, ssh: str, script: str, *, as_root: bool) -> list[str]:
        statefulset, name = _locate(ssh)
        return [*helpers_for(statefulset).exec_command(name), "sh", "-c", _RUN, "sh", script]

    def run(self, machine: Machine, script: str, consume: Consumer | None = None) -> str:
        statefulset, name = _locate(machine.ssh)
        completed = helpers_for(statefulset).shells(name).run(["sh", "-c", _RUN, "sh", script], consume)
        if completed.code:
            raise self.failure(machine, completed.code, completed.errors.splitlines())
        return completed.output

    def failure(self, machine: Machine, code: int, errors: Sequence[str]) -> Problem:
        lines = [line for line in errors if not line.startswith("command terminated with exit code")]
        kind = HostFailed if code == _SCRIPT_FAILED else PodUnreachable
        return kind(machine.place, machine.member, lines[-1] if lines else f"exit code {code}")

    def survey(self, host: MemberHost, *, with_containers: bool = False) -> HostSurvey:
        """The process if there is one, and last the next start."""
        statefulset, name = _locate(host.ssh)
        pod, servers = statefulset.pod(name), [MemberPod(statefulset, name).server]
        if container_id := statefulset.running_container(pod):
            member = MemberPod(statefulset, name, pod)
            servers.insert(0, replace(member.server, pid=container_id, endpoints=(member.endpoint,)))
        return HostSurvey(servers=tuple(servers))

    def supervisor(self, host: MemberHost) -> PodSupervisor:
        return PodSupervisor(host, *_locate(host.ssh))

    def describe(self, host: MemberHost) -> Installation:
        installation = Installation(host=host)
        try:
            statefulset, name = _locate(host.ssh)
            statefulset.read()
            if name not in statefulset.pod_names:
                raise _not_a_member(host.ssh)
            *running, next_start = self.survey(host).servers
            installation = Installation(host=host, running=next(iter(running), None), next_start=next_start)
            current, upcoming = MemberPod(statefulset, name, statefulset.pod(name)), MemberPod(statefulset, name)
            installation = replace(installation, host=_with_directories(host, current, upcoming))
            for member in (current, upcoming):
                require_repairable(installation.host, member)
        except Problem as problem:
            return replace(installation, problem=problem)
        return installation


def _locate(ssh: str) -> tuple[StatefulSet, str]:
    namespace, _, name = ssh.removeprefix(POD_PREFIX).partition("/")
    statefulset = routes.selected()
    if statefulset is None or statefulset.namespace != namespace or not statefulset.pod_named_by(name):
        raise _not_a_member(ssh)
    return statefulset, name


def _not_a_member(ssh: str) -> Problem:
    """`status` prints the command that scales the StatefulSet. Removing the member would need a quorum."""
    return Problem("not-a-pod", code=REFUSED, name=ssh.partition("/")[2]).suggest("balsadm status")


def _with_directories(host: MemberHost, current: MemberPod, upcoming: MemberPod) -> MemberHost:
    server = current.server
    data_dir, wal_dir = host.data_dir or server.data_dir, host.wal_dir or server.wal_dir
    if not data_dir or "$" in data_dir + wal_dir:
        raise Problem("no-data-dir", code=REFUSED, member=host.name, host=host.place, source=server.source)
    for path, other in ((data_dir, upcoming.server.data_dir), (wal_dir, upcoming.server.wal_dir)):
        if other not in ("", path) and "$" not in other:
            sources = {"source": "clusters.toml" if host.data_dir else host.place, "other_source": server.source}
            facts = {"member": host.name, "host": host.place, "path": path, "other": other}
            raise Problem("data-dir-differs", code=REFUSED, **facts, **sources)
    # Bitnami's start script deletes the contents of the data dir.
    parent, quota = os.path.dirname(data_dir), upcoming.server.flags.get("quota-backend-bytes", "")
    is_wiped = parent.startswith(bitnami.VOLUME) and current.mount_of(parent) == current.mount_of(data_dir)
    return replace(
        host,
        data_dir=data_dir,
        wal_dir=wal_dir,
        side_dir=parent if is_wiped else "",
        source="" if host.data_dir else server.source,
        client_urls=(current.endpoint,),
        quota_bytes=int(quota) if quota.isdecimal() else 0,
        is_certain=True,
    )
