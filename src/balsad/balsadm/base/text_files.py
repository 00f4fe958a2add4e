"""Reads a small text file that the operator has named, such as a password or a key."""

from __future__ import annotations

from balsad.balsadm.base.problem import USAGE, Problem, os_errors_as
from balsad.base.small_files import read_small_file
from balsad.base.typed_text import NotTextError, decode_typed


def read_text(path: str) -> str:
    """The text, without a byte order mark and with Unix line ends. Raises Problem."""
    with os_errors_as("unreadable", code=USAGE, path=path):
        data = read_small_file(path)
    try:
        return decode_typed(data).replace("\r\n", "\n")
    except NotTextError as error:
        raise Problem("unreadable", code=USAGE, path=path, reason=str(error)) from error
