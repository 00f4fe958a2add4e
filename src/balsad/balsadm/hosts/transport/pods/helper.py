"""Helper pods run shell commands on the members' volumes, because etcd's image has no shell.

A helper has its member's node, user and mounts. It belongs to one balsadm process, and is deleted when that ends.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections import defaultdict
from functools import cache
from http import HTTPStatus
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.transport.connection import ConnectionPool
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod, file_sources
from balsad.balsadm.kubectl.api import ApiError, Resource
from balsad.balsadm.kubectl.companions import Cleanup
from balsad.balsadm.kubectl.statefulset import StatefulSet

DEFAULT_IMAGE: Final = "docker.io/library/busybox:1.37"
CONTAINER: Final = "helper"
POLL_S: Final = 0.3
PULL_ERRORS: Final = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
_POD_LABEL: Final = "balsad/helper-for"
_PROCESS_LABEL: Final = "balsad/process"
_START_S: Final = 120.0
_SCHEDULE_S: Final = 20.0
_DELETE_S: Final = 30
_LINGER_S: Final = 60
"""`kubectl exec` may lose the end of the output if its command exits before that is read."""
_COPIED: Final = ("nodeSelector", "tolerations", "imagePullSecrets", "serviceAccountName", "runtimeClassName")
_TOOLS: Final = "awk cat cp cut date dd df du find flock grep gzip ln mkdir mv od readlink rm stat sync tar touch wc"
# It ends by itself after a day, in case balsadm's machine is lost.
_MAIN: Final = f"""for tool in {_TOOLS}; do
    command -v $tool > /dev/null || {{ echo "$tool is missing"; exit 1; }}
done
trap exit TERM; sleep 86400 & wait"""


class Helpers:
    """The helper pods of this process. All methods raise Problem."""

    def __init__(self, statefulset: StatefulSet) -> None:
        self._statefulset = statefulset
        self._api = statefulset.api
        self._image = statefulset.settings.get("helper-image", DEFAULT_IMAGE)
        self._process = secrets.token_hex(6)
        self._names: dict[str, str] = {}
        self._shells: dict[tuple[str, ...], ConnectionPool] = {}
        self._mutexes: dict[str, threading.Lock] = defaultdict(threading.Lock)
        delete = ("delete", "pods", f"--selector={_PROCESS_LABEL}={self._process}", f"--timeout={_DELETE_S}s")
        statefulset.cleanups.callback(Cleanup(statefulset.kubectl.command(*delete)).close)

    def exec_command(self, pod_name: str) -> list[str]:
        """The command that runs its further arguments beside a member's pod."""
        return self._statefulset.kubectl.command("exec", "-i", self._running(pod_name), "-c", CONTAINER, "--")

    def shells(self, pod_name: str) -> ConnectionPool:
        command = (*self.exec_command(pod_name), "sh")
        with self._mutexes[pod_name]:
            if command not in self._shells:
                self._shells[command] = ConnectionPool(command, linger_s=_LINGER_S)
                self._statefulset.cleanups.callback(self._shells[command].close)
            return self._shells[command]

    def _running(self, pod_name: str) -> str:
        """The name of a running helper for a member's pod."""
        with self._mutexes[pod_name]:
            began = time.monotonic()
            while True:
                helper = self._find_or_create(pod_name)
                states = {status["name"]: status["state"] for status in helper["status"].get("containerStatuses", ())}
                state = states.get(CONTAINER, {})
                if "running" in state:
                    return self._names[pod_name]
                if problem := self._failure(pod_name, helper, state, time.monotonic() - began):
                    self._api.delete_pod(helper)
                    raise problem
                time.sleep(POLL_S)

    def delete_others(self, pod_name: str) -> None:
        """Delete the helpers that other processes have left. The caller holds the cluster's lock."""
        selector = f"{_POD_LABEL}={pod_name},{_PROCESS_LABEL}!={self._process}"
        deadline = time.monotonic() + _DELETE_S
        for helper in self._api.request("GET", f"pods?labelSelector={selector}")["items"]:
            self._api.delete_pod(helper)
            while self._api.exists(helper) and time.monotonic() < deadline:
                time.sleep(POLL_S)

    def _find_or_create(self, pod_name: str) -> Resource:
        member = MemberPod(self._statefulset, pod_name, self._statefulset.pod(pod_name))
        helper = self._api.find(f"pods/{self._names[pod_name]}") if pod_name in self._names else None
        if helper is not None and "deletionTimestamp" not in helper["metadata"]:
            node = member.pod["spec"].get("nodeName")
            if node in (None, helper["spec"].get("nodeName")) and helper["status"]["phase"] != "Succeeded":
                return helper
            self._api.delete_pod(helper)  # it would keep the volume from following a pod to another node
        self._create_missing_claims(member)
        helper = self._api.request("POST", "pods", helper_manifest(member, self._image, self._process))
        self._names[pod_name] = helper["metadata"]["name"]
        return helper

    def _create_missing_claims(self, member: MemberPod) -> None:
        """With OrderedReady, Kubernetes creates neither a pod nor its claims while a lower pod is not ready."""
        selected = self._statefulset.resource["spec"]["selector"].get("matchLabels", {})
        for name, template in member.claim_templates.items():
            if self._api.find(f"persistentvolumeclaims/{name}") is None:
                metadata = template["metadata"] | {"name": name}
                metadata["labels"] = metadata.get("labels", {}) | selected
                try:
                    self._api.request(
                        "POST", "persistentvolumeclaims", {"metadata": metadata, "spec": template["spec"]}
                    )
                except ApiError as error:
                    if error.status != HTTPStatus.CONFLICT:
                        raise

    def _failure(self, pod_name: str, helper: Resource, state: Resource, waited_s: float) -> Problem | None:
        detail, status = state.get("waiting") or state.get("terminated") or {}, helper["status"]
        if "terminated" in state or detail.get("reason") in (*PULL_ERRORS, "CreateContainerConfigError"):
            reason = (detail.get("message") or detail.get("reason", "-")).strip()
            return Problem("helper-image", code=REFUSED, pod=pod_name, image=self._image, reason=reason)
        unschedulable = [item for item in status.get("conditions", ()) if item.get("reason") == "Unschedulable"]
        if status["phase"] != "Failed" and waited_s < (_SCHEDULE_S if unschedulable else _START_S):
            return None
        reason = next(iter(unschedulable), status).get("message") or self._last_warning(helper)
        kubectl, claims = self._statefulset.kubectl, MemberPod(self._statefulset, pod_name).claim_templates
        return Problem(
            "helper-pending",
            code=REFUSED,
            pod=pod_name,
            reason=reason.rstrip("."),
            delete=kubectl.typed("delete", *(f"pvc/{claim}" for claim in claims), f"pod/{pod_name}"),
            command=kubectl.typed("describe", "pod", pod_name),
        )

    def _last_warning(self, helper: Resource) -> str:
        selector = f"involvedObject.uid={helper['metadata']['uid']},type=Warning"
        events = self._api.request("GET", f"events?fieldSelector={selector}")["items"]
        return str(events[-1]["message"] if events else helper["status"]["phase"])


_helpers = cache(Helpers)
_helpers_mutex: Final = threading.Lock()


def helpers_for(statefulset: StatefulSet) -> Helpers:
    with _helpers_mutex:
        return _helpers(statefulset)


def helper_manifest(member: MemberPod, image: str, process: str) -> Resource:
    """It has none of the member's labels, so no Service or disruption budget counts it."""
    spec, owner = member.pod["spec"], member.statefulset.resource["metadata"]
    mounts = [mount for mount in member.mounts if _is_needed(member.volumes[mount["name"]])]
    # Recent runtimes report the user of etcd's image.
    user = member.statefulset.container_status(member.pod).get("user", {}).get("linux")
    security = {"runAsUser": user["uid"], "runAsGroup": user["gid"]} if user else {}
    container = {
        "name": CONTAINER,
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", _MAIN],
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": security | member.container.get("securityContext", {}),
        "volumeMounts": mounts,
        # A resource quota requires all four.
        "resources": {"requests": {"cpu": "50m", "memory": "16Mi"}, "limits": {"cpu": "1", "memory": "256Mi"}},
    }
    placement = {"nodeName": spec["nodeName"]} if "nodeName" in spec else {"affinity": spec.get("affinity", {})}
    return {
        "metadata": {
            "generateName": f"balsadm-{member.name}-",
            "labels": {_POD_LABEL: member.name, _PROCESS_LABEL: process, "sidecar.istio.io/inject": "false"},
            "annotations": {"linkerd.io/inject": "disabled"},
            "ownerReferences": [
                {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": owner["name"], "uid": owner["uid"]}
            ],
        },
        "spec": {
            **{name: spec[name] for name in _COPIED if name in spec},
            **placement,
            # The default policy would change the modes of a running member's files.
            "securityContext": spec.get("securityContext", {}) | {"fsGroupChangePolicy": "OnRootMismatch"},
            "automountServiceAccountToken": False,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "containers": [container],
            "volumes": [member.volumes[name] for name in dict.fromkeys(mount["name"] for mount in mounts)],
        },
    }


def _is_needed(volume: Resource) -> bool:
    """The data, and the certificates for `balsadm certs`; not the token of the service account."""
    if any("serviceAccountToken" in source for source in volume.get("projected", {}).get("sources", ())):
        return False
    return "persistentVolumeClaim" in volume or any(file_sources(volume))
