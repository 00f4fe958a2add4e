"""`balsadm protect` under real systemd, and its manifests on a real Kubernetes node."""

import pytest

from tests.kit.hosts.tls_cluster import play
from tests.kit.installations.cluster import run_in_sandbox
from tests.kit.pods.kubernetes import run_on_node

SCENARIOS = "tests.e2e.operator.scenario_protect"
pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture(autouse=True)
def packages():
    for name in ("moto", "obstore", "pyrage"):
        pytest.importorskip(name)


@pytest.mark.timeout(1200)
def test_the_sheet_the_key_and_the_second_target_restore_a_lost_cluster(tmp_path):
    play(SCENARIOS, "disaster", tmp_path)


@pytest.mark.soak
@pytest.mark.timeout(1800)
def test_the_commands_of_the_maintenance_guide_keep_the_cluster_protected(tmp_path):
    play(SCENARIOS, "year", tmp_path)


@pytest.mark.soak
@pytest.mark.timeout(1500)
def test_two_guards_follow_three_repairs_from_different_hosts(tmp_path):
    play("tests.e2e.operator.scenario_two_guards", "three_disasters", tmp_path)


@pytest.mark.soak
def test_a_mistake_leaves_the_earlier_setup(tmp_path):
    play(SCENARIOS, "mistakes", tmp_path)


@pytest.mark.soak
def test_encryption_also_stops_the_unencrypted_archiver_of_another_host(tmp_path):
    play(SCENARIOS, "second_host", tmp_path)


@pytest.mark.soak
def test_a_kubeadm_host_is_protected_and_restored_to_a_chosen_second(tmp_path):
    run_in_sandbox("tests.e2e.operator.scenario_single_member", "kubeadm", "protect_and_restore_to_a_second", tmp_path)


@pytest.mark.soak
def test_the_manifests_run_in_a_restricted_namespace_and_on_the_node(tmp_path):
    run_on_node(tmp_path, "tests.e2e.operator.scenario_pod_guard", "tls")
