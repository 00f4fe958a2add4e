"""Envelope of a stored value: its encoding and kind.

"k8s\\0"  Unknown { 1: TypeMeta { 1: apiVersion, 2: kind }, 2: the object, ... }     built-in kinds: protobuf
"{"...                                                                              custom resources: JSON
"k8s:enc:" provider ":" version ":" key name ":" ...                                encrypted at rest
"\\0k8s" algorithm checksum ...                                                      one of the above, compressed
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final

from balsad.balsadm.k8s.compressed import UnreadableValueError, decompress
from balsad.base.wire import WireError, read_uvarint, skip_field

PROTOBUF: Final = b"k8s\0"
ENCRYPTED: Final = b"k8s:enc:"
CBOR: Final = b"\xd9\xd9\xf7"


class How(Enum):
    """The encoding of a value."""

    PROTOBUF = "protobuf"
    JSON = "json"
    CBOR = "cbor"
    ENCRYPTED = "encrypted"


@dataclass(frozen=True, slots=True)
class Stored:
    """A value and the data of its envelope. Of an encrypted value only `provider` is known."""

    how: How
    api_version: str = ""
    kind: str = ""
    body: bytes = b""
    provider: str = ""


def read_stored(value: bytes) -> Stored:
    """Decompress a value if necessary, and read its envelope. Raises: UnreadableValueError."""
    return read_plain(decompress(value))


def find_stored(value: bytes) -> Stored | None:
    """Like `read_stored`, but None for a value that is no Kubernetes object, or a broken one."""
    try:
        return read_stored(value)
    except UnreadableValueError:
        return None


def read_plain(value: bytes) -> Stored:
    """`read_stored` of a value that is not compressed. Raises: UnreadableValueError."""
    if value.startswith(PROTOBUF):
        try:
            return _read_unknown(value)
        except (WireError, UnicodeDecodeError) as error:
            raise UnreadableValueError(str(error)) from error
    if value.startswith(ENCRYPTED):
        parts = value[len(ENCRYPTED) :].split(b":", 3)
        # The parts are the provider, its version, the name of the key, and the ciphertext.
        names = parts[:1] + parts[2:3] if len(parts) > 1 else []
        provider = " ".join(name.decode(errors="replace") for name in names)
        return Stored(How.ENCRYPTED, provider=provider)
    if value.startswith(CBOR):
        return Stored(How.CBOR)
    if value.lstrip()[:1] == b"{":
        whole = read_json(value)
        if isinstance(whole, dict) and isinstance(whole.get("kind"), str) and "apiVersion" in whole:
            return Stored(How.JSON, str(whole["apiVersion"]), whole["kind"], value)
    raise UnreadableValueError("it is no object of Kubernetes")


def read_json(value: bytes) -> Any:
    """Raises: UnreadableValueError."""
    try:
        return json.loads(value)
    except (ValueError, RecursionError) as error:
        raise UnreadableValueError(f"its JSON is broken: {error}") from error


def _read_unknown(value: bytes) -> Stored:
    kind: dict[int, bytes] = {}
    body = b""
    for number, field in fields(value, len(PROTOBUF), len(value)):
        if number == 1 and isinstance(field, bytes):
            kind = {at: text for at, text in fields(field, 0, len(field)) if isinstance(text, bytes)}
        elif number == 2 and isinstance(field, bytes):
            body = field
    return Stored(How.PROTOBUF, kind.get(1, b"").decode(), kind.get(2, b"").decode(), body)


def fields(data: bytes, at: int, end: int) -> list[tuple[int, int | bytes]]:
    """The (number, value) pairs of a message in order: varints as integers, the rest as bytes. Raises: WireError."""
    parsed: list[tuple[int, int | bytes]] = []
    while at < end:
        tag, start = read_uvarint(data, at)
        if tag & 7 == 0:
            number, at = read_uvarint(data, start)
            parsed.append((tag >> 3, number))
            continue
        at = skip_field(data, start, tag)
        if tag & 7 == 2:
            start = read_uvarint(data, start)[1]
        parsed.append((tag >> 3, data[start:at]))
    if at > end:
        raise WireError("unexpected end of message")
    return parsed
