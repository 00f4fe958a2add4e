"""A problem's ID selects its type."""

import pytest

from balsad.balsadm.base.problem import BackupDamaged, ConsentMissing, Problem


def test_a_problem_is_caught_by_the_type_of_its_id():
    with pytest.raises(BackupDamaged) as caught:
        raise Problem("part-missing", part="1")

    assert (caught.value.id, caught.value.facts) == ("part-missing", {"part": "1"})
    assert type(Problem("tool", text="")) is Problem


def test_another_class_cannot_hide_an_id_from_its_handlers():
    with pytest.raises(AssertionError):
        ConsentMissing("target-full")
