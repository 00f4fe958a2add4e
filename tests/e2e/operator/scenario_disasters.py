"""Each disaster once, on hosts that run two clusters.

Usage: `python -m tests.e2e.operator.scenario_disasters CLUSTER DIRECTORY`.

    pg      a systemd unit, as for Patroni           10.0.0.31:2379
    kube    a static pod, as kubeadm writes it       10.0.0.31:2479

The selected cluster is broken and then repaired by one command, which is killed midway and resumed. Everything else on
the hosts must stay unchanged, including the other cluster's processes and files.
"""

from __future__ import annotations

import json
import os
import sys
import traceback
from collections.abc import Callable
from pathlib import Path

from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import NoSpaceError, RequestError
from tests.kit.hosts.systemd_hosts import SystemdHost, systemd_hosts
from tests.kit.processes.balsadm_runs import run_balsadm, run_until_killed
from tests.kit.processes.servers import newest

PORTS = {"pg": 2379, "kube": 2479}
DATA = {"pg": "/var/lib/pg-etcd", "kube": "/var/lib/etcd"}
MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
QUOTA = 8_000_000
_OWN = ("/var/lib/systemd/", "/var/log/", "/etc/.pwd")


def flags_of(cluster: str, host: SystemdHost, hosts: list[SystemdHost]) -> list[str]:
    port = PORTS[cluster]
    client, peer = f"http://{host.address}:{port}", f"http://{host.address}:{port + 1}"
    initial = ",".join(f"{member.name}=http://{member.address}:{port + 1}" for member in hosts)
    return [
        f"--name={host.name}",
        f"--data-dir={DATA[cluster]}",
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster={initial}",
        f"--initial-cluster-token={cluster}",
        f"--quota-backend-bytes={QUOTA}",
        "--election-timeout=3000",
        "--heartbeat-interval=300",
    ]


def install(hosts: list[SystemdHost]) -> None:
    (etcd,) = newest("3.6").command
    for host in hosts:
        unit = f"[Service]\nRestart=on-failure\nExecStart={etcd} {' '.join(flags_of('pg', host, hosts))}\n"
        host.write("/etc/systemd/system/etcd.service", unit)
        command = "".join(f"    - {word}\n" for word in (etcd, *flags_of("kube", host, hosts)))
        host.write(MANIFEST, f"spec:\n  containers:\n  - name: etcd\n    command:\n{command}")
        host.run("systemctl daemon-reload; systemctl start --no-block kubelet etcd")


class Cluster:
    """The one that breaks."""

    def __init__(self, name: str, hosts: list[SystemdHost], directory: Path) -> None:
        self.name, self.hosts, self.directory = name, hosts, directory
        self.loop = SmallLoop()
        self.urls = [f"http://{host.address}:{PORTS[name]}" for host in hosts]

    def put(self, key: str, value: str = "kept") -> None:
        async def work() -> None:
            client = Client(self.urls, loop=self.loop)
            try:
                await client.kv.put(key, value, timeout=60)
            finally:
                await client.close()

        self.loop.run(work())

    def keys(self) -> set[bytes]:
        async def work() -> set[bytes]:
            client = Client(self.urls, loop=self.loop)
            try:
                return {kv.key for kv in (await client.kv.get("kept/", prefix=True, timeout=60)).kvs}
            finally:
                await client.close()

        return self.loop.run(work())

    def peer(self, host: SystemdHost) -> str:
        return rf"http:\/\/{host.address}:{PORTS[self.name] + 1}"

    def stop(self, host: SystemdHost) -> None:
        if self.name == "pg":
            host.run("systemctl stop etcd")
        else:
            host.run(f"mv {MANIFEST} /etc/kubernetes/etcd.yaml.stopped")
            host.wait("test ! -e /run/systemd/transient/pod.scope")  # a unit that is stopping is not active, but serves

    def start(self, host: SystemdHost) -> None:
        command = "systemctl start --no-block etcd"
        host.run(command if self.name == "pg" else f"mv /etc/kubernetes/etcd.yaml.stopped {MANIFEST}")

    def lose(self, host: SystemdHost) -> None:
        """Its data is gone, and its etcd does not run."""
        self.stop(host)
        host.run(f"rm -rf {DATA[self.name]}/member")

    def balsadm(self, *words: str, killed: str = "") -> None:
        words = ("-C", self.name, *words)
        done = run_until_killed(killed, "during", *words) if killed else run_balsadm(*words)
        print(done.stdout + done.stderr, flush=True)
        assert done.returncode == (-9 if killed else 0), f"{words}: {done.returncode}"


def dead_member(cluster: Cluster) -> list[str]:
    cluster.lose(cluster.hosts[1])
    return ["recover", "member", "m2"]


def lost_majority(cluster: Cluster) -> list[str]:
    for host in cluster.hosts[1:]:
        cluster.lose(host)
    return ["recover", "quorum"]


def full_database(cluster: Cluster) -> list[str]:
    try:
        for number in range(1000):
            cluster.put(f"big/{number % 3}", "x" * 200_000)
    except NoSpaceError:
        return ["recover", "space"]
    raise AssertionError("there is always room")


def misfits(cluster: Cluster) -> list[str]:
    """Two of them lose their data, and each founds a cluster of its own."""
    path = "/etc/systemd/system/etcd.service" if cluster.name == "pg" else "/etc/kubernetes/etcd.yaml.stopped"
    for host in cluster.hosts[1:]:
        cluster.lose(host)
        host.run(f"sed -i 's/--initial-cluster=[^ ]*/--initial-cluster={host.name}={cluster.peer(host)}/' {path}")
        host.run("systemctl daemon-reload")
        cluster.start(host)
    return ["recover", "reset"]


def all_lost(cluster: Cluster) -> list[str]:
    cluster.balsadm("backup", "run", "--no-restore-test")
    for host in cluster.hosts:
        cluster.lose(host)
    return ["restore", "latest"]


DISASTERS: list[Callable[[Cluster], list[str]]] = [dead_member, full_database, lost_majority, misfits, all_lost]


def seen(host: SystemdHost, cluster: str) -> tuple[set[tuple[str, str]], dict[str, object]]:
    """Everything on a host that is not the cluster's: processes, and files with size and time."""
    other = next(name for name in PORTS if name != cluster)
    own = (f"--data-dir={DATA[cluster]}", *(("xargs",) if cluster == "kube" else ()))
    processes = {process for process in host.processes() if not any(word in process[1] for word in own)}
    files: dict[str, object] = {}
    for path, change in host.changes().items():
        if path.startswith(DATA[other] + "/"):
            files["/".join(path.split("/")[:5])] = True  # it goes on writing
        elif not path.startswith((DATA[cluster] + "/", *_OWN, *(("/etc/kubernetes/",) if cluster == "kube" else ()))):
            files[path] = change
    return processes, files


def main() -> int:
    name, directory = sys.argv[1], Path(sys.argv[2])
    other = next(cluster for cluster in PORTS if cluster != name)
    config = "".join(
        f"[clusters.{cluster}]\nendpoints = {json.dumps([f'http://10.0.0.3{at}:{port}' for at in (1, 2, 3)])}\n"
        for cluster, port in PORTS.items()
    )
    (directory / "clusters.toml").write_text(config)
    os.environ |= {"BALSAD_CONFIG": str(directory / "clusters.toml"), "BALSAD_STATE_DIR": str(directory / "state")}
    try:
        with systemd_hosts(directory) as hosts:
            install(hosts)
            named, beside = Cluster(name, hosts, directory), Cluster(other, hosts, directory)
            beside.put("kept/other")
            named.put("kept/0")
            for number, disaster in enumerate(DISASTERS, 1):
                command = disaster(named)
                before = [seen(host, name) for host in hosts]
                print(f"--- {disaster.__name__}: {' '.join(command)}", flush=True)
                named.balsadm(*command, "--yes", killed="3")
                named.balsadm("recover", "resume")
                after = [seen(host, name) for host in hosts]
                assert after == before, f"{disaster.__name__}: {differences(before, after)}"
                assert len(named.keys()) == number, named.keys()
                named.put(f"kept/{number}")
            assert beside.keys() == {b"kept/other"}
    except (Exception, RequestError):
        traceback.print_exc()
        return 1
    return 0


def differences(before: list[tuple], after: list[tuple]) -> list[object]:
    changes: list[object] = []
    for (old, old_files), (new, new_files) in zip(before, after, strict=True):
        changes += [old ^ new, sorted(set(old_files.items()) ^ set(new_files.items()), key=str)]
    return changes


if __name__ == "__main__":
    sys.exit(main())
