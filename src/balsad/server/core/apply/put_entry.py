"""Reader of put and txn entries that another member proposed, without decoding a message.

    22 size PutRequest   a2 06 size 08 id [12 size username] [18 auth_revision]
    put = 4              header = 100
    32 size TxnRequest
    txn = 6

The numbers in the first row are the fields' tags in hex, and brackets mark optional fields. `read` uses these offsets:

    22 size | PutRequest | a2 06 size 08 | two bytes of the id | the *rest*: its other bytes, and the user
            start        end             id_at

This is an InternalRaftRequest in the field order in which every etcd writes it. Of three members, two or three read a
write this way: all that did not propose it, or had to forward it to the leader.
"""

from __future__ import annotations

from typing import Any, Final

from google.protobuf.message import DecodeError

from balsad.base.wire import WireError, read_uvarint
from balsad.server.auth.identity import ANONYMOUS, Identity
from balsad.server.core.kv.read import read_put, read_txn
from balsad.server.proto import raft_internal_pb2

PUT_TAG: Final = 0x22
TXN_TAG: Final = 0x32
_RESTS_MAX: Final = 1000
"""The size at which the cache of decoded rests is cleared."""


class WriteReader:
    """Reads put and txn entries and remembers what repeats in their headers."""

    __slots__ = ("_rests",)

    def __init__(self) -> None:
        # Header bytes after the low 14 bits of an id, decoded: the rest of the id, and the user. They are the same for
        # everything that a user writes through one member within seconds.
        self._rests: dict[bytes, tuple[int, Identity]] = {}

    def read(self, data: bytes, tag: int) -> tuple[int, Any, Identity] | None:
        """Return the request's id, its Operation or Txn, and the user. `tag` is PUT_TAG or TXN_TAG.

        Returns None for an entry with another tag or in any unusual form, which the caller then decodes in full. For an
        accepted entry, that would give the same result.
        """
        if len(data) < 16 or data[0] != tag:
            return None
        # The request's size, a varint of up to three bytes. It is decoded inline, because this runs for every entry.
        # Each byte has 7 bits of the value, and 128 if another byte follows. The subtractions remove those marker bits.
        size = data[1]
        start = 2
        if size > 127:
            middle = data[2]
            size += (middle << 7) - 128
            start = 3
            if middle > 127:
                high = data[3]
                if high > 127:
                    return None
                size += (high << 14) - 16384
                start = 4
        end = start + size
        id_at = end + 4  # after the header's tag (a2 06), its size, and the id's tag (08)
        # Require an id of more than two bytes, and a header so short that its size takes one byte.
        if not 3 <= len(data) - id_at <= 126 or data[id_at] < 128 or data[id_at + 1] < 128:
            return None
        # Require the header's tag, a size that reaches exactly to the end of the entry, and the id's tag.
        if data[end] != 0xA2 or data[end + 1] != 6 or data[end + 2] != len(data) - end - 3 or data[end + 3] != 8:
            return None
        request: Any = read_put(data[start:end]) if tag == PUT_TAG else read_txn(data[start:end])
        if request is None:
            return None
        rest = data[id_at + 2 :]
        parsed = self._rests.get(rest)
        if parsed is None:
            parsed = _read_rest(rest)
            if parsed is None:
                return None
            if len(self._rests) >= _RESTS_MAX:
                self._rests.clear()
            self._rests[rest] = parsed
        id_high, who = parsed
        # The id's first two bytes have its low 14 bits, the lowest first.
        request_id = id_high << 14 | (data[id_at + 1] & 127) << 7 | data[id_at] & 127
        return request_id, request, who


def _read_rest(rest: bytes) -> tuple[int, Identity] | None:
    """The id without its low 14 bits, and the user; None for any other form."""
    try:
        id_high, end = read_uvarint(rest, 0)
        # With the tag 08 in front, the rest is a valid header whose id is `id_high`.
        header = raft_internal_pb2.RequestHeader.FromString(b"\x08" + rest)
    except (WireError, DecodeError):
        return None
    who = Identity(header.username, header.auth_revision) if end < len(rest) else ANONYMOUS
    exceeds_64_bits = id_high >> (64 - 14) != 0
    # `who.fields` is the user's usual encoding. Any other bytes may hold fields that this reader would drop.
    if exceeds_64_bits or rest[end:] != who.fields:
        return None
    return id_high, who
