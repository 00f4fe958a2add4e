"""The YAML loader that every reader uses. It reads like Go's, within limits of size, nesting and expansion.

etcd and Kubernetes read their files with Go's loader, which differs from PyYAML on tabs, `y` and `n`, `1e4`, and
multiple documents. An alias counts towards the limits as much as the value that it repeats, so whatever walks over a
result does a bounded amount of work. The limits are in docs/reference/limits.md.

Source: sigs.k8s.io/yaml, its goyaml.v2 resolve.go and scannerc.go.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import yaml
from yaml.reader import ReaderError

from balsad.base.small_files import NESTING_MAX, SETTINGS_BYTES_MAX, NestingError

VALUES_MAX: Final = 10_000
"""Keys, scalars, lists and mappings together. PyYAML reads that many in about half a second."""
_TAG: Final = "tag:yaml.org,2002:"
_WORDS: Final = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), "null"),
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"), "bool"),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"), "bool"),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), "float"),
    **dict.fromkeys((sign + word for sign in ("", "+", "-") for word in (".inf", ".Inf", ".INF")), "float"),
    "<<": "merge",
}
_INTEGER: Final = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F]+|0[bB][01]+|0[oO]?[0-7]+|0|[1-9][0-9]*)")
_FLOAT: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_BREAKS: Final = "\r\n\x85\u2028\u2029"


class YamlError(Exception):
    """The text is not valid YAML. `line` counts from 1, and is None if it is unknown."""

    def __init__(self, reason: str, line: int | None = None) -> None:
        super().__init__(reason if line is None else f"line {line}: {reason}")
        self.reason = reason
        self.line = line


class YamlLimitError(YamlError):
    """The text exceeds a limit of this loader."""


@dataclass(slots=True)
class YamlFile:
    """The content of a file, and the places of ignored parts."""

    value: object
    skipped: list[str] = field(default_factory=list)


def load_yaml(source: str | bytes) -> Any:
    """The value of the first document. Bytes are UTF-8, or UTF-16 with a mark. Raises YamlError."""
    with _loading(source) as loader:
        node = loader.next_document()
        return None if node is None else loader.construct_document(node)


def compose_yaml(source: str | bytes) -> Any:
    """PyYAML's nodes of the first document, with their positions; None without a document. Raises YamlError."""
    with _loading(source) as loader:
        return loader.next_document()


def read_yaml(source: str | bytes) -> YamlFile:
    """Like `load_yaml`, and report what Go silently ignores: a duplicate key, and a second document."""
    with _loading(source) as loader:
        node = loader.next_document()
        if node is None:
            return YamlFile(None)
        result = YamlFile(None, _duplicate_keys(node))
        # Construct only now, because construction copies merged keys into their mapping.
        result.value = loader.construct_document(node)
        second = loader.next_document()
        if second is not None and second.value not in ("", []):
            line = second.start_mark.line + 1
            result.skipped.append(f"line {line} begins another YAML document, which is ignored")
        return result


@contextmanager
def _loading(source: str | bytes) -> Iterator[_BoundedLoader]:
    """Yield a loader, and turn each of PyYAML's errors into a YamlError."""
    if len(source if isinstance(source, bytes) else source.encode(errors="replace")) > SETTINGS_BYTES_MAX:
        raise YamlLimitError(f"the file is larger than the limit of {SETTINGS_BYTES_MAX:,} bytes")
    try:
        loader = _BoundedLoader(source)
    except ReaderError as error:
        raise YamlError(f"{error.reason} (at position {error.position}): save the file as UTF-8") from None
    try:
        yield loader
    except yaml.MarkedYAMLError as error:
        reason = str(error.problem)
        if "'\\t'" in reason:
            reason = f"{reason}: indent with spaces, not tabs"
        raise YamlError(reason, error.problem_mark.line + 1 if error.problem_mark else None) from None
    except (ValueError, OverflowError):  # the scanner converts the digits of escapes and directives unchecked
        raise YamlError("found an invalid escape or directive", loader.line + 1) from None
    finally:
        loader.dispose()


def _duplicate_keys(node: yaml.Node | None) -> list[str]:
    """Keys that a mapping has twice."""
    if not isinstance(node, yaml.MappingNode):
        return []
    warnings: list[str] = []
    lines: dict[str, int] = {}
    for key, value in node.value:
        name, line = str(key.value).lower(), key.start_mark.line + 1
        if name in lines:
            warnings.append(
                f"line {line} gives {key.value} again, after line {lines[name]}: only the last value is used"
            )
        lines[name] = line
        warnings += _duplicate_keys(value)
    return warnings


def _kind(text: str) -> str:
    """The type of an unquoted scalar: the last word of its tag."""
    known = _WORDS.get(text)
    if known is not None:
        return known
    plain = text.replace("_", "")
    if text[0] in "+-.0123456789":
        # As in Go, an integer of more than 64 bits is a float, and a float beyond its range is a string.
        if _INTEGER.fullmatch(plain) and text[0] != "." and _is_integer_in_range(plain):
            return "int"
        if _FLOAT.fullmatch(plain) and math.isfinite(float(plain)):
            return "float"
    return "str"


class _GoLoader(yaml.SafeLoader):
    """PyYAML's loader with Go's rules for keywords, numbers and tabs."""

    def resolve(self, kind: type[yaml.Node], value: str | None, implicit: tuple[bool, bool]) -> str:
        if kind is yaml.ScalarNode and implicit[0]:
            return _TAG + _kind(value or "")
        resolved: str = super().resolve(kind, value, implicit)  # type: ignore[no-untyped-call]
        return resolved

    def scan_to_next_token(self) -> None:
        """Also skip tabs, except where they would indent a key: outside brackets, before more than a comment."""
        super().scan_to_next_token()
        while self.peek() == "\t":
            blanks = self._count_blanks()
            if not self.flow_level and self.allow_simple_key and self.peek(blanks) not in f"#\0{_BREAKS}":
                return
            self.forward(blanks)
            super().scan_to_next_token()

    def _count_blanks(self) -> int:
        """The number of spaces and tabs that follow."""
        ahead = 0
        while self.peek(ahead) in (" ", "\t"):
            ahead += 1
        return ahead

    def scan_flow_scalar(self, style: str) -> yaml.ScalarToken:
        """Refuse the escape of a surrogate, which no file name or output could encode."""
        token: yaml.ScalarToken = super().scan_flow_scalar(style)
        token.value.encode()
        return token

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        """Report a value that does not fit its explicit tag. PyYAML's constructors assume that it does."""
        try:
            return super().construct_object(node, deep)
        except (ValueError, OverflowError, LookupError, AttributeError, TypeError):
            reason = f"cannot decode the value as {node.tag.replace(_TAG, '!!')}"
            raise YamlError(reason, node.start_mark.line + 1) from None

    def scan_plain_spaces(self, indent: int, start_mark: yaml.Mark) -> list[str] | None:
        """Scan the whitespace, including tabs, within an unquoted scalar."""
        ahead = self._count_blanks()
        between: str = self.prefix(ahead)
        self.forward(ahead)
        if between and self.peek() not in _BREAKS:
            return [between]
        return super().scan_plain_spaces(indent, start_mark)


def _is_integer_in_range(text: str) -> bool:
    try:
        return -(1 << 63) <= _parse_integer(text) < 1 << 64
    except ValueError:  # also for more digits than Python converts
        return False


def _construct_integer(loader: _GoLoader, node: yaml.ScalarNode) -> int:
    if not _is_integer_in_range(node.value):
        raise ValueError("not an integer of 64 bits")
    return _parse_integer(node.value)


def _parse_integer(spelling: str) -> int:
    text = spelling.replace("_", "").lower()
    sign = -1 if text.startswith("-") else 1
    digits = text.lstrip("+-")
    for prefix, base in (("0x", 16), ("0b", 2), ("0o", 8)):
        if digits.startswith(prefix):
            return sign * int(digits[2:], base)
    return sign * int(digits, 8 if digits.startswith("0") else 10)


def _construct_float(loader: _GoLoader, node: yaml.ScalarNode) -> float:
    text = node.value.replace("_", "").lower()
    return float(text.replace(".inf", "inf").replace(".nan", "nan"))


def _construct_bool(loader: _GoLoader, node: yaml.ScalarNode) -> bool:
    return node.value.lower() in ("y", "yes", "true", "on")


_GoLoader.add_constructor(f"{_TAG}int", _construct_integer)
_GoLoader.add_constructor(f"{_TAG}float", _construct_float)
_GoLoader.add_constructor(f"{_TAG}bool", _construct_bool)


class _Extent(NamedTuple):
    """What a node amounts to, with its aliases expanded."""

    values: int
    characters: int
    levels: int


class _BoundedLoader(_GoLoader):
    """Measures the nodes while it composes them, and stops at the first that exceeds a limit."""

    def __init__(self, source: str | bytes) -> None:
        super().__init__(source)
        self._values = 0
        self._characters = 0
        self._level = 0
        """The number of lists and mappings that are open."""
        self._deepest = 0
        """The deepest level within the node that is being composed."""
        self._extents: dict[yaml.Node, _Extent] = {}
        """Of the complete nodes, which an alias may repeat."""

    def next_document(self) -> yaml.Node | None:
        return self.get_node() if self.check_node() else None

    def fetch_flow_collection_start(self, TokenClass: Any) -> None:
        """The scanner reads ahead of the composer, at a cost per token that grows with the open brackets."""
        if self.flow_level >= NESTING_MAX:
            raise YamlLimitError(str(NestingError()), self.line + 1)
        super().fetch_flow_collection_start(TokenClass)

    def compose_node(self, parent: yaml.Node | None, index: int) -> yaml.Node | None:
        event = self.peek_event()  # type: ignore[no-untyped-call]
        line = event.start_mark.line + 1
        if isinstance(event, yaml.AliasEvent):
            node = super().compose_node(parent, index)
            if node not in self._extents:
                raise YamlLimitError("an anchor contains its own alias", line)
            self._count(self._extents[node], line)
            return node

        values, characters, level, deepest = self._values, self._characters, self._level, self._deepest
        own = _Extent(1, len(event.value), 0) if isinstance(event, yaml.ScalarEvent) else _Extent(1, 0, 1)
        self._deepest = level
        self._count(own, line)
        self._level += own.levels
        node = super().compose_node(parent, index)
        assert node is not None
        self._extents[node] = _Extent(self._values - values, self._characters - characters, self._deepest - level)
        self._level, self._deepest = level, max(deepest, self._deepest)
        return node

    def _count(self, extent: _Extent, line: int) -> None:
        """Add a node at the present level. Raises YamlLimitError."""
        self._values += extent.values
        self._characters += extent.characters
        self._deepest = max(self._deepest, self._level + extent.levels)
        if self._deepest > NESTING_MAX:
            raise YamlLimitError(str(NestingError()), line)
        if self._values > VALUES_MAX:
            raise YamlLimitError(f"more than {VALUES_MAX:,} keys and values, with aliases expanded", line)
        if self._characters > SETTINGS_BYTES_MAX:
            raise YamlLimitError(f"more than {SETTINGS_BYTES_MAX:,} characters, with aliases expanded", line)
