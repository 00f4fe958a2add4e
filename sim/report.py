"""Report of a run, in a few lines."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING

from balsad.errors import PermissionDeniedError

if TYPE_CHECKING:
    from sim.world import World

SHOWN_MAX = 20


def report(world: World) -> str:
    history = world.history
    outcomes = Counter(operation.outcome for operation in history.operations)
    permissions = Counter(step.kind for step in history.permissions)
    permissions.update("denied" for operation in history.operations if operation.error == PermissionDeniedError.message)
    by_outcome = ", ".join(f"{count} {outcome}" for outcome, count in sorted(outcomes.items()))
    watch_messages = sum(len(watch.messages) for watch in history.watches)
    starts = ", ".join(f"{machine.name} {machine.start_count}" for machine in world.machines)
    lines = [
        f"seed {world.seed}, {world.plan.members} founders, {world.timeline.now:.1f} s, trace {world.trace}",
        f"operations: {len(history.operations)} ({by_outcome}), "
        f"lease requests {len(history.leases)}, compactions {len(history.compactions)}",
        f"watches: {len(history.watches)} with {watch_messages} messages",
        f"log: {len(world.witness.entries)} entries, {len(world.witness.leaders)} terms with a leader; lives {starts}",
        f"changes of members: {_format_counts(world.changes)}",
        f"permissions: {_format_counts(permissions)}",
        f"faults: {_format_counts(world.faults)}",
    ]
    if world.violations:
        lines.append(f"{len(world.violations)} violations:")
        lines += [f"  {text}" for text in world.violations[:SHOWN_MAX]]
    else:
        lines.append("all laws held")
    return "\n".join(lines)


def _format_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{kind} {count}" for kind, count in sorted(counts.items())) or "none"
