"""`balsadm status` against real members with real faults. The scenarios are in scenario_health.py."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.judges import judge
from tests.kit.processes import sandbox
from tests.kit.processes.variants import soak_except
from tests.kit.real import etcd_34

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(900)]
RELEASES = ("3.4", "3.5", "3.6", "3.7", "balsad")


def releases(usual: str) -> list:
    return soak_except(usual, RELEASES, release=False)


def run(scenario: str, release: str, directory: Path) -> None:
    """Skips the test if the release is not installed."""
    if release == "3.4":
        etcd_34()
    elif release != "balsad":
        judge(release)
    sandbox.run(f"{scenario}:{release}", directory, 850, "tests.e2e.balsadm.scenario_health")


@pytest.mark.parametrize("release", releases("3.5"))
def test_each_fault_gives_its_verdict_its_exit_code_and_one_finding(release: str, tmp_path: Path) -> None:
    run("matrix", release, tmp_path)


@pytest.mark.parametrize("release", releases("3.7"))
def test_verdicts_hold_with_authentication_and_a_learner(release: str, tmp_path: Path) -> None:
    run("auth-and-learner", release, tmp_path)


@pytest.mark.parametrize("release", releases("3.6"))
def test_writes_succeed_after_losing_as_many_members_as_status_allows(release: str, tmp_path: Path) -> None:
    run("can-lose", release, tmp_path)
