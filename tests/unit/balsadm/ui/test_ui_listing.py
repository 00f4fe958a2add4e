"""Paginated listing of one level of the key tree, compared with a simple count."""

from __future__ import annotations

import asyncio
from array import array
from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from balsad.balsadm.ui.listing import Listing
from balsad.balsadm.ui.readable_keys import KeyRange, parts_below

KEYS = st.lists(st.text("ab/", max_size=6).map(str.encode), unique=True, max_size=40).map(sorted)


class Nothing:
    """A state that is never read."""

    source = "test"
    revision = 9


def listing_of(keys: list[bytes]) -> Listing:
    listing = Listing(b"", Nothing(), is_present=True)
    listing.keys, listing.revisions = keys, array("q", range(1, len(keys) + 1))
    return listing


def model(keys: list[bytes], prefix: bytes) -> dict[bytes, int]:
    """Each entry of the level with the keys below it, 0 for a key itself."""
    counts: dict[bytes, int] = {}
    for key in keys:
        if key.startswith(prefix):
            cut = key.find(b"/", len(prefix))
            name = key if cut < 0 else key[: cut + 1]
            counts[name] = counts.get(name, 0) + (cut >= 0)
    return counts


@given(KEYS, st.text("ab/", max_size=3).map(str.encode), st.integers(1, 5))
def test_ui_listing_pages_show_each_entry_once_in_both_directions(keys: list[bytes], prefix: bytes, size: int) -> None:
    listing = listing_of(keys)
    wanted = model(keys, prefix)
    forth: list[tuple[bytes, int]] = []
    starts = [b""]
    while True:
        level = listing.level(prefix, starts[-1], size)
        forth += [(entry.name, entry.count) for entry in level.entries]
        if level.after is None:
            break
        starts.append(level.after)

    assert [count for _, count in forth] == list(wanted.values())
    assert all(name.startswith(directory) for (name, _), directory in zip(forth, wanted, strict=True))
    for before, here in pairwise(starts[1:]):
        assert listing.level(prefix, here, size).before == before


def test_ui_listing_collapses_a_directory_with_a_single_subdirectory() -> None:
    listing = listing_of([b"/registry/pods/a/1", b"/registry/pods/a/2", b"/registry/pods/b/1"])

    assert [(entry.name, entry.count) for entry in listing.level(b"").entries] == [(b"/registry/pods/", 3)]
    assert [entry.name for entry in listing.level(b"/registry/pods/").entries] == [
        b"/registry/pods/a/",
        b"/registry/pods/b/",
    ]


def test_ui_listing_in_progress_covers_only_the_prefixes_already_read() -> None:
    async def check() -> None:
        listing = listing_of([b"/a/1", b"/b/1"])
        listing.reading = asyncio.get_running_loop().create_future()
        assert listing.covers(b"/a/")
        assert not listing.covers(b"/b/")
        assert not listing.covers(b"")
        listing.reading.set_result(None)
        assert listing.covers(b"/b/")

    asyncio.run(check())


def test_overlapping_permissions_give_each_key_of_a_prefix_once() -> None:
    permitted = [
        KeyRange(b"/a/", b"/a0"),
        KeyRange(b"/a/x", b"/b/m"),
        KeyRange(b"/b/c", b"/b/d"),
        KeyRange(b"/c", b"\0"),
    ]

    assert parts_below(b"", permitted) == [KeyRange(b"/a/", b"/a0"), KeyRange(b"/a0", b"/b/m"), KeyRange(b"/c", b"\0")]
    assert parts_below(b"/b/", permitted) == [KeyRange(b"/b/", b"/b/m")]
    assert parts_below(b"/d/", permitted) == [KeyRange(b"/d/", b"/d0")]
    assert parts_below(b"/0", permitted) == []
