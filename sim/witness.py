"""Witness: checks invariants inside the members at every step.

There is one leader a term (Raft: election safety). All members apply the same entry at an index (state machine safety),
also after a restart, and have the same revision and configuration then.
"""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from balsad.server.core.member import Member
    from balsad.server.raft.messages import ConfState
    from sim.machine import Machine
    from sim.world import World


class Witness:
    def __init__(self, world: World) -> None:
        self._world = world
        self.leaders: dict[int, int] = {}  # by term
        self.entries: dict[int, tuple[int, int]] = {}  # by index: term, checksum
        self.revisions: dict[int, int] = {}  # by index: the store's once it is applied
        self.configurations: dict[int, ConfState] = {}  # by index: raft's once it is applied

    def check_leader(self, machine: Machine, member: Member) -> None:
        """The leader, or the member's role, changed."""
        driver = member.driver
        if not driver.is_leader:
            return
        term = driver.node.raft.term
        other = self.leaders.setdefault(term, driver.member_id)
        if other != driver.member_id:
            self._world.violation(f"two leaders in term {term}: {other:x} and {machine.name}")

    def check_applied(self, machine: Machine, member: Member, first: int, last: int) -> None:
        """The member has applied these entries."""
        log = member.booted.log_storage
        first = max(first, log.first_index())
        if first <= last:
            for entry in log.entries(first, last + 1, 1 << 62):
                checked = (entry.term, zlib.crc32(entry.data, entry.type))
                known = self.entries.setdefault(entry.index, checked)
                if known != checked:
                    self._world.violation(
                        f"{machine.name} applied another entry at index {entry.index}: "
                        f"term {checked[0]} checksum {checked[1]:x}, before term {known[0]} checksum {known[1]:x}"
                    )
        node = member.driver.node
        configuration = node.raft.tracker.config.conf_state()
        # While a snapshot is being installed, raft already has the snapshot's membership.
        if node.incoming_snapshot is None and self.configurations.setdefault(last, configuration) != configuration:
            self._world.violation(
                f"{machine.name} has other members after index {last}: {configuration}, "
                f"before it was {self.configurations[last]}"
            )
        if member.applier.consistent_index == last:
            # An index the backend was already past is skipped: then the store reflects a later index.
            revision = member.store.current_revision
            known_revision = self.revisions.setdefault(last, revision)
            if known_revision != revision:
                self._world.violation(
                    f"{machine.name} is at revision {revision} after index {last}, before it was {known_revision}"
                )
