"""First puts: rows of keys that were put only once are added to the index in bulk.

A row of the db is a revision, followed by a KeyValue in protobuf. That of a first put begins like this:

    main | _ | sub     0a SIZE KEY     10 REVISION        18 REVISION     20 01          ...
    the revision       key             create_revision    mod_revision    version is 1   value, lease

The hexadecimal bytes are protobuf's tags. Both REVISIONs are the same varint. Rows whose keys have the same size, and
whose varints have the same size, therefore share one fixed layout, which a `Struct` reads.

The rows are parsed, compared and added by calls that loop in C. That shortens most of a start with many keys.
Other rows are left to `restore`.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, repeat
from struct import Struct
from struct import error as StructError
from typing import Any, Final

from balsad.base.wire import WireError, uvarint
from balsad.server.mvcc.key_value import check_fields
from balsad.server.mvcc.revision import ROW_KEY_SIZE, KeyMeta, unpack_revision

_KEY_SIZE_AT: Final = ROW_KEY_SIZE + 1
"""The offset of SIZE in a row."""
_VALUE_TAG: Final = 0x2A
_LONG_KEY: Final = 128
"""From this size on, SIZE takes more than one byte, and the row is left to `restore`."""
_heads: Final[dict[tuple[int, int], Struct]] = {}


def _head_struct(key_size: int, varint_size: int) -> Struct:
    """The format of a row's first part: main, sub, tag and size of the key, the key, and the three tagged numbers."""
    head = _heads.get((key_size, varint_size))
    if head is None:
        head = Struct(f">QxQ2s{key_size}s{2 * varint_size + 4}s")
        _heads[key_size, varint_size] = head
    return head


class PutTwiceError(Exception):
    """A live key has a second first put, which no etcd writes. The index has lost the key's earlier state."""


Parsed = tuple[Sequence[bytes], list[KeyMeta]]
"""The keys of some rows, and for each its index entry: main, sub, create_revision and version."""


def take_first_puts(
    live: dict[bytes, Any], lease_by_key: dict[bytes, int], rows: bytes, starts: list[int], sizes: list[int]
) -> int:
    """Add rows, which begin at `starts`, to the live keys and their leases; returns the main revision of the last.

    `starts` are offsets in `rows`, in the order of revisions, and `sizes` are the sizes of the rows' KeyValues.
    Unless all are intact first puts, it adds nothing and returns 0.
    Raises: PutTwiceError.
    """
    if not starts:
        return 0
    oldest: int = unpack_revision(rows, starts[0])[0]
    newest: int = unpack_revision(rows, starts[-1])[0]
    # If the first and the last revision need the same number of bytes, so do all between them.
    varint_size = len(uvarint(newest))
    if len(uvarint(oldest)) != varint_size:
        return 0
    # Assume first that all keys have the size of the first one. If that fails, parse each size by itself.
    puts: list[Parsed] = []
    parsed = _parse(rows, starts, rows[starts[0] + _KEY_SIZE_AT], varint_size)
    if parsed is not None:
        puts.append(parsed)
    else:
        for size, places in _by_key_size(rows, starts).items():
            parsed = _parse(rows, places, size, varint_size)
            if parsed is None:
                return 0
            puts.append(parsed)
    leases = _check_rest(rows, starts, sizes, varint_size)
    if leases is None:
        return 0
    lease_by_key.update(leases)
    before = len(live)
    for keys, metas in puts:
        live.update(zip(keys, metas, strict=True))
    if len(live) != before + len(starts):  # a key has replaced an entry instead of adding one
        raise PutTwiceError
    return newest


def _check_rest(rows: bytes, starts: list[int], sizes: list[int], varint_size: int) -> dict[bytes, int] | None:
    """Check the rest of each row, which `_parse` does not read. Returns the leases by key; None for damage."""
    head_size = _head_struct(0, varint_size).size
    leases: dict[bytes, int] = {}
    try:
        for number, start in enumerate(starts):
            key_size = rows[start + _KEY_SIZE_AT]
            at = start + head_size + key_size
            end = start + ROW_KEY_SIZE + sizes[number]
            if at + 2 < end <= at + 129 and rows[at] == _VALUE_TAG and at + 2 + rows[at + 1] == end:
                continue  # a short value, and nothing else
            lease = check_fields(rows, at, end)
            if lease:
                leases[rows[start + _KEY_SIZE_AT + 1 : start + _KEY_SIZE_AT + 1 + key_size]] = lease
    except WireError:
        return None
    return leases


def _by_key_size(rows: bytes, starts: list[int]) -> dict[int, list[int]]:
    """Group the offsets of the rows by the size of their keys."""
    places: dict[int, list[int]] = {}
    for start in starts:
        places.setdefault(rows[start + _KEY_SIZE_AT], []).append(start)
    return places


def _parse(rows: bytes, starts: list[int], key_size: int, varint_size: int) -> Parsed | None:
    """Keys and metas, or None unless all rows are first puts of keys of this size."""
    if key_size >= _LONG_KEY:
        return None
    try:
        # The five fields of each row, one after the other.
        heads = map(_head_struct(key_size, varint_size).unpack_from, repeat(rows), starts)
        fields: list[Any] = list(chain.from_iterable(heads))
    except StructError:
        return None
    # Every row must have the tags and the version of the layout at the top.
    count = len(starts)
    if b"".join(fields[2::5]) != bytes((0x0A, key_size)) * count:
        return None
    numbers, width = b"".join(fields[4::5]), 2 * varint_size + 4
    columns = [numbers[at::width] for at in range(width)]  # each has the same byte of all rows
    revision = columns[1 : 1 + varint_size]
    if columns != [b"\x10" * count, *revision, b"\x18" * count, *revision, b"\x20" * count, b"\x01" * count]:
        return None
    mains, subs, keys = fields[0::5], fields[1::5], fields[3::5]
    # All rows of a transaction share one int object.
    known: dict[int, int] = {}
    shared = list(map(known.setdefault, mains, mains))
    return keys, list(zip(shared, subs, shared, repeat(1)))  # created at its own revision, with version 1
