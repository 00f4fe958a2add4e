"""Request ids, unique over members and restarts.

An id is the low two bytes of the member id, five bytes of Unix milliseconds at
start, and a counter that may run into the milliseconds.

Source: etcd pkg/idutil.
"""

from __future__ import annotations

from typing import Final

from balsad.base.wire import MORE, uvarint

_SUFFIX_BITS: Final = 48
_SUFFIX_MASK: Final = (1 << _SUFFIX_BITS) - 1


class RequestIds:
    """Generates ids. `_prefix` holds the member's two bytes, and `_suffix` the six bytes that count up."""

    __slots__ = ("_head", "_high", "_more", "_prefix", "_rest", "_suffix")

    def __init__(self, member_id: int, *, unix_ms: int) -> None:
        self._prefix = (member_id & 0xFFFF) << _SUFFIX_BITS
        self._suffix = (unix_ms & ((1 << 40) - 1)) << 8
        # The cache of `next_field`. `_head` and `_rest` are the encoded bytes before and after an id's low 14 bits.
        # They were made for the suffix's higher bits `_high` (-1: none yet) and for the argument `_more`.
        self._high = -1
        self._more = b""
        self._head = b""
        self._rest = b""

    def next(self) -> int:
        suffix = (self._suffix + 1) & _SUFFIX_MASK
        self._suffix = suffix
        return self._prefix | suffix

    def next_field(self, more: bytes = b"") -> tuple[int, bytes]:
        """Return a new id and `id_field(id, more)`, which it builds faster than that function does.

        `more` are the header's other encoded fields, which name the user; empty without a user. The result has these
        parts:

            a2 06  LENGTH  08    the id's low 14 bits    the id's other bits  more
            '----- _head ----'   '-- from MORE ----'     '-------- _rest --------'
        """
        suffix = (self._suffix + 1) & _SUFFIX_MASK
        self._suffix = suffix
        request_id = self._prefix | suffix
        # Consecutive ids differ only in their low 14 bits, which are the first two bytes of the varint. `MORE` is a
        # table of those two bytes for a varint that continues after them.
        if suffix >> 14 != self._high or more is not self._more:
            if request_id < 16384:  # its varint ends within two bytes, so `MORE` does not apply
                return request_id, id_field(request_id, more)
            self._high = suffix >> 14
            self._more = more
            self._rest = uvarint(request_id >> 14) + more
            # a2 06 is the tag of `header`, and 08 that of its `ID`. The 3 counts 08 and the two bytes from `MORE`.
            self._head = b"\xa2\x06%b\x08" % uvarint(len(self._rest) + 3)
        return request_id, self._head + MORE[suffix & 16383] + self._rest


def id_field(request_id: int, more: bytes = b"") -> bytes:
    """The field `header` of an InternalRaftRequest with this id, and the encoded fields `more`."""
    fields = uvarint(request_id) + more
    return b"\xa2\x06%b\x08%b" % (uvarint(len(fields) + 1), fields)
