"""The rules by which the random operator checks a plan and a merge, key by key."""

import pytest

from tests.kit.random_operator.histories import EMPTY, Value, check_merge, check_overwrite, check_stated_keys
from tests.kit.random_operator.statements import StatedKeys

SHARED = EMPTY.after(1, dict.fromkeys(["same", "beat", "deleted", "updated", "outdated"], Value(1)))
COPY = SHARED.after(2, {"beat": Value(2), "deleted": None, "updated": Value(2), "leased": Value(2, lease=7)})
CLUSTER = SHARED.after(3, {"beat": Value(3), "outdated": Value(3)})
LOST = {"beat", "deleted", "updated", "leased"}


def test_a_merge_can_save_neither_conflicts_nor_leased_keys():
    assert COPY.own_keys(CLUSTER) == {"updated"}
    assert SHARED.own_keys(COPY) == set()


def test_a_true_statement_passes():
    check_stated_keys("m1", COPY, CLUSTER, StatedKeys(["m1"], {"updated", "leased"}, LOST))


@pytest.mark.parametrize("key", sorted(LOST))
def test_an_omitted_key_is_a_violation(key):
    with pytest.raises(AssertionError, match="omits"):
        check_stated_keys("m1", COPY, CLUSTER, StatedKeys(["m1"], set(), LOST - {key}))


@pytest.mark.parametrize("key", ["same", "outdated"])
def test_naming_a_key_that_loses_nothing_is_a_violation(key):
    with pytest.raises(AssertionError, match=key):
        check_stated_keys("m1", COPY, CLUSTER, StatedKeys(["m1"], {key}, LOST | {key}))


@pytest.mark.parametrize(("changes", "violation"), [({"deleted": None}, "has deleted"), ({}, "differ")])
def test_a_merge_must_do_exactly_what_it_says(changes, violation):
    with pytest.raises(AssertionError, match=violation):
        check_merge(CLUSTER, CLUSTER.after(4, changes).rows, {"updated"})


@pytest.mark.parametrize("key", ["beat", "outdated"])
def test_a_merge_must_not_overwrite_what_the_cluster_has_written(key):
    check_overwrite("updated", CLUSTER, COPY)
    with pytest.raises(AssertionError, match="overwritten"):
        check_overwrite(key, CLUSTER, COPY)
