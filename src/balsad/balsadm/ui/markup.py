"""HTML as a value: all text is escaped, unless it is `Markup`.

    tag("a", key, href=link("/key", key=key))     <a href="/key?key=...">...</a>

Markup cannot be created in any other way, so no key or value can inject HTML.
"""

from __future__ import annotations

import html
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final, Union
from urllib.parse import quote_from_bytes, unquote_to_bytes

from balsad.balsadm.output.terminal import escape

Child = Union[str, int, None, "Iterable[Child]"]
_VOID: Final = frozenset(("br", "col", "hr", "img", "input", "link", "meta"))
_NOT_ESCAPED: Final = "\n\t"


class Markup(str):
    """Text that is HTML and needs no escaping."""

    __slots__ = ()


def tag(name: str, /, *children: Child, **attributes: str | int | bool | None) -> Markup:
    """An element. `class_` is class, `aria_label` is aria-label; True gives a bare attribute, None and False are
    left out.
    """
    shown = [name]
    for word, value in attributes.items():
        if value is None or value is False:
            continue
        word = word.rstrip("_").replace("_", "-")
        shown.append(word if value is True else f'{word}="{html.escape(str(value))}"')
    opened = f"<{' '.join(shown)}>"
    return Markup(opened if name in _VOID else f"{opened}{join(*children)}</{name}>")


def join(*children: Child) -> Markup:
    return Markup("".join(map(_text, children)))


def _text(child: Child) -> str:
    if isinstance(child, Markup):
        return child
    if isinstance(child, str):
        return html.escape(child)
    if child is None:
        return ""
    if isinstance(child, int):
        return str(child)
    return "".join(map(_text, child))


def shown(data: bytes) -> Markup:
    """Bytes as text. Invisible characters and changes of direction are escaped: `\\u202e`, `\\xff`."""
    return join(tag("span", text, class_="code-point") if is_code else text for text, is_code in _pieces(data))


def plain(data: bytes) -> str:
    """As `shown`, without markup: for titles and sentences."""
    return "".join(text for text, _ in _pieces(data))


def _pieces(data: bytes) -> Iterator[tuple[str, bool]]:
    """Parts of the text, and whether each is an escaped character."""
    for is_code, chars in groupby(data.decode("utf-8", "surrogateescape"), _is_invisible):
        text = "".join(chars)
        yield "".join(map(escape, text)) if is_code else text, is_code


def _is_invisible(char: str) -> bool:
    return not char.isprintable() and char not in _NOT_ESCAPED


def sentence(text: str) -> Markup:
    """A sentence with `commands` in backticks."""
    return join(tag("code", part) if at % 2 else part for at, part in enumerate(text.split("`")))


def key_text(key: bytes) -> Markup:
    """A key within a sentence or a cell, on one line and with its own text direction."""
    return tag("bdi", Markup(shown(key).replace("\n", "\\n").replace("\t", "\\t")), class_="key")


def link(path: str, /, **parameters: bytes | str | int) -> str:
    """The URL of a page, without empty parameters."""
    named = [
        (name.rstrip("_"), value if isinstance(value, bytes) else str(value).encode())
        for name, value in parameters.items()
    ]
    query = "&".join(f"{name}={quote_from_bytes(value, safe='/:')}" for name, value in named if value)
    return f"{path}?{query}" if query else path


class Query:
    """The parameters of a URL, or the fields of a form, as bytes."""

    def __init__(self, text: str) -> None:
        pairs = (pair.partition("=") for pair in text.split("&") if pair)
        self._parameters = {name: unquote_to_bytes(value.replace("+", " ")) for name, _, value in pairs}

    @property
    def parameters(self) -> dict[str, bytes | str | int]:
        """All of them, for a link to a variant of the same page."""
        return {name: value for name, value in self._parameters.items() if name.replace("-", "").isalpha()}

    def data(self, name: str) -> bytes:
        """A key. A form sends `NAME-hex`, as browsers change line ends and invalid UTF-8."""
        try:
            return self._parameters.get(name) or bytes.fromhex(self.text(f"{name}-hex"))
        except ValueError:
            return b""

    def raw(self, name: str) -> bytes:
        """A field's bytes as they were sent."""
        return self._parameters.get(name, b"")

    def text(self, name: str) -> str:
        return self._parameters.get(name, b"").decode(errors="replace").strip()

    def number(self, name: str) -> int:
        """A field's number; 0 if it is not one."""
        text = self.text(name)
        return int(text) if text.isascii() and text.isdecimal() and len(text) < 19 else 0


def hidden(name: str, value: bytes | str | int) -> Markup:
    """A hidden field of a form, whose bytes arrive unchanged."""
    if isinstance(value, bytes):
        name, value = f"{name}-hex", value.hex()
    return tag("input", type="hidden", name=name, value=value)
