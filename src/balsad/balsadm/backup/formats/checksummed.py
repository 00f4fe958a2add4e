"""Small JSON files that carry their format number and their own SHA-256."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any, Final

from balsad.base.small_files import parse_json

_CHECKSUM: Final = "sha256"


def checksum_of(fields: Mapping[str, Any]) -> str:
    return hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()


def encode_checksummed(fields: Mapping[str, Any], format_number: int) -> bytes:
    whole = {"format": format_number, **fields}
    return json.dumps({**whole, _CHECKSUM: checksum_of(whole)}).encode() + b"\n"


def decode_checksummed(data: bytes, format_number: int) -> dict[str, Any]:
    """Raises ValueError if the file is damaged or has another format."""
    fields = parse_json(data)
    if not isinstance(fields, dict) or fields.pop(_CHECKSUM, "") != checksum_of(fields):
        raise ValueError("checksum mismatch")
    if fields.get("format") != format_number:
        raise ValueError(f"format {fields.get('format')}")
    return fields
