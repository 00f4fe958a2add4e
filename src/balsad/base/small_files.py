"""Reads files that are held in memory as a whole, such as settings, certificates and manifests, within stated limits.

A path may name a database by mistake, and a stored record may be damaged. The limits are in docs/reference/limits.md.
"""

from __future__ import annotations

import errno
import os
from typing import Any, Final

FILE_BYTES_MAX: Final = 16 << 20
SETTINGS_BYTES_MAX: Final = 1 << 20
"""For TOML and YAML, whose parsers are slow."""
NESTING_MAX: Final = 100
_PIECE_BYTES: Final = 64 << 10
"""`read` allocates all that it is asked for."""


class FileTooLargeError(OSError):
    """An OSError, so that it is reported like any other file that cannot be read."""

    @classmethod
    def of(cls, path: str | os.PathLike[str], bytes_max: int, part: str = "the file") -> FileTooLargeError:
        return cls(errno.EFBIG, f"{part} is larger than the limit of {bytes_max:,} bytes", os.fspath(path))


class NestingError(ValueError):
    def __init__(self) -> None:
        super().__init__(f"nested more than {NESTING_MAX} levels deep")


def read_small_file(path: str | os.PathLike[str], bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """The contents of a file or pipe. Raises: OSError, with the path."""
    data = bytearray()
    with open(path, "rb") as file:
        while piece := file.read(_PIECE_BYTES):
            data += piece
            if len(data) > bytes_max:
                raise FileTooLargeError.of(path, bytes_max)
    return bytes(data)


def _check_nesting(document: object) -> None:
    """Raises: NestingError."""
    level: list[Any] = [[document]]
    for _ in range(NESTING_MAX + 1):
        level = [
            value
            for container in level
            for value in (container.values() if isinstance(container, dict) else container)
            if isinstance(value, dict | list)
        ]
        if not level:
            return
    raise NestingError


def parse_json(data: bytes) -> Any:
    """Raises: ValueError."""
    import json

    if data.count(b"[") + data.count(b"{") <= NESTING_MAX:
        return json.loads(data)
    try:
        document = json.loads(data)
    except RecursionError:
        raise NestingError from None
    _check_nesting(document)
    return document
