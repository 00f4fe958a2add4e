"""HPACK header blocks of gRPC calls. Request blocks are encoded once per kind of call, and response blocks are decoded
once.

Request header blocks use only the static table, so the same call always has
the same bytes and neither side keeps state for it.

HPACK replaces common headers by indexes into two tables. The *static* one is fixed. The *dynamic* one is per
connection, and blocks may add to it. The first bytes of a header say how it is encoded:

    81 to fe       the whole header is at this index, less 0x80
    01 to 0f ...   the name is at this index (from 0f on, 15 plus the next byte), and a literal value follows
    00             a literal name and a literal value follow

Source: RFC 7541 (HPACK).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.base.http2_frames import string_literal
from balsad.client.grpc_status import INTERNAL, Status, status_of

if TYPE_CHECKING:
    from hpack import Decoder

HEADER_BYTES_MAX: Final = 16 << 20
_BLOCKS_MAX: Final = 256
_BLOCK_BYTES_MAX: Final = 2048
"""Limits of the cache: the number of call types, and the length of their metadata."""

_GRPC: Final = [(b":status", b"200"), (b"content-type", b"application/grpc")]
_OK: Final = [(b"grpc-status", b"0"), (b"grpc-message", b"")]
# Header blocks that servers send constantly. A command-line tool sees no others, so it need not import a decoder.
# grpc-go's first blocks change the dynamic table, so they are replayed to the decoder when an unknown block arrives.
_CHANGE_TABLE: Final[dict[bytes, list[tuple[bytes, bytes]]]] = {
    bytes.fromhex("885f8b1d75d0620d263d4c4d6564"): _GRPC,
    bytes.fromhex("40889acac8b21234da8f013040899acac8b5254207317f00"): _OK,
}
# balsad's own blocks do not depend on the dynamic table.
_KEEP_TABLE: Final[dict[bytes, list[tuple[bytes, bytes]]]] = {
    b"\x88\x0f\x10\x10application/grpc": _GRPC,
    b"\x00\x0bgrpc-status\x010\x00\x0cgrpc-message\x00": _OK,
}

Metadata = tuple[tuple[str, str], ...]


class BlockError(Exception):
    """A header block that cannot be decoded."""


class RequestBlocks:
    """The header blocks of a connection's calls."""

    def __init__(self, *, scheme: str, authority: str, user_agent: str) -> None:
        # From the static table: :method POST, :scheme, and the name :authority.
        self._prefix = (
            b"\x83"
            + (b"\x87" if scheme == "https" else b"\x86")
            + _literal(b"\x01", authority.encode("latin-1", "replace"))
        )
        # After :path come content-type, user-agent and te.
        self._suffix = (
            _literal(b"\x0f\x10", b"application/grpc")
            + _literal(b"\x0f\x2b", user_agent.encode())
            + b"\x00"
            + string_literal(b"te")
            + string_literal(b"trailers")
        )
        self.made: dict[tuple[str, Metadata], bytes] = {}
        """The cache of blocks, by path and metadata. The connection reads it directly."""

    def make(self, path: str, metadata: Metadata) -> bytes:
        """The block of a call that is not in `made`."""
        block = self._prefix + _literal(b"\x04", path.encode()) + self._suffix
        for name, value in metadata:
            block += b"\x00" + string_literal(name.encode()) + string_literal(value.encode("utf-8", "surrogateescape"))
        if len(block) <= _BLOCK_BYTES_MAX:
            if len(self.made) >= _BLOCKS_MAX:
                self.made.clear()
            self.made[path, metadata] = block
        return block


class Headers:
    """What a header block means for its call. Both fields are a `Status`, and the frame's flags select one.

    `at_end` is the call's final status if the block ends the stream. If it does not, `before_end` applies: it is None
    for the normal start of a response, and otherwise the error with which the call fails.
    """

    __slots__ = ("at_end", "before_end")

    def __init__(self, headers: list[tuple[bytes, bytes]]) -> None:
        self.at_end = status_of(headers, ended=True) or Status(INTERNAL, "server closed the stream without trailers")
        self.before_end = status_of(headers, ended=False)


class ResponseBlocks:
    """Reads the header blocks of one connection, in the order in which they come."""

    def __init__(self) -> None:
        self.known = {block: Headers(headers) for block, headers in _KEEP_TABLE.items()}
        """Blocks that do not modify the dynamic table. Their meaning holds until another block modifies it."""
        self._decoder: Decoder | None = None
        self._missed: list[bytes] = []  # blocks that changed the dynamic table before there was a decoder

    def read(self, block: bytes) -> Headers:
        """Decode a block that is not in `known`. Raises BlockError."""
        if self._decoder is None and block in _CHANGE_TABLE:
            self._missed.append(block)
            return Headers(_CHANGE_TABLE[block])
        from hpack import Decoder, HPACKError

        if self._decoder is None:
            self._decoder = Decoder(max_header_list_size=HEADER_BYTES_MAX)
            for missed in self._missed:
                self._decoder.decode(missed, raw=True)
            self._missed.clear()
        try:
            headers = Headers([(bytes(name), bytes(value)) for name, value in self._decoder.decode(block, raw=True)])
        except HPACKError as error:
            # Omit the bytes: hpack would print only their address.
            reason = str(error).partition("<memory")[0].rstrip(": ")
            raise BlockError(f"a header block that cannot be decoded: {reason}") from error
        if min(block, default=0) > 0x80 and max(block) < 0xFF:
            # The block has only one-byte indexes, so it has not changed the dynamic table, and can be cached.
            self.known[block] = headers
        else:
            # This block may have changed the dynamic table, and with it the meaning of cached blocks.
            for known in [cached for cached in self.known if cached not in _KEEP_TABLE]:
                del self.known[known]
        return headers


def _literal(index: bytes, value: bytes) -> bytes:
    """A literal header without indexing, whose name is an index into the static table."""
    return index + string_literal(value)
