"""etcd in StatefulSets on a real Kubernetes node. The checks are in scenario_pod*.py."""

import pytest

from tests.kit.pods.kubernetes import run_on_node
from tests.kit.processes.variants import soak

REPAIRS = "tests.e2e.operator.scenario_pods"
DISASTERS = "lost_volume+full_database+all_data_lost+lost_majority"
pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.mark.timeout(1200)
def test_a_repair_the_supervisor_contract_and_the_placement_of_helpers(tmp_path):
    run_on_node(tmp_path, REPAIRS, "tls,list_certificates+lost_volume+contract+helpers_apart")


@pytest.mark.soak
def test_a_lost_node_blocks_no_repair(tmp_path):
    run_on_node(tmp_path, "tests.e2e.operator.scenario_pod_nodes", "lost_node")


@pytest.mark.soak
def test_a_running_member_is_mounted_only_if_the_plan_says_so(tmp_path):
    run_on_node(tmp_path, REPAIRS, "plain,healthy_member+crash_loop+silent_survivor")


@pytest.mark.soak
@pytest.mark.parametrize("shape", ["tls", "hook", "balsad", *soak("plain", release=False)])
def test_one_command_repairs_each_disaster(shape, tmp_path):
    run_on_node(tmp_path, REPAIRS, f"{shape},{DISASTERS}+restart+contract")


@pytest.mark.soak
def test_a_pod_that_kubernetes_does_not_recreate_is_repaired(tmp_path):
    run_on_node(tmp_path, REPAIRS, "tls,missing_pod")


@pytest.mark.soak
def test_members_that_a_full_database_has_removed_are_brought_back(tmp_path):
    run_on_node(tmp_path, REPAIRS, "hook,full_for_minutes")


@pytest.mark.soak
def test_certificates_and_rollouts_are_left_to_their_owners(tmp_path):
    run_on_node(tmp_path, REPAIRS, "tls,expiring_certificates+restart_during_rollout")


@pytest.mark.soak(release=False)
def test_with_a_database_of_1_gib(tmp_path):
    run_on_node(tmp_path, REPAIRS, f"plain,large+{DISASTERS}")


@pytest.mark.soak
def test_access_and_refusals(tmp_path):
    run_on_node(tmp_path, "tests.e2e.operator.scenario_pod_access", "all")


@pytest.mark.soak(release=False)
@pytest.mark.parametrize("first", [0, 5, 10, 15])
def test_the_random_operator(first, tmp_path):
    run_on_node(tmp_path, "tests.kit.random_operator.pods", f"{first}-{first + 4}")


@pytest.mark.soak
@pytest.mark.parametrize(
    "checks",
    [
        "one_volume+two_volumes+damaged_db+listing+rejoins_at_the_prompt",
        "removed_by_hook+wrong_member_id+owned_by_root+quota+scaled_to_one",
    ],
)
def test_one_recover_repairs_a_statefulset_without_a_cluster_file(checks, tmp_path):
    run_on_node(tmp_path, "tests.e2e.operator.scenario_pod_recover", checks)


@pytest.mark.soak
@pytest.mark.parametrize(
    "checks",
    [
        "deleted_namespace+running_api_server+torn_wal+damaged_db+deleted_data",
        "unparsable_manifest+quota+expired_certificates+new_address",
    ],
)
def test_kubernetes_works_after_recover_and_what_it_prints(checks, tmp_path):
    run_on_node(tmp_path, "tests.e2e.operator.scenario_control_plane", checks)
