"""Starts the node of `node/up`, and gives code on that node its API."""

import functools
import json
import os
import shutil
import subprocess
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.kit import judges
from tests.kit.processes import sandbox
from tests.kit.processes.servers import clean_environment

HERE = Path(__file__).parent
SERIES = ("3.5", "3.6")
_PROGRAMS = (
    *("kubeadm", "kubelet", "kubectl", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "coredns"),
    *("containerd", "ctr", "runc", "busybox", "/usr/lib/cni/bridge"),
)


@contextmanager
def running_node(state):
    """Yields the program that runs a command on the node. Skips the test where no node can run."""
    path = os.pathsep.join(filter(None, (os.environ.get("KUBERNETES_BIN"), os.environ["PATH"])))
    stores = [os.path.dirname(judges.judge(series)) for series in SERIES]
    if missing := [name for name in _PROGRAMS if not shutil.which(name, path=path)]:
        pytest.skip(f"{', '.join(missing)} not in KUBERNETES_BIN or on the PATH")
    if not os.path.isdir("/sys/fs/cgroup/memory"):
        pytest.skip("the Kubernetes node needs cgroup v1")
    if reason := sandbox.why_not():
        pytest.skip(reason)
    command, environment = [HERE / "node/up", state, *stores], clean_environment() | {"PATH": path}
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, env=environment) as node:
        try:
            assert any(line.startswith(b"ready") for line in node.stdout), f"the node did not start: see {state}/log"
            yield state / "enter"
        finally:
            node.terminate()
            node.wait()
            shutil.rmtree(state / "lib", ignore_errors=True)  # images and volumes


def run_on_node(directory, module, argument):
    """Start a node, and run `python -m MODULE ARGUMENT DIRECTORY` on it."""
    with running_node(directory / "node") as enter:
        sandbox.run_scenario([enter], module, argument, directory, None)


def kubectl(*arguments, input="", tolerates=None):
    done = subprocess.run(["kubectl", *arguments], input=input, capture_output=True, text=True)
    assert done.returncode == 0 or (tolerates and tolerates in done.stderr), f"kubectl {arguments}: {done.stderr}"
    return done.stdout


def items(path):
    """The objects of a collection in the core API, by name. Cheap enough for polling."""
    with urlopen(f"http://{_proxy()[1]}/api/v1/{path}") as response:
        return {item["metadata"]["name"]: item for item in json.load(response)["items"]}


def changes(path):
    """The objects of a collection, and then each new version of one, in order. Ends with the API server."""
    with suppress(OSError, HTTPException), urlopen(f"http://{_proxy()[1]}/api/v1/{path}?watch=1") as response:
        yield from map(json.loads, response)


@functools.cache
def _proxy():
    """It ends with the node."""
    process = subprocess.Popen(["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    return process, process.stdout.readline().decode().split()[-1]
