"""The table of keys with leases."""

import time

import pytest

from balsad.balsadm.history.lease_rule import Holder, LeaseVerdict, age_since, judge_lease, time_of_file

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
    assert judge_lease(OLD, present, ttl_s=ttl_s, age_s=600, is_deleted_by_mistake=is_deleted_by_mistake) is verdict


@pytest.mark.parametrize("is_file", [True, False])
def test_a_freshly_copied_file_or_an_undated_state_hands_no_usual_lock_back(is_file):
    age_s = age_since(time_of_file(time.time()) if is_file else None)
    assert judge_lease(OLD, None, ttl_s=60, age_s=age_s).is_left_out
