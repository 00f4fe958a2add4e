"""Stops and starts a member in a pod.

    running  --the pod's image gets a tag that does not exist-->  held  --the pod is deleted-->  running

A held pod keeps its node and its volume, and nothing runs in etcd's container. Scaling could stop only the highest
ordinals, and Helm would revert it. An eviction or a rollout ends a hold, so it is checked when the data is replaced.

Scripts run in *helper* pods beside the member (`transport/pods/helper.py`), because etcd's image has no shell.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import takewhile
from typing import Final

from balsad.balsadm.base.liveness import RESTART_WINDOW_S, RESTARTS_MIN, Liveness
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey
from balsad.balsadm.hosts.supervisors.interface import (
    LOG_LINES,
    STOP_WAIT_S,
    MemberState,
    RestartRecord,
    Supervisor,
    Surveyor,
)
from balsad.balsadm.hosts.supervisors.statefulset import bitnami
from balsad.balsadm.hosts.supervisors.statefulset.claim_marks import ClaimMarks
from balsad.balsadm.hosts.supervisors.statefulset.installation import describe_pod, survey_pod
from balsad.balsadm.hosts.supervisors.statefulset.replicas import with_all_replicas
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostFailed
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.pods.exec import locate_pod
from balsad.balsadm.hosts.transport.pods.held import held_at, hold_patch, is_held, release_patch
from balsad.balsadm.hosts.transport.pods.helper import PULL_ERRORS, Helpers, VolumeUnreachable, helpers_for, node_lost
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.hosts.transport.script import Script
from balsad.balsadm.kubectl.api import ApiError, Resource
from balsad.balsadm.kubectl.statefulset import StatefulSet

_POLL_S: Final = 1.0
_observed_holds: Final[set[tuple[str, str]]] = set()
"""The holds that are known to have taken effect, each as the pod's UID and the time of the hold."""


class PodSupervisor(Supervisor):
    """The `Supervisor` of a StatefulSet's pod. interface.py describes the class attributes and the public methods.

    A *claim* is one of the pod's PersistentVolumeClaims. Its annotations hold the operation's lock and the progress of
    a *placement*, which moves the old data aside and installs new data. A *stamp* is the unique name of an operation. A
    *lost node* is one that does not respond. `crashes(pod)` is the number of restarts in a crash loop, and otherwise 0.
    """

    needs_release = True
    runs_image = True
    restarts_quickly = False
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

    @property
    def _helpers(self) -> Helpers:
        return helpers_for(self._statefulset)

    def own_survey(self) -> HostSurvey:
        return survey_pod(self.host)

    def describe(self) -> Installation:
        return describe_pod(self.host)

    @classmethod
    def with_defined_members(cls, known: Membership) -> Membership:
        """Add the replicas of the selected StatefulSet that the member list lacks."""
        statefulset = routes.selected()
        return known if statefulset is None else with_all_replicas(statefulset, known)

    @classmethod
    def defined_peer_url(cls, name: str) -> str:
        """Return the peer URL of a replica that the member list may lack.

        Bitnami's pre-stop hook removes a member whenever its pod is deleted.
        """
        statefulset = routes.selected()
        if statefulset is None or name not in statefulset.pod_names:
            return ""
        return next(iter(MemberPod(statefulset, name).peer_urls), "")

    @classmethod
    def require_lasting(cls, serving: Mapping[str, Sequence[str]], *, is_planned: bool) -> None:
        """Refuse if one of these pods is terminating or, for a planned change, awaits a rollout.

        A repair ignores a rollout, which its fault may stall.
        """
        if (statefulset := routes.selected()) is None:
            return
        pods = {statefulset.pod_of_member(name, peer_urls) for name, peer_urls in serving.items()}
        leaving = [*statefulset.terminating_pods(), *(statefulset.outdated_pods() if is_planned else ())]
        if names := sorted(pods.intersection(leaving)):
            raise Problem("pods-being-replaced", code=REFUSED, pods=", ".join(names))

    def resolve_name(self, name: str) -> str:
        """Return the pod's name for a member name with a variable, such as $(POD_NAME)."""
        return self._pod_name if "$" in name else name

    def recent_log(self, period_s: float) -> str:
        options = ("--all-containers", f"--since={period_s:.0f}s", "--tail=3000")
        command = self._statefulset.kubectl.command("logs", self._pod_name, *options)
        return Machine("", self.host.name).run(Script().call(*command))

    def require_visible_process(self) -> None:
        """Always refuse, because a helper pod cannot see the member's process."""
        raise Problem("top-pod", pod=self._pod_name)

    def start_command(self) -> str:
        statefulset = routes.selected()
        return "" if statefulset is None else statefulset.kubectl.typed("delete", "pod", self._pod_name)

    def restart_command(self) -> str:
        return self.start_command()

    def state(self) -> MemberState:
        """Return whether etcd's container runs, with the most specific description that Kubernetes has of the pod."""
        statefulset, pod = self._statefulset, self._pod()
        if pod is None:
            return MemberState(False, "no pod")
        is_running = bool(statefulset.running_container(pod))
        if node := self._helpers.lost_node(pod):
            return MemberState(is_running, f"NodeNotReady ({node})")
        if is_held(pod):
            return MemberState(is_running, "held by balsadm")
        state = statefulset.container_status(pod)["state"]
        reasons = [detail.get("reason", "Running") for detail in state.values()]
        reasons += [condition.get("reason") for condition in pod["status"].get("conditions", ())]
        description = next(filter(None, reasons), pod["status"]["phase"])
        if "deletionTimestamp" in pod["metadata"]:
            description = "Terminating"
        elif count := statefulset.crashes(pod):
            description = f"CrashLoopBackOff (restarts: {count})"
        return MemberState(is_running, description)

    def liveness_without_process(self) -> Liveness:
        pod = self._pod()
        return Liveness.STARTING if pod is None else self._statefulset.liveness(pod)

    def log(self, lines: int = LOG_LINES) -> list[str]:
        """Read the container's log: that of its last complete run, if it keeps crashing."""
        pod = self._pod()
        if pod is None or self._helpers.lost_node(pod):
            return []
        container = self._statefulset.container(pod)["name"]
        path, api = f"pods/{self._pod_name}/log?container={container}&tailLines={lines}", self._statefulset.api
        is_restarting = self._statefulset.running_container(pod) and self._statefulset.crashes(pod)
        # While the container waits, Kubernetes returns the last run without being asked for it.
        previous = api.text(f"{path}&previous=true") if is_restarting else ""
        return (previous or api.text(path)).splitlines()

    def restart_record(self) -> RestartRecord | None:
        """Return the restart count and the last run's log; None unless the container has restarted often and lately."""
        statefulset, pod = self._statefulset, self._pod()
        if pod is None:
            return None
        status = statefulset.container_status(pod)
        count, last = status.get("restartCount", 0), status.get("lastState", {}).get("terminated", {})
        # A reboot of the node ends a container for an unknown reason.
        if count < RESTARTS_MIN or not last.get("startedAt") or "Unknown" in last.get("reason", ""):
            return None
        if statefulset.age_s(last["startedAt"]) > RESTART_WINDOW_S:
            return None
        log = statefulset.api.text(f"pods/{self._pod_name}/log?container={status['name']}&previous=true")
        return RestartRecord(count=count, lines=[*log.splitlines(), last.get("reason", "")], has_only_last_run=True)

    def log_command(self) -> str:
        return self._statefulset.log_command(self._pod_name, f"--tail={LOG_LINES}")

    def has_files_in_use(self) -> bool:
        return self._helpers.is_in_use(self._pod_name)

    def open_files(self) -> None:
        """Allow a helper to mount the member's claims while etcd runs."""
        self._helpers.shared.add(self._pod_name)

    def lock(self) -> ClaimMarks:
        return ClaimMarks(MemberPod(self._statefulset, self._pod_name), self.host.data_dir)

    def is_placed(self, stamp: str) -> bool:
        return self._from_files_or_claim(placement.is_placed, stamp)

    def is_moved_aside(self, stamp: str) -> bool:
        return self._from_files_or_claim(placement.is_moved_aside, stamp)

    def _from_files_or_claim(self, read: Callable[[MemberHost, str], bool], stamp: str) -> bool:
        """Read the progress of a placement from the files or, while those are in use, from the claim's annotation."""
        try:
            return read(self.host, stamp)
        except FilesInUse:
            if (is_placed := self.lock().is_placed(stamp)) is None:
                raise
            return is_placed

    def require_helpers(self) -> None:
        """Start a helper pod.

        That shows that its image can be pulled, and that quotas and admission policies allow it.
        """
        self._helpers.command(self._pod_name, with_data=False)

    def stop(self, timeout_s: float = STOP_WAIT_S) -> None:
        """Hold the pod, and wait until its container has ended."""
        deadline = time.monotonic() + timeout_s
        # From now on, helpers create and bind the pod's claims if necessary, so that they can write data there.
        self._helpers.written.add(self._pod_name)
        while (pod := self._pod()) is not None and not self._has_stopped(pod):
            if node := self._helpers.lost_node(pod):
                raise node_lost(self._statefulset, self._pod_name, node)
            if time.monotonic() > deadline:
                raise self._not_stopped(timeout_s)
            # Bitnami's pre-stop hook would remove the member from the cluster when the container ends.
            if not is_held(pod) and bitnami.has_hook(self.host, self._statefulset.container(pod)):
                bitnami.disarm_hook(self.host)
            # Each change makes the kubelet report the state, which it would otherwise delay after a failed pull.
            self._statefulset.api.patch_pod(pod, hold_patch(self._statefulset, pod))
            time.sleep(_POLL_S)
        self._rearm_hook()

    def start(self) -> None:
        """End the hold, if possible by replacing the pod.

        A new pod has the current template, and is not delayed by the back-off of earlier crashes. The first matching
        row applies:

            the pod                                            action
            is missing                                         create it, unless the StatefulSet will
            is not held                                        delete it if it waits to restart and would be recreated
            is held, and would be recreated                    delete it
            is held, and is terminating or `_needs_new_pod`    delete it, and create it on the same node
            is held                                            give it its image back
        """
        self._helpers.unmount(self._pod_name)
        pod = self._pod()
        if pod is None:
            if not self._would_be_recreated():
                self._create_pod()
            return
        if not is_held(pod):  # No pre-stop hook runs while the container waits.
            is_waiting = self._statefulset.crashes(pod) and not self._statefulset.running_container(pod)
            if is_waiting and self._would_be_recreated():
                self._statefulset.api.delete_pod(pod)
            return
        if self._would_be_recreated():
            self._statefulset.api.delete_pod(pod)
        elif "deletionTimestamp" in pod["metadata"] or self._needs_new_pod(pod):
            self._statefulset.api.delete_pod(pod)
            deadline = time.monotonic() + STOP_WAIT_S
            while self._statefulset.api.exists(pod):
                if time.monotonic() > deadline:
                    raise self._not_stopped(STOP_WAIT_S)
                time.sleep(_POLL_S)
            self._create_pod(pod["spec"].get("nodeName", ""))  # even if that node is cordoned
        else:
            self._restore_image(pod)

    def release(self) -> None:
        """End a hold, and delete the helper pods that mount the member's data or that other processes have left.

        A pod on a lost node is released too, in case the node returns.
        """
        try:
            with suppress(VolumeUnreachable):
                self._rearm_hook()
        finally:
            self._helpers.unmount(self._pod_name)
            if (pod := self._pod()) is not None and is_held(pod):
                self._restore_image(pod)
            self._helpers.delete_others(self._pod_name)

    def place_data(self, archive: str, stamp: str, expected: str | None = None) -> None:
        """Replace the data, and record that in the claim.

        Kubernetes may replace the pod, and so end the hold, at any time.
        """
        marks = self.lock()
        # An interrupted run has placed the data, and the member already runs on it.
        if self.has_files_in_use() and marks.is_placed(stamp):
            return
        # An interrupted run may also have placed the data without recording it.
        was_placed = self.is_placed(stamp)
        marks.record_placement(stamp, is_done=False)
        try:
            super().place_data(archive, stamp, expected)
        except (HostFailed, FilesInUse):
            # The failure has another cause unless a new pod, which is not held, has appeared.
            if (pod := self._pod()) is None or is_held(pod):
                raise
            self.stop()  # the pod was replaced during the transfer, and has opened the old data
            super().place_data(archive, stamp, expected)
        if not was_placed:
            self.stop()  # a new pod may have started before the data was there
        if bitnami.is_chart(self.host):
            bitnami.adopt_data(self.host, stamp)
        marks.record_placement(stamp, is_done=True)
        # Free the volume now. If this pod is missing, Kubernetes creates it as soon as the lower ordinals have started.
        self._helpers.unmount(self._pod_name)

    def running(self) -> EtcdServer | None:
        return next(iter(self._processes()), None)

    def pid(self) -> str:
        """Return the ID of etcd's running container, which stands in for a process ID; empty if none runs."""
        return self._statefulset.running_container(self._pod())

    def has_peer_connections(self) -> None:
        """A helper pod cannot see the member's process."""

    def _pod(self) -> Resource | None:
        return self._statefulset.pod(self._pod_name)

    def _has_stopped(self, pod: Resource) -> bool:
        """Whether the hold has taken effect. A crashed container could otherwise be about to restart.

        A failed pull shows that the kubelet knows of the hold. That is remembered, because the back-off of
        earlier crashes hides the failed pull for minutes at a time.
        """
        if not is_held(pod) or "deletionTimestamp" in pod["metadata"] or self._statefulset.running_container(pod):
            return False
        reason = self._statefulset.container_status(pod)["state"].get("waiting", {}).get("reason")
        hold = (pod["metadata"]["uid"], held_at(pod))
        is_unscheduled = "nodeName" not in pod["spec"]
        # A pod that is still initializing, or has no node, has not started etcd, and cannot with this image.
        if reason in (*PULL_ERRORS, "RegistryUnavailable", "PodInitializing") or is_unscheduled:
            _observed_holds.add(hold)
        return hold in _observed_holds

    def _would_be_recreated(self) -> bool:
        """Whether the StatefulSet would create this pod again if it were deleted.

        With OrderedReady, all lower pods must become ready first, and readiness may require a quorum.
        """
        statefulset = self._statefulset
        if statefulset.resource["spec"].get("podManagementPolicy") == "Parallel":
            return True
        has_probe = "readinessProbe" in statefulset.container(statefulset.resource["spec"]["template"])

        def becomes_ready(pod: Resource | None) -> bool:
            """Whether a pod with a lower ordinal is ready, or can become ready without a quorum."""
            if self._helpers.lost_node(pod):
                return False
            if pod is None or is_held(pod):
                return not has_probe  # without a readiness probe, it is ready as soon as it starts
            if "nodeName" not in pod["spec"]:  # it is not scheduled
                return False
            status = statefulset.container_status(pod)
            # A pod that is not ready yet counts only if it has no probe and has never been restarted.
            return bool(status.get("ready")) or not (has_probe or status.get("restartCount"))

        lower = takewhile(lambda name: name != self._pod_name, statefulset.pod_names)
        return all(becomes_ready(statefulset.pod(name)) for name in lower)

    def _not_stopped(self, timeout_s: float) -> Problem:
        command = self._statefulset.kubectl.typed("describe", "pod", self._pod_name)
        return Problem("pod-not-stopped", pod=self._pod_name, seconds=int(timeout_s), command=command)

    def _needs_new_pod(self, pod: Resource) -> bool:
        """Whether the pod has crashed, and balsadm may create another.

        If it only got its image back, the back-off of its crashes would delay the start by up to five minutes.
        """
        if not self._statefulset.container_status(pod).get("restartCount"):
            return False
        try:
            self._create_pod(is_dry_run=True)
        except ApiError:  # a policy allows that only to the StatefulSet's controller
            return False
        return True

    def _create_pod(self, node: str = "", *, is_dry_run: bool = False) -> None:
        """Create the pod exactly as the StatefulSet would, so that the StatefulSet keeps it."""
        member, resource = MemberPod(self._statefulset, self._pod_name), self._statefulset.read()
        template, owner = resource["spec"]["template"], {name: resource["metadata"][name] for name in ("name", "uid")}
        labels = {
            "statefulset.kubernetes.io/pod-name": member.name,
            "apps.kubernetes.io/pod-index": member.name.rpartition("-")[2],
            "controller-revision-hash": resource["status"]["updateRevision"],
        }
        metadata = template["metadata"] | {
            "name": member.name,
            "labels": template["metadata"]["labels"] | labels,
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "controller": True, **owner}],
        }
        identity = {"hostname": member.name, "subdomain": resource["spec"].get("serviceName", "")}
        spec = template["spec"] | identity | {"nodeName": node, "volumes": list(member.volumes.values())}
        self._statefulset.api.create("pods?dryRun=All" if is_dry_run else "pods", {"metadata": metadata, "spec": spec})

    def _restore_image(self, pod: Resource) -> None:
        """End the hold in place, by giving the pod its image back."""
        self._statefulset.api.patch_pod(pod, release_patch(self._statefulset, pod))

    def _rearm_hook(self) -> None:
        """Enable the pre-stop hook of Bitnami's chart again. `stop` disables it, because it would remove the member."""
        if bitnami.is_chart(self.host):
            bitnami.rearm_hook(self.host)
