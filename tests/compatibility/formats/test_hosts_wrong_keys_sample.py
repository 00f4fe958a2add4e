"""The mark on data that has failed its verification stays readable."""

from pathlib import Path

import pytest

from balsad.balsadm.hosts.wrong_keys import WrongKeys, parse_mark

SAMPLE = Path(__file__).parents[1] / "samples/hosts/balsad-wrong-keys"


def test_the_sample_is_read():
    assert parse_mark(SAMPLE.read_text()) == WrongKeys(is_from_leader=True)


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", "null"])
def test_a_damaged_mark_does_not_lead_to_a_rebuild(text):
    assert parse_mark(text) == WrongKeys(is_from_leader=False)
