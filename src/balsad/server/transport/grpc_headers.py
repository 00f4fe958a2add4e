"""Encoding of gRPC's fields in HTTP/2 headers: status and message, timeouts, binary metadata.

Source: gRPC over HTTP2 protocol description; grpc-go internal/transport/http_util.go.
"""

from __future__ import annotations

import base64
import binascii
import re
import zlib
from typing import Final

from balsad.base.go.quote import quote_go
from balsad.server.transport.header_block import HeaderBlockError, decode_huffman_once, literal

CONTENT_TYPE: Final = b"application/grpc"

# :status 200, content-type application/grpc (entry 31 of the static table, not indexed).
RESPONSE_BLOCK: Final = b"\x88\x0f\x10" + bytes((len(CONTENT_TYPE),)) + CONTENT_TYPE
OK_BLOCK: Final = literal(b"grpc-status", b"0") + literal(b"grpc-message", b"")

_GZIP_WBITS: Final = 31  # for zlib: the largest window, with gzip's header and trailer
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")  # surrogates represent bytes that are not UTF-8

_UNIT_S: Final[dict[int, float]] = {
    ord("H"): 3600.0,
    ord("M"): 60.0,
    ord("S"): 1.0,
    ord("m"): 1e-3,
    ord("u"): 1e-6,
    ord("n"): 1e-9,
}

# Fields that belong to gRPC; all others are metadata.
RESERVED: Final = frozenset(
    (
        b"grpc-message-type",
        b"grpc-encoding",
        b"grpc-message",
        b"grpc-status",
        b"grpc-timeout",
        b"grpc-status-details-bin",
        b"te",
    )
)


def response_block(subtype: bytes, is_gzip: bool) -> bytes:
    """The header block that responds to a request of this content subtype and encoding."""
    block = RESPONSE_BLOCK if not subtype else b"\x88" + literal(b"content-type", CONTENT_TYPE + b"+" + subtype)
    if is_gzip:
        block += literal(b"grpc-encoding", b"gzip")
    return block


def early_block(http_status: int, subtype: bytes) -> bytes:
    """The first header block of a response to a request that is refused before gRPC."""
    return b"\x08\x03%d" % http_status + response_block(subtype, False)[1:]


def percent_encode(text: str) -> bytes:
    """`text` in the encoding of grpc-message."""
    raw = _SURROGATE.sub("\ufffd", text).encode()
    if raw.isalnum():
        return raw
    # Printable ASCII except "%" (37) stays as it is; all other bytes are percent-encoded.
    return b"".join([bytes((byte,)) if 32 <= byte < 127 and byte != 37 else b"%%%02X" % byte for byte in raw])


def trailer_block(code: int, text: str) -> bytes:
    """The trailers that end a call."""
    if code == 0 and not text:
        return OK_BLOCK
    return literal(b"grpc-status", b"%d" % code) + literal(b"grpc-message", percent_encode(text))


def parse_timeout(value: bytes) -> float | None:
    """Seconds of a grpc-timeout value, or None when it is malformed."""
    if not 2 <= len(value) <= 9:
        return None
    unit = _UNIT_S.get(value[-1])
    digits = value[:-1]
    if unit is None or not digits.isdigit():
        return None
    return int(digits) * unit


def timeout_complaint(value: bytes) -> str:
    """grpc-go's error message for a malformed grpc-timeout."""
    text = value.decode("utf-8", "surrogateescape")
    if len(value) < 2:
        return f"transport: timeout string is too short: {quote_go(text)}"
    if len(value) > 9:
        return f"transport: timeout string is too long: {quote_go(text)}"
    if value[-1] not in _UNIT_S:
        return f"transport: timeout unit is not recognized: {quote_go(text)}"
    return f"strconv.ParseUint: parsing {quote_go(text[:-1])}: invalid syntax"


# Timeouts seen before: clients send the rest of a deadline, which takes few different values.
_TIMEOUTS_SEEN: Final[dict[bytes, float]] = {}
_TIMEOUTS_SEEN_MAX: Final = 4096


def read_timeout(literal_string: bytes) -> float:
    """Seconds of a grpc-timeout from a header block, with its length first; -1 if it is malformed."""
    known = _TIMEOUTS_SEEN.get(literal_string)
    if known is not None:
        return known
    raw = literal_string[1:]
    try:
        seconds = parse_timeout(decode_huffman_once(raw) if literal_string[0] & 128 else raw)
    except HeaderBlockError:
        return -1.0
    if seconds is None:
        return -1.0
    if len(_TIMEOUTS_SEEN) >= _TIMEOUTS_SEEN_MAX:
        _TIMEOUTS_SEEN.clear()
    _TIMEOUTS_SEEN[literal_string] = seconds
    return seconds


class GzipError(Exception):
    """A message is marked as gzip, but is not."""


def gunzip(data: bytes, size_max: int) -> bytes:
    """The content of a gzip stream, at most `size_max` + 1 bytes. Raises GzipError."""
    if not data:
        raise GzipError("EOF")
    stream = zlib.decompressobj(wbits=_GZIP_WBITS)
    try:
        text = stream.decompress(data, size_max + 1)
    except zlib.error as error:
        raise GzipError("gzip: invalid header" if data[:3] != b"\x1f\x8b\x08" else "flate: corrupt input") from error
    if not stream.eof and len(text) <= size_max:
        raise GzipError("unexpected EOF")
    return text


def gzip(data: bytes) -> bytes:
    stream = zlib.compressobj(wbits=_GZIP_WBITS)
    return stream.compress(data) + stream.flush()


def decode_binary(value: bytes) -> bytes | None:
    """The bytes of a `-bin` metadata value, padded or not; None when it is not base64."""
    try:
        return base64.b64decode(value + b"=" * (-len(value) % 4), validate=True)
    except (binascii.Error, ValueError):
        return None


def content_subtype(content_type: bytes) -> bytes | None:
    """The part after `application/grpc+`; None for another content type.

    Source: grpc-go grpcutil.ContentSubtype.
    """
    if content_type == CONTENT_TYPE:
        return b""
    if not content_type.startswith(CONTENT_TYPE) or content_type[16:17] not in (b"+", b";"):
        return None
    return content_type[17:]
