"""The survey and the table of situations, with real hosts' files and real planners. See scenario_survey.py."""

from dataclasses import is_dataclass

import pytest

from balsad.balsadm.survey.table import actions
from tests.e2e.operator.scenario_survey import SCENES
from tests.kit.processes import sandbox


def test_each_action_has_a_scene_that_runs_its_planner():
    defined = [kind for kind in vars(actions).values() if is_dataclass(kind) and kind.__module__ == actions.__name__]
    kinds = {kind for kind in defined if not kind.__subclasses__()}

    kinds.remove(actions.RestartControlPlanes)  # it needs kubeadm hosts: see test_operator_control_planes.py
    kinds.remove(actions.MoveToTls)  # it needs systemd: see test_operator_secure.py
    kinds -= {actions.CorrectSettings, actions.ReloadUnits}  # they need systemd: see test_operator_mistakes.py

    assert kinds == {kind for _, action_types, *_ in SCENES.values() for kind in action_types}


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("size", [1, 3])
def test_recover_ends_each_scene_as_it_should(size, tmp_path):
    names = [name for name, (_, _, own_size, _) in SCENES.items() if own_size == size]
    sandbox.run("+".join(names), tmp_path, 900, body="tests.e2e.operator.scenario_survey")
