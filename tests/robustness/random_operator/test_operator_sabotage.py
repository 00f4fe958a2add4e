"""A step that silently does nothing must prevent exit code 0. README.md describes the cases."""

from random import Random

import pytest

from balsad.balsadm.commands import operation_kinds
from tests.kit.processes import sandbox
from tests.kit.random_operator.goal_checks import CASES
from tests.kit.random_operator.planted import ACTION
from tests.kit.random_operator.scenarios import SCENARIOS

PROGRAM = "tests.kit.random_operator.sabotage"
SEED = 3
BY_KIND = {
    kind: [name for name, scenario in SCENARIOS.items() if scenario.kind == kind]
    for kind in (*operation_kinds(), ACTION)
}


@pytest.mark.parametrize("kind", BY_KIND)
def test_each_kind_of_operation_has_a_scenario(kind):
    assert BY_KIND[kind], "add one to tests/kit/random_operator/scenarios.py"


@pytest.mark.parametrize("kind", BY_KIND)
def test_each_kind_of_operation_has_a_case_for_its_goal_check(kind):
    assert kind in CASES, "add one to tests/kit/random_operator/goal_checks.py"


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(1900)
def test_each_goal_check_notices_what_no_other_check_does(tmp_path):
    sandbox.run("+".join(CASES), tmp_path, 1800, body="tests.kit.random_operator.goal_checks")


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(1900)
@pytest.mark.soak
def test_one_case_of_each_kind(tmp_path):
    random = Random(SEED)
    names = "+".join(random.choice(names) for names in BY_KIND.values())
    sandbox.run(f"{names},{SEED},1", tmp_path, 1800, body=PROGRAM)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.soak(release=False)
@pytest.mark.parametrize("name", [name for names in BY_KIND.values() for name in names])
def test_each_step_and_host(name, tmp_path):
    sandbox.run(name, tmp_path, 3600, body=PROGRAM)
