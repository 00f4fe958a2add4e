"""`balsadm guard install` on one of three systemd hosts.

Usage: `python -m tests.e2e.balsadm.scenario_guard_hosts CLUSTER DIRECTORY`.

The service frees space in a full database, restarts after a kill, does not touch a member that only it cannot reach,
and is uninstalled by `--remove`. Then a guard with shortened intervals on an operator's machine compacts, and replaces
a member that lost its disk. `pg` is a systemd unit, `kube` a static pod: see tests.e2e.operator.scenario_disasters.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import traceback
from pathlib import Path

from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import RequestError
from tests.e2e.operator.scenario_disasters import DATA, PORTS, Cluster, full_database, install
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.checkers.healthy_voters import Voter, none_is_ended
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.waiting import wait_for_success, wait_until

WAIT_S = 400.0
BALSADM = Path(sys.executable).with_name("balsadm")
_CONFIG = """[clusters.{name}]
endpoints = {endpoints}
[clusters.{name}.backup]
target = "{target}"
[clusters.{name}.guard]
host = "{host}"
[clusters.{name}.guard.actions]
"""
_SERVICES = {"pg": "etcd.service", "kube": "pod.scope"}


class Members:
    """The members as `healthy_voters` looks at them."""

    def __init__(self, cluster: Cluster) -> None:
        self.hosts = [Voter(host.name, url) for host, url in zip(cluster.hosts, cluster.urls, strict=True)]

    def client(self, *hosts: Voter, loop: SmallLoop) -> Client:
        return Client([host.client_url for host in hosts], loop=loop)


def wait_for_room(cluster: Cluster) -> None:
    wait_for_success(lambda: cluster.put("kept/new"), RequestError, "a write succeeds", timeout_s=WAIT_S, interval_s=1)


def serve(cluster: Cluster, config: str, members: Members) -> None:
    first, balsadm = cluster.hosts[0], f"{BALSADM} -C {cluster.name} --lang en"
    unit = f"balsad-guard-{cluster.name}.service"
    first.run("hostname m1")
    first.write("/etc/balsad/clusters.toml", config + 'space = "always"\nmember = "always"\n')
    print(first.run(f"{balsadm} guard install"), flush=True)

    full_database(cluster)
    wait_for_room(cluster)
    first.wait(f"{balsadm} guard status | grep -q 'freed database space'")

    first.run(f"systemctl kill --signal=KILL {unit}")
    first.wait(f"systemctl is-active -q {unit}")

    port = PORTS[cluster.name]
    first.run(f"iptables -A OUTPUT -d 10.0.0.33 -p tcp --dport {port} -j DROP")
    output = first.run(f"{balsadm} guard --dry-run")
    print(output, flush=True)
    assert "the member may still be running" in output
    first.run("iptables -F OUTPUT")

    if cluster.name == "kube":
        second = cluster.hosts[1]
        with members.hosts[1].ended():
            second.run("systemctl stop kubelet; systemctl stop pod.scope")
        first.wait(f"{balsadm} guard --dry-run | grep -q 'balsadm -C kube recover$'")
        second.run("systemctl start kubelet")

    first.run(f"{balsadm} guard install --remove")
    assert first.run(f"systemctl is-active {unit}", check=False).strip() in ("inactive", "unknown")


def start(cluster: Cluster, members: Members) -> None:
    """For a stopped member, a dry run asks the member's host which service starts it."""
    second, unit = cluster.hosts[1], {"pg": "etcd", "kube": "kubelet"}[cluster.name]
    wait_until(lambda: balsadm("-C", cluster.name, "status").code == 0, "all members are healthy", interval_s=1)
    with members.hosts[1].ended():
        second.run(f"systemctl stop {unit}; systemctl stop {_SERVICES[cluster.name]}")
    command = f"ssh {second.address} systemctl start {unit}\n"
    result = balsadm("-C", cluster.name, "status")
    if cluster.name == "pg":  # balsadm does not start a kubelet, so there `status` names the command
        assert "balsadm -C pg recover\n" in result.out, result.out + result.error
        result = balsadm("-C", "pg", "recover", "member", "m2", "--dry-run")
    assert command in result.out, result.out + result.error
    second.run(f"systemctl start --no-block {unit}")


def repair(cluster: Cluster, config: str, members: Members) -> None:
    (cluster.directory / "clusters.toml").write_text(config + 'compaction = "always"\nmember = "always"\n')
    start(cluster, members)
    log = cluster.directory / "guard.log"
    for number in range(1100):
        cluster.put(f"many/{number % 7}")
    with log.open("wb") as file:
        guard = subprocess.Popen(
            [sys.executable, "-m", "tests.kit.programs.quick_guard", "-C", cluster.name], stderr=file
        )
    try:
        wait_for(log, "The guard compacted")
        with members.hosts[1].ended():
            cluster.hosts[1].run(f"rm -rf {DATA[cluster.name]}/member")
            cluster.hosts[1].run(f"systemctl kill --signal=KILL {_SERVICES[cluster.name]}")
            wait_for(log, "The guard replaced m2.")
    finally:
        guard.terminate()
        guard.wait(60)
        print(log.read_text(), flush=True)


def wait_for(log: Path, text: str) -> None:
    wait_until(lambda: text in log.read_text(), lambda: f"{text}: never", timeout_s=WAIT_S, interval_s=0.5)


def main() -> int:
    name, directory = sys.argv[1], Path(sys.argv[2])
    target = directory / "target"
    target.mkdir()
    os.environ |= {"BALSAD_CONFIG": str(directory / "clusters.toml"), "BALSAD_STATE_DIR": str(directory / "state")}
    os.environ["BALSAD_LANG"] = "en"
    try:
        with systemd_hosts(directory, [str(target)]) as hosts:
            install(hosts)
            cluster = Cluster(name, hosts, directory)
            cluster.put("kept/0")
            places = {"name": name, "endpoints": json.dumps(cluster.urls), "target": target}
            members = Members(cluster)
            with none_is_ended(members):
                serve(cluster, _CONFIG.format(host="m1", **places), members)
                repair(cluster, _CONFIG.format(host=socket.gethostname(), **places), members)
            assert cluster.keys() == {b"kept/0", b"kept/new"}, cluster.keys()
    except (Exception, RequestError):
        traceback.print_exc()
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
