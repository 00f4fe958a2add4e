"""Two more format specifications for messages, so that a sentence is right for one thing and for several.

{count} {count:key|keys}           1 key; 2 keys
{members:and} {members:is|are}     n1 is; n1, n2 and n3 are

A list of names is a string with ", " between them, as in the JSON output. Chinese has "、" instead.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from string import Formatter
from typing import Any, Final

_LISTS: Final = frozenset(
    {"alarms", "alive", "copies", "hosts", "known", "members", "names", "others", "paths", "units"}
)
"""The fields that hold a list of names."""


class _Names(str):
    """The value of one of those fields."""


class Grammar(Formatter):
    def __init__(self, language: str) -> None:
        self._comma, self._and = ("、", " 和 ") if language == "zh" else (", ", " and ")

    def with_noun(self, template: str, field: str, noun: str) -> str:
        """Put a common noun in the place of a name."""
        if not noun.isascii():  # Chinese has spaces only around Latin letters
            return re.sub(rf" ?\{{{field}\}} ?", noun, template)
        return re.sub(rf"(?:^|(?<=\. )|(?<=¶))\{{{field}\}}", noun.capitalize(), template).replace(f"{{{field}}}", noun)

    def get_value(self, key: int | str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        value = super().get_value(key, args, kwargs)
        return _Names(value) if key in _LISTS and isinstance(value, str) else value

    def format_field(self, value: object, format_spec: str) -> str:
        if format_spec == "and":
            *others, last = str(value).split(", ")
            return self._comma.join(others) + self._and + last if others else last
        if "|" in format_spec:
            singular, plural = format_spec.split("|")
            is_one = value == 1 if isinstance(value, int) else ", " not in str(value)
            return singular if is_one else plural
        if isinstance(value, _Names):
            value = value.replace(", ", self._comma)
        return format(value, format_spec)
