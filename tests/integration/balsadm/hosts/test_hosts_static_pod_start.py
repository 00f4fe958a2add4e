"""How the start of a static pod recognizes that the kubelet hangs in a request to the API server."""

import subprocess

import pytest

from balsad.balsadm.hosts.supervisors.static_pod.supervisor import CONTROL
from balsad.balsadm.hosts.transport.script import Script

KUBELET = Script("""
has_kubelet() { :; }
kubelet_flag() { :; }
is_open() { false; }
systemctl() { exit 1; }
wait_for() { eval "$meanwhile"; "$1"; }
close_api_connections() { touch closed; mkdir logs/kube-system_etcd-m1_new; }
""")


@pytest.mark.parametrize(
    ("meanwhile", "hangs"),
    [
        ("mkdir logs/kube-system_etcd-m1_new", False),
        ("touch -t 209901010000 logs/kube-system_etcd-m1_old", True),
        ("rm -rf logs/kube-system_etcd-m1_old", True),
    ],
)
def test_the_cleanup_of_the_old_pod_is_not_the_start_of_the_new_one(tmp_path, meanwhile, hangs):
    (tmp_path / "logs/kube-system_etcd-m1_old").mkdir(parents=True)
    (tmp_path / "manifests").mkdir()
    (tmp_path / "etcd.yaml.stopped").write_text("metadata:\n  name: etcd\n")
    script = (CONTROL + KUBELET).call("start_pod", manifest=tmp_path / "manifests/etcd.yaml", meanwhile=meanwhile)

    subprocess.run(["sh", "-ec", script.replace("/var/log/pods", "logs")], cwd=tmp_path, check=True)

    assert (tmp_path / "closed").exists() == hangs
