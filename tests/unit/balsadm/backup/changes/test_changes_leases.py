"""Lease lists in segments, and the leases that a point gets from them."""

from __future__ import annotations

import pytest

from balsad.balsadm.backup.catalog.chain import Base, Chain
from balsad.balsadm.backup.formats.segment import LeaseList, SegmentError, lease_lists
from balsad.balsadm.backup.verification.lease_recovery import LeaseUse, NearestLists, choose_leases, nearest_lists

SAMPLE = bytes.fromhex("ba0618 0805 1006 18e807 220f 073c 021e f6ffffffffffffffff010a")


def test_the_stored_format_of_a_list() -> None:
    listed = LeaseList(5, 6, 1000, {9: 30, -1: 10, 7: 60})

    assert listed.encode() == SAMPLE
    assert list(lease_lists(SAMPLE)) == [listed]
    with pytest.raises(SegmentError):
        list(lease_lists(SAMPLE[:-1] + b"\x80"))


@pytest.mark.parametrize(
    ("revision", "time_ms", "expected"),
    [(5, 150, [None, 200]), (5, 250, [200, 300]), (5, None, [300, 400]), (7, None, [300, 500]), (9, None, [500, None])],
)
def test_a_point_lies_between_two_lists(revision: int, time_ms: int | None, expected: list[int | None]) -> None:
    lists = [LeaseList(*fields, {}) for fields in [(5, 5, 50), (5, 5, 200), (5, 5, 300), (6, 8, 400), (9, 9, 500)]]

    nearest = nearest_lists(lists, Chain(Base("backup", 5, 0, 100), (), revision), time_ms)

    assert [listed and listed.time_ms for listed in (nearest.before, nearest.after)] == expected


def test_the_keys_decide_between_two_lists() -> None:
    idle, unlocked, revoked, attached, earlier, later = range(1, 7)
    before = LeaseList(5, 5, 100, {idle: 10, unlocked: 20, revoked: 30})
    after = LeaseList(9, 9, 200, {unlocked: 20, later: 60})
    use = LeaseUse(attached={attached}, emptied={unlocked, revoked})

    leases, ended = choose_leases({attached: 40, earlier: 50}, use, NearestLists(before, after))

    assert (leases, ended) == ({idle: 10, unlocked: 20, attached: 40}, {revoked})
