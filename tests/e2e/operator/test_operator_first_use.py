"""balsadm finds and repairs a cluster that it has never seen. The checks are in scenario_first_use.py."""

import pytest

from tests.kit.installations.catalog import INSTALLATIONS
from tests.kit.installations.cluster import run_in_sandbox

SCENARIOS = "tests.e2e.operator.scenario_first_use"
pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(2500)]


@pytest.mark.soak  # CI has the recorded outages `healthy` and `all-stopped`
@pytest.mark.parametrize("name", INSTALLATIONS)
def test_doctor_names_the_members_while_they_run_and_while_all_are_stopped(name, tmp_path):
    run_in_sandbox(SCENARIOS, name, "found", tmp_path)


@pytest.mark.parametrize(
    "disasters",
    ["healthy+power_cut+lost_host", "no_data+full_database+lost_majority+new_addresses"],
)
def test_recover_alone_repairs_the_common_disasters(disasters, tmp_path):
    run_in_sandbox(SCENARIOS, "guide", disasters, tmp_path)


@pytest.mark.parametrize(
    "disasters",
    [
        pytest.param("truncated_logs+restarted_empty+other_data_dir+cloned_data", marks=pytest.mark.soak),
        pytest.param("copied_settings+mistyped_peer_port+second_failure", marks=pytest.mark.soak),
        pytest.param("lost_settings+broken_program+wrong_peer_urls", marks=pytest.mark.soak),
        pytest.param("leaked_connections+loopback_clients", marks=pytest.mark.soak),
        pytest.param("deleted_logs+all_on_empty_directories", marks=pytest.mark.soak),
        pytest.param("forced_new_cluster", marks=pytest.mark.soak),  # CI has its recorded outage
        pytest.param("rolled_back", marks=pytest.mark.soak),
    ],
)
def test_recover_alone_repairs_each_disaster(disasters, tmp_path):
    run_in_sandbox(SCENARIOS, "guide", disasters, tmp_path)


@pytest.mark.soak
def test_containers_without_a_published_port_are_found_and_repaired(tmp_path):
    run_in_sandbox(SCENARIOS, "compose", "bridge", tmp_path)
