"""A stored plan still says at which address it has shown the member that it removes."""

import json

import pytest

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.operations.engine.runner import kind_of
from balsad.balsadm.operations.engine.steps import Removal
from tests.kit.samples import FORMAT_SAMPLES

PLANS = json.loads((FORMAT_SAMPLES / "engine" / "removals.json").read_text())


@pytest.mark.parametrize("facts", PLANS, ids=lambda facts: facts["kind"])
def test_a_stored_plan_has_its_removal(facts, tmp_path):
    journal = Journal(str(tmp_path))
    journal.facts = facts

    steps = kind_of(journal)(None, journal).steps()

    assert [step.removes for step in steps if step.removes] == [Removal(10, ("https://10.0.0.33:2380",))]
