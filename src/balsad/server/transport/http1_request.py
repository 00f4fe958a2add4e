"""Parser of HTTP/1 requests: heads and chunked bodies.

Source: RFC 9112; rejected requests and their messages as in Go's net/http.
"""

from __future__ import annotations

import re
from typing import Final

from balsad.server.transport.http import HttpRequest

CHUNK_LINE_MAX: Final = 4096
REQUEST_LINE_MAX: Final = 4096  # bytes in which the first line must end where the protocol is detected by it
_LINE_BEGINS: Final = re.compile(rb"[A-Z]{1,20} [/*h]")
_TOKEN: Final = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
_VERSION: Final = re.compile(r"HTTP/1\.[0-9]+")
_HOST: Final = re.compile(r"[!$%&'()*+,\-.:;=\[\]_~0-9A-Za-z]*")
HEADER_LINES_MAX: Final = 500
_HEAD_END: Final = re.compile(rb"\n\r?\n")
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")
_BAD_TARGET: Final = re.compile(r"%(?![0-9A-Fa-f]{2})")
_BAD_VALUE: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")


class BadRequestError(Exception):
    """The request is invalid; the connection is closed after a response."""

    def __init__(self, status: str, detail: str = "", body: str = "") -> None:
        super().__init__(detail or status)
        self.status = f"{status}: {detail}" if detail else status
        self.body = body or self.status


class TooLargeError(BadRequestError):
    """The request is too large. The client must be able to send the rest before it reads the response."""

    def __init__(self, status: str, what: str, limit: int, unit: str = "bytes") -> None:
        super().__init__(status, body=f"{status}: {what} may have {limit} {unit}")
        self.limit = limit


def error_response(error: BadRequestError) -> bytes:
    """The response that Go's server writes before it closes the connection."""
    # With a length, as the connection stays open for a while, and so does not mark the end of the response.
    length = f"Content-Length: {len(error.body)}\r\n" if isinstance(error, TooLargeError) else ""
    return (
        f"HTTP/1.1 {error.status}\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n{length}\r\n"
        f"{error.body}"
    ).encode()


class RequestHead:
    """A request line and its headers."""

    def __init__(self, method: str, target: str, version: str, headers: dict[str, str]) -> None:
        self.method = method
        self.target = target
        self.version = version
        self.headers = headers
        self.length = 0
        self.is_chunked = False

    def request(self, secure: bool, peer_name: str, peer_address: str) -> HttpRequest:
        """The request with this head, still without its body."""
        return HttpRequest(
            self.method,
            self.target,
            self.headers,
            b"",
            version=self.version,
            secure=secure,
            peer_name=peer_name,
            peer_address=peer_address,
        )

    def wants(self, token: str) -> bool:
        """Whether the Connection header has this token."""
        return token in [part.strip() for part in self.headers.get("connection", "").lower().split(",")]

    @property
    def keep_alive(self) -> bool:
        if self.version == "HTTP/1.0":
            return self.wants("keep-alive")
        return not self.wants("close")


class UnknownProtocolError(Exception):
    """The first line is not a request line of HTTP/1."""


def check_first_line(data: bytes, is_detected: bool) -> bool:
    """Whether the request line is complete. `is_detected`: it decides on the protocol, so its length is limited.

    Raises: UnknownProtocolError, BadRequestError.
    """
    stop = data.find(b"\n", 0, REQUEST_LINE_MAX if is_detected else len(data))
    if stop >= 0:
        parse_request_line(data[:stop].removesuffix(b"\r"))
    elif len(data) >= REQUEST_LINE_MAX:
        if _LINE_BEGINS.match(data) is None:
            raise UnknownProtocolError
        if is_detected:
            raise TooLargeError("414 Request URI Too Long", "a request line", REQUEST_LINE_MAX)
    return stop >= 0


def parse_request_line(line: bytes) -> tuple[str, str, str]:
    """Method, target and version. Raises UnknownProtocolError."""
    method, space, rest = line.decode("latin-1").partition(" ")
    target, second_space, version = rest.rpartition(" ") if rest.count(" ") == 1 else ("", "", "")
    if not (space and second_space) or _VERSION.fullmatch(version) is None:
        raise UnknownProtocolError
    return method, target, version


def parse_head(data: bytes) -> RequestHead:
    """Parse the lines of a head. Raises BadRequestError, UnknownProtocolError.

    Source: net/http readRequest, conn.readRequest, readTransfer.
    """
    lines = data.split(b"\n", HEADER_LINES_MAX + 3)
    # Besides the headers there are the request line, the empty line, and the empty text after it.
    if len(lines) > HEADER_LINES_MAX + 3:
        raise TooLargeError("431 Request Header Fields Too Large", "a head", HEADER_LINES_MAX, "header lines")
    method, target, version = parse_request_line(lines[0].removesuffix(b"\r"))
    if _TOKEN.fullmatch(method) is None:
        raise BadRequestError("400 Bad Request")
    target = _parse_target(target)
    headers: dict[str, str] = {}
    hosts: list[str] = []
    lengths: list[str] = []
    encodings: list[str] = []
    detail = ""
    name = ""
    for line in lines[1:]:
        line = line.removesuffix(b"\r")
        if not line:
            continue
        if line[:1] in (b" ", b"\t"):
            if not name:
                raise BadRequestError("400 Bad Request")
            headers[name] = (headers[name] + " " + line.strip(b" \t").decode("utf-8", "surrogateescape")).strip(" \t")
            continue
        raw_name, colon, raw_value = line.partition(b":")
        if not colon:
            raise BadRequestError("400 Bad Request")
        name = raw_name.decode("latin-1").lower()
        if _TOKEN.fullmatch(name) is None:
            detail = "invalid header name"
        elif _BAD_VALUE.search(raw_value) is not None:
            raise BadRequestError("400 Bad Request")
        value = raw_value.strip(b" \t").decode("utf-8", "surrogateescape")
        if name == "host":
            hosts.append(value)
        elif name == "content-length":
            lengths.append(value)
        elif name == "transfer-encoding":
            encodings.append(value)
        if name in headers:
            value = headers[name] + ("; " if name == "cookie" else ", ") + value
        headers[name] = value
    head = RequestHead(method, target, version, headers)
    _frame_body(head, lengths, encodings)
    if not hosts and version != "HTTP/1.0" and method != "CONNECT":
        raise BadRequestError("400 Bad Request", "missing required Host header")
    if len(hosts) > 1:
        raise BadRequestError("400 Bad Request")
    if hosts and _HOST.fullmatch(hosts[0]) is None:
        raise BadRequestError("400 Bad Request", "malformed Host header")
    if detail:
        raise BadRequestError("400 Bad Request", detail)
    return head


def _parse_target(target: str) -> str:
    if target.startswith("/") or target == "*":
        path = target.partition("?")[0]
    else:
        path = target = _strip_origin(target)
    if _BAD_TARGET.search(path) is not None or _CONTROL.search(target) is not None:
        raise BadRequestError("400 Bad Request")
    return target


def _strip_origin(target: str) -> str:
    scheme, separator, rest = target.partition("://")
    if not separator or not scheme.isalpha():
        raise BadRequestError("400 Bad Request")
    slash = rest.find("/")
    return rest[slash:] if slash >= 0 else "/"


def _frame_body(head: RequestHead, lengths: list[str], encodings: list[str]) -> None:
    """Set the body's length or chunked encoding from the values of Content-Length and Transfer-Encoding."""
    if encodings:
        if len(encodings) > 1 or encodings[0].lower() != "chunked":
            raise BadRequestError("501 Not Implemented", body="Unsupported transfer encoding")
        # As in Go, chunks take precedence over a length.
        head.is_chunked = True
        head.headers.pop("content-length", None)
    elif lengths:
        first = lengths[0]
        if any(other != first for other in lengths) or not (first.isascii() and first.isdigit()) or len(first) > 18:
            raise BadRequestError("400 Bad Request")
        head.length = int(first)


# Cache of valid size lines of short chunks: a stream of messages has few different ones.
_SIZES: Final[dict[bytes, int]] = {}
_SIZES_MAX: Final = 4096
_SHORT_LINE_MAX: Final = 3

# Values of `ChunkedBody.left` between the data of chunks: what comes next.
_AT_CHUNK_END: Final = 0
_AT_SIZE_LINE: Final = -1
_AT_TRAILERS: Final = -2


class ChunkedBody:
    """Decodes a chunked body piece by piece. The caller takes the decoded bytes out of `parts`."""

    def __init__(self, size_max: int) -> None:
        self.size_max = size_max
        self.parts: list[bytes] = []
        self.size = 0
        self.left = _AT_SIZE_LINE  # if positive, the bytes still to come of the current chunk

    def feed(self, data: bytes, pos: int) -> tuple[bool, int]:
        """Decode more data; returns whether the body is complete, and the used length. Raises BadRequestError."""
        while self.left == _AT_SIZE_LINE:
            # A whole chunk with a cached size line.
            stop = data.find(b"\r\n", pos, pos + _SHORT_LINE_MAX + 2)
            size = _SIZES.get(data[pos:stop], 0) if stop > 0 else 0
            end = stop + 2 + size
            if not size or data[end : end + 2] != b"\r\n" or self.size + size > self.size_max:
                break
            self.parts.append(data[stop + 2 : end])
            self.size += size
            pos = end + 2
        while True:
            if self.left > 0:
                part = data[pos : pos + self.left]
                if not part:
                    return False, pos
                self.parts.append(part)
                self.left -= len(part)
                pos += len(part)
                continue
            stop = data.find(b"\n", pos)
            # Too long lines are refused, whether their end has arrived or not.
            if (stop if stop >= 0 else len(data)) - pos > CHUNK_LINE_MAX:
                raise BadRequestError("400 Bad Request")
            if stop < 0:
                return False, pos
            line = data[pos:stop].removesuffix(b"\r")
            pos = stop + 1
            if self.left == _AT_CHUNK_END:
                if line:
                    raise BadRequestError("400 Bad Request")
                self.left = _AT_SIZE_LINE
            elif self.left == _AT_TRAILERS:
                if not line:
                    return True, pos
            else:
                digits = line.partition(b";")[0].strip(b" \t")
                if not digits or len(digits) > 15 or digits.strip(b"0123456789abcdefABCDEF"):
                    raise BadRequestError("400 Bad Request")
                self.left = int(digits, 16)
                if len(line) <= _SHORT_LINE_MAX and digits == line and len(_SIZES) < _SIZES_MAX:
                    _SIZES[line] = self.left
                self.size += self.left
                if self.size > self.size_max:
                    raise TooLargeError("413 Request Entity Too Large", "a body", self.size_max)
                if self.left == 0:
                    self.left = _AT_TRAILERS


def head_end(data: bytes, start: int) -> int:
    """The offset after the empty line that ends a head, -1 without one."""
    match = _HEAD_END.search(data, start)
    return -1 if match is None else match.end()
