"""`StatefulSet`: the one that a cluster's `kubernetes` table names, with its pods and Secrets."""

from __future__ import annotations

import base64
import os
import re
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from datetime import datetime
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote, urlsplit

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.liveness import Liveness, classify_process
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.kubectl.api import Api, ApiError, Kubectl, Resource
from balsad.balsadm.kubectl.companions import Cleanup
from balsad.balsadm.kubectl.forwards import LOOPBACK, Forward, connection_refused

_NAME: Final = r"[a-z0-9][a-z0-9.-]*"
_REFERENCE: Final = re.compile(rf"(secret|configmap)/{_NAME}/[\w.-]+|env/\w+")
_FILE_SETTINGS: Final = ("cacert", "cert", "key")
_RECENT_S: Final = 1.0


class StatefulSet:
    """Contacts Kubernetes on first use. All methods raise Problem, and may be called from several threads."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self.settings = settings
        self.title = str(settings.get("statefulset", ""))
        if not re.fullmatch(f"{_NAME}/{_NAME}", self.title):
            raise Problem("statefulset-name", code=USAGE, text=self.title)
        self.namespace, _, self.name = self.title.partition("/")
        self.kubectl = Kubectl(
            namespace=self.namespace, context=settings.get("context", ""), kubeconfig=settings.get("kubeconfig", "")
        )
        self.cleanups = ExitStack()
        """Closes what was opened for this StatefulSet, such as the proxy, port forwards and temporary files."""
        self._directory = tempfile.mkdtemp(prefix="balsadm-")
        self.cleanups.callback(Cleanup(["rm", "-rf", self._directory]).close)
        self.api = Api(self.kubectl, self._directory)
        self.cleanups.callback(self.api.close)
        self._resource: Resource | None = None
        self._forwards: dict[tuple[str, int], Forward] = {}
        self._cached_pods: dict[str, Resource] = {}
        self._cache_expires_at = 0.0
        self._mutex = threading.Lock()

    def read(self) -> Resource:
        """The object as it is now. Its UID shows that the context still leads to the same Kubernetes cluster."""
        resource = self.api.find(f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/{self.name}")
        if resource is None:
            command = self.kubectl.typed("get", "statefulsets")
            raise Problem("no-statefulset", code=USAGE, name=self.title, command=command)
        found = resource["metadata"]["uid"]
        if self.settings.get("uid", found) != found:
            raise Problem("other-statefulset", code=REFUSED, name=self.title, context=self.kubectl.context, found=found)
        self._resource = resource
        return resource

    @property
    def resource(self) -> Resource:
        """The object as it was last read."""
        return self._resource or self.read()

    @property
    def pod_names(self) -> list[str]:
        """The pods that should exist."""
        spec = self.resource["spec"]
        first = spec.get("ordinals", {}).get("start", 0)
        return [f"{self.name}-{first + number}" for number in range(spec["replicas"])]

    def pod_named_by(self, host: str) -> str:
        """The pod that a DNS name or a member name refers to; empty for any other name."""
        match = re.match(rf"({re.escape(self.name)}-\d+)(\.|$)", host)
        return match[1] if match else ""

    def pod_of_member(self, name: str, peer_urls: Sequence[str]) -> str:
        """Empty if neither the member's URLs nor its name refer to a pod."""
        hosts = (urlsplit(url).hostname or "" for url in peer_urls)
        return next(filter(None, map(self.pod_named_by, (*hosts, name))), "")

    def pod(self, name: str) -> Resource | None:
        """Read a pod as it is now. Returns None if it does not exist, or belongs to another owner."""
        pod = self.api.find(f"pods/{name}")
        return pod if pod is not None and self._owns(pod) else None

    def pods(self) -> dict[str, Resource]:
        """By name; up to a second old."""
        with self._mutex:
            if time.monotonic() > self._cache_expires_at:
                labels = self.resource["spec"]["selector"].get("matchLabels", {})
                selector = quote(",".join(f"{name}={value}" for name, value in labels.items()))
                items = self.api.request("GET", f"pods?labelSelector={selector}")["items"]
                self._cached_pods = {pod["metadata"]["name"]: pod for pod in items if self._owns(pod)}
                self._cache_expires_at = time.monotonic() + _RECENT_S
            return self._cached_pods

    def terminating_pods(self) -> list[str]:
        return sorted(name for name, pod in self.pods().items() if "deletionTimestamp" in pod["metadata"])

    def outdated_pods(self) -> list[str]:
        """The pods that a rollout has yet to replace."""
        resource, pods = self.read(), self.pods()
        strategy, status = resource["spec"]["updateStrategy"], resource["status"]
        if strategy["type"] != "RollingUpdate":
            return []
        names = self.pod_names[strategy.get("rollingUpdate", {}).get("partition", 0) :]
        if status.get("observedGeneration") != resource["metadata"]["generation"]:
            return names
        revisions = {name: pod["metadata"]["labels"].get("controller-revision-hash") for name, pod in pods.items()}
        return [name for name in names if revisions.get(name) != status.get("updateRevision")]

    def _owns(self, pod: Resource) -> bool:
        uid = self.resource["metadata"]["uid"]
        return any(owner["uid"] == uid for owner in pod["metadata"].get("ownerReferences", ()))

    def container(self, pod: Resource) -> Resource:
        """etcd's container in a pod or in the template."""
        containers: list[Resource] = pod["spec"]["containers"]
        if name := self.settings.get("container"):
            matches = [container for container in containers if container["name"] == name]
        else:
            matches = [container for container in containers if container["name"] in ("etcd", "balsad")] or containers
        if len(matches) != 1:
            known = ", ".join(container["name"] for container in containers)
            raise Problem("pod-container", code=USAGE, name=self.title, known=known)
        return matches[0]

    def container_status(self, pod: Resource) -> Resource:
        """Return the status of etcd's container; one with an empty `state` if the pod reports none."""
        name, statuses = self.container(pod)["name"], pod.get("status", {}).get("containerStatuses", ())
        return next((status for status in statuses if status["name"] == name), {"state": {}})

    def running_container(self, pod: Resource | None) -> str:
        """The ID of etcd's container; empty if it is not running."""
        if pod is None:
            return ""
        status = self.container_status(pod)
        return str(status["containerID"]) if "running" in status["state"] else ""

    def liveness(self, pod: Resource) -> Liveness:
        """The liveness of etcd's container. The kubelet never gives up on it."""
        status = self.container_status(pod)
        state, has_crashed = status["state"], bool(status.get("restartCount"))
        if "running" in state:
            return classify_process(self.age_s(state["running"]["startedAt"]), has_crashed=has_crashed)
        is_backing_off = state.get("waiting", {}).get("reason") == "CrashLoopBackOff"
        if is_backing_off or (has_crashed and "terminated" in state):
            return Liveness.CRASH_LOOP
        return Liveness.STARTING

    def crashes(self, pod: Resource) -> int:
        """How often etcd's container was restarted, if it is in a crash loop; else 0."""
        if self.liveness(pod) is not Liveness.CRASH_LOOP:
            return 0
        return max(1, int(self.container_status(pod).get("restartCount", 0)))

    def age_s(self, timestamp: str) -> float:
        """Return the seconds since a timestamp of Kubernetes, by the API server's clock."""
        return self.api.now - datetime.fromisoformat(timestamp).timestamp()

    def log_command(self, name: str, *options: str) -> str:
        """The command with which the operator can read the log of etcd's container in a pod."""
        container = self.container(self.resource["spec"]["template"])["name"]
        return self.kubectl.typed("logs", name, "-c", container, *options)

    def lost_node(self, pod: Resource | None) -> str:
        """The pod's node if Kubernetes has lost contact with it; else empty. The pod's status is then out of date."""
        if pod is None or not (node := str(pod["spec"].get("nodeName", ""))):
            return ""
        conditions = {condition["type"]: condition for condition in pod["status"].get("conditions", ())}
        ready = conditions.get("Ready", {})
        if ready.get("status") == "True":
            return ""
        try:
            resource = self.api.find(f"/api/v1/nodes/{node}")
        except ApiError as error:
            if error.status != HTTPStatus.FORBIDDEN:
                raise
            # The `admin` role may not read nodes. Unlike the kubelet, the node controller gives no reason.
            is_evicted = conditions.get("DisruptionTarget", {}).get("reason") == "DeletionByTaintManager"
            deletion = pod["metadata"].get("deletionTimestamp")
            is_stuck = is_evicted and deletion and self.age_s(deletion) > 0
            return node if is_stuck or (ready and not ready.get("reason")) else ""
        states = {item["type"]: item["status"] for item in (resource or {}).get("status", {}).get("conditions", ())}
        return node if resource is None or states.get("Ready") == "Unknown" else ""

    # ---- connections

    @property
    def is_inside(self) -> bool:
        """Whether this process runs in a pod of the same Kubernetes cluster."""
        return not self.kubectl.context and "KUBERNETES_SERVICE_HOST" in os.environ

    def address(self, host: str, port: int) -> tuple[str, int]:
        """Where this machine reaches the port of a pod, given by its DNS name or IP address. Raises OSError, too."""
        pods = self.pods()
        by_ip = (name for name, pod in pods.items() if pod["status"].get("podIP") == host)
        name = self.pod_named_by(host) or next(by_ip, host)
        if name not in pods:
            raise OSError(f"{self.title} has no pod {name}")
        if not pods[name]["status"].get("podIP"):
            raise OSError(f"pod {name} is {pods[name]['status']['phase']}")
        if self.is_inside:
            return pods[name]["status"]["podIP"], port
        if node := self.lost_node(pods[name]):  # kubectl would wait for it
            raise OSError(f"its node {node} does not respond")
        if not (container_id := self.running_container(pods[name])):
            raise connection_refused()
        with self._mutex:
            if (name, port) not in self._forwards:
                self._forwards[name, port] = Forward(self.kubectl, name, port)
                self.cleanups.callback(self._forwards[name, port].close)
        return LOOPBACK, self._forwards[name, port].local_port(container_id)

    # ---- references: secret/NAME/KEY, configmap/NAME/KEY, or env/VARIABLE for a value in the template

    def entries(self, source: str) -> dict[str, bytes]:
        """The data of `secret/NAME` or `configmap/NAME`; empty if it does not exist."""
        kind, _, name = source.partition("/")
        data = (self.api.find(f"{kind}s/{name}") or {}).get("data") or {}
        return {key: base64.b64decode(value) if kind == "secret" else value.encode() for key, value in data.items()}

    def content(self, reference: str) -> bytes:
        """The value to which a reference refers."""
        template = self.resource["spec"]["template"]  # no Secret is read before the identity is checked
        source, _, key = reference.rpartition("/")
        entries: dict[str, bytes] = {}
        if source == "env":
            entries = {item["name"]: item.get("value", "").encode() for item in self.container(template).get("env", ())}
        elif _REFERENCE.fullmatch(reference):
            entries = self.entries(source)
        if key not in entries:
            raise Problem("secret-missing", code=USAGE, reference=reference, namespace=self.namespace)
        return entries[key]

    def local_path(self, setting: str) -> str:
        """Where `fetch_files` puts `cacert`, `cert` or `key`; empty without that setting."""
        reference = self.settings.get(setting, "")
        return os.path.join(self._directory, reference.replace("/", "_")) if reference else ""

    def reference_of(self, path: str) -> str:
        """The reference whose `local_path` this is; empty for any other file."""
        return next((self.settings.get(name, "") for name in _FILE_SETTINGS if self.local_path(name) == path), "")

    def fetch_files(self, *paths: str) -> None:
        """Write those of these files that are a `local_path`. They last as long as this process."""
        for setting in _FILE_SETTINGS:
            if (path := self.local_path(setting)) and path in paths:
                content = self.content(self.settings[setting])
                with self._mutex:
                    replace_file(path, content, 0o600)
