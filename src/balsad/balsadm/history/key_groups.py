"""A short description of many keys: how many are under which prefixes or Kubernetes kinds."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from typing import Final

from balsad.balsadm.history.objects import ROOT, directory_of

_FIRST_SEGMENT: Final = re.compile(r".[^/]*/|.[^:._|#-]*[:._|#-]", re.DOTALL)
_NAMED_MAX: Final = 3
_NAME_CHARS_MAX: Final = 60


def group_keys(keys: Iterable[bytes]) -> list[tuple[str, int]]:
    """Each prefix with its number of keys, the largest first. The prefixes are safe to print."""
    counts = Counter(_prefix_of(key.decode(errors="backslashreplace")) for key in keys)
    return [(_printable(prefix), count) for prefix, count in counts.most_common()]


def describe_keys(keys: Iterable[bytes]) -> str:
    """For example `/orders/ (30), /registry/secrets/ (10)`."""
    groups = group_keys(keys)
    parts = [f"{prefix} ({count:,})" for prefix, count in groups[:_NAMED_MAX]]
    if others := sum(count for _, count in groups[_NAMED_MAX:]):
        parts.append(f"... ({others:,})")
    return ", ".join(parts)


def _prefix_of(key: str) -> str:
    if key.startswith(f"{ROOT}/"):
        directory, _, name = directory_of(key)
        if name:
            return f"{ROOT}/{directory}/"
    segment = _FIRST_SEGMENT.match(key)
    return segment[0] if segment else key


def _printable(prefix: str) -> str:
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in prefix[:_NAME_CHARS_MAX])
