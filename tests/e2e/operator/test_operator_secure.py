"""`secure` on hosts with systemd, sshd and real etcd."""

from pathlib import Path

import pytest

from tests.kit.balsadm import kubernetes
from tests.kit.installations.cluster import require_hosts
from tests.kit.processes import sandbox

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1900)]
SOAK = [
    *(
        "survives@flags@3.7",
        "killed_serving@yaml@3.6",
        "killed_in_peers@variables@3.5",
        "with_kubernetes@variables@3.6",
    ),
    *("maintained_halfway@variables@balsad", "maintained_afterwards@flags@3.7", "with_sudo@yaml@3.5"),
    *("only_clients@yaml@3.6", "only_peers@flags@3.7", "left_by_hand@variables@3.5", "with_kubernetes@variables@3.6"),
]


@pytest.mark.parametrize(
    "scene", ["both_steps@variables@3.5", *(pytest.param(scene, marks=pytest.mark.soak) for scene in SOAK)]
)
def test_a_cluster_moves_to_tls_without_losing_a_write(scene, tmp_path):
    require_hosts()
    if not Path("/usr/sbin/sshd").exists():
        pytest.skip("sshd is not installed")
    if scene.startswith("with_kubernetes"):
        kubernetes.find("kube-apiserver")
    sandbox.run(scene, tmp_path, 1800.0, body="tests.e2e.operator.scenario_secure")
