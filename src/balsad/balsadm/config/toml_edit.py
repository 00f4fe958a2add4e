"""Changes the data of a TOML document and leaves the rest of its text as it is.

`rewrite` compares the document with the wanted data and edits the text of each key that differs. A new key is written
in the same style as the table that receives it:

    [clusters.a]                    a line below the header; a new table gets its own header
    clusters.a.id = "1"             another dotted key
    clusters = { a = { ... } }      another pair between the braces

tomlkit edits only single arrays here, because it puts new keys in the wrong table when a document has dotted keys.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from difflib import SequenceMatcher
from typing import Any, Final

import tomlkit
from tomlkit.exceptions import TOMLKitError

from balsad.base.toml_loader import load_toml

KeyPath = tuple[str, ...]

_TOKEN: Final = re.compile(
    r"""
      \#[^\n]*                          # comment
    | "{3} (?:\\.|[^\\])*? "{3,5}       # multi-line strings, which may end in two more quotation marks
    | '{3} .*? '{3,5}
    | " (?:\\.|[^"\\])* "               # strings
    | ' [^']* '
    | [\w:+-]+                          # bare key, or part of a number, boolean or date
    | [^ \t\r]                          # punctuation or newline
    """,
    re.VERBOSE | re.DOTALL,
)
_BARE_KEY: Final = re.compile(r"[A-Za-z0-9_-]+")


class EditError(ValueError):
    """The edited text would not contain the wanted data."""


def rewrite(text: str, wanted: Mapping[str, Any]) -> str:
    """The document with the wanted data. The result is parsed again to verify it.

    Raises: EditError; ValueError if `text` is not TOML.
    """
    changes = list(_differences(load_toml(text), wanted))
    newline = "\r\n" if 2 * text.count("\r\n") > text.count("\n") else "\n"
    try:
        for path, value in changes:
            if value is None:
                while (shorter := _Document(text, newline).without_one(path)) is not None:
                    text = shorter
            else:
                text = _Document(text, newline).with_value(path, value)
            load_toml(text)  # _Document requires valid TOML.
    except (ValueError, TOMLKitError) as error:
        raise EditError(str(error)) from error
    if load_toml(text) != wanted:
        raise EditError("the result differs from the wanted data")
    return text


def describe(old: Mapping[str, Any], new: Mapping[str, Any]) -> str:
    """The differences on one line, for a user who must make them by hand."""
    return "; ".join(
        f"{_format_key(path)} = {'<remove>' if value is None else _format_value(value)}"
        for path, value in _differences(old, new)
    )


def _differences(old: Mapping[str, Any], new: Mapping[str, Any], table: KeyPath = ()) -> Iterator[tuple[KeyPath, Any]]:
    """The keys to set, and with None those to remove. Removals come last, so that no table disappears in between."""
    for key, value in new.items():
        if isinstance(value, Mapping) and isinstance(old.get(key), Mapping):
            yield from _differences(old[key], value, (*table, key))
        elif value != old.get(key):
            yield (*table, key), value
    yield from (((*table, key), None) for key in old if key not in new)


# ---- locating keys in the text


@dataclass(slots=True)
class _Entry:
    """A table header or a key/value pair. The numbers are offsets in the text."""

    path: KeyPath
    scope: KeyPath
    """The table to which the written key is relative. For a header it equals `path`."""
    start: int
    value_start: int = 0
    end: int = 0
    pairs: list[_Entry] = field(default_factory=list)
    """The contents of an inline table."""

    @property
    def is_header(self) -> bool:
        return self.path == self.scope

    def is_in(self, table: KeyPath) -> bool:
        return self.path[: len(table)] == table


class _Scanner:
    """Finds the entries of a valid TOML document."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._tokens = [token for token in _TOKEN.finditer(text + "\n") if not token[0].startswith("#")]
        self._index = 0

    def entries(self) -> Iterator[_Entry]:
        scope: KeyPath = ()
        while self._index < len(self._tokens):
            token = self._tokens[self._index]
            if token[0] == "\n":
                self._index += 1
            elif token[0] == "[":
                end = self._skip_to("\n")
                scope = _parse_key(self._text[token.start() : end].strip("[]"))
                yield _Entry(scope, scope, token.start(), end=end)
            else:
                yield self._pair(scope)

    def _pair(self, scope: KeyPath) -> _Entry:
        """Consume one `key = value`, including the pairs of an inline table."""
        start = self._tokens[self._index].start()
        path = scope + _parse_key(self._text[start : self._skip_to("=")])
        self._index += 1
        entry = _Entry(path, scope, start, value_start=self._tokens[self._index].start())
        if self._tokens[self._index][0] == "{":
            while (symbol := self._tokens[self._index][0]) != "}":
                if symbol in ("{", ",", "\n"):
                    self._index += 1
                else:
                    entry.pairs.append(self._pair(path))
            self._index += 1
        entry.end = self._skip_to("\n", ",", "}")
        return entry

    def _skip_to(self, *symbols: str) -> int:
        """Advance to the next of these symbols outside brackets. Returns the end of the token before it."""
        depth = 0
        while (symbol := self._tokens[self._index][0]) not in symbols or depth:
            depth += (symbol in ("[", "{")) - (symbol in ("]", "}"))
            self._index += 1
        return self._tokens[self._index - 1].end()


def _parse_key(text: str) -> KeyPath:
    """Split a dotted key into its parts, by parsing it as nested tables."""
    path: list[str] = []
    table = load_toml(f"{text} = {{}}")
    while table:
        ((key, table),) = table.items()
        path.append(key)
    return tuple(path)


# ---- editing


class _Document:
    """A valid TOML document. Each edit returns the new text."""

    def __init__(self, text: str, newline: str) -> None:
        self._text = text
        self._newline = newline
        self._entries = list(_Scanner(text).entries())

    def with_value(self, path: KeyPath, value: Any) -> str:
        """Set a key: replace its value, or else add it to its inline table or as new lines."""
        enclosing = self._enclosing_pair(path)
        siblings = enclosing.pairs if enclosing else self._entries
        for entry in siblings:
            if entry.path == path and not entry.is_header:
                old = self._text[entry.value_start : entry.end]
                is_array = isinstance(value, list) and old.startswith("[")
                new = _edit_array(old, value) if is_array else _format_value(value)
                return self._splice(entry.value_start, entry.end, new)
        if enclosing is None:
            return self._with_lines(path, value)
        pair = f"{_format_key(path[len(enclosing.path) :])} = {_format_value(value)}"
        if not siblings:
            return self._splice(enclosing.value_start + 1, enclosing.value_start + 1, f" {pair} ")
        return self._splice(siblings[-1].end, siblings[-1].end, f", {pair}")

    def without_one(self, path: KeyPath) -> str | None:
        """Remove the last entry at or below `path`. None if there is none."""
        enclosing = self._enclosing_pair(path)
        siblings = enclosing.pairs if enclosing else self._entries
        index = max((index for index, entry in enumerate(siblings) if entry.is_in(path)), default=None)
        if index is None:
            return None
        entry = siblings[index]
        if enclosing is None:
            return self._splice(self._line_start(entry.start), self._line_end(entry.end), "")
        if len(siblings) == 1:
            return self._splice(enclosing.value_start, enclosing.end, "{}")
        if index == 0:
            return self._splice(entry.start, siblings[1].start, "")
        return self._splice(siblings[index - 1].end, entry.end, "")

    def _enclosing_pair(self, path: KeyPath) -> _Entry | None:
        """The innermost inline table in which the key belongs."""
        enclosing, entries = None, self._entries
        while found := [entry for entry in entries if not entry.is_header and _is_below(path, entry.path)]:
            enclosing, entries = found[0], found[0].pairs
        return enclosing

    def _with_lines(self, path: KeyPath, value: Any) -> str:
        """Add a key to a table that is not inline, in the style in which that table is written.

        The key follows the table's dotted keys, or else the last line of its section. Otherwise it gets a new section.
        """
        table = path[:-1]
        related = [entry for entry in self._entries if entry.is_in(table)]
        if dotted := [entry for entry in related if _is_below(table, entry.scope)]:
            lines = _format_dotted(path[len(dotted[-1].scope) :], value)
            return self._insert(self._line_end(dotted[-1].end), lines)
        if not isinstance(value, Mapping):
            line = _format_dotted(path[-1:], value)
            if section := [entry for entry in related if entry.scope == table]:
                return self._insert(self._line_end(section[-1].end), line)
            if not table:
                position = self._comment_start(related[0]) if related else len(self._text)
                return self._insert(position, line + "\n" if related else line)
            path, value = table, {path[-1]: value}  # So far, only the headers of its subtables define the table.
        headers = [entry for entry in self._entries if entry.is_header]
        following = [header for header in headers if related and header.start > related[-1].start]
        lines = _format_sections(path, value)
        if following:
            return self._insert(self._comment_start(following[0]), lines + "\n", is_separated=True)
        return self._insert(len(self._text), lines, is_separated=True)

    def _comment_start(self, header: _Entry) -> int:
        """The start of the comment lines directly above a header, or of its own line."""
        limit = max((entry.end for entry in self._entries if entry.end <= header.start), default=0)
        position = self._line_start(header.start)
        while position and (above := self._line_start(position - 1)) >= limit and self._text[above:position].strip():
            position = above
        return position

    def _insert(self, position: int, lines: str, *, is_separated: bool = False) -> str:
        """Insert whole lines. With `is_separated`, a blank line precedes them."""
        before = self._text[:position]
        if is_separated and before and not before.endswith(("\n\n", "\n\r\n")):
            lines = "\n" + lines
        if before and not before.endswith("\n"):
            lines = "\n" + lines
        return self._splice(position, position, lines)

    def _splice(self, start: int, end: int, new: str) -> str:
        return self._text[:start] + new.replace("\n", self._newline) + self._text[end:]

    def _line_start(self, position: int) -> int:
        return self._text.rfind("\n", 0, position) + 1

    def _line_end(self, position: int) -> int:
        return self._text.find("\n", position) + 1 or len(self._text)


def _is_below(path: KeyPath, table: KeyPath) -> bool:
    return len(path) > len(table) and path[: len(table)] == table


def _edit_array(text: str, wanted: list[Any]) -> str:
    """Items that remain keep their lines and comments."""
    array = tomlkit.array(text.replace("\r\n", "\n"))
    items = array.unwrap()
    if len(items) == len(wanted):
        for index, item in enumerate(wanted):
            if item != items[index]:
                array[index] = item
        return array.as_string()
    for operation, start, end, new_start, new_end in reversed(SequenceMatcher(None, items, wanted).get_opcodes()):
        if operation != "equal":
            for item in reversed(wanted[new_start:new_end]):
                array.insert(end, item)
            for index in reversed(range(start, end)):
                del array[index]
    return array.as_string()


# ---- formatting new text


def _format_key(path: KeyPath) -> str:
    return ".".join(key if _BARE_KEY.fullmatch(key) else _format_value(key) for key in path)


def _format_value(value: Any) -> str:
    if isinstance(value, Mapping):
        pairs = ", ".join(f"{_format_key((key,))} = {_format_value(item)}" for key, item in value.items())
        return f"{{ {pairs} }}" if pairs else "{}"
    # Strings, integers, booleans and arrays of them are written as in JSON, except that DEL must be escaped.
    return json.dumps(value, ensure_ascii=False).replace("\x7f", r"\u007f")


def _format_dotted(path: KeyPath, value: Any) -> str:
    if isinstance(value, Mapping) and value:
        return "".join(_format_dotted((*path, key), item) for key, item in value.items())
    return f"{_format_key(path)} = {_format_value(value)}\n"


def _format_sections(path: KeyPath, table: Mapping[str, Any]) -> str:
    sections = [_format_sections((*path, key), item) for key, item in table.items() if isinstance(item, Mapping)]
    lines = "".join(_format_dotted((key,), item) for key, item in table.items() if not isinstance(item, Mapping))
    if lines or not sections:
        sections.insert(0, f"[{_format_key(path)}]\n{lines}")
    return "\n".join(sections)
