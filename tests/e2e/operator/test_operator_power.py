"""Power cuts on systemd hosts whose disks are loop devices. scenario_power.py explains the names of the scenarios."""

import shutil

import pytest

from tests.kit.hosts import power_hosts
from tests.kit.hosts.tls_cluster import play
from tests.kit.processes.variants import soak

SCENARIOS = "tests.e2e.operator.scenario_power"
OPERATIONS = (
    *("rebuild", "small_rebuild", "member", "restore", "new_addresses"),
    *("create", "add", "remove", "move", "renew", "restart", "upgrade", "protect", "secure", "close"),
)
pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture(autouse=True)
def require_loop_devices():
    if reason := power_hosts.why_not():
        pytest.skip(reason)


def test_a_power_cut_loses_what_was_not_synced(tmp_path):
    play(SCENARIOS, "control", tmp_path)


@pytest.mark.parametrize(
    "scenario",
    [
        "rebuild@ALL@make-all:done|place-all:done",
        "snapshot@ALL@make-data:done|compare:begun",
        *soak("snapshot@ALL@exit", "emptied@ALL@make-all:done"),
        "create_one@ALL@plan:done|exit",
    ],
)
def test_an_operation_survives_a_power_cut(scenario, tmp_path):
    play(SCENARIOS, scenario, tmp_path)


@pytest.mark.soak
def test_a_member_that_has_joined_as_a_learner_on_xfs_survives_a_power_cut(tmp_path):
    if not shutil.which("mkfs.xfs"):
        pytest.skip("mkfs.xfs is not installed")
    play(SCENARIOS, "snapshot_on_xfs@ALL@compare:begun|exit", tmp_path)


@pytest.mark.soak
@pytest.mark.parametrize("server", ["3.5", *soak("3.7", "balsad", release=False)])
@pytest.mark.parametrize("fault", ["ALL", "ONE"])
@pytest.mark.parametrize("operation", OPERATIONS)
def test_an_operation_survives_a_power_cut_after_each_step(operation, fault, server, tmp_path):
    play(SCENARIOS, f"{operation}@{fault}", tmp_path, server="3.5" if operation == "upgrade" else server)


# After a fault, the next run has its journal on the other host. So each moment needs a cluster of its own.
BEFORE_JOINS = [f"{step}:done" for step in ("plan", "stage-all", "stop-all", "fetch-source", "apply-log", "make-all")]
DURING_JOINS = ["place-all:done", *(f"join-all:begun#{number}" for number in range(2, 6)), "join-all:done"]
MEMBER_STEPS = [f"{step}:done" for step in ("plan", "stop-member", "exchange", "make-data", "place-data")]
MOMENTS = {
    "rebuild": [*BEFORE_JOINS, *DURING_JOINS, "compare-all:done"],
    "member": MEMBER_STEPS,
    "restore": ["stop-all:done", "place-all:done"],
    # The second time at a member is in the roll of the peer URLs.
    "secure": [
        "secure-certificates:done",
        "edited:etcd02:",
        "restart:etcd02:",
        "edited:etcd02:#2",
        "restart:etcd02:#2",
    ],
    "close": ["roll-backup:done", "edited:etcd02:", "restart:etcd02:"],
}


def test_another_host_finishes_a_rebuild_that_was_killed_during_a_join(tmp_path):
    play(SCENARIOS, "rebuild@KILL@join-all:begun#2@m3", tmp_path)


@pytest.mark.soak(release=False)
@pytest.mark.parametrize("fault", ["KILL", "ALL"])
@pytest.mark.parametrize(("operation", "moment"), [(name, moment) for name in MOMENTS for moment in MOMENTS[name]])
def test_another_host_continues_after_each_step(operation, moment, fault, tmp_path):
    play(SCENARIOS, f"{operation}@{fault}@{moment}@m3", tmp_path)
