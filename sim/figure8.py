"""The sequence of faults in figure 8 of Raft's paper.

    a leader's entries reach one follower   --> both go down
    another leads, but reaches no member    --> it goes down, the two come back
    one of the two leads and replicates its old-term entries; as soon as that may look committed --> it goes down
    the other leader is back: its log is newer, so it leads, and what the first one wrote is overwritten

A leader that counted copies of an old term's entry as a commit would have acknowledged it by then.

Source: Raft paper, 5.4.2.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import random

    from sim.machine import Machine
    from sim.world import World

POLL_INTERVAL_S: Final = 0.002
TIMEOUT_S: Final = 8.0


class Figure8:
    """One run of the sequence. If a step fails, it ends, and all machines are started."""

    def __init__(self, world: World, rnd: random.Random) -> None:
        self._world = world
        self._random = rnd
        self._down: list[Machine] = []

    def begin(self) -> None:
        """Let the leader's new entries reach only one follower. It needs five members that serve."""
        world = self._world
        leader = world.leader()
        others = [machine for machine in world.present() if machine is not leader and machine.is_serving]
        if leader is None or len(others) < 4:
            return
        follower = self._random.choice(others)
        for machine in others:
            if machine is not follower:
                world.network.isolate(machine.name, [leader.name, follower.name])
        # Less than an election timeout, so no follower starts an election yet.
        self._later(self._random.uniform(0.2, 0.7), lambda: self._stop_first_leader(leader, follower))

    def _later(self, seconds: float, action: Callable[[], object]) -> None:
        self._world.timeline.at(self._world.timeline.now + seconds, action)

    def _when(self, holds: Callable[[], bool], then: Callable[[], None]) -> None:
        """Call `then` as soon as `holds` is true; end the sequence if that takes too long."""
        world = self._world
        end = world.timeline.now + TIMEOUT_S

        def poll() -> None:
            if world.is_over or world.timeline.now > end:
                self._end()
            elif holds():
                then()
            else:
                self._later(POLL_INTERVAL_S, poll)

        poll()

    def _switch_off(self, machine: Machine) -> None:
        machine.power_cut()
        machine.is_held = True
        self._down.append(machine)

    def _switch_on(self, machine: Machine) -> None:
        machine.is_held = False
        machine.start()

    def _end(self) -> None:
        for machine in self._down:
            self._switch_on(machine)

    def _stop_first_leader(self, leader: Machine, follower: Machine) -> None:
        """Switch off the two machines that have the new entries, and wait until the others elect a leader."""
        self._switch_off(leader)
        self._switch_off(follower)
        self._world.network.join()
        second_leader: list[Machine] = []

        def has_leader() -> bool:
            new_leader = self._world.leader()
            if new_leader is not None:
                second_leader.append(new_leader)
            return new_leader is not None

        self._when(has_leader, lambda: self._isolate_second_leader(second_leader[-1], leader, follower))

    def _isolate_second_leader(self, second_leader: Machine, leader: Machine, follower: Machine) -> None:
        """Isolate the new leader while its entries are on its own disk only."""
        world = self._world
        world.network.isolate(
            second_leader.name, [machine.name for machine in world.present() if machine is not second_leader]
        )
        self._later(0.3, lambda: self._stop_second_leader(second_leader, leader, follower))

    def _stop_second_leader(self, second_leader: Machine, leader: Machine, follower: Machine) -> None:
        """Switch the second leader off and the first two machines on, and wait until their old entries spread."""
        if second_leader.member is None:
            self._end()
            return
        raft = second_leader.member.driver.node.raft
        # The first index of the second leader's term, at which the first two machines have another entry.
        disputed = raft.log.last_index()
        while raft.log.term(disputed - 1) == raft.term:
            disputed -= 1
        self._switch_off(second_leader)
        self._world.network.join()
        self._switch_on(leader)
        self._switch_on(follower)
        third_leader: list[Machine] = []

        def has_spread() -> bool:
            """Whether a quorum has the disputed entry, and it is of an old term."""
            new_leader = self._world.leader()
            if new_leader is None or new_leader.member is None:
                return False
            third_leader.append(new_leader)
            raft = new_leader.member.driver.node.raft
            matches = sorted(progress.match for progress in raft.tracker.progress.values())
            return matches[(len(matches) - 1) // 2] >= disputed and raft.log.term(disputed) < raft.term

        self._when(has_spread, lambda: self._isolate_third_leader(third_leader[-1], second_leader))

    def _isolate_third_leader(self, third_leader: Machine, second_leader: Machine) -> None:
        """Isolate the third leader, before an entry of its own term reaches a quorum."""
        world = self._world
        world.network.isolate(
            third_leader.name, [machine.name for machine in world.present() if machine is not third_leader]
        )
        self._later(self._random.choice((0.0, 0.05, 0.3)), lambda: self._stop_third_leader(third_leader, second_leader))

    def _stop_third_leader(self, third_leader: Machine, second_leader: Machine) -> None:
        """Switch the third leader off, and start the second again, which may overwrite the disputed entry."""
        self._switch_off(third_leader)
        self._world.network.join()
        self._switch_on(second_leader)
        self._later(self._random.uniform(2.0, 5.0), self._end)
