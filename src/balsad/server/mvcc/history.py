"""The history of one key: its older changes, oldest first, packed into a bytearray.

    | mod | sub | create | version | mod | sub | create | version | ...      8 bytes each

Unpacked, a change is a `KeyMeta` in the same order: [0] is its main revision, [3] its version, 0 for a tombstone.
A list of tuples would take four times the memory, and etcd's default is never to compact.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from balsad.server.mvcc.revision import KeyMeta

_CHANGE: Final = Struct("4Q")
CHANGE_BYTES: Final = 32
pack_change: Final = _CHANGE.pack
_unpack_change: Final = _CHANGE.unpack_from
_unpack_mod: Final = Struct("Q").unpack_from


def change_count(history: bytearray) -> int:
    return len(history) // CHANGE_BYTES


def change_at(history: bytearray, place: int) -> KeyMeta:
    return _unpack_change(history, place * CHANGE_BYTES)


def changes_between(history: bytearray, start: int, stop: int) -> list[KeyMeta]:
    return list(_CHANGE.iter_unpack(history[start * CHANGE_BYTES : stop * CHANGE_BYTES]))


def count_up_to(history: bytearray, revision: int) -> int:
    """The number of changes at or before a main revision."""
    low, high = 0, len(history) // CHANGE_BYTES
    middle = high - 1  # Most reads are for the newest change.
    while low < high:
        mod: int = _unpack_mod(history, middle * CHANGE_BYTES)[0]
        if mod <= revision:
            low = middle + 1
        else:
            high = middle
        middle = (low + high) >> 1
    return low


def visible_change(history: bytearray, revision: int) -> KeyMeta | None:
    """The last change at or before a main revision; None if there is none, or it is a tombstone."""
    # Most reads are for the last change, or for the put before a last tombstone.
    offset = len(history) - CHANGE_BYTES
    if offset < 0:
        return None
    change: KeyMeta = _unpack_change(history, offset)
    if change[0] > revision:
        if not offset:
            return None
        change = _unpack_change(history, offset - CHANGE_BYTES)
        if change[0] > revision:
            count = count_up_to(history, revision)
            if not count:
                return None
            change = change_at(history, count - 1)
    return change if change[3] else None


def has_tombstone(history: bytearray) -> bool:
    # Every fourth number is a version.
    return len(history) > 0 and not all(memoryview(history).cast("Q")[3::4])


def take_oldest(history: bytearray, count: int) -> bytearray:
    """Remove the first `count` changes; returns them."""
    taken = history[: count * CHANGE_BYTES]
    del history[: count * CHANGE_BYTES]
    return taken
