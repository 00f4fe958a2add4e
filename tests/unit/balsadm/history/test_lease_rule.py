"""The table of keys with leases."""

import time

import pytest

from balsad.balsadm.history.lease_rule import LeaseVerdict, age_of_file, judge_lease


@pytest.mark.parametrize(
    ("present_lease", "ttl_s", "verdict"),
    [
        (7, 30, LeaseVerdict.SAME_HOLDER),
        (8, 30, LeaseVerdict.OTHER_HOLDER),
        (8, 3600, LeaseVerdict.OTHER_HOLDER),
        (None, 30, LeaseVerdict.RUN_OUT),
        (None, None, LeaseVerdict.RUN_OUT),
        (None, 3600, LeaseVerdict.OUTLASTS),
    ],
)
def test_a_key_of_ten_minutes_ago(present_lease, ttl_s, verdict):
    assert judge_lease(7, present_lease, ttl_s=ttl_s, age_s=600) is verdict


def test_a_freshly_copied_file_hands_no_usual_lock_back():
    assert judge_lease(7, None, ttl_s=60, age_s=age_of_file(time.time())).is_left_out
