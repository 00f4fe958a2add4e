"""The record of an interrupted `secure` stays readable."""

from pathlib import Path

import pytest

from balsad.balsadm.hosts.tls_move import TlsMove, parse_move

SAMPLE = (Path(__file__).parents[1] / "samples/hosts/balsad-secure").read_text()


def test_the_record_says_which_step_was_asked_for():
    assert parse_move(SAMPLE) == TlsMove(closes=True)


@pytest.mark.parametrize("text", ["", SAMPLE[:-5], "[]", "null", SAMPLE.replace(": 1,", ": 2,")])
def test_a_damaged_record_or_a_later_format_starts_nothing(text):
    assert parse_move(text) is None
