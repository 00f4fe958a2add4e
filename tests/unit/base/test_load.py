"""Key prefixes, and the table that counts them in fixed memory."""

import sys

import pytest

from balsad.base.load import ROWS_MAX, Load, LoadTable, prefix_of


@pytest.mark.parametrize(
    ("key", "prefix"),
    [
        (b"/registry/pods/default/web-0", "/registry/pods/"),
        (b"/registry/services/specs/default/web", "/registry/services/specs/"),
        (b"/registry/example.com/widgets/default/a", "/registry/example.com/widgets/"),
        (b"by-dev/meta/datacoord-meta/s/1", "by-dev/meta/datacoord-meta/"),
        (b"/jobs/0b8f2a6e-51c3-4c0e-9f0a-6d3e1c2b7a90/state", "/jobs/"),
        (b"session:4711", "session:"),
        (b"/\xff/a", r"/\xff/"),
        (b"\0", ""),
        (b"x" * 200, "x" * 128),
    ],
)
def test_the_prefix_of_a_key(key, prefix):
    assert prefix_of(key) == prefix


@pytest.mark.parametrize("names", [30_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_distinct_names_take_no_memory_and_do_not_hide_a_busy_one(names):
    table, blocks = LoadTable(), sys.getallocatedblocks()
    for number in range(ROWS_MAX):
        table.add(f"once busy {number}", Load(reads=1_000_000))
    for number in range(names):
        table.add(f"/{number}/", Load(reads=1))
        if number % 10 == 0:
            table.add("/busy/", Load(reads=1))

    assert sys.getallocatedblocks() - blocks < 10 * ROWS_MAX
    assert table.rows["/busy/"].reads > 0.8 * names / 10
