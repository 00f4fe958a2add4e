"""Which deleting requests share a row."""

import pytest

from balsad.balsadm.history.state import deletions_of, merge_loops


def rows(keys_by_revision):
    return [(row.first, row.last, row.count, row.prefix) for row in merge_loops(deletions_of(keys_by_revision))]


def test_a_few_requests_stay_apart():
    assert rows({5: [b"/a/1"], 6: [b"/a/2"]}) == [(6, 6, 1, b"/a/2"), (5, 5, 1, b"/a/1")]


def test_a_loop_is_one_row_without_the_deletions_of_other_directories():
    loop = {2 * number: [b"/a/%d" % number] for number in range(1, 13)}
    assert rows({**loop, 7: [b"/lock/x"]}) == [(7, 7, 1, b"/lock/x"), (2, 24, 12, b"/a/")]


def test_a_request_for_several_keys_is_never_part_of_a_loop():
    loop = {number: [b"/a/%d" % number] for number in range(1, 22)}
    assert rows({**loop, 11: [b"/a/x1", b"/a/x2"]}) == [(12, 21, 10, b"/a/"), (11, 11, 2, b"/a/x"), (1, 10, 10, b"/a/")]


def test_a_key_that_is_deleted_again_and_again_counts_once():
    lock = {2 * number: [b"/locks/job"] for number in range(1, 31)}
    assert rows(lock) == [(2, 60, 1, b"/locks/job")]


@pytest.mark.parametrize("lock_key", [lambda _: b"/app/lock", lambda number: b"/app/lock/%x" % (number << 56)])
def test_the_releases_of_a_lock_do_not_absorb_another_deletion(lock_key):
    releases = {4 * number: [lock_key(number)] for number in range(1, 31)}
    merged = merge_loops(deletions_of({**releases, 50: [b"/app/config"]}))
    for found in (merged, merge_loops(merged, keys_min=2)):
        assert [(row.first, row.last, row.is_routine) for row in found] == [(50, 50, False), (4, 120, True)]


def test_a_loop_over_hexadecimal_names_is_no_routine():
    (loop,) = merge_loops(deletions_of({number: [b"/users/%x" % (number << 56)] for number in range(1, 31)}))
    assert (loop.count, loop.is_routine) == (30, False)
