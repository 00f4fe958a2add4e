"""The records that a rebuild leaves on the hosts stay readable, and a changed one counts as unknown."""

from dataclasses import replace
from pathlib import Path

import pytest

from balsad.balsadm.hosts.data_origin import SettledRecord, parse_record
from balsad.balsadm.hosts.retirement import REMOVED, parse_retirement

SAMPLES = Path(__file__).parents[1] / "samples/hosts"
WAITING = (SAMPLES / "0.7.0/member-waiting").read_text()
SETTLED = (SAMPLES / "0.7.0/balsad-settled").read_text()
WITHOUT_PLAN = SettledRecord(revision=1000000004, rebuilt_at=1000000004, source_revision=4)


def test_the_records_of_0_6_0_are_read_without_a_plan():
    assert parse_retirement((SAMPLES / "0.6.0/member").read_text()).is_unknown
    assert parse_record((SAMPLES / "0.6.0/balsad-settled").read_text()) == WITHOUT_PLAN


def test_both_records_have_the_plan_of_the_rebuild():
    rebuild = parse_retirement(WAITING).rebuild

    assert (rebuild.cluster_id, rebuild.revision, rebuild.first_member) == ("89326789c192832a", 1000000004, "m1")
    assert ([member.name for member in rebuild.members], rebuild.waiting) == (["m1", "m2"], ("m2",))
    assert parse_record(SETTLED) == replace(WITHOUT_PLAN, rebuild=rebuild)


def test_a_removed_member_is_recognized():
    assert parse_retirement((SAMPLES / "0.7.0/member-removed").read_text()) == REMOVED


@pytest.mark.parametrize(("old", "new"), [('["m2"]', '["m1"]'), ("41897", "2380"), ('"checksum"', '"other"')])
def test_an_edited_plan_is_unknown(old, new):
    assert parse_retirement(WAITING.replace(old, new)).is_unknown
    assert parse_record(SETTLED.replace(old, new)) == WITHOUT_PLAN


@pytest.mark.parametrize(
    "text", ["", WAITING[:-20], "[]", "null", "[" * 60000, WAITING.replace(": 1,", ": 2,")], ids=len
)
def test_a_damaged_record_or_a_later_format_is_unknown(text):
    assert parse_retirement(text).is_unknown


def test_the_predecessors_are_read_where_a_record_has_them():
    record = parse_record((SAMPLES / "0.8.0/balsad-settled").read_text())

    assert record.rebuild.predecessor_ids == ("1ffab5c9fbd3e060", "cdf818194e3a8c32")
    assert parse_record(SETTLED).rebuild.predecessor_ids == ()


def test_only_a_record_that_says_so_marks_a_learner_as_a_voter():
    assert parse_record((SAMPLES / "0.9.0/balsad-settled").read_text()).is_voter
    assert not parse_record(SETTLED).is_voter


def test_only_a_record_that_says_so_is_of_a_restore():
    assert parse_record((SAMPLES / "0.9.0/balsad-settled-restore").read_text()).rebuild.is_restore
    assert not parse_record(SETTLED).rebuild.is_restore
