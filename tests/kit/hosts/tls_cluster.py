"""A TLS cluster on systemd hosts in namespaces, with client load and a record of acknowledged writes.

    guide        one cfssl certificate for all roles and members; flags in a unit; the CA key on the first host
    kubeadm      static pods; a server, peer and two client certificates and the CA key on each host
    kubespray    variables in /etc/etcd.env; member, admin and node certificates and the CA key on each host

A scenario module defines functions that take a `TlsCluster` and ends with `sys.exit(run_scenarios(globals()))`.
A test runs them with `play(module, "first+second", tmp_path, layout=..., server=...)`. balsadm runs on a separate
machine that has only the CA certificate and a client certificate.
"""

from __future__ import annotations

import json
import os
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.ctl.context import make_tls
from balsad.errors import RequestError
from tests.kit.certs.pki import CLIENT, SERVER, Pki, key_pem
from tests.kit.clusters.settling import wait_until_settled
from tests.kit.hosts.systemd_hosts import SystemdHost, systemd_hosts
from tests.kit.processes import sandbox
from tests.kit.processes.balsadm_runs import run_balsadm, run_until_killed
from tests.kit.processes.failures import describe, json_output
from tests.kit.processes.servers import balsad, newest, real_34
from tests.kit.real import etcd_351
from tests.kit.waiting import ATTEMPT_S, TIMEOUT_S, wait_until

UNIT = "/usr/lib/systemd/system/etcd.service"
MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
DATA_DIR = "/data/etcd/data"
_VOLATILE = ("/var/lib/systemd/", "/var/log/", "/etc/.pwd", f"{DATA_DIR}/member/", "/var/lib/etcd/data/member/")


def server_command(server: str) -> tuple[str, ...]:
    """`server` is "balsad" or a release line of etcd, such as "3.5"."""
    if server == "3.4":
        return real_34().command
    if server == "3.5.1":
        return (etcd_351(),)
    return (balsad() if server == "balsad" else newest(server)).command


class TlsCluster:
    """Members etcd01, etcd02 and etcd03 on 10.0.0.31 to 10.0.0.33, known to balsadm as the cluster `prod`."""

    def __init__(
        self, hosts: list[SystemdHost], directory: Path, layout: str, server: str, key_type: str = "ecdsa"
    ) -> None:
        self.hosts, self.directory, self.layout, self.server = hosts, directory, layout, server
        self.pki = Pki(key_type=key_type)
        self.spares: list[SystemdHost] = []
        self.names: dict[str, str] = {}
        """By host: the name of a member that has replaced another."""
        self.acknowledged: set[bytes] = set()
        self.ca_path = {
            "guide": "/etc/kubernetes/pki/ca.pem",
            "kubeadm": "/etc/kubernetes/pki/etcd/ca.crt",
            "kubespray": "/etc/ssl/etcd/ssl/ca.pem",
        }[layout]
        self.local = {name: directory / f"{name}.pem" for name in ("cacert", "cert", "key")}
        self._keys: dict[str, object] = {}
        self._loads = 0
        os.environ |= {"BALSAD_CONFIG": str(directory / "clusters.toml"), "BALSAD_STATE_DIR": str(directory / "state")}

    @property
    def urls(self) -> list[str]:
        return [f"https://{host.address}:2379" for host in self.hosts]

    # ---- installation

    def name(self, host: SystemdHost) -> str:
        return self.names.get(host.name, f"etcd0{host.name[1:]}")

    def key_path(self, certificate_path: str) -> str:
        stem, suffix = os.path.splitext(certificate_path)
        return f"{stem}.key" if suffix == ".crt" else f"{stem}-key.pem"

    def leaf_paths(self, host: SystemdHost) -> list[str]:
        """The server certificate, the peer certificate, then client certificates."""
        base = os.path.dirname(self.ca_path)
        if self.layout == "kubeadm":
            own = [f"{base}/{name}.crt" for name in ("server", "peer", "healthcheck-client")]
            return [*own, "/etc/kubernetes/pki/apiserver-etcd-client.crt"]
        if self.layout == "kubespray":
            return [f"{base}/{kind}-{host.name}.pem" for kind in ("member", "member", "admin", "node")]
        return [f"{base}/etcd.pem"] * 2

    def write_certificates(self, *, days: float = 100, ca_days: float = 3000) -> None:
        """Write all certificates with this remaining validity. The keys stay the same."""
        ca = self.pki.ca(ca_days)
        shared = self._leaf("etcd", ["127.0.0.1", *(host.address for host in self.hosts)], days)
        for host in self.hosts:
            host.write(self.ca_path, ca)
            if self.layout != "guide" or host is self.hosts[0]:
                host.write(self.key_path(self.ca_path), key_pem(self.pki.key))
            paths = self.leaf_paths(host)
            for path in dict.fromkeys(paths):
                names = ["localhost", host.address] if path in paths[:2] else []
                own = shared if self.layout == "guide" else self._leaf(f"{host.name}-{Path(path).stem}", names, days)
                host.write(path, own[0])
                host.write(self.key_path(path), own[1])
        for path, text in zip(self.local.values(), (ca, *self._leaf("root", [], days)), strict=True):
            path.write_text(text)

    def _leaf(self, name: str, hosts: Sequence[str], days: float) -> tuple[str, str]:
        key = self._keys.get(name) or self._keys.setdefault(name, self.pki.new_key())
        return self.pki.leaf(name, key, hosts, (SERVER, CLIENT) if hosts else (CLIENT,), days), key_pem(key)

    def settings(self, host: SystemdHost) -> dict[str, str]:
        client, peer = f"https://{host.address}:2379", f"https://{host.address}:2380"
        settings = {
            "name": self.name(host),
            "data-dir": DATA_DIR,
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "initial-cluster": ",".join(f"{self.name(other)}=https://{other.address}:2380" for other in self.hosts),
            "initial-cluster-token": "etcd-cluster",
            "bcrypt-cost": "4",  # at the default, a login takes seconds on a busy machine
            "initial-cluster-state": "new",
            "election-timeout": "3000",
            "heartbeat-interval": "300",
        }
        for prefix, path in zip(("", "peer-"), self.leaf_paths(host), strict=False):
            files = {"cert-file": path, "key-file": self.key_path(path), "trusted-ca-file": self.ca_path}
            settings |= {prefix + name: value for name, value in {**files, "client-cert-auth": "true"}.items()}
        return settings

    def install(self) -> None:
        self.write_certificates()
        program = server_command(self.server)
        if self.layout == "kubespray":  # its file names contain the host name
            for host in (*self.hosts, *self.spares):
                host.run(f"hostname {host.name}")
        for host in self.hosts:
            settings = self.settings(host)
            command = [*program, *(f"--{name}={value}" for name, value in settings.items())]
            head = "[Service]\nType=notify\nRestart=on-failure\n"
            if self.layout == "kubeadm":
                items = "".join(f"    - {word}\n" for word in command)
                host.write(MANIFEST, f"spec:\n  containers:\n  - name: etcd\n    image: etcd\n    command:\n{items}")
            elif self.layout == "kubespray":
                lines = (f"ETCD_{name.upper().replace('-', '_')}={value}\n" for name, value in settings.items())
                host.write("/etc/etcd.env", "".join(lines))
                unit = f"{head}EnvironmentFile=-/etc/etcd.env\nExecStart={' '.join(program)}\n"
                host.write("/etc/systemd/system/etcd.service", unit)
            else:
                host.write(UNIT, head + "ExecStart=" + " \\\n  ".join(command) + "\n")
            service = "kubelet" if self.layout == "kubeadm" else "etcd"
            host.run(f"mkdir -p {DATA_DIR}; systemctl daemon-reload; systemctl start --no-block {service}")
        files = "".join(f'{name} = "{path}"\n' for name, path in self.local.items())
        (self.directory / "clusters.toml").write_text(f"[clusters.prod]\nendpoints = {json.dumps(self.urls)}\n{files}")
        self.wait_until_serving()

    def restart_all(self) -> None:
        """Restart all members at once, without balsadm and without waiting for a quorum."""
        old_pids, is_pod = self.pids(), self.layout == "kubeadm"
        for host in self.hosts:
            # `stop` cancels the automatic restart, whose process would otherwise be taken for the final one.
            host.run("systemctl kill -s KILL " + ("pod.scope" if is_pod else "etcd && systemctl stop etcd"))
        for host in self.hosts:
            if not is_pod:
                host.run("systemctl reset-failed etcd; systemctl start --no-block etcd")
        wait_until(
            lambda: all(new not in ("", old) for old, new in zip(old_pids, self.pids(), strict=True)),
            "all members listen again",
            interval_s=0.3,
        )

    # ---- clients

    def request(self, call, urls: Sequence[str] = ()):
        """The result of `call(client)` on a new connection, with the current certificate files."""
        loop = SmallLoop()
        tls = make_tls(*(str(self.local[name]) for name in ("cert", "key", "cacert")), insecure_skip_verify=False)
        urls = list(urls or self.urls)
        client = Client(urls, tls=None if urls[0].startswith("http:") else tls, loop=loop)
        try:
            return loop.run(call(client))
        finally:
            loop.run(client.close())

    def wait_until_serving(self) -> None:
        tls = ssl.create_default_context(cafile=self.local["cacert"])
        tls.load_cert_chain(self.local["cert"], self.local["key"])
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # like etcd, accept the certificates that cfssl issues
        wait_until_settled(self.urls, tls=tls)

    @contextmanager
    def load(self) -> Iterator[list[RequestError]]:
        """Write keys during the block, each on a new connection to the next member. Yields the failed requests."""
        failures: list[RequestError] = []
        stop = threading.Event()
        self._loads += 1

        def write() -> None:
            number = 0
            while not stop.wait(0.2):
                number += 1
                key, urls = f"load/{self._loads}/{number}".encode(), self.urls
                try:
                    urls = [*urls[number % len(urls) :], *urls[: number % len(urls)]]
                    self.request(lambda client, key=key: client.kv.put(key, "x", timeout=ATTEMPT_S), urls)
                    self.acknowledged.add(key)
                except RequestError as error:
                    failures.append(error)

        def await_writes() -> None:
            count = len(self.acknowledged)
            wait_until(lambda: len(self.acknowledged) > count + 2, lambda: f"writes succeed: {failures[-1:]}")

        thread = threading.Thread(target=write, daemon=True)
        thread.start()
        try:
            await_writes()
            yield failures
            await_writes()
        finally:
            stop.set()
            thread.join()

    def assert_no_write_lost(self) -> None:
        for url in self.urls:
            response = self.request(lambda client: client.kv.get("load/", prefix=True, timeout=TIMEOUT_S), [url])
            assert not self.acknowledged - {kv.key for kv in response.kvs}, url

    # ---- balsadm and the hosts

    def balsadm(self, *words: str, code: int = 0) -> dict:
        """Run balsadm with `-w json`, check its exit code, and return the JSON object."""
        return json_output(self._run(run_balsadm, words), code)

    def kill_at_each_step(self, *words: str, moment: str = "during", last: Sequence[str] = ()) -> dict:
        """Run a command that is killed in step 1, resumed and killed in step 2, and so on, then let it finish.

        `last` has more flags for the run that finishes.
        """
        for step in range(1, len(self.balsadm(*words, "--dry-run")["result"]["plan"]) + 1):
            done = self._run(partial(run_until_killed, step, moment), (*words, "--yes"))
            assert done.returncode == -9, describe(done)
        return self.balsadm(*words, *last, "--yes")

    def _run(self, run, args: Sequence[str]) -> subprocess.CompletedProcess[str]:
        began = time.monotonic()
        done = run("-w", "json", *args)
        head = f"$ balsadm {' '.join(args)}  # exit code {done.returncode}, {time.monotonic() - began:.1f} s"
        print(f"{head}\n{done.stderr}{done.stdout[:1500]}", flush=True)
        return done

    def pids(self) -> list[str]:
        """The process ID of each host's member."""
        return [host.run("ss -ltnp | sed -n 's/.*:2380 .*pid=\\([0-9]*\\).*/\\1/p'").strip() for host in self.hosts]

    @contextmanager
    def changed_files(self) -> Iterator[list[set[str]]]:
        """After the block, the yielded list has each host's changed files, apart from logs and the member's data."""
        changed: list[set[str]] = []
        before = [host.changes() for host in self.hosts]
        yield changed
        for host, old in zip(self.hosts, before, strict=True):
            paths = {path for path, _ in set(old.items()) ^ set(host.changes().items())}
            changed.append({path for path in paths if not path.startswith(_VOLATILE) and "__pycache__" not in path})


def play(
    module: str, scenarios: str, directory: Path, *, layout: str = "guide", server: str = "3.5", key_type: str = "ecdsa"
) -> None:
    """Run scenarios, joined by "+", one after the other on one new cluster. Skips where that is impossible.

    RSA keys are expensive while members keep retrying their handshakes.
    """
    if not Path("/lib/systemd/systemd").exists():
        pytest.skip("systemd is not installed")
    server_command(server)
    sandbox.run(f"{scenarios},{layout},{server},{key_type}", directory, 1500.0, body=module)


def run_scenarios(
    functions: Mapping[str, object],
    *,
    members: int = 3,
    spares: int = 0,
    kind: type[SystemdHost] = SystemdHost,
    cluster_class: type[TlsCluster] = TlsCluster,
) -> int:
    """The main function of a scenario module, inside the sandbox. `spares` are hosts without a member."""
    (scenarios, layout, server, key_type), directory = sys.argv[1].split(","), Path(sys.argv[2])
    with systemd_hosts(directory, sorted({str(sandbox.ROOT), sys.prefix}), members + spares, kind) as hosts:
        cluster = cluster_class(hosts[:members], directory, layout, server, key_type)
        cluster.spares = hosts[members:]
        if members:
            cluster.install()
        for name in scenarios.split("+"):
            print(f"--- {name}", flush=True)
            functions[name](cluster)
            cluster.assert_no_write_lost()
    return 0
