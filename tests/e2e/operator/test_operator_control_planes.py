"""Repairs on three real kubeadm control planes, judged by Kubernetes. Each test builds one cluster."""

import pytest

from tests.kit.installations.cluster import require_hosts
from tests.kit.installations.containers import Kubeadm
from tests.kit.kubeadm.control_planes import missing_programs
from tests.kit.processes import sandbox

LIMIT_S = 3600
pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(LIMIT_S + 60)]


def run(directory, *scenes):
    require_hosts()
    Kubeadm().require()
    if missing := missing_programs():
        pytest.skip(f"{', '.join(missing)} not installed")
    sandbox.run(",".join(scenes), directory, LIMIT_S, body="tests.e2e.operator.scenario_three_control_planes")


def test_three_control_planes_work_after_an_emptied_member_and_a_lost_majority(tmp_path):
    run(tmp_path, "emptied_first", "lost_majority")


@pytest.mark.soak
def test_the_third_host_finishes_a_rebuild_and_restarts_the_remaining_control_planes(tmp_path):
    run(tmp_path, "interrupted_after_a_join")


@pytest.mark.soak
def test_three_control_planes_work_after_rarer_disasters(tmp_path):
    run(tmp_path, "split_member", "emptied_after_upgrade", "kubeadm_reset", "restore_to_a_time", "replaced_host")
