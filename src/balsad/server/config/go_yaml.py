"""A YAML reader compatible with Go's, which differs from PyYAML on tabs, `y` and `n`, `1e4`, and multiple documents.

It also reports what Go's reader silently ignores: a duplicate key, and the content of a second document. Source:
sigs.k8s.io/yaml, its goyaml.v2 resolve.go and scannerc.go.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final

import yaml

from balsad.base.small_files import check_nesting, parse_nested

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


@dataclass(slots=True)
class YamlFile:
    """The content of a file, and the places of ignored parts."""

    value: object
    skipped: list[str] = field(default_factory=list)


def read_yaml(data: bytes) -> YamlFile:
    """The first document; as in Go, in UTF-8 or in UTF-16 with a mark. Raises: yaml.YAMLError, NestingError."""
    file = parse_nested(_load, data)
    check_nesting(file.value)
    return file


def _load(data: bytes) -> YamlFile:
    loader = _Loader(data)
    try:
        if not loader.check_node():
            return YamlFile(None)
        node = loader.get_node()
        result = YamlFile(None, _duplicate_keys(node))
        # Construct only now, because construction copies merged keys into their mapping.
        result.value = loader.construct_document(node)
        if loader.check_node():
            second = loader.get_node()
            if second is not None and second.value not in ("", []):
                line = second.start_mark.line + 1
                result.skipped.append(f"line {line} begins another YAML document, which is ignored")
        return result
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
        if _INTEGER.fullmatch(plain) and text[0] != ".":
            return "int"
        if _FLOAT.fullmatch(plain):
            return "float"
    return "str"


class _Loader(yaml.SafeLoader):
    """PyYAML's loader with Go's rules for keywords, numbers and tabs."""

    def resolve(self, kind: type[yaml.Node], value: str | None, implicit: tuple[bool, bool]) -> str:
        if kind is yaml.ScalarNode and implicit[0]:
            return _TAG + _kind(value or "")
        resolved: str = super().resolve(kind, value, implicit)  # type: ignore[no-untyped-call]
        return resolved

    def scan_to_next_token(self) -> None:
        """Also skip tabs, except where a tab would be indentation."""
        super().scan_to_next_token()
        while self.peek() == "\t" and not self._is_at_indentation():
            self.forward()
            super().scan_to_next_token()

    def _is_at_indentation(self) -> bool:
        """Whether whitespace here would indent a key: outside brackets, with more than a comment after it."""
        return not self.flow_level and self.allow_simple_key and not self._ends_blank()

    def _ends_blank(self) -> bool:
        """Whether nothing but a comment follows on this line."""
        ahead = 0
        while self.peek(ahead) in (" ", "\t"):
            ahead += 1
        return self.peek(ahead) in ("#", "\0", *_BREAKS)

    def scan_plain_spaces(self, indent: int, start_mark: yaml.Mark) -> list[str] | None:
        """Scan the whitespace, including tabs, within an unquoted scalar."""
        ahead = 0
        while self.peek(ahead) in (" ", "\t"):
            ahead += 1
        between: str = self.prefix(ahead)
        if "\t" in between:
            self.forward(ahead)
            if self.peek() not in _BREAKS:
                return [between]
        return super().scan_plain_spaces(indent, start_mark)


def _integer(loader: _Loader, node: yaml.ScalarNode) -> int:
    text = node.value.replace("_", "").lower()
    sign = -1 if text.startswith("-") else 1
    digits = text.lstrip("+-")
    for prefix, base in (("0x", 16), ("0b", 2), ("0o", 8)):
        if digits.startswith(prefix):
            return sign * int(digits[2:], base)
    return sign * int(digits, 8 if digits.startswith("0") else 10)


def _construct_float(loader: _Loader, node: yaml.ScalarNode) -> float:
    text = node.value.replace("_", "").lower()
    return float(text.replace(".inf", "inf").replace(".nan", "nan"))


def _construct_bool(loader: _Loader, node: yaml.ScalarNode) -> bool:
    return node.value.lower() in ("y", "yes", "true", "on")


_Loader.add_constructor(f"{_TAG}int", _integer)
_Loader.add_constructor(f"{_TAG}float", _construct_float)
_Loader.add_constructor(f"{_TAG}bool", _construct_bool)
