"""The container image runs under podman, with a read-only root file system and as any user."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import yaml

from balsad import __version__
from tests.e2e.dist import containers, files
from tests.kit.processes.servers import HeldPort, Program, run_tool, start
from tests.kit.waiting import wait_until

NAME = f"balsad:{__version__}"
ETCDCTL = str(Path(sys.executable).with_name("etcdctl"))
BALSADM = str(Path(sys.executable).with_name("balsadm"))

# As kubeadm writes it, less what belongs to the host.
STATIC_POD = """\
apiVersion: v1
kind: Pod
metadata:
  labels: {{component: etcd, tier: control-plane}}
  name: {name}
  namespace: kube-system
spec:
  containers:
  - command:
    - etcd
    - --advertise-client-urls=http://127.0.0.1:{client}
    - --data-dir=/var/lib/etcd
    - --initial-advertise-peer-urls=http://127.0.0.1:{peer}
    - --initial-cluster=node=http://127.0.0.1:{peer}
    - --listen-client-urls=http://127.0.0.1:{client}
    - --listen-peer-urls=http://127.0.0.1:{peer}
    - --name=node
    - --snapshot-count=10000
    image: {image}
    imagePullPolicy: IfNotPresent
    name: etcd
    volumeMounts:
    - {{mountPath: /var/lib/etcd, name: etcd-data}}
  hostNetwork: true
  priorityClassName: system-node-critical
  securityContext: {{seccompProfile: {{type: RuntimeDefault}}}}
  volumes:
  - {{hostPath: {{path: {data}, type: DirectoryOrCreate}}, name: etcd-data}}
"""


@pytest.fixture(scope="module", autouse=True)
def loaded() -> Iterator[None]:
    image = files.find("balsad-*-image-*.tar")
    containers.output(*containers.podman("load", "--quiet", "--input", str(image)))
    yield
    subprocess.run(containers.podman("rmi", "--force", NAME), capture_output=True, check=False)


def command(*options: str) -> tuple[str, ...]:
    """etcd in a container that may write to its data only."""
    run = containers.podman("run", "--rm", "--network=host", "--read-only", *containers.LIMITS, *options)
    return (*run, NAME, "etcd")


def test_three_members_run_as_any_user(tmp_path: Path) -> None:
    tmp_path.chmod(0o777)
    ports = [(HeldPort(), HeldPort()) for _ in range(3)]
    urls = [f"http://127.0.0.1:{peer.number}" for _, peer in ports]
    cluster = ",".join(f"m{number}={url}" for number, url in enumerate(urls))
    with ExitStack() as stack:
        for number, (client, _) in enumerate(ports):
            program = Program("image", command(f"--user={1000 + number}:0", f"--volume={tmp_path}:{tmp_path}"))
            flags = [f"--{kind}-client-urls=http://127.0.0.1:{client.number}" for kind in ("listen", "advertise")]
            flags += [f"--listen-peer-urls={urls[number]}", f"--initial-advertise-peer-urls={urls[number]}"]
            flags += [f"--name=m{number}", f"--initial-cluster={cluster}"]
            stack.enter_context(start(program, tmp_path / str(number), *flags, healthy=False))
        asked = [f"http://127.0.0.1:{client.number}" for client, _ in ports]
        assert run_tool(ETCDCTL, f"--endpoints={asked[0]}", "--command-timeout=120s", "put", "a", "b") == "OK\n"
        assert "b" in run_tool(ETCDCTL, f"--endpoints={asked[2]}", "--command-timeout=120s", "get", "a")


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The endpoint of etcd as kubeadm's static pod runs it, with the image's name replaced."""
    settings = tmp_path / "containers.conf"
    settings.write_text('[containers]\ndefault_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]\n')
    monkeypatch.setenv("CONTAINERS_CONF", str(settings))
    client, peer = HeldPort(), HeldPort()
    pod = tmp_path / "etcd.yaml"
    name = f"etcd-{client.number}"
    pod.write_text(
        STATIC_POD.format(name=name, client=client.number, peer=peer.number, image=NAME, data=tmp_path / "data")
    )
    try:
        containers.output(*containers.podman("kube", "play", str(pod)))
        yield f"http://127.0.0.1:{client.number}"
    finally:
        subprocess.run(containers.podman("pod", "rm", "--force", name), capture_output=True, check=False)


def _adapt_for_podman(pod: dict[str, Any], manifests: list[dict[str, Any]]) -> None:
    """podman 4.3 has no projected volumes, and crashes on a Secret or a hostPath without a type. Use a ConfigMap."""
    for manifest in manifests:
        if manifest["kind"] == "Secret":
            manifest.update(kind="ConfigMap", data=manifest.pop("stringData"))
    for volume in pod["spec"]["volumes"]:
        if "projected" in volume:
            (source,) = volume.pop("projected")["sources"]
            volume["configMap"] = {"name": source["secret"]["name"]}
        if "hostPath" in volume:
            volume["hostPath"].setdefault("type", "")


def test_static_pod_and_cron_job(node: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert run_tool(ETCDCTL, f"--endpoints={node}", "--command-timeout=120s", "put", "a", "b") == "OK\n"
    backups = tmp_path / "backups"
    backups.mkdir()
    variables = {"BALSAD_CONFIG": str(tmp_path / "clusters.toml"), "BALSAD_STATE_DIR": str(tmp_path / "state")}
    run_tool(BALSADM, "cluster", "add", "prod", "--endpoints", node, env=variables)
    schedule = ("-C", "prod", "backup", "schedule", "--target", str(backups), "--print", "kubernetes")
    manifests = list(yaml.safe_load_all(run_tool(BALSADM, *schedule, env=variables)))
    (job,) = (manifest for manifest in manifests if manifest["kind"] == "CronJob")
    name = f"{job['metadata']['name']}-{tmp_path.parent.name}"
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}}
    pod["spec"] = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    assert pod["spec"]["containers"][0]["image"] == NAME
    _adapt_for_podman(pod, manifests)
    (tmp_path / "job.yaml").write_text(
        yaml.safe_dump_all([manifest for manifest in manifests if manifest is not job] + [pod])
    )
    try:
        containers.output(*containers.podman("kube", "play", str(tmp_path / "job.yaml")))
        wait_until(
            lambda: list(backups.glob("*/manifest.json")),
            lambda: containers.output(*containers.podman("logs", f"{name}-backup")),
        )
    finally:
        subprocess.run(containers.podman("pod", "rm", "--force", name), capture_output=True, check=False)
