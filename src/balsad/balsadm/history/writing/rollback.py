"""Turns the differences between an old state and the cluster into writes. key_writer.py carries them out.

Create revisions, versions and expired leases are not restored.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, Container
from dataclasses import dataclass, field

from balsad.balsadm.history.changes import Difference
from balsad.balsadm.history.writing.key_writer import KeyWrite
from balsad.client import delete_request, put_request


@dataclass(slots=True)
class Plan:
    """The writes of a rollback, and the keys that are left out."""

    puts: list[KeyWrite] = field(default_factory=list)
    deletes: list[KeyWrite] = field(default_factory=list)
    leased: list[bytes] = field(default_factory=list)
    """Keys that had a lease, which is gone: without it they would stay for ever."""
    stripped: list[bytes] = field(default_factory=list)
    """Keys that had a lease, and are written without one."""

    @property
    def missing(self) -> list[KeyWrite]:
        """Keys that are not there any more."""
        return [step for step in self.puts if not step.guard]

    @property
    def changed(self) -> list[KeyWrite]:
        return [step for step in self.puts if step.guard]

    @property
    def steps(self) -> list[KeyWrite]:
        return [*self.puts, *self.deletes]


async def plan_rollback(found: AsyncIterable[Difference], *, without_lease: bool, leases: Container[int] = ()) -> Plan:
    """The writes that undo differences: from `new`, which is the current state, back to `old`.

    A key that had a lease gets it back if that lease is in `leases`, the live ones.
    """
    plan = Plan()
    async for difference in found:
        guard = 0 if difference.new is None else difference.new.mod_revision
        if difference.old is None:
            plan.deletes.append(KeyWrite(difference.key, guard, delete_request(difference.key)))
            continue
        lease = 0
        if difference.old.lease and not without_lease:
            if difference.old.lease not in leases:
                plan.leased.append(difference.key)
                continue
            lease = difference.old.lease
        elif difference.old.lease:
            plan.stripped.append(difference.key)
        plan.puts.append(
            KeyWrite(difference.key, guard, put_request(difference.key, difference.old.value, lease=lease))
        )
    return plan
