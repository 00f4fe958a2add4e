"""The order of equal keys after `sort_like_go`. The expected orders are the output of Go 1.26."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from balsad.base.go.sort import sort_like_go

# Keys of one digit each, and their original positions in sorted order, as hexadecimal bytes.
SAMPLES = [
    ("00111222344442", "00010203040605070d08090a0b0c"),
    ("0002223334444455577991", "000102150304050607080a0b0c0d090e0f1011121314"),
    ("0601152223566665", "0002040308060709050a0f010b0c0d0e"),
    (
        "333333333333332222222222211111111111111111100000000000",
        "2b3534333231302f2e2d2c272a2928262524232221201f1e1d191a1b1c0e17161514131211100f180d070c0b0a090800060504030201",
    ),
]


@pytest.mark.parametrize(("keys", "order"), SAMPLES)
def test_equal_keys_are_ordered_as_by_go(keys, order):
    positions = list(range(len(keys)))
    sort_like_go(positions, lambda position: keys[position].encode())
    assert bytes(positions).hex() == order


@given(st.lists(st.binary(max_size=1), min_size=13, max_size=120))
def test_any_list_is_sorted(keys):
    expected = sorted(keys)
    sort_like_go(keys, bytes)
    assert keys == expected
