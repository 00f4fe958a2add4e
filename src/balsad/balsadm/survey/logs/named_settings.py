"""Finds the settings that a fatal line of etcd is about. It needs no knowledge of the message.

    the line has                          example
    the setting's name, in any spelling   --election-timeout, ETCD_ELECTION_TIMEOUT, ElectionTimeout
    its value, or one item of its list    unexpected TLS cipher suite "AES128"; open /etc/etcd/ca.pem: ...

A value that could be an ordinary word or number counts only in quotes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from balsad.balsadm.hosts.model.setting_places import SettingPlace, locate_setting
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS, MemberSettings
from balsad.balsadm.texts import Texts

_NAMES_MAX: Final = 4
_DISTINCTIVE: Final = re.compile(r"[/:_]|[A-Za-z]\d*\.\w")
"""It matches a value that cannot be an ordinary word or number: a path, a URL, a constant or a file name."""


def find_named_settings(line: str, settings: MemberSettings) -> list[str]:
    """List the member's settings whose name or value the line has."""
    # Begin with the flags and variables, and add the settings of the config file if that can be parsed.
    values = settings.given
    with suppress(*PARSE_ERRORS):  # the line may be about the config file itself
        values |= settings.values
    line = line.replace("\\", "")  # a JSON log escapes the quotes around a value
    by_name = [name for name in values if _has_name(line, name)]
    # A value that belongs to a setting which the line names is no evidence against others with the same URL or number.
    explained = " ".join(values[name] for name in by_name)
    by_value = [name for name, item in _quoted_items(line, values) if item not in explained]
    return list(dict.fromkeys(by_name + by_value))[:_NAMES_MAX]


def _has_name(line: str, name: str) -> bool:
    """Whether the line has a setting's name, in any case and with any separator between its words.

    A name of one word, such as `name`, counts only after `-`, `--` or `ETCD_`. A part of a longer word or of a path
    does not count.
    """
    words = "[-_ ]?".join(map(re.escape, name.split("-")))
    prefix = "(?:--?|ETCD_)?" if "-" in name else "(?:--?|ETCD_)"
    return bool(re.search(rf"(?i)(?<![\w/-]){prefix}{words}(?![\w-])", line))


def _quoted_items(line: str, values: Mapping[str, str]) -> list[tuple[str, str]]:
    """Return (name, item) for each value, or item of a list such as `a=URL,b=URL`, that appears in the line."""
    found = []
    for name, value in values.items():
        items = [value, *re.split("[,=]", value)]
        if name.startswith("listen-"):  # an error of a socket has no scheme
            items += [item.rpartition("//")[2] for item in items]
        found += [(name, item) for item in items if item and _has_value(line, item)]
    return found


def _has_value(line: str, value: str) -> bool:
    """Whether the line has this value: a distinctive one as a whole word or path, and any other in quotes."""
    if _DISTINCTIVE.search(value):
        return bool(re.search(rf"(?<![\w/.-]){re.escape(value)}(?![\w/-]|\.\w)", line))
    return f'"{value}"' in line or f"'{value}'" in line


def describe_places(texts: Texts, settings: MemberSettings, names: list[str], source: str) -> str:
    """Say where these settings are stored. `source` is the unit or container, for those that no file has."""
    places = [place for name in names for place in locate_setting(settings, name)]
    return "; ".join(_describe(texts, place, source) for place in dict.fromkeys(places))


def _describe(texts: Texts, place: SettingPlace, source: str) -> str:
    if place.path is None:
        return texts("setting.in-supervisor", source=source, key=place.key)
    return texts("setting.in-file", path=place.path, line=place.line, key=place.key)
