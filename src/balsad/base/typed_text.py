"""Text entered by users: its encoding, lookalikes of spaces and quotation marks, and variables read from files.

Text is UTF-8, with or without a byte order mark.
"""

from __future__ import annotations

import os
from collections.abc import MutableMapping
from typing import Final

from balsad.base.go.strings import SPACES

_LOOKALIKES: Final = {
    "\xa0": "a no-break space (U+00A0)",
    "\u2007": "a figure space (U+2007)",
    "\u202f": "a narrow no-break space (U+202F)",
    "\u3000": "an ideographic space (U+3000)",
    "\u200b": "a zero-width space (U+200B)",
    "\ufeff": "a byte-order mark (U+FEFF)",
    "\u201c": "a typographic quotation mark (U+201C)",
    "\u201d": "a typographic quotation mark (U+201D)",
    "\u2018": "a typographic quotation mark (U+2018)",
    "\u2019": "a typographic quotation mark (U+2019)",
}


class NotTextError(ValueError):
    """The bytes cannot be decoded reliably; the message names the line and the remedy."""


def is_wide(data: bytes) -> bool:
    """Whether a text begins as one in UTF-16 or UTF-32, which can also be valid UTF-8."""
    return data.startswith((b"\xff\xfe", b"\xfe\xff")) or b"\0" in data[:2]


def decode_typed(data: bytes) -> str:
    """The text, without its mark. Raises: NotTextError."""
    if is_wide(data):
        raise NotTextError("line 1: not UTF-8: save the file as UTF-8")
    try:
        # Not "utf-8-sig": its errors count from behind the mark, and it is imported on first use.
        return data.decode().removeprefix("\ufeff")
    except UnicodeDecodeError as problem:
        line = data.count(b"\n", 0, problem.start) + 1
        raise NotTextError(
            f"line {line}: not UTF-8 (byte 0x{data[problem.start]:02x}): save the file as UTF-8"
        ) from None


def lookalikes(text: str) -> list[str]:
    """Warnings about characters that look like a space or a quotation mark: one sentence per affected line.

    Text after a # is a comment.
    """
    lines = enumerate(text.split("\n"), 1)
    return [
        f"line {number} has {description}"
        for number, line in lines
        if (description := lookalikes_of(line.partition("#")[0]))
    ]


def lookalikes_of(line: str) -> str:
    """The names of such characters in a line; empty if there are none."""
    names = dict.fromkeys(_LOOKALIKES[char] for char in line if char in _LOOKALIKES)
    return f"{' and '.join(names)}, which is taken literally" if names else ""


def tidy_variables(environ: MutableMapping[str, str], *prefixes: str) -> list[str]:
    """Strip what Windows line endings or Docker leave around the values of variables with these prefixes.

    With `docker run --env-file`, `ETCD_NAME="a"  # first` keeps its quotation marks and comment. A value is left
    unchanged if a file of exactly that name exists, because a member may have been running on it. Returns the names of
    the changed variables.
    """
    changed = []
    for name, text in list(environ.items()):
        bare = name.removeprefix("\ufeff")
        if not bare.startswith(prefixes):
            continue
        # In a secret, only the line ending is certain to be a mistake.
        is_secret = bare.endswith(("PASSWORD", "_USER"))
        tidy = text.rstrip("\r\n") if is_secret else _bare(text.strip(SPACES))
        has_untidy_value = tidy != text and not os.path.lexists(text)
        if has_untidy_value or bare != name:
            del environ[name]
            environ[bare] = tidy
            changed.append(bare)
    return changed


def _bare(text: str) -> str:
    """A variable's value without its quotation marks and its trailing comment."""
    quote = text[:1]
    if quote in ("'", '"'):
        end = text.find(quote, 1)
        behind = text[end + 1 :]
        is_whole = end > 0 and (not behind or (behind[0] in SPACES and behind.lstrip(SPACES)[:1] == "#"))
        return text[1:end] if is_whole else text
    # `node #1` may be a name: a comment has whitespace on either side.
    for blank in " \t":
        text = text.partition(f"{blank}# ")[0].rstrip(SPACES)
    return text
