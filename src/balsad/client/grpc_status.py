"""The status of a finished gRPC call, from its trailers, a stream reset or a non-gRPC response.

Source: gRPC over HTTP/2; grpc-go internal/transport/http_util.go.
"""

from __future__ import annotations

from typing import Final

OK: Final = 0
CANCELED: Final = 1
UNKNOWN: Final = 2
DEADLINE_EXCEEDED: Final = 4
PERMISSION_DENIED: Final = 7
RESOURCE_EXHAUSTED: Final = 8
UNIMPLEMENTED: Final = 12
INTERNAL: Final = 13
UNAVAILABLE: Final = 14
UNAUTHENTICATED: Final = 16

DEADLINE_TEXT: Final = "context deadline exceeded"
"""The client's error text for a call that timed out."""

_TIMEOUT_UNITS_MS: Final = ((1, "m"), (1000, "S"), (60_000, "M"), (3_600_000, "H"))
_TIMEOUT_END: Final = 100_000_000
_PERCENT: Final = 0x25


def timeout_text(milliseconds: int) -> str:
    """A value of grpc-timeout, in the finest unit that needs 8 digits at most: 1500 -> 1500m, two days -> 172800S."""
    for size, unit in _TIMEOUT_UNITS_MS:
        count = -(-milliseconds // size)  # rounded up
        if count < _TIMEOUT_END:
            return f"{max(1, count)}{unit}"
    return f"{_TIMEOUT_END - 1}H"


# The gRPC status for each RST_STREAM error code; all others map to INTERNAL.
_RST_CODES: Final = {7: UNAVAILABLE, 8: CANCELED, 11: RESOURCE_EXHAUSTED, 12: PERMISSION_DENIED}
_REFUSED_STREAM: Final = 7
_RST_NAMES: Final = (
    "NO_ERROR",
    "PROTOCOL_ERROR",
    "INTERNAL_ERROR",
    "FLOW_CONTROL_ERROR",
    "SETTINGS_TIMEOUT",
    "STREAM_CLOSED",
    "FRAME_SIZE_ERROR",
    "REFUSED_STREAM",
    "CANCEL",
    "COMPRESSION_ERROR",
    "CONNECT_ERROR",
    "ENHANCE_YOUR_CALM",
    "INADEQUATE_SECURITY",
    "HTTP_1_1_REQUIRED",
)
# The gRPC status for each HTTP status in a response without grpc-status; all others map to UNKNOWN.
_HTTP_CODES: Final = {400: INTERNAL, 401: UNAUTHENTICATED, 403: PERMISSION_DENIED, 404: UNIMPLEMENTED}
_HTTP_CODES.update(dict.fromkeys((429, 502, 503, 504), UNAVAILABLE))


class Status:
    """The status of a call that ended. `unprocessed`: the server certainly never saw it, so it may be sent again."""

    __slots__ = ("code", "text", "unprocessed")

    def __init__(self, code: int, text: str = "", *, unprocessed: bool = False) -> None:
        self.code = code
        self.text = text
        self.unprocessed = unprocessed

    def __repr__(self) -> str:
        return f"Status({self.code}, {self.text!r})"


def status_of(headers: list[tuple[bytes, bytes]], ended: bool) -> Status | None:
    """The call's final status if these headers are its trailers or are not a gRPC response."""
    http_status = b""
    content_type = b""
    code: bytes | None = None
    text = b""
    for name, value in headers:
        if name == b"grpc-status":
            code = value
        elif name == b"grpc-message":
            text = value
        elif name == b":status":
            http_status = value
        elif name == b"content-type":
            content_type = value
    if http_status.startswith(b"1"):
        return None
    if code is not None and ended:
        return Status(int(code) if code.isdigit() and len(code) < 10 else UNKNOWN, _unpercent(text))
    if http_status and (http_status != b"200" or not content_type.startswith(b"application/grpc")):
        number = int(http_status) if http_status.isdigit() and len(http_status) < 10 else 0
        shown = content_type.decode("utf-8", "backslashreplace")
        message = f'unexpected HTTP status code received from server: {number}; content-type "{shown}"'
        return Status(_HTTP_CODES.get(number, UNKNOWN), message)
    if ended:
        return Status(INTERNAL, "server closed the stream without sending trailers")
    return None


def status_of_reset(code: int) -> Status:
    """The status of a call whose stream the server reset."""
    name = _RST_NAMES[code] if code < len(_RST_NAMES) else str(code)
    text = f"stream terminated by RST_STREAM with error code: {name}"
    return Status(_RST_CODES.get(code, INTERNAL), text, unprocessed=code == _REFUSED_STREAM)


def _unpercent(text: bytes) -> str:
    """Decode a percent-encoded grpc-message."""
    if b"%" in text:
        out = bytearray()
        pos = 0
        while pos < len(text):
            if text[pos] == _PERCENT and pos + 2 < len(text):
                try:
                    out.append(int(text[pos + 1 : pos + 3], 16))
                    pos += 3
                    continue
                except ValueError:
                    pass
            out.append(text[pos])
            pos += 1
        text = bytes(out)
    return text.decode("utf-8", "replace")
