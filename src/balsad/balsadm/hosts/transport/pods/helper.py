"""Helper pods run scripts beside the members, because etcd's image has no shell.

A helper has its member's node and user. It belongs to one balsadm process, and is deleted when that ends.

    without data   mounts only the member's Secrets and ConfigMaps
    with data      also mounts its claims, and so exists only while etcd does not run, unless the operator has agreed

A second mount can relabel a volume under SELinux and lock etcd out of it, and `flock` may not span two NFS mounts.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections import defaultdict
from collections.abc import Collection
from functools import cache
from typing import Final

from balsad.balsadm.base.liveness import CRASH_S, Liveness
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import POD_PREFIX
from balsad.balsadm.hosts.transport.connection import Connection, ConnectionPool
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostUnreachable
from balsad.balsadm.hosts.transport.pods.held import is_held
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod, file_sources
from balsad.balsadm.hosts.transport.pods.scheduling import POD_LABEL, VOLUMES_LABEL, placement_of
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.kubectl.api import Resource
from balsad.balsadm.kubectl.companions import Cleanup
from balsad.balsadm.kubectl.statefulset import StatefulSet

DEFAULT_IMAGE: Final = "docker.io/library/busybox:1.37"
CONTAINER: Final = "helper"
POLL_S: Final = 0.3
PULL_ERRORS: Final = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
_PROCESS_LABEL: Final = "balsad/process"
_START_S: Final = 120.0
_SCHEDULE_S: Final = 20.0
_ACCEPT_S: Final = 45.0
"""A kubelet reports the containers of a new pod within seconds."""
_DELETE_S: Final = 30
_LINGER_S: Final = 60
"""`kubectl exec` may lose the end of the output if its command exits before that is read."""
_COPIED: Final = ("nodeSelector", "tolerations", "imagePullSecrets", "serviceAccountName", "runtimeClassName")
"""The fields of the member's pod that its helper gets too."""
_SCRIPT: Final = load_script(__name__, "helper.sh")


class VolumeUnreachable(HostUnreachable):
    """No helper can run where a member's volume is. Only the operator knows whether that will last."""

    def __init__(self, id: str, statefulset: StatefulSet, pod: str, **facts: object) -> None:
        kubectl, claims = statefulset.kubectl, MemberPod(statefulset, pod).claim_templates
        Problem.__init__(
            self,
            id,
            code=REFUSED,
            host=_address(statefulset, pod),
            member=pod,
            pod=pod,
            delete=kubectl.typed("delete", *(f"pvc/{claim}" for claim in claims), f"pod/{pod}"),
            command=kubectl.typed("describe", "pod", pod),
            **facts,
        )


def node_lost(statefulset: StatefulSet, pod: str, node: str) -> VolumeUnreachable:
    return VolumeUnreachable("node-lost", statefulset, pod, node=node, reason=f"the node {node} does not respond")


def _address(statefulset: StatefulSet, pod: str) -> str:
    return f"{POD_PREFIX}{statefulset.namespace}/{pod}"


class Helpers:
    """The helper pods of this process. All methods take the name of a member's pod, and raise Problem."""

    def __init__(self, statefulset: StatefulSet) -> None:
        self._statefulset = statefulset
        self._api = statefulset.api
        self.image = statefulset.settings.get("helper-image", DEFAULT_IMAGE)
        self._process = secrets.token_hex(6)
        self._names: dict[tuple[str, bool], str] = {}
        """The helpers' names, by the member's pod and whether they mount its data."""
        self._shells: dict[tuple[str, ...], ConnectionPool] = {}
        """The open shells, by the `kubectl exec` command that starts them."""
        self._mutexes: dict[tuple[str, bool], threading.Lock] = defaultdict(threading.Lock)
        self._lasting: set[str] = set()
        """The IDs of containers that were seen to keep running."""
        self._silent_nodes: set[str] = set()
        """The nodes whose kubelet has not accepted a helper, although Kubernetes may still list them as ready."""
        self.shared: set[str] = set()
        """The pods whose claims may be mounted while etcd runs."""
        self.written: set[str] = set()
        """The pods whose claims are created and bound if necessary. For the others, such a claim is only empty."""
        delete = ("delete", "pods", f"--selector={_PROCESS_LABEL}={self._process}", f"--timeout={_DELETE_S}s")
        statefulset.cleanups.callback(Cleanup(statefulset.kubectl.command(*delete)).close)

    def shells(self, name: str, *, with_data: bool) -> ConnectionPool:
        """Return the pool of shells in a member's helper. The helper is started first if it does not run."""
        command = tuple(self.command(name, with_data=with_data))
        with self._mutexes[name, with_data]:
            if command not in self._shells:
                self._shells[command] = ConnectionPool(lambda: Connection(command, linger_s=_LINGER_S))
                self._statefulset.cleanups.callback(self._shells[command].close)
            return self._shells[command]

    def command(self, name: str, *, with_data: bool) -> list[str]:
        """The command that starts a shell in a running helper."""
        return self._statefulset.kubectl.command(
            "exec", "-i", self._running(name, with_data), "-c", CONTAINER, "--", "sh"
        )

    def lost_node(self, pod: Resource | None) -> str:
        """Return the name of the pod's node if that does not respond, and otherwise an empty string."""
        node = "" if pod is None else str(pod["spec"].get("nodeName", ""))
        return node if node in self._silent_nodes else self._statefulset.lost_node(pod)

    def is_in_use(self, name: str) -> bool:
        """Whether the member's claims must not be mounted now. Waits to see if a member that is starting crashes."""
        statefulset, deadline = self._statefulset, time.monotonic() + CRASH_S
        while name not in self.shared and (pod := statefulset.pod(name)) is not None and not self.lost_node(pod):
            status, is_late = statefulset.container_status(pod), time.monotonic() > deadline
            if "running" in status["state"]:
                if is_late or statefulset.liveness(pod) is Liveness.RUNNING:
                    self._lasting.add(status["containerID"])
                if status["containerID"] in self._lasting:
                    return True
            elif is_late or not self._is_about_to_start(pod, status):
                break
            time.sleep(POLL_S)
        return False

    def _is_about_to_start(self, pod: Resource, status: Resource) -> bool:
        """Whether the pod is being replaced, or is new and has yet to start its container."""
        if "deletionTimestamp" in pod["metadata"]:
            return True
        is_new = self._statefulset.age_s(pod["metadata"]["creationTimestamp"]) < 2 * CRASH_S
        has_run = bool(status.get("lastState")) or "terminated" in status["state"]
        return is_new and not (has_run or is_held(pod) or _unschedulable(pod))

    def unmount(self, name: str) -> None:
        """Delete all helpers with the member's data, also of other processes. The caller holds the cluster's lock."""
        self.shared.discard(name)
        self._delete(f"{POD_LABEL}={name},{VOLUMES_LABEL}")

    def delete_others(self, name: str) -> None:
        """Delete the helpers that other processes have left. The caller holds the cluster's lock."""
        self._delete(f"{POD_LABEL}={name},{_PROCESS_LABEL}!={self._process}")

    def _delete(self, selector: str) -> None:
        """Delete the helpers that match a label selector, and wait up to `_DELETE_S` for them to be gone."""
        deadline = time.monotonic() + _DELETE_S
        for helper in self._api.request("GET", f"pods?labelSelector={selector}")["items"]:
            self._api.delete_pod(helper)
            while not self.lost_node(helper) and self._api.exists(helper) and time.monotonic() < deadline:
                time.sleep(POLL_S)

    def _running(self, name: str, with_data: bool) -> str:
        """Start a helper if necessary, wait until it runs, and return its name."""
        with self._mutexes[name, with_data]:
            began = time.monotonic()
            while True:
                helper = self._find_or_create(name, with_data)
                states = {status["name"]: status["state"] for status in helper["status"].get("containerStatuses", ())}
                state = states.get(CONTAINER, {})
                if "running" in state:
                    return self._names[name, with_data]
                if problem := self._failure(name, helper, state, time.monotonic() - began):
                    self._api.delete_pod(helper)
                    raise problem
                time.sleep(POLL_S)

    def _find_or_create(self, name: str, with_data: bool) -> Resource:
        """Return this process's helper if it still has the right node and claims, and otherwise create one."""
        if with_data and self.is_in_use(name):
            self._delete(f"{POD_LABEL}={name},{VOLUMES_LABEL},{_PROCESS_LABEL}={self._process}")
            raise FilesInUse(_address(self._statefulset, name), name)
        pod = self._statefulset.pod(name)
        if node := self.lost_node(pod):
            raise node_lost(self._statefulset, name, node)
        member = MemberPod(self._statefulset, name, pod)
        claims = self._claims_to_mount(member) if with_data else None
        manifest = helper_manifest(member, self.image, self._process, claims)
        helper = self._api.find(f"pods/{self._names[name, with_data]}") if (name, with_data) in self._names else None
        if helper is not None and "deletionTimestamp" not in helper["metadata"]:
            is_beside = member.pod["spec"].get("nodeName") in (None, helper["spec"].get("nodeName"))
            if is_beside and _claims(helper) == _claims(manifest) and helper["status"]["phase"] != "Succeeded":
                return helper
            self._api.delete_pod(helper)  # it would keep the volume from following a pod to another node
        if with_data and name in self.written:
            create_missing_claims(member)
        helper = self._api.request("POST", "pods", manifest)
        self._names[name, with_data] = helper["metadata"]["name"]
        return helper

    def _claims_to_mount(self, member: MemberPod) -> set[str]:
        """Select the member's claims. For a plan, only the bound ones: binding a claim would fix its node."""

        def is_bound(name: str) -> bool:
            claim = self._api.find(f"persistentvolumeclaims/{name}")
            return claim is not None and bool(claim["spec"].get("volumeName"))

        claims = _claims({"spec": {"volumes": member.volumes.values()}})
        return claims if member.name in self.written else set(filter(is_bound, claims))

    def _failure(self, name: str, helper: Resource, state: Resource, waited_s: float) -> Problem | None:
        """Return why a helper that does not run yet will not start; None if it is worth waiting longer."""
        detail, status = state.get("waiting") or state.get("terminated") or {}, helper["status"]
        if "terminated" in state or detail.get("reason") in (*PULL_ERRORS, "CreateContainerConfigError"):
            reason = (detail.get("message") or detail.get("reason", "-")).strip()
            return Problem("helper-image", code=REFUSED, pod=name, image=self.image, reason=reason)
        node, unschedulable = helper["spec"].get("nodeName"), _unschedulable(helper)
        if node and status["phase"] == "Pending" and not state and waited_s > _ACCEPT_S:
            self._silent_nodes.add(node)
            return node_lost(self._statefulset, name, node)
        timeout_s = _SCHEDULE_S if unschedulable else _START_S
        if status["phase"] != "Failed" and waited_s < timeout_s:
            return None
        reason = (unschedulable or status).get("message") or self._last_warning(helper)
        return VolumeUnreachable("helper-pending", self._statefulset, name, reason=reason.rstrip("."))

    def _last_warning(self, helper: Resource) -> str:
        selector = f"involvedObject.uid={helper['metadata']['uid']},type=Warning"
        events = self._api.request("GET", f"events?fieldSelector={selector}")["items"]
        return str(events[-1]["message"] if events else helper["status"]["phase"])


_helpers = cache(Helpers)
_helpers_mutex: Final = threading.Lock()


def helpers_for(statefulset: StatefulSet) -> Helpers:
    """Return this process's only `Helpers` for a StatefulSet."""
    with _helpers_mutex:
        return _helpers(statefulset)


def create_missing_claims(member: MemberPod) -> None:
    """Create the member's claims that do not exist, as the StatefulSet would.

    With OrderedReady, Kubernetes creates neither a pod nor its claims while a lower pod is not ready.
    """
    api, selected = member.statefulset.api, member.statefulset.resource["spec"]["selector"].get("matchLabels", {})
    for name, template in member.claim_templates.items():
        if api.find(f"persistentvolumeclaims/{name}") is None:
            metadata = template["metadata"] | {"name": name}
            metadata["labels"] = metadata.get("labels", {}) | selected
            api.create("persistentvolumeclaims", {"metadata": metadata, "spec": template["spec"]})


def helper_manifest(member: MemberPod, image: str, process: str, claims: Collection[str] | None) -> Resource:
    """Build a helper pod. It has none of the member's labels, so no Service or disruption budget counts it.

    Of the member's claims, it mounts `claims`, and an empty directory for each other one. With None, it has neither.
    """
    spec, owner = member.pod["spec"], member.statefulset.resource["metadata"]
    volumes = {mount["name"]: _volume_for_helper(member.volumes[mount["name"]], claims) for mount in member.mounts}
    # Recent runtimes report the user of etcd's image.
    user = member.statefulset.container_status(member.pod).get("user", {}).get("linux")
    security = {"runAsUser": user["uid"], "runAsGroup": user["gid"]} if user else {}
    container = {
        "name": CONTAINER,
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", _SCRIPT.call("idle")],
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": security | member.container.get("securityContext", {}),
        "volumeMounts": [mount for mount in member.mounts if volumes[mount["name"]]],
        # A resource quota requires all four.
        "resources": {"requests": {"cpu": "50m", "memory": "16Mi"}, "limits": {"cpu": "1", "memory": "256Mi"}},
    }
    labels = {POD_LABEL: member.name, _PROCESS_LABEL: process, "sidecar.istio.io/inject": "false"}
    return {
        "metadata": {
            "generateName": f"balsadm-{member.name}-",
            "labels": labels | ({VOLUMES_LABEL: owner["uid"]} if claims else {}),
            "annotations": {"linkerd.io/inject": "disabled"},
            "ownerReferences": [
                {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": owner["name"], "uid": owner["uid"]}
            ],
        },
        "spec": {
            **{name: spec[name] for name in _COPIED if name in spec},
            **placement_of(member, mounts_claims=bool(claims)),
            # The default policy would change the modes of a running member's files.
            "securityContext": spec.get("securityContext", {}) | {"fsGroupChangePolicy": "OnRootMismatch"},
            "automountServiceAccountToken": False,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "containers": [container],
            "volumes": list(filter(None, volumes.values())),
        },
    }


def _volume_for_helper(volume: Resource, claims: Collection[str] | None) -> Resource | None:
    """Return the volume as a helper gets it, or None.

    It gets the data and the certificates, but no service account token.
    """
    if claim := volume.get("persistentVolumeClaim"):
        if claims is None:
            return None
        return volume if claim["claimName"] in claims else {"name": volume["name"], "emptyDir": {}}
    if any("serviceAccountToken" in source for source in volume.get("projected", {}).get("sources", ())):
        return None
    return volume if any(file_sources(volume)) else None


def _claims(pod: Resource) -> set[str]:
    """Return the names of the PersistentVolumeClaims among a pod's volumes."""
    sources = (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes", ()))
    return {source["claimName"] for source in sources if source}


def _unschedulable(pod: Resource) -> Resource | None:
    """Return the pod's condition that says why it cannot be scheduled, or None."""
    return next((item for item in pod["status"].get("conditions", ()) if item.get("reason") == "Unschedulable"), None)
