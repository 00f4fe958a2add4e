"""Parses a WatchResponse for the archiver without decoding its events, which go into a segment as they are."""

from __future__ import annotations

from dataclasses import dataclass

from balsad.balsadm.backup.formats.segment import (
    EVENT,
)
from balsad.base.wire import read_uvarint

# The protobuf tags of the fields `header`, `canceled`, `compact_revision` and `cancel_reason`.
_HEADER, _CANCELED, _COMPACTED, _REASON = 0x0A, 0x20, 0x28, 0x32


@dataclass(frozen=True, slots=True)
class Response:
    """The parts of a WatchResponse that the archiver needs."""

    events: bytes = b""
    """The encoded `events` field."""
    is_canceled: bool = False
    compacted: int = 0
    reason: str = ""


def parse_response(data: bytes) -> Response:
    """Read the fields up to the events, which come last. A response with events yields only those."""
    at, is_canceled, compacted, reason = 0, False, 0, ""
    while at < len(data):
        tag = data[at]
        if tag == EVENT:
            return Response(data[at:])
        number, at = read_uvarint(data, at + 1)
        if tag == _REASON:
            reason = data[at : at + number].decode(errors="replace")
        elif tag == _CANCELED:
            is_canceled = bool(number)
        elif tag == _COMPACTED:
            compacted = number
        if tag in (_HEADER, _REASON):
            at += number
    return Response(b"", is_canceled, compacted, reason)
