"""Node objects without a kubelet. The real scheduler and node controller treat them like any other node."""

import json
import threading
from datetime import UTC, datetime

from tests.kit.pods.kubernetes import kubectl

LABEL = "simulated"
TOLERATION = {"key": LABEL, "operator": "Exists"}
_HEARTBEAT_S = 10


def now():
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def create(*resources):
    kubectl("create", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": resources}))


def set_status(resource, status, *options):
    kubectl(*options, "patch", resource, "--subresource=status", "-p", json.dumps({"status": status}))


class SimulatedNode:
    """It has local volumes in the storage class `simulated`, and accepts only pods with TOLERATION."""

    def __init__(self, name, cpus=4, volumes=0):
        self.name = name
        labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", LABEL: "yes"}
        resources = {"cpu": str(cpus), "memory": f"{cpus}Gi", "pods": "110"}
        node = {
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": name, "labels": labels},
            "spec": {"taints": [{"key": LABEL, "effect": "NoSchedule"}]},
            "status": {"capacity": resources, "allocatable": resources, **self._ready()},
        }
        create(node, *map(self._volume, range(volumes)))
        self._lost = threading.Event()
        threading.Thread(target=self._send_heartbeats, daemon=True).start()

    def lose(self):
        """The node controller notices that within a minute."""
        self._lost.set()

    def _ready(self):
        return {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": now()}]}

    def _send_heartbeats(self):
        while not self._lost.wait(_HEARTBEAT_S):
            set_status(f"node/{self.name}", self._ready())

    def _volume(self, number):
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self.name]}
        spec = {
            "storageClassName": LABEL,
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"/volumes/{number}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        }
        metadata = {"name": f"{self.name}.{number}"}
        return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}


def create_storage_class():
    fields = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    create({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": LABEL}, **fields})


def report_running(namespace, name):
    """What a kubelet would report for a healthy member, except an address."""
    container = {"name": "etcd", "image": "etcd", "imageID": "", "containerID": "simulated://1", "restartCount": 0}
    status = {
        "phase": "Running",
        "conditions": [{"type": kind, "status": "True"} for kind in ("Ready", "ContainersReady")],
        "containerStatuses": [container | {"ready": True, "state": {"running": {"startedAt": now()}}}],
    }
    set_status(f"pod/{name}", status, "-n", namespace)
