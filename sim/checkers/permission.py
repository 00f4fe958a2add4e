"""Permission checker: once a permission change is acknowledged, it applies to every later request.

While a change is in progress, either outcome is valid. Each request that began and ended between two changes is
checked. A change that was retried after getting no response may be applied again later, even after its opposite, so the
access that it affects is no longer checked.
"""

from __future__ import annotations

from typing import Final

from balsad.errors import PermissionDeniedError
from sim.history import DONE, History

_ALLOWS: Final = frozenset(("disable", "grant"))
_FORBIDS: Final = frozenset(("enable", "revoke"))
GUEST_PREFIX: Final = "g"
"""The names of clients whose permission is granted and revoked."""


def check_permissions(history: History) -> list[str]:
    wrong: list[str] = []
    spans = _certain_periods(history)
    for operation in history.operations:
        if not operation.client.startswith(GUEST_PREFIX):
            continue
        for begin, end, is_allowed in spans:
            if begin <= operation.invoked and operation.returned <= end:
                if operation.outcome == DONE and not is_allowed:
                    wrong.append(f"done without permission, which was gone from {begin:.3f} on: {operation}")
                elif operation.error == PermissionDeniedError.message and is_allowed:
                    wrong.append(f"refused, although allowed from {begin:.3f} on: {operation}")
    return wrong


def _certain_periods(history: History) -> list[tuple[float, float, bool]]:
    """The periods in which guests certainly did, or did not, have access."""
    spans: list[tuple[float, float, bool]] = []
    is_enabled = is_granted = False
    since = 0.0
    late: set[str] = set()  # changes that may be applied again at any time

    def add(until: float) -> None:
        is_allowed = not is_enabled or is_granted
        if not late & (_FORBIDS if is_allowed else _ALLOWS):
            spans.append((since, until, is_allowed))

    for step in history.permissions:
        add(step.invoked)
        if step.outcome != DONE:
            return spans
        if step.is_tried_blindly:
            late.add(step.kind)
        if step.kind in ("enable", "disable"):
            is_enabled = step.kind == "enable"
        else:
            is_granted = step.kind == "grant"
        since = step.returned
    add(float("inf"))
    return spans
