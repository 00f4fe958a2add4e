from __future__ import annotations

import pytest

from balsad.server.raft.errors import RaftPanic
from balsad.server.raft.messages import ConfState, Entry, Snapshot
from balsad.server.raft.unstable import Unstable
from tests.kit.clusters.raft_cluster import stored


def unstable(offset: int, *terms: int, snapshot: Snapshot | None = None) -> Unstable:
    log = Unstable(offset)
    log.snapshot = snapshot
    if terms:
        log.truncate_and_append(stored(*terms, first=offset))
    return log


def test_terms_of_entries_and_of_the_snapshot_before_them() -> None:
    """Source: raft's TestUnstableMaybeTerm."""
    log = unstable(5, 1, 2, snapshot=Snapshot(4, 1, ConfState((1,))))

    assert [log.term(index) for index in (3, 4, 5, 6, 7)] == [-1, 1, 1, 2, -1]


def test_each_entry_is_returned_once() -> None:
    log = unstable(5, 1, 1)
    assert log.next_entries() == stored(1, 1, first=5)

    log.accept_in_progress()
    assert log.next_entries() == []

    log.truncate_and_append(stored(1, first=7))
    assert log.next_entries() == stored(1, first=7)


def test_a_returned_list_is_never_mutated() -> None:
    log = unstable(5, 1)
    handed_out = log.next_entries()
    log.accept_in_progress()

    log.truncate_and_append(stored(1, first=6))
    log.truncate_and_append(stored(2, first=5))

    assert handed_out == stored(1, first=5)


def test_an_input_list_is_never_mutated() -> None:
    mine = stored(1, first=5)
    log = Unstable(5)
    log.truncate_and_append(mine)

    log.truncate_and_append(stored(1, 1, first=6))

    assert len(mine) == 1
    assert log.entries == stored(1, 1, 1, first=5)


@pytest.mark.parametrize(
    ("index", "term", "offset", "left"),
    [
        (5, 1, 6, stored(1, first=6)),
        (6, 1, 7, []),
        (6, 2, 5, stored(1, 1, first=5)),
        (4, 1, 5, stored(1, 1, first=5)),
        (7, 1, 5, stored(1, 1, first=5)),
    ],
)
def test_stable_entries_are_dropped_unless_they_were_replaced(
    index: int, term: int, offset: int, left: list[Entry]
) -> None:
    """Source: raft's TestUnstableStableTo."""
    log = unstable(5, 1, 1)
    log.accept_in_progress()

    log.stable_to(index, term)

    assert (log.offset, log.entries) == (offset, left)


def test_replacing_entries_voids_what_was_being_written_of_them() -> None:
    """Source: raft's TestUnstableTruncateAndAppend."""
    log = unstable(5, 1, 1, 1)
    log.accept_in_progress()

    log.truncate_and_append(stored(2, first=6))

    assert log.entries == [*stored(1, first=5), *stored(2, first=6)]
    assert log.next_entries() == stored(2, first=6)

    log.truncate_and_append(stored(3, 3, first=4))
    assert (log.offset, log.next_entries()) == (4, stored(3, 3, first=4))


def test_a_snapshot_is_handed_out_once_and_forgotten_when_stable() -> None:
    log = unstable(5, 1)
    log.restore(Snapshot(9, 2, ConfState((1,))))
    assert (log.offset, log.entries) == (10, [])
    assert log.next_snapshot() is log.snapshot is not None

    log.accept_in_progress()
    assert log.next_snapshot() is None

    log.stable_snapshot_to(8)
    assert log.snapshot is not None
    log.stable_snapshot_to(9)
    assert log.snapshot is None


def test_a_slice_must_be_within_bounds() -> None:
    log = unstable(5, 1, 1)

    assert log.slice(5, 7) == stored(1, 1, first=5)
    for low, high in ((4, 6), (5, 8), (7, 6)):
        with pytest.raises(RaftPanic):
            log.slice(low, high)
