"""Stops and starts a member in a pod.

    running  --the pod's image gets a tag that does not exist-->  held  --the pod is deleted-->  running

A held pod keeps its node and its volume, and nothing runs in etcd's container. Scaling could stop only the highest
ordinals, and Helm would revert it. An eviction or a rollout ends a hold, so it is checked when the data is replaced.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import takewhile
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey
from balsad.balsadm.hosts.supervisors.interface import STOP_WAIT_S, Supervisor, Surveyor
from balsad.balsadm.hosts.supervisors.statefulset import bitnami
from balsad.balsadm.hosts.supervisors.statefulset.installation import describe_pod, survey_pod
from balsad.balsadm.hosts.supervisors.statefulset.replicas import with_all_replicas
from balsad.balsadm.hosts.transport.machine import HostFailed, Machine
from balsad.balsadm.hosts.transport.pods.exec import locate_pod
from balsad.balsadm.hosts.transport.pods.held import hold_patch, is_held, release_patch
from balsad.balsadm.hosts.transport.pods.helper import PULL_ERRORS, helpers_for
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.hosts.transport.script import Script
from balsad.balsadm.kubectl.api import Resource
from balsad.balsadm.kubectl.statefulset import StatefulSet

_POLL_S: Final = 1.0


class PodSupervisor(Supervisor):
    needs_release = True
    runs_image = True
    is_data_reachable_while_running = False
    stale_address_s = 60.0  # CoreDNS and a cache on the node each keep a record for up to 30 s

    def __init__(self, host: MemberHost, survey: Surveyor) -> None:
        super().__init__(host, survey)
        self._pod_name = host.pod

    @classmethod
    def controls(cls, host: MemberHost) -> bool:
        return bool(host.pod)

    @cached_property
    def _statefulset(self) -> StatefulSet:
        return locate_pod(self.host.ssh)[0]

    def own_survey(self) -> HostSurvey:
        return survey_pod(self.host)

    def describe(self) -> Installation:
        return describe_pod(self.host)

    @classmethod
    def with_defined_members(cls, known: Membership) -> Membership:
        statefulset = routes.selected()
        return known if statefulset is None else with_all_replicas(statefulset, known)

    @classmethod
    def defined_peer_url(cls, name: str) -> str:
        """Bitnami's pre-stop hook removes a member whenever its pod is deleted."""
        statefulset = routes.selected()
        if statefulset is None or name not in statefulset.pod_names:
            return ""
        return next(iter(MemberPod(statefulset, name).peer_urls), "")

    @classmethod
    def require_lasting(cls, serving: Mapping[str, Sequence[str]], *, is_planned: bool) -> None:
        """A repair ignores a rollout, which its fault may stall."""
        if (statefulset := routes.selected()) is None:
            return
        pods = {statefulset.pod_of_member(name, peer_urls) for name, peer_urls in serving.items()}
        leaving = [*statefulset.terminating_pods(), *(statefulset.outdated_pods() if is_planned else ())]
        if names := sorted(pods.intersection(leaving)):
            raise Problem("pods-being-replaced", code=REFUSED, pods=", ".join(names))

    def resolve_name(self, name: str) -> str:
        return self._pod_name if "$" in name else name

    def recent_log(self, period_s: float) -> str:
        options = ("--all-containers", f"--since={period_s:.0f}s", "--tail=3000")
        command = self._statefulset.kubectl.command("logs", self._pod_name, *options)
        return Machine("", self.host.name).run(Script().call(*command))

    def require_visible_process(self) -> None:
        raise Problem("top-pod", pod=self._pod_name)

    def start_command(self) -> str:
        statefulset = routes.selected()
        return "" if statefulset is None else statefulset.kubectl.typed("delete", "pod", self._pod_name)

    def restart_command(self) -> str:
        return self.start_command()

    def stop(self, timeout_s: float = STOP_WAIT_S) -> None:
        deadline = time.monotonic() + timeout_s
        while (pod := self._pod()) is not None and not self._has_stopped(pod):
            if time.monotonic() > deadline:
                command = self._statefulset.kubectl.typed("describe", "pod", self._pod_name)
                raise Problem("pod-not-stopped", pod=self._pod_name, seconds=int(timeout_s), command=command)
            if not is_held(pod) and bitnami.has_hook(self.host, self._statefulset.container(pod)):
                bitnami.disarm_hook(self.host)
            # Each change makes the kubelet report the state, which it would otherwise delay after a failed pull.
            self._statefulset.api.patch_pod(pod, hold_patch(self._statefulset, pod))
            time.sleep(_POLL_S)
        self._rearm_hook()

    def start(self) -> None:
        """A new pod has the current template, and is not delayed by the back-off of earlier crashes."""
        pod = self._pod()
        if pod is None or not is_held(pod):
            return
        if self._would_be_recreated():
            self._statefulset.api.delete_pod(pod)
        else:
            self._restore_image(pod)

    def release(self) -> None:
        if (pod := self._pod()) is not None and is_held(pod):
            self._restore_image(pod)
        helpers_for(self._statefulset).delete_others(self._pod_name)
        self._rearm_hook()

    def place_data(self, archive: str, stamp: str, expected: str | None = None) -> None:
        was_placed = placement.is_placed(self.host, stamp)
        try:
            super().place_data(archive, stamp, expected)
        except HostFailed:
            if (pod := self._pod()) is None or is_held(pod):
                raise
            self.stop()  # the pod was replaced during the transfer, and has opened the old data
            super().place_data(archive, stamp, expected)
        if bitnami.is_chart(self.host):
            bitnami.adopt_data(self.host, stamp)
        if not was_placed:
            self.stop()  # a replacement may have started before the data was there

    def running(self) -> EtcdServer | None:
        return next(iter(self._processes()), None)

    def pid(self) -> str:
        return self._statefulset.running_container(self._pod())

    def has_peer_connections(self) -> None:
        """A helper pod cannot see the member's process."""

    def _pod(self) -> Resource | None:
        return self._statefulset.pod(self._pod_name)

    def _has_stopped(self, pod: Resource) -> bool:
        """A failed pull shows that the kubelet knows of the hold. A crashed container could be about to restart."""
        if not is_held(pod) or "deletionTimestamp" in pod["metadata"]:
            return False
        reason = self._statefulset.container_status(pod)["state"].get("waiting", {}).get("reason")
        return reason in (*PULL_ERRORS, "RegistryUnavailable", "PodInitializing") or "nodeName" not in pod["spec"]

    def _would_be_recreated(self) -> bool:
        """With OrderedReady, all lower pods must become ready first, and readiness may require a quorum."""
        statefulset = self._statefulset
        if statefulset.resource["spec"].get("podManagementPolicy") == "Parallel":
            return True
        has_probe = "readinessProbe" in statefulset.container(statefulset.resource["spec"]["template"])

        def becomes_ready(pod: Resource | None) -> bool:
            if pod is None or is_held(pod):
                return not has_probe
            status = statefulset.container_status(pod)
            return bool(status.get("ready")) or not (has_probe or status.get("restartCount"))

        lower = takewhile(lambda name: name != self._pod_name, statefulset.pod_names)
        return all(becomes_ready(statefulset.pod(name)) for name in lower)

    def _restore_image(self, pod: Resource) -> None:
        self._statefulset.api.patch_pod(pod, release_patch(self._statefulset, pod))

    def _rearm_hook(self) -> None:
        if bitnami.is_chart(self.host):
            bitnami.rearm_hook(self.host)
