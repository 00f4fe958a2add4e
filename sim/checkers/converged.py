"""Checker of convergence: in the end all members have the same data."""

from __future__ import annotations

from sim.history import History


def check_converged(history: History) -> list[str]:
    wrong: list[str] = []
    if not history.finals:
        return wrong
    first = history.finals[0]
    for other in history.finals[1:]:
        for field in ("revision", "compact_revision", "hash", "kvs"):
            first_value, other_value = getattr(first, field), getattr(other, field)
            if first_value != other_value:
                wrong.append(f"{field}: {first.machine} has {first_value}, {other.machine} {other_value}")
        if sorted(first.leases) != sorted(other.leases):
            wrong.append(f"leases: {first.machine} has {first.leases}, {other.machine} {other.leases}")
    return wrong
