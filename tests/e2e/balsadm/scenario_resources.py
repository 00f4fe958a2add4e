"""Scenarios of test_interop_resources.py that need mounts or a network: `python -m ... SCENARIO DIRECTORY`."""

import json
import os
import subprocess
import sys
from pathlib import Path

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.network import Network, command
from tests.kit.judges import judge
from tests.kit.processes.servers import newest, start
from tests.kit.waiting import wait_until

K3S_DATA = Path("/var/lib/rancher/k3s/server/db/etcd")
SSH = """#!/bin/sh
[ "$1" != -G ] || exit 0
exec ip netns exec m1 sh
"""


def full_volume(directory):
    """etcd preallocates two WAL files of 64 MB."""
    command("ip", "link", "set", "lo", "up")
    volume = directory / "volume"
    volume.mkdir()
    command("mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", str(volume))
    with start(newest("3.6"), volume / "etcd") as member:
        os.environ["ETCDCTL_ENDPOINTS"] = member.client_url
        old = member.data_dir / "member.20261218-151200_ab"
        old.mkdir()
        (old / "db").write_bytes(bytes(5_000_000))
        assert "volume-short" not in findings("doctor")
        command("mount", "-o", "remount,size=140m", str(volume))

        facts = wait_until(lambda: findings("doctor").get("volume-short"))["facts"]
        assert (facts["percent"], facts["advice"]["id"]) == (91, "volume-small"), facts
        (measured,) = balsadm("du", "-w", "json").json["result"]["volumes"]
        assert [round(measured["parts"][part] / 1e6) for part in ("database", "wal", "old")] == [0, 128, 5], measured
        for arguments in (["du"], ["top", "--window=1s"], ["doctor", "volume-short"]):
            print(text := balsadm(*arguments).out)
            assert "91 %" in text
            assert "--max-wals" in text


def k3s(directory):
    """Its client port serves only gRPC, and its metrics port listens only on the server's loopback address."""
    address = Network(["m1"]).addresses["m1"]
    command("mount", "-t", "tmpfs", "tmpfs", "/var/lib")
    K3S_DATA.mkdir(parents=True)
    client_url, peer_url = f"http://{address}:2379", f"http://{address}:2380"
    settings = {
        "name": "m1-0a1b2c3d",
        "data-dir": str(K3S_DATA),
        **dict.fromkeys(("listen-client-urls", "advertise-client-urls"), client_url),
        **dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), peer_url),
        "initial-cluster": f"m1-0a1b2c3d={peer_url}",
        "listen-client-http-urls": "http://127.0.0.1:2382",
        "listen-metrics-urls": "http://127.0.0.1:2381",
    }
    (K3S_DATA / "config").write_text(json.dumps(settings))
    (directory / "k3s").symlink_to(judge("3.6"))
    (directory / "ssh").write_text(SSH)
    (directory / "ssh").chmod(0o755)
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
    (directory / "clusters.toml").write_text(f'default = "prod"\n[clusters.prod]\nendpoints = ["{client_url}"]\n')
    server = ["ip", "netns", "exec", "m1", "env", f"ETCD_CONFIG_FILE={K3S_DATA}/config", "k3s"]
    subprocess.Popen(server, stderr=subprocess.DEVNULL)  # it ends with the sandbox
    wait_until(lambda: balsadm("du", "/none").code == 0, "k3s serves")

    def measured():
        output = balsadm("top", "--window=1s", "-w", "json").json
        print(output)
        return output["code"] == 0 and output["result"]["members"][0]

    assert wait_until(measured)["volumes"][0]["path"] == str(K3S_DATA)
    assert balsadm("doctor", "leader-changes", "-w", "json").json["result"]["not_checked"] == []
    for name, stream in (("top", "out"), ("doctor", "error")):
        assert "etcd-expose-metrics" in getattr(balsadm(name, "--skip-hosts"), stream)


def findings(*arguments):
    return {finding["id"]: finding for finding in balsadm(*arguments, "-w", "json").json["findings"]}


if __name__ == "__main__":
    directory = Path(sys.argv[2])
    os.environ["BALSAD_CONFIG"], os.environ["BALSAD_STATE_DIR"] = f"{directory}/clusters.toml", f"{directory}/state"
    os.environ["BALSAD_LANG"] = "en"
    {"full_volume": full_volume, "k3s": k3s}[sys.argv[1]](directory)
