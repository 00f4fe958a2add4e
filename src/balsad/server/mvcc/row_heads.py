"""Rows without their values, so that the time to build the index does not depend on the size of the values.

    in the file   revision | 0a key 10 create 18 mod 20 version | 2a size value | 30 lease
    result        revision | 0a key 10 create 18 mod 20 version | 2a 00         | 30 lease

The value's size shows whether a lease follows it. A row of any other form is returned whole.
"""

from __future__ import annotations

from typing import Final

from balsad.base.wire import WireError
from balsad.server.env.protocols import Mapping
from balsad.server.mvcc.key_value import after_key, value_bounds
from balsad.server.storage.bolt.runs import LargeLeaves
from balsad.server.storage.bolt.tree import ItemBatch

_HEAD_BYTES: Final = 256
_NUMBERS_BYTES_MAX: Final = 4 * 11
"""Between key and value there are four tags, each with a varint."""


def rows_without_values(leaves: LargeLeaves) -> ItemBatch:
    mapping = leaves.mapping
    parts: list[bytes] = []
    sizes: list[int] = []
    for at, offset in enumerate(leaves.offsets):
        key_size, size = leaves.key_sizes[at], leaves.value_sizes[at]
        head = mapping[offset : offset + key_size + min(size, _HEAD_BYTES)]
        kv = head[key_size:]
        if size > _HEAD_BYTES:
            kv = _skip_value(mapping, offset + key_size, size, kv)
        parts.append(head[:key_size])
        parts.append(kv)
        sizes.append(len(kv))
    return b"".join(parts), 0, tuple(leaves.key_sizes), tuple(sizes)


def _skip_value(mapping: Mapping, offset: int, size: int, head: bytes) -> bytes:
    """The KeyValue of `size` bytes at `offset`, which begins with `head`, with an empty value."""
    try:
        needed = after_key(head) + _NUMBERS_BYTES_MAX
        if needed > len(head):
            head = mapping[offset : offset + min(size, needed)]
        tag, start, end = value_bounds(head)
    except WireError:
        return mapping[offset : offset + size]
    if tag == start or end > size:
        return mapping[offset : offset + size]
    kv = head[:tag] + b"\x2a\x00"
    return kv if end == size else kv + mapping[offset + end : offset + size]
