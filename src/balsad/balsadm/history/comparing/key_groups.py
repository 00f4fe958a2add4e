"""A short description of many keys: how many are under which prefixes or Kubernetes kinds."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.history.kubernetes.objects import ROOT, directory_of, kind_name
from balsad.balsadm.history.state import shown_key
from balsad.balsadm.output.terminal import visible
from balsad.balsadm.texts import Note

_FIRST_SEGMENT: Final = re.compile(r".[^/]*/|.[^:._|#-]*[:._|#-]", re.DOTALL)
_NAMED_MAX: Final = 3
_TALLIED_MAX: Final = 4
_NAME_CHARS_MAX: Final = 60


@dataclass(frozen=True, slots=True)
class KeyTally:
    """Keys as a user thinks of them: by prefix, and Kubernetes objects by kubectl's name of their kind."""

    count: int
    groups: tuple[tuple[str, int], ...]
    """The largest ones."""

    @classmethod
    def of(cls, keys: Iterable[bytes], without: Collection[bytes] = ()) -> KeyTally:
        groups = group_keys(key for key in keys if key not in without)
        named = tuple((_kubectl_name(prefix), count) for prefix, count in groups[:_TALLIED_MAX])
        return cls(sum(count for _, count in groups), named)

    @property
    def fields(self) -> dict[str, object]:
        """`count` and `prefixes`, for a message."""
        named = ", ".join(f"{name} ({count:,})" for name, count in self.groups)
        others = self.count - sum(count for _, count in self.groups)
        return {
            "count": self.count,
            "prefixes": Note("keys.cut", {"named": named, "count": others}) if others else named,
        }


def _kubectl_name(prefix: str) -> str:
    directory = prefix.removeprefix(f"{ROOT}/")
    is_below_root = directory not in ("", prefix)
    return kind_name(directory.rstrip("/")) if is_below_root else prefix


def group_keys(keys: Iterable[bytes]) -> list[tuple[str, int]]:
    """Return each prefix with its number of keys, the largest first. The prefixes are safe to print.

    A prefix that most keys share, such as `/app/`, says little, and is replaced by the directories below it.
    """
    names = [key.decode(errors="backslashreplace") for key in keys]
    counts = Counter(map(_prefix_of, names))
    while counts:
        largest, count = counts.most_common(1)[0]
        parts = _subdivide(largest, names) if 2 * count > len(names) else None
        if parts is None:
            break
        del counts[largest]
        counts.update(parts)
    return [(visible(prefix[:_NAME_CHARS_MAX]), count) for prefix, count in counts.most_common()]


def describe_keys(keys: Iterable[bytes]) -> str:
    """For example `/orders/ (30), /registry/secrets/ (10)`."""
    groups = group_keys(keys)
    parts = [f"{prefix} ({count:,})" for prefix, count in groups[:_NAMED_MAX]]
    if others := sum(count for _, count in groups[_NAMED_MAX:]):
        parts.append(f"... ({others:,})")
    return ", ".join(parts)


def name_keys(keys: Collection[bytes]) -> str:
    """A few keys by their names, and more by their prefixes."""
    return ", ".join(map(shown_key, sorted(keys))) if len(keys) <= _NAMED_MAX else describe_keys(sorted(keys))


def _subdivide(prefix: str, names: Iterable[str]) -> Counter[str] | None:
    """Count the keys in each directory below a prefix. None if that would not describe them better."""
    is_directory = len(prefix) > 1 and prefix.endswith("/")
    if not is_directory or prefix.startswith(f"{ROOT}/") or len(prefix) >= _NAME_CHARS_MAX:
        return None
    parts: Counter[str] = Counter()
    for name in names:
        if name.startswith(prefix):
            directory, slash, _ = name.removeprefix(prefix).partition("/")
            parts[f"{prefix}{directory}/" if slash else prefix] += 1
    # With a directory for each object, such as /orders/17/, the named ones would have few of the keys.
    named_count = sum(count for part, count in parts.most_common(_NAMED_MAX) if part != prefix)
    return parts if 2 * named_count > parts.total() else None


def _prefix_of(key: str) -> str:
    if key.startswith(f"{ROOT}/"):
        directory, _, name = directory_of(key)
        if name:
            return f"{ROOT}/{directory}/"
    segment = _FIRST_SEGMENT.match(key)
    return segment[0] if segment else key
