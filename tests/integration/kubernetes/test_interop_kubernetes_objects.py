"""`balsadm k8s` with a real API server: its YAML matches kubectl's, and the API server serves restored objects.

KUBERNETES_ON=3.6 keeps the objects in the real etcd of that release line instead of balsad.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from balsad.client import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import forked
from tests.kit.balsadm.kubernetes import Kubernetes, running
from tests.kit.processes.servers import balsad, newest, start

OBJECTS = Path(__file__).with_name("kubernetes_objects.yaml")
CONTROLLERS = (
    "statefulset-controller",
    "persistentvolume-binder-controller",
    "persistentvolumeclaim-protection-controller",
    "persistentvolume-protection-controller",
)
INTERNAL = ("RangeAllocation",)
"""What the API server keeps for itself."""

pytestmark = [pytest.mark.real, pytest.mark.timeout(900), pytest.mark.long]


class Cluster:
    """The API server, and balsadm on the etcd below it."""

    def __init__(self, kubernetes: Kubernetes, etcd: str) -> None:
        self.kubernetes = kubernetes
        self.etcd = etcd

    def k8s(self, *args: str) -> Any:
        """The result of a command that must work."""
        result = balsadm("-w", "json", "k8s", *args, "--endpoints", self.etcd)
        assert result.code == 0, result.error + result.out
        return result.json["result"]

    def yaml(self, *args: str) -> str:
        result = balsadm("k8s", "get", *args, "--endpoints", self.etcd)
        assert result.code == 0, result.error
        return result.out

    def content(self, name: str) -> dict[bytes, bytes]:
        """Keys and values of a namespace, without what controllers write all the time."""

        async def read() -> dict[bytes, bytes]:
            async with Client([self.etcd]) as client:
                kvs = (await client.kv.get("/registry/", prefix=True)).kvs
                return {kv.key: kv.value for kv in kvs if f"/{name}" in kv.key.decode() and b"/events/" not in kv.key}

        return asyncio.run(read())


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("kubernetes")
    line = os.environ.get("KUBERNETES_ON")
    with (
        start(newest(line) if line else balsad(), directory / "data") as member,
        running(directory, member.client_url, controllers=CONTROLLERS) as kubernetes,
    ):
        kubernetes.kubectl("apply", "-f", str(OBJECTS))
        # What the API server fills in as it reads is stored with the next change.
        kubernetes.kubectl("label", "jobs,persistentvolumeclaims", "--all", "seen=yes")
        kubernetes.kubectl("wait", "--for=condition=Established", "crd/widgets.example.com", "--timeout=60s")
        yield Cluster(kubernetes, member.client_url)


@pytest.fixture(autouse=True)
def own_places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")


def fill(cluster: Cluster, namespace: str) -> None:
    """A namespace with a pod, a Secret and a custom resource that waits for a controller that is not there."""
    kubectl = cluster.kubernetes.kubectl
    kubectl("create", "namespace", namespace)
    kubectl("create", "secret", "generic", "seal", "--from-literal=a=b", "-n", namespace)
    kubectl("run", "web-0", "--image=example.com/web", "-n", namespace)
    widget = (
        "{apiVersion: example.com/v1, kind: Widget, spec: {ratio: 0.5, text: 'a\tb'},"
        f" metadata: {{name: w1, namespace: {namespace}, finalizers: [example.com/cleanup]}}}}"
    )
    kubectl("apply", "-f", "-", text=widget)


def test_objects_are_shown_as_kubectl_shows_them(cluster: Cluster) -> None:
    kinds = set()
    for listed in cluster.k8s("ls")["objects"]:
        kind, name, namespace = listed["kind"], listed["name"], listed["namespace"]
        if kind in kinds or kind in INTERNAL:
            continue
        place = ["-n", namespace] if namespace else []
        for _ in range(5):  # a lease is renewed, a status is written meanwhile
            ours = cluster.yaml(kind, name, *place)
            theirs = cluster.kubernetes.kubectl("get", kind, name, *place, "-o", "yaml")
            if ours == theirs:
                break
        assert ours == theirs
        kinds.add(kind)
    assert len(kinds) >= 30


def test_deleted_objects_are_restored_byte_for_byte(cluster: Cluster) -> None:
    fill(cluster, "harbour")
    before = cluster.content("harbour")

    for what in (("pod", "web-0", "-n", "harbour"), ("widget", "w1", "-n", "harbour"), ("namespace", "harbour")):
        copy = cluster.k8s("delete", *what, "--yes")["copy"]
        cluster.kubernetes.wait(*what, gone=True)
        cluster.k8s("undo", copy, "--yes")
        cluster.kubernetes.wait(*what)
        assert cluster.content("harbour") == before

    encrypted = balsadm("k8s", "get", "secrets", "seal", "-n", "harbour", "--endpoints", cluster.etcd)
    assert (encrypted.code, "aescbc key1" in encrypted.error) == (1, True)
    # The API server can still read what it had encrypted.
    assert cluster.kubernetes.get("secret", "seal", "-n", "harbour")["data"] == {"a": "Yg=="}


@pytest.mark.parametrize("flags", [["--finalizers-only"], []])
def test_a_namespace_that_waits_for_a_finalizer_is_freed(cluster: Cluster, flags: list[str]) -> None:
    name = "stuck" + "-whole" * (not flags)
    fill(cluster, name)
    kubernetes = cluster.kubernetes
    kubernetes.kubectl("delete", "namespace", name, "--wait=false")
    being_deleted = "--for=jsonpath={.metadata.deletionTimestamp}"
    kubernetes.kubectl("wait", being_deleted, "widget/w1", "-n", name, "--timeout=60s")

    cluster.k8s("delete", "namespace", name, *flags, "--yes")

    kubernetes.wait("namespace", name, gone=True)
    assert cluster.content(name) == {}


def create_database(kubernetes: Kubernetes) -> None:
    """A custom resource that owns a StatefulSet that owns a bound claim, and 100 Secrets."""

    def described(api_version, kind, name, owners=(), **spec):
        metadata = {"name": name, "ownerReferences": owners}
        return json.dumps({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})

    def create(*documents):
        kubernetes.kubectl("create", "-n", "shop", "--validate=false", "-f", "-", text="".join(documents))

    create(described("v1", "Namespace", "shop"), described("example.com/v1", "Widget", "db"))
    uid = kubernetes.get("widget", "db", "-n", "shop")["metadata"]["uid"]
    owners = [{"apiVersion": "example.com/v1", "kind": "Widget", "name": "db", "uid": uid}]
    storage, size = {"accessModes": ["ReadWriteOnce"], "storageClassName": "shop"}, {"storage": "1Gi"}
    workload = {
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "db", "image": "db"}]}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {**storage, "resources": {"requests": size}}}],
    }
    create(
        described("v1", "PersistentVolume", "shop", **storage, capacity=size, hostPath={"path": "/nonexistent"}),
        described("apps/v1", "StatefulSet", "db", owners, **workload),
        *(described("v1", "Secret", f"s{number}", owners) for number in range(100)),
    )
    kubernetes.wait("pvc", "data-db-0", "-n", "shop")
    kubernetes.kubectl("wait", "--for=jsonpath={.metadata.ownerReferences}", "pvc/data-db-0", "-n", "shop")


def bound_database(kubernetes: Kubernetes) -> dict[str, Any]:
    """The owners of each object by its UID, once the volume is bound."""
    bound = "--for=jsonpath={.status.phase}=Bound"
    kubernetes.kubectl("wait", bound, "pv/shop", "pvc/data-db-0", "-n", "shop", "--timeout=100s")
    objects = [*kubernetes.get("widgets,sts,pvc,secrets", "-n", "shop")["items"], kubernetes.get("pv", "shop")]
    assert not any("deletionTimestamp" in item["metadata"] for item in objects)
    return {item["metadata"]["uid"]: item["metadata"].get("ownerReferences") for item in objects}


def test_owned_objects_outlive_an_undo_and_a_merge(cluster: Cluster, tmp_path: Path) -> None:
    kubernetes, copy = cluster.kubernetes, tmp_path / "copy.db"
    create_database(kubernetes)
    before, values = bound_database(kubernetes), cluster.content("shop")
    assert len(before) == 104
    kubernetes.kubectl("delete", "namespace", "shop")

    cluster.k8s("undo", "namespace", "shop", "--yes")

    assert bound_database(kubernetes) == before

    # The namespace stays, so controllers can create objects in it. The garbage collector remembers these owners.
    kubernetes.kubectl("delete", "--raw", "/api/v1/namespaces/shop/secrets")
    kubernetes.kubectl("delete", "widget/db", "pv/shop", "-n", "shop")
    kubernetes.wait("pvc", "data-db-0", "-n", "shop", gone=True)
    kubernetes.kubectl("create", "configmap", "last-shared-write", "-n", "shop")
    with forked(cluster.etcd, copy) as other:
        for key, value in values.items():
            other.put(key, value)

    merged = balsadm("restore", copy, "--merge", "--prefix=/registry/", "--yes", "--endpoints", cluster.etcd)

    assert merged.code == 0, merged.out + merged.error
    assert bound_database(kubernetes) == before


@pytest.mark.soak
def test_an_undo_outlasts_the_queue_of_the_garbage_collector(cluster: Cluster) -> None:
    """It examines 40 missing dependents per second, so it is still busy when they return."""
    kubernetes, count = cluster.kubernetes, 600
    kubernetes.kubectl("create", "namespace", "queue")
    kubernetes.kubectl("create", "configmap", "owner", "-n", "queue")
    uid = kubernetes.get("configmap", "owner", "-n", "queue")["metadata"]["uid"]
    owners = [{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid}]
    secrets = (
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"s{number}", "ownerReferences": owners}}
        for number in range(count)
    )
    kubernetes.kubectl("create", "-n", "queue", "--validate=false", "-f", "-", text="".join(map(json.dumps, secrets)))

    def revisions():
        items = kubernetes.get("secrets", "-n", "queue")["items"]
        return [int(item["metadata"]["resourceVersion"]) for item in items]

    before, revision = cluster.content("queue"), max(revisions())
    kubernetes.kubectl("delete", "configmap", "owner", "-n", "queue")
    kubernetes.kubectl("delete", "--raw", "/api/v1/namespaces/queue/secrets")

    cluster.k8s("undo", "namespace", "queue", f"--at={revision}", "--yes")

    assert cluster.content("queue") == before
    assert max(revisions()) - min(revisions()) > count + 100, "the garbage collector has deleted nothing"
