"""Changes the host on which the tests of this directory run. See ../test_operator_host_model.py."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.installation import Installation

assert os.path.exists("/run/disposable-host"), "these tests overwrite system files"

ETCD = "/usr/local/bin/etcd"
UNIT = "/etc/systemd/system/etcd.service"
DROP_IN = f"{UNIT}.d/override.conf"
MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
PEER, CLIENT = "http://10.0.0.31:2380", "http://10.0.0.31:2379"
SETTINGS = {
    "name": "m1",
    "initial-advertise-peer-urls": PEER,
    "listen-peer-urls": PEER,
    "initial-cluster": f"m1={PEER}",
    "advertise-client-urls": CLIENT,
    "listen-client-urls": CLIENT,
    "heartbeat-interval": "10",
    "election-timeout": "100",
}
FLAGS = " ".join(f"--{name}={value}" for name, value in SETTINGS.items())
VARIABLES = "".join(f"ETCD_{name.upper().replace('-', '_')}={value}\n" for name, value in SETTINGS.items())
CONFIG = "".join(f"{name}: {value}\n" for name, value in SETTINGS.items())


def sh(command: str, *, check: bool = True) -> str:
    done = subprocess.run(["sh", "-c", command], capture_output=True, text=True)
    assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def service(*lines: str) -> str:
    return "\n".join(["[Service]", "Type=notify", "NotifyAccess=all", *lines, ""])


def install(files: dict[str, str]) -> None:
    for path, text in files.items():
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        Path(path).write_bytes(text.encode())
        Path(path).chmod(0o755 if text.startswith("#!") else 0o644)
    sh("systemctl daemon-reload")


def inspect(url: str = PEER, member_id: str = "", **settings: str) -> Installation:
    keys = {name.replace("_", "-"): value for name, value in settings.items()}
    return inspect_installation(KnownMember(name="m1", id=member_id, peer_urls=(url,)), {"ssh": "", **keys})


@pytest.fixture(autouse=True)
def empty_host() -> Iterator[None]:
    sh("""rm -rf /etc/systemd/system/etcd* /etc/systemd/system/app* /etc/systemd/system/kubelet.service \
        /lib/systemd/system/etcd.service /etc/init.d/etcd /etc/default/etcd /etc/etcd /etc/kubernetes/* /srv/* \
        /var/lib/rancher /etc/systemd/system/k3s* /run/balsadm /etc/sudoers.d/deploy; mkdir -p /srv""")
    yield
    sh("systemctl kill -s KILL 'etcd*'; systemctl stop 'etcd*' 'app*'; systemctl reset-failed", check=False)
