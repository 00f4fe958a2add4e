"""The recovery benchmark in a StatefulSet: balsadm beside the same repairs as a script with kubectl.

The members are those of the manifest in etcd's manual, on the test kit's Kubernetes node. A failed member crashes at
each start. The template has `--initial-cluster-state=existing`, as after a chart's first upgrade, which permits the
shortest replacement by hand.
"""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stdout
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest

from balsad.client.sync import Client
from balsad.errors import RequestError
from bench.harness.contenders import ROOT
from bench.loads.connection import LoadError
from bench.recovery.cost import Cost, measure_command
from bench.recovery.site import LAST_KEY, serves_at, values
from tests.kit import judges
from tests.kit.pods.cluster import HELPER_IMAGE, PodCluster, pod_cluster
from tests.kit.pods.kubernetes import running_node
from tests.kit.waiting import wait_for_success, wait_until

IN_PODS: Final = ", in pods"
"""The end of the name of a result's build."""
ROWS: Final = ("backup", "member", "restore-file", "quorum")
"""In the order in which they run."""
_SERIES: Final = "3.5"
_VALUES_IN_KEY: Final = 25
_SETTLE_S: Final = 6.0
"""etcd accepts a change of members only after its peers have been connected for 5 s."""


@contextmanager
def node(state: Path) -> Iterator[Sequence[str]]:
    """Yields the words that run a command on a new node. Raises LoadError."""
    try:
        with running_node(state) as enter:
            yield [str(enter)]
    except pytest.skip.Exception as error:
        raise LoadError(str(error)) from None


class PodBenchmark:
    """Each row leaves a healthy cluster for the next. All methods raise LoadError."""

    def __init__(self, cluster: PodCluster, balsadm: Sequence[str]) -> None:
        self.release: str = judges.release(_SERIES)
        self._cluster, self._balsadm = cluster, balsadm
        self._work, self._snapshot = cluster.directory / "operator", cluster.directory / "snapshot.db"

    def measure(self, row: str) -> tuple[Cost, Cost]:
        """By hand, and with balsadm."""
        names, snapshot = list(self._cluster.pods), str(self._snapshot)
        if row == "restore-file":
            self._by_hand((), "save", snapshot)
            return self._by_hand(names, "restore", snapshot), self._with_balsadm(names, "restore", snapshot, "--yes")
        if row == "backup":
            return self._by_hand((), "backup"), self._with_balsadm((), "backup", "run", f"--target={self._work}/target")
        lost, arguments = (names[2:], names[2:]) if row == "member" else (names[1:], [])
        return self._by_hand(lost, row), self._with_balsadm(lost, "recover", row, *arguments, "--yes")

    def _by_hand(self, lost: Sequence[str], *arguments: str) -> Cost:
        return self._time(["sh", str(ROOT / "bench/recovery/pods_by_hand.sh"), *arguments], lost)

    def _with_balsadm(self, lost: Sequence[str], *arguments: str) -> Cost:
        # The script changes the cluster's ID. Adding the cluster again also records its members.
        self._cluster.config.unlink(missing_ok=True)
        self._cluster.config.with_suffix(".members.json").unlink(missing_ok=True)
        flags = f"--kubernetes={self._cluster.namespace}/etcd", f"--helper-image={HELPER_IMAGE}"
        command = [*self._balsadm, "cluster", "add", "prod", *flags]
        added = subprocess.run(command, env=self._environment(), capture_output=True, text=True)
        if added.returncode:
            raise LoadError(added.stderr)
        return self._time([*self._balsadm, *arguments], lost)

    def _environment(self) -> dict[str, str]:
        return {
            "PATH": f"{os.path.dirname(judges.judge(_SERIES))}:{os.environ['PATH']}",
            "HOME": str(self._work),
            "KUBECONFIG": str(self._cluster.kubeconfig),
            "BALSAD_CONFIG": str(self._cluster.config),
            "BALSAD_STATE_DIR": str(self._work / "state"),
            "NAMESPACE": self._cluster.namespace,
            "HELPER_IMAGE": HELPER_IMAGE,
        }

    def _time(self, command: Sequence[str], lost: Sequence[str]) -> Cost:
        pods = self._cluster.pods
        shutil.rmtree(self._work, ignore_errors=True)
        self._work.mkdir()
        for path in (path for pod in pods.values() for path in pod.volume.glob("*.*") if path.is_dir()):
            shutil.rmtree(path)  # the data that earlier rows have moved aside
        time.sleep(_SETTLE_S)
        for name in lost:
            pods[name].damage_data()
        time.sleep(_SETTLE_S if lost else 0)
        # A read that waits at a survivor would delay its stop, so the lost members are asked first.
        affected = list(pods)[::-1] if len(lost) > 1 else lost

        def has_service() -> bool:
            found = self._cluster.items("pods")
            addresses = (found.get(name, {}).get("status", {}).get("podIP") for name in affected)
            return all(address and serves_at(address) for address in addresses)

        log = self._cluster.directory.parent / "commands.log"
        return measure_command(command, self._work, self._environment(), log, has_service if lost else None)


def _fill(cluster: PodCluster, size_bytes: int) -> None:
    """Each key has several values of the other benchmark, because single ones would take minutes to write."""
    texts, written = values(random.Random(1)), 0
    with Client([f"http://{cluster.pods['etcd-0'].process().address}:2379"], timeout=60) as client:
        while written < size_bytes:
            value = b"".join(next(texts) for _ in range(_VALUES_IN_KEY))
            wait_for_success(partial(client.kv.put, f"app/{written}", value), (RequestError,), interval_s=5)
            written += len(value)
        client.kv.put(LAST_KEY, b"1")


def _restart_only_on_delete(statefulset: Any) -> None:
    statefulset["spec"]["updateStrategy"] = {"type": "OnDelete"}


@contextmanager
def open_benchmark(directory: Path, balsadm: Sequence[str], gib: float) -> Iterator[PodBenchmark]:
    """On the node. Standard output is left to the results."""
    results, quota_bytes = sys.stdout, max(2 << 30, int(gib * 2**31))
    with (
        redirect_stdout(sys.stderr),
        pod_cluster("plain", directory, quota_bytes=quota_bytes, edit=_restart_only_on_delete) as cluster,
        redirect_stdout(results),
    ):
        statefulset = json.loads(cluster.kubectl("get", "statefulset/etcd", "-o", "json"))
        arguments = statefulset["spec"]["template"]["spec"]["containers"][0]["args"]
        arguments[arguments.index("--initial-cluster-state=new")] = "--initial-cluster-state=existing"
        patch = [{"op": "replace", "path": "/spec/template/spec/containers/0/args", "value": arguments}]
        cluster.kubectl("patch", "statefulset/etcd", "--type=json", "-p", json.dumps(patch))
        cluster.kubectl("delete", "pods", "--all")
        wait_until(lambda: not cluster.oracle.defect(), cluster.oracle.defect, interval_s=2)
        _fill(cluster, int(gib * 2**30))
        yield PodBenchmark(cluster, balsadm)
