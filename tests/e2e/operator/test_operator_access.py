"""A lost majority is repaired with real OpenSSH and sudo. The checks are in scenario_access.py."""

import os

import pytest

from tests.kit.installations.cluster import run_in_sandbox

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(2500)]


@pytest.mark.parametrize(
    "scenarios",
    ["sudo_with_agent+passwords", pytest.param("one_screen+no_access+restricted_hosts+laptop", marks=pytest.mark.soak)],
)
def test_recover_works_with_the_access_of_an_ordinary_user(scenarios, tmp_path):
    for program in ("/usr/bin/sudo", "/usr/sbin/sshd"):
        if not os.path.exists(program):
            pytest.skip(f"{os.path.basename(program)} is not installed")
    run_in_sandbox("tests.e2e.operator.scenario_access", "guide", scenarios, tmp_path)
