"""A real Kubernetes API server, namespace controller and kubectl on a member under test.

The programs are found in KUBERNETES_BIN or on the PATH. conda-forge has them in `kubernetes-server` and
`kubernetes-client`.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.kit.processes.servers import HeldPort, clean_environment
from tests.kit.waiting import wait_until

START_S = 300.0
TOKEN = "operator"
ENCRYPTION = """apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aescbc: {keys: [{name: key1, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}]
"""


def find(name: str) -> str:
    """A program of Kubernetes, or skip the test."""
    path = shutil.which(name, path=os.environ.get("KUBERNETES_BIN")) or shutil.which(name)
    if path is None:
        pytest.skip(f"there is no {name}: KUBERNETES_BIN=DIRECTORY names where it is")
    return path


class Kubernetes:
    """A running control plane."""

    def __init__(self, directory: Path, url: str) -> None:
        self._directory = directory
        self.url = url
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "a", "cluster": {"server": url, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "a", "user": {"token": TOKEN}}],
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "current-context": "a",
        }
        self.config = directory / "kubeconfig"
        self.config.write_text(json.dumps(config))

    def kubectl(self, *args: str, text: str = "", check: bool = True) -> str:
        """Run kubectl and return its output; `text` is its standard input."""
        command = [find("kubectl"), f"--kubeconfig={self.config}", f"--cache-dir={self._directory}/cache", *args]
        done = subprocess.run(
            command, input=text, capture_output=True, text=True, timeout=120, env=clean_environment(), check=False
        )
        if check and done.returncode:
            pytest.fail(f"kubectl {' '.join(args)}: {done.returncode}\n{done.stdout}{done.stderr}")
        return done.stdout

    def get(self, *args: str) -> Any:
        """An object or a list of them; None where there is no such object."""
        output = self.kubectl("get", *args, "-o", "json", "--ignore-not-found")
        return json.loads(output) if output else None

    def wait(self, *args: str, gone: bool = False) -> None:
        wait_until(
            lambda: (self.get(*args) is None) is gone,
            f"{' '.join(args)} is {'deleted' if gone else 'created'}",
            timeout_s=START_S,
            interval_s=0.2,
        )


@contextmanager
def running(directory: Path, etcd_url: str, *flags: str, controllers: Sequence[str] = ()) -> Iterator[Kubernetes]:
    """An API server on loopback and the controllers that finish deletions. `flags` override the server's."""
    server, manager = find("kube-apiserver"), find("kube-controller-manager")
    key, public = directory / "accounts.key", directory / "accounts.pub"
    for command in (["genrsa", "-out", key, "2048"], ["rsa", "-in", key, "-pubout", "-out", public]):
        subprocess.run(["openssl", *command], check=True, capture_output=True)
    (directory / "tokens.csv").write_text(f'{TOKEN},operator,1,"system:masters"\n')
    (directory / "encryption.yaml").write_text(ENCRYPTION)
    port = HeldPort()
    with ExitStack() as stack:

        def serve(name: str, *command: str) -> subprocess.Popen[bytes]:
            log = stack.enter_context((directory / f"{name}.log").open("wb"))
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=clean_environment()
            )
            stack.callback(process.wait, 60)
            stack.callback(process.kill)
            return process

        api = serve(
            "api",
            *(server, f"--etcd-servers={etcd_url}", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"),
            *(
                f"--secure-port={port.number}",
                f"--cert-dir={directory}/certificates",
                f"--token-auth-file={directory}/tokens.csv",
            ),
            *("--service-account-issuer=https://kubernetes.default.svc", f"--service-account-key-file={public}"),
            *(f"--service-account-signing-key-file={key}", "--service-cluster-ip-range=10.0.0.0/24"),
            *("--authorization-mode=AlwaysAllow", "--disable-admission-plugins=ServiceAccount"),
            *("--endpoint-reconciler-type=none", f"--encryption-provider-config={directory}/encryption.yaml"),
            *flags,
        )
        kubernetes = Kubernetes(directory, f"https://127.0.0.1:{port.number}")
        wait_until(
            lambda: kubernetes.kubectl("get", "--raw", "/readyz", check=False) == "ok",
            lambda: (directory / "api.log").read_text()[-3000:],
            timeout_s=START_S,
            interval_s=0.2,
            process=api,
        )
        enabled = ",".join(("namespace-controller", "garbage-collector-controller", *controllers))
        serve(
            "manager",
            manager,
            f"--kubeconfig={kubernetes.config}",
            "--secure-port=0",
            "--leader-elect=false",
            f"--controllers={enabled}",
        )
        yield kubernetes
