"""The random operator. README.md describes its commands, faults and rules."""

import re
import subprocess
import sys

import pytest

from tests.kit.installations.catalog import INSTALLATIONS
from tests.kit.installations.cluster import require_hosts
from tests.kit.processes import sandbox
from tests.kit.processes.variants import soak_except
from tests.kit.random_operator.planted import PLANTED
from tests.kit.random_operator.real_hosts import SETTINGS_PATHS

PROGRAM = "tests.kit.random_operator"
pytestmark = [pytest.mark.slow, pytest.mark.long]
SEEDS = {
    "two-restores-in-one-second": 5,
    "only-endpoint-is-gone": 102,
    "only-endpoint-has-lost-its-data": 382,
    "writes-before-a-restore-resumes": 21,
    "neighbour-and-reinstallation": 24,
    "renewal-with-a-removed-endpoint": 46,
    "member-add-after-a-package-update": 256,
    "expired-certificate-of-an-unseen-member": 320,
    "writes-before-recover-quorum-resumes": 1542,
    "reinstalled-with-more-members": 2187,
    "restore-after-a-package-update": 118,
    "restore-after-a-package-update-2": 208,
}
OUTAGE_SEEDS = {
    "new-address": 2,
    "unmounted-disk-without-records": 3,
    "all-stopped-without-records": 6,
    "lost-host": 7,
    "restore-drops-a-user": 10,
    "lost-majority-without-records": 12,
    "snapshot-after-a-start": 16,
    "two-histories-with-authentication": 20,
    "password-missing-after-a-start": 50,
    "settings-lack-the-member-with-the-data": 66,
    "second-rebuild-with-the-first-endpoints": 68,
    "initial-cluster-names-a-removed-member": 132,
    "new-address-with-a-wrong-clock": 215,
    "abandoned-rebuild": 218,
    "stale-removed-member-after-a-rebuild": 234,
    "restore-after-a-rebuild-and-a-colleague": 371,
    "chosen-history-has-a-further-member": 374,
    "new-address-beside-a-neighbour-of-the-same-name": 266,
    "new-address-of-the-only-member-without-records": 255,
}
BOTCHED_SEEDS = {
    "restore-on-some-hosts": 2,
    "two-histories-of-heartbeats": 3,
    "clone-without-a-quorum": 9,
    "clone-beside-a-stopped-member": 10,
    "newer-data-moved-aside": 14,
    "emptied-beside-an-earlier-installation": 21,
    "clone-with-a-recorded-name": 33,
    "clone-of-a-stale-member": 52,
    "restored-at-the-default-peer-url": 69,
    "earlier-installation-has-more-revisions": 49,
    "write-discarded-by-force": 50,
    "forced-without-a-quorum": 92,
    "discarded-write-in-another-log": 99,
    "outvoted-member-holds-the-quorum": 104,
    "leader-remembers-the-clone": 119,
}


def cases(seeds, in_ci):
    return [
        pytest.param(seed, id=name, marks=() if seed in in_ci else pytest.mark.soak) for name, seed in seeds.items()
    ]


@pytest.mark.parametrize("seed", cases(SEEDS, in_ci=(5, 21, 256, 382, 1542)))
def test_a_seed_on_thread_hosts(seed, tmp_path):
    sandbox.run(f"threads,{seed}-{seed},tasks", tmp_path, 900, body=PROGRAM)


@pytest.mark.parametrize("seed", cases(OUTAGE_SEEDS, in_ci=(12,)))
def test_the_printed_commands_end_an_outage(seed, tmp_path):
    sandbox.run(f"threads,{seed}-{seed}", tmp_path, 900, body=PROGRAM)


@pytest.mark.parametrize("seed", cases(BOTCHED_SEEDS, in_ci=(9, 14, 52)))
def test_recover_keeps_the_most_writes_after_a_fix_by_hand(seed, tmp_path):
    sandbox.run(f"threads,{seed}-{seed},botched", tmp_path, 900, body=PROGRAM)


@pytest.mark.soak(release=False)
@pytest.mark.parametrize("first", range(1, 151, 25))
def test_many_fixes_by_hand(first, tmp_path):
    sandbox.run(f"threads,{first}-{first + 24},botched", tmp_path, 7000, body=PROGRAM)


@pytest.mark.soak(release=False)
@pytest.mark.parametrize("first", range(1, 1001, 25))
def test_many_seeds_on_thread_hosts(first, tmp_path):
    sandbox.run(f"threads,{first}-{first + 24}", tmp_path, 7000, body=PROGRAM)


@pytest.mark.soak
@pytest.mark.parametrize("seed", soak_except(1, range(1, 11), release=False))
def test_a_seed_on_real_systemd_with_real_etcd(seed, tmp_path):
    require_hosts()
    for name in SETTINGS_PATHS:
        INSTALLATIONS[name].require()
    sandbox.run(f"real,{seed}-{seed}", tmp_path, 2400, body=PROGRAM)


@pytest.mark.soak(release=False)
@pytest.mark.parametrize("seed", range(1, 6))
def test_a_fix_by_hand_on_real_etcd(seed, tmp_path):
    require_hosts()
    for name in SETTINGS_PATHS:
        INSTALLATIONS[name].require()
    sandbox.run(f"real,{seed}-{seed},botched", tmp_path, 2400, body=PROGRAM)


@pytest.mark.soak(release=False)
@pytest.mark.parametrize("fault", PLANTED)
def test_a_planted_fault_is_found(fault, tmp_path):
    first = PLANTED[fault].first_seed
    sandbox.run(f"threads,{first}-{first + 40},{fault}", tmp_path, 7000, body=PROGRAM)


@pytest.mark.soak
@pytest.mark.parametrize("subcommand", ["resume", "abandon"])
def test_operations_that_the_previous_release_left_unfinished(subcommand, tmp_path):
    require_hosts()
    INSTALLATIONS["kubespray"].require()
    command = ["git", "archive", "--prefix=release/", "98a4ed6d", "src", "tests/__init__.py", "tests/kit"]
    archive = subprocess.run(command, cwd=sandbox.ROOT, capture_output=True)
    if archive.returncode:
        pytest.skip("the git history with the first release is not available")
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=tmp_path, check=True)
    sandbox.run(subcommand, tmp_path, 2400, body=f"{PROGRAM}.earlier_release")


@pytest.mark.parametrize("name", ["oracle", "ledger", "histories"])
def test_the_oracle_imports_only_the_standard_library(name):
    source = (sandbox.ROOT / f"tests/kit/random_operator/{name}.py").read_text()
    modules = set(re.findall(r"^\s*(?:from|import) (\S+)", source, re.MULTILINE)) - {f"{PROGRAM}.ledger"}
    assert {module.partition(".")[0] for module in modules} <= sys.stdlib_module_names
