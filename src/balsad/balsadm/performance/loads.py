"""Tables of load by name. Names form a tree: a prefix is part of a shorter one, and a connection of its host."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Final

from balsad.base.load import Load

Loads = Mapping[str, Load]
Parent = Callable[[str], str]
OTHER: Final = ""
"""The root of the tree: load that has no more specific name."""
ROWS_MAX: Final = 16
_DOMINANT_SHARE: Final = 0.6


def parent_prefix(prefix: str) -> str:
    parent = prefix[: prefix.rfind("/", 0, -1) + 1]
    return OTHER if parent == "/" else parent


def parent_client(client: str) -> str:
    match = re.fullmatch(r"(.+):\d+", client)
    return match[1] if match else OTHER


def total(tables: Iterable[Loads]) -> dict[str, Load]:
    sums: dict[str, Load] = defaultdict(Load)
    for table in tables:
        for name, load in table.items():
            sums[name].add(load)
    return dict(sums)


def increase(before: Loads, after: Loads) -> dict[str, Load]:
    """The difference of two readings of a member's counters. A row that shrank was evicted, and started again."""
    changes = {}
    for name, load in after.items():
        previous = replace(before.get(name, Load()), watches=0)
        values = [new - old for new, old in zip(load.values(), previous.values(), strict=True)]
        if any(values):
            changes[name] = load if min(values) < 0 else Load(*values)
    return changes


def ranked(table: Loads) -> list[str]:
    return sorted(table, key=lambda name: (-table[name].weight, name))


def totals_by_rank(table: Loads) -> list[dict[str, object]]:
    """For JSON output."""
    sums = ("reads", "read_bytes", "writes", "write_bytes")
    return [{"name": name, **{field: round(getattr(table[name], field)) for field in sums}} for name in ranked(table)]


def trimmed(table: Loads, parent: Parent, rows_max: int = ROWS_MAX) -> Loads:
    """At most `rows_max` rows with the same sum: the lightest ones are added to their parents."""
    while len(table) > rows_max:
        kept = set(ranked(table)[: rows_max * 3 // 4])
        table = total({name if name in kept else parent(name): load} for name, load in table.items())
    return table


def dominant(table: Loads, parent: Parent, measure: Callable[[Load], float]) -> str:
    """The most specific name behind most of a measure; OTHER if it is spread out."""
    sums: dict[str, float] = defaultdict(float)
    for name, load in table.items():
        amount = measure(load)
        sums[OTHER] += amount
        while name != OTHER:
            sums[name] += amount
            name = parent(name)
    return max((name for name in sums if sums[name] > _DOMINANT_SHARE * sums[OTHER]), key=len, default=OTHER)
