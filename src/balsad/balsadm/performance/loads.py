"""Tables of load by name, where a name is a key prefix or a client's address.

A `Load` has sums of reads and writes, and the number of open watches. Its `weight` ranks it by calls and bytes. The
names of a table form a tree, whose root is OTHER. A `Parent` function gives the next name towards the root:

    parent_prefix   /registry/pods/ -> /registry/ -> OTHER
    parent_client   10.0.0.7:41234 -> 10.0.0.7 -> OTHER
"""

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
    """Add up several tables by name."""
    sums: dict[str, Load] = defaultdict(Load)
    for table in tables:
        for name, load in table.items():
            sums[name].add(load)
    return dict(sums)


def increase(before: Loads, after: Loads) -> dict[str, Load]:
    """Return the difference of two readings of a member's counters, without the rows in which it is zero.

    If a counter has shrunk, the member has evicted that row and started it again, so its new values count in full.
    """
    changes = {}
    for name, load in after.items():
        # `watches` is a current number and not a sum, so nothing is subtracted from it.
        previous = replace(before.get(name, Load()), watches=0)
        values = [new - old for new, old in zip(load.values(), previous.values(), strict=True)]
        if any(values):
            changes[name] = load if min(values) < 0 else Load(*values)
    return changes


def ranked(table: Loads) -> list[str]:
    """Return the names, the heaviest load first."""
    return sorted(table, key=lambda name: (-table[name].weight, name))


def totals_by_rank(table: Loads) -> list[dict[str, object]]:
    """Return the rows for JSON output, the heaviest first."""
    sums = ("reads", "read_bytes", "writes", "write_bytes")
    return [{"name": name, **{field: round(getattr(table[name], field)) for field in sums}} for name in ranked(table)]


def trimmed(table: Loads, parent: Parent, rows_max: int = ROWS_MAX) -> Loads:
    """At most `rows_max` rows with the same sum: the lightest ones are added to their parents."""
    # Each pass moves the light rows one level up. It leaves a quarter of the rows free for their parents.
    while len(table) > rows_max:
        kept = set(ranked(table)[: rows_max * 3 // 4])
        table = total({name if name in kept else parent(name): load} for name, load in table.items())
    return table


def dominant(table: Loads, parent: Parent, measure: Callable[[Load], float]) -> str:
    """Return the most specific name that has over 60% of a measure, with the names below it; OTHER if none has."""
    # Each amount counts for its name and for all ancestors, so `sums[OTHER]` is the total.
    sums: dict[str, float] = defaultdict(float)
    for name, load in table.items():
        amount = measure(load)
        sums[OTHER] += amount
        while name != OTHER:
            sums[name] += amount
            name = parent(name)
    return max((name for name in sums if sums[name] > _DOMINANT_SHARE * sums[OTHER]), key=len, default=OTHER)
