"""The table of keys with leases."""

import time

import pytest

from balsad.balsadm.history.writing.lease_rule import Holder, LeaseVerdict, age_since, judge_lease, time_of_file

OLD = Holder(lease=7, create_revision=40)


@pytest.mark.parametrize(
    ("present", "ttl_s", "is_deleted_by_mistake", "verdict"),
    [
        (OLD, 30, False, LeaseVerdict.SAME_HOLDER),
        (Holder(8, 40), 30, False, LeaseVerdict.OTHER_HOLDER),
        (Holder(8, 41), 3600, True, LeaseVerdict.OTHER_HOLDER),
        (Holder(7, 41), 3600, False, LeaseVerdict.OTHER_HOLDER),
        (None, 30, True, LeaseVerdict.NOT_RELEASED),
        (None, 30, False, LeaseVerdict.RUN_OUT),
        (None, None, True, LeaseVerdict.RUN_OUT),
        (None, 3600, False, LeaseVerdict.OUTLASTS),
    ],
)
def test_a_key_of_ten_minutes_ago(present, ttl_s, is_deleted_by_mistake, verdict):
    mistake = is_deleted_by_mistake
    assert judge_lease(b"/key", OLD, present, ttl_s=ttl_s, age_s=600, is_deleted_by_mistake=mistake) is verdict


@pytest.mark.parametrize(
    ("key", "is_deleted_by_mistake", "verdict"),
    [
        (b"/mutex/2a", False, LeaseVerdict.RELEASED),
        (b"/mutex/2a", True, LeaseVerdict.NOT_RELEASED),
        (b"/cache/12a", False, LeaseVerdict.OUTLASTS),
    ],
)
def test_a_key_that_is_named_after_its_long_lease_is_a_lock(key, is_deleted_by_mistake, verdict):
    holder = Holder(lease=0x2A, create_revision=40)
    assert judge_lease(key, holder, None, ttl_s=300, age_s=60, is_deleted_by_mistake=is_deleted_by_mistake) is verdict


@pytest.mark.parametrize("is_file", [True, False])
def test_a_freshly_copied_file_or_an_undated_state_hands_no_usual_lock_back(is_file):
    age_s = age_since(time_of_file(time.time()) if is_file else None)
    assert judge_lease(b"/key", OLD, None, ttl_s=60, age_s=age_s).is_left_out
