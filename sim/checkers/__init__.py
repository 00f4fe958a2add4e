"""History checkers. Each searches what the clients observed for one kind of violation and describes it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sim.checkers.converged import check_converged
from sim.checkers.durable import check_durable
from sim.checkers.lease import check_leases
from sim.checkers.linearizable import check_linearizable
from sim.checkers.permission import check_permissions
from sim.checkers.watch import check_watches

if TYPE_CHECKING:
    from sim.history import History


def check_history(history: History) -> list[str]:
    """All violations in a history, each with the name of the broken rule."""
    truth, violations = check_linearizable(history)
    wrong = [f"linearizable: {sentence}" for sentence in violations]
    wrong += [f"watch: {sentence}" for sentence in check_watches(history, truth)]
    wrong += [f"lease: {sentence}" for sentence in check_leases(history, truth)]
    wrong += [f"permission: {sentence}" for sentence in check_permissions(history)]
    wrong += [f"durable: {sentence}" for sentence in check_durable(history, truth)]
    wrong += [f"converged: {sentence}" for sentence in check_converged(history)]
    return wrong
