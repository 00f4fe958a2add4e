"""Faults of machines and the network: kinds, times and durations.

Every fault is temporary. At the end of the fault phase, all remaining faults are cleared.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from sim.figure8 import Figure8

if TYPE_CHECKING:
    import random

    from sim.machine import Machine
    from sim.world import World

POLL_INTERVAL_S: Final = 0.005
PAUSE_POLL_S: Final = 1.0
STALLS_S: Final = (0.7, 3.0, 12.0)
DISK_PATHS: Final = ("/wal/", "/snap/db", "")


class Faults:
    """Starts faults at random times and ends them."""

    def __init__(self, world: World, rnd: random.Random) -> None:
        self._world = world
        self._random = rnd
        self._kinds: dict[str, Callable[[], None]] = {
            "kill": lambda: self._crash(self._victim()),
            "power": lambda: self._crash(self._victim(), has_power=False),
            "midst": self._cut_power_during_io,  # in the midst of disk operations
            "stop": self._stop,
            "freeze": self._freeze,
            "slow disk": self._slow_disk,
            "stalled disk": lambda: self._stall_disk(self._victim(), rnd.choice((0.0, 1.0)), rnd.choice(STALLS_S)),
            "leader stalled": lambda: self._stall_disk(world.leader() or self._victim(), 1.0, rnd.uniform(4.0, 9.0)),
            "full disk": self._full_disk,
            "disk error": self._disk_error,
            "short writes": self._short_writes,
            "drift": self._drift,
            "clients cut": self._clients_cut,
            "bad net": self._degrade_network,
        }
        if world.plan.members > 1 or world.plan.change_every_s:
            self._kinds |= {
                "isolate": self._isolate,
                "one way": self._one_way,
                "split": self._split,
                "bridge": self._bridge,
                "reject": self._reject,
                "leader killed": lambda: self._crash(world.leader() or self._victim()),
                "leader power": lambda: self._crash(world.leader() or self._victim(), has_power=False),
                "all power": self._cut_all_power,
                "leader isolated": self._isolate_leader,
                "leader paused": self._pause_leader,
                "transfer": self._transfer,
                "turmoil": self._disrupt_election,
                "heirs": self._crash_new_leaders,
                "voter": self._restart_after_vote,
                "figure 8": lambda: Figure8(world, rnd).begin(),
            }
        chosen = world.plan.faults or tuple(self._kinds)
        # No run has all kinds of faults: some bugs appear only under otherwise calm conditions.
        self._chosen = [kind for kind in chosen if rnd.random() < 0.6] or list(chosen)
        if world.plan.has_disk_stalls:
            self._chosen += ["stalled disk", "leader stalled"] * (1 + len(self._chosen) // 4)

    def begin(self) -> None:
        """Schedule the next fault at a random time. Each fault calls this again."""
        self._later(self._random.expovariate(1.0 / self._world.plan.fault_every_s), self._next)

    def _later(self, seconds: float, action: Callable[..., object], *args: object) -> None:
        self._world.timeline.at(self._world.timeline.now + seconds, action, *args)

    def _poll(self, poll: Callable[[], bool], end: float) -> None:
        """Call `poll` every few milliseconds until it returns True, or until the time `end`."""
        if not self._world.is_over and self._world.timeline.now <= end and not poll():
            self._later(POLL_INTERVAL_S, self._poll, poll, end)

    def _next(self) -> None:
        world = self._world
        if world.is_over:
            return
        kind = self._random.choice(self._chosen)
        world.note("fault", kind)
        world.faults[kind] = world.faults.get(kind, 0) + 1
        self._kinds[kind]()
        self.begin()

    # Processes and machines.

    def _victim(self) -> Machine:
        return self._random.choice(self._world.present())

    def _crash(self, machine: Machine, *, has_power: bool = True) -> None:
        """End the process, or switch the machine off, and start it again a little later."""
        if has_power:
            machine.kill()
        else:
            machine.power_cut()
        self._later(self._random.choice((0.0, 0.05, 0.5, 3.0)) + self._random.random() * 0.5, machine.start)

    def _cut_all_power(self) -> None:
        for machine in self._world.present():
            self._crash(machine, has_power=False)

    def _disrupt_election(self) -> None:
        """Cut the leader's power, and restart others during the election."""
        leader = self._world.leader()
        if leader is None:
            return
        leader.power_cut()
        self._later(self._random.choice((0.5, 2.0, 4.0)), leader.start)

        def restart_random_member() -> None:
            machine = self._victim()
            if machine is not leader and not self._world.is_over:
                machine.power_cut()
                machine.start()

        for _ in range(self._random.randint(2, 12)):
            self._later(self._random.uniform(0.8, 3.5), restart_random_member)

    def _crash_new_leaders(self) -> None:
        """For a while, cut the power of each new leader soon after its election. Raft paper, figure 8."""
        world, rnd = self._world, self._random
        end = world.timeline.now + rnd.uniform(3.0, 12.0)
        scheduled_terms: dict[int, None] = {}  # the terms whose leader's power cut is scheduled

        def poll() -> bool:
            leader = world.leader()
            if leader is not None and leader.member is not None and leader.member.service.term not in scheduled_terms:
                scheduled_terms[leader.member.service.term] = None
                self._later(rnd.choice((0.0, 0.05, 0.25, 0.5)) * rnd.random(), down, leader)
            return False

        def down(machine: Machine) -> None:
            if not world.is_over:
                machine.power_cut()
                self._later(rnd.uniform(0.2, 2.0), machine.start)

        self._poll(poll, end)

    def _restart_after_vote(self) -> None:
        """Cut a machine's power just after it has voted for another member, and start it at once."""
        world, machine = self._world, self._victim()
        end = world.timeline.now + 10.0
        voted: int | None = None

        def poll() -> bool:
            nonlocal voted
            member = machine.member
            if member is not None:
                raft = member.driver.node.raft
                vote = raft.vote if raft.vote != raft.id else 0
                if voted is not None and vote not in (0, voted):
                    machine.power_cut()
                    machine.start()
                    return True
                voted = vote
            return False

        self._poll(poll, end)

    def _cut_power_during_io(self) -> None:
        """Cut the power between two operations of the disk."""
        self._victim().volume.cut_in = self._random.choice((1, 2, 3, 5, 8, 13, 30, 100))

    def _stop(self) -> None:
        machine = self._victim()
        machine.stop()
        self._later(self._random.uniform(0.5, 4.0), machine.start)

    def _freeze(self) -> None:
        process = self._victim().process
        if process is not None:
            process.freeze(self._random.choice((0.05, 0.5, 1.5, 4.0)))

    def _pause_leader(self) -> None:
        """Pause the leader until another is elected. When it resumes, it receives the messages about the election last.

        A follower is paused a little before, and for a shorter time, while it waits for a read index: it then repeats
        the request.
        """
        world, rnd = self._world, self._random
        leader = world.leader() or self._victim()
        follower = rnd.choice([machine for machine in world.present() if machine is not leader] or [leader])
        end = world.timeline.now + PAUSE_POLL_S

        def when(machine: Machine, is_reading: bool, then: Callable[[], None]) -> None:
            """Call `then` once the member has a read index request open, or has none, or after PAUSE_POLL_S."""
            member = machine.member
            if member is None or world.is_over:
                return
            if member.read_index.is_idle != is_reading or world.timeline.now > end:
                then()
            else:
                self._later(POLL_INTERVAL_S, lambda: when(machine, is_reading, then))

        def pause(machine: Machine, seconds: float) -> None:
            if machine.process is not None and not world.is_over:
                machine.process.pause(seconds)

        def pause_leader() -> None:
            pause(leader, rnd.choice((0.5, 2.5, 3.0, 4.0)))

        def pause_both() -> None:
            if follower is not leader:
                pause(follower, 0.6)
            # By then a quorum without the follower has confirmed its request.
            response_s = rnd.uniform(7.0, 12.0) * world.network.delay_s
            self._later(response_s, lambda: when(leader, is_reading=False, then=pause_leader))

        when(follower, is_reading=True, then=pause_both)

    def _drift(self) -> None:
        """Change the rate of a machine's clock, within the tolerance of leases."""
        machine = self._victim()
        machine.clock_rate = self._random.uniform(0.97, 1.03)
        if machine.process is not None:
            machine.process.drift(machine.clock_rate)

    # Disks.

    def _slow_disk(self) -> None:
        volume = self._victim().volume
        volume.sync_s = self._random.choice((0.002, 0.02, 0.2))

        self._later(self._random.uniform(0.5, 4.0), setattr, volume, "sync_s", 0.000_2)

    def _stall_disk(self, machine: Machine, slow_s: float, stall_s: float) -> None:
        """Make a disk slow for `slow_s` seconds, and then block its syncs for `stall_s` seconds.

        If it is slow first, the member moves its syncs to the helper, and so waits with its timers running.
        """
        world, volume = self._world, machine.volume
        volume.sync_s = 0.03

        def stall() -> None:
            volume.sync_s = 0.000_2
            if not world.is_over:
                volume.stalled_until = world.timeline.now + stall_s

        self._later(slow_s, stall)

    def _full_disk(self) -> None:
        volume = self._victim().volume
        volume.is_full = True

        self._later(self._random.uniform(0.2, 2.0), setattr, volume, "is_full", False)

    def _disk_error(self) -> None:
        operation = self._random.choice(("write", "sync", "truncate", "allocate", "rename", "create"))
        code = self._random.choice((errno.EIO, errno.ENOSPC))
        self._victim().volume.failure = (operation, self._random.choice(DISK_PATHS), code)

    def _short_writes(self) -> None:
        volume = self._victim().volume
        volume.short_writes = 0.2

        self._later(self._random.uniform(0.5, 3.0), setattr, volume, "short_writes", 0.0)

    # The network.

    def _names(self) -> list[str]:
        return [machine.name for machine in self._world.present()]

    def _join_later(self) -> None:
        """End all partitions after a random time."""
        self._later(self._random.choice((0.3, 1.0, 3.0, 6.0)), self._world.network.join)

    def _isolate(self) -> None:
        self._world.network.isolate(self._victim().name, self._names())
        self._join_later()

    def _isolate_leader(self) -> None:
        leader = self._world.leader()
        if leader is not None:
            self._world.network.isolate(leader.name, self._names())
            self._join_later()

    def _reject(self) -> None:
        """Reset connections and refuse new ones, as a firewall does, while the machine keeps running."""
        machine = self._world.leader() or self._victim()
        others = [name for name in self._names() if name != machine.name and self._random.random() < 0.8]
        self._world.network.reject(machine.name, others)
        self._join_later()

    def _one_way(self) -> None:
        """Cut one direction of some of the links of a random machine."""
        victim = self._victim().name
        for other in self._names():
            if self._random.random() < 0.7:
                if self._random.random() < 0.5:
                    self._world.network.cut(victim, other)
                else:
                    self._world.network.cut(other, victim)
        self._join_later()

    def _split(self) -> None:
        """Partition the machines into two random groups."""
        sides = {name: self._random.random() < 0.5 for name in self._names()}
        for source, side in sides.items():
            for other, other_side in sides.items():
                if side != other_side:
                    self._world.network.cut(source, other)
        self._join_later()

    def _bridge(self) -> None:
        """Partition two machines from each other, while the others can still reach both."""
        names = self._names()
        if len(names) < 2:
            return
        first, other = self._random.sample(names, 2)
        self._world.network.isolate(first, [other])
        self._join_later()

    def _clients_cut(self) -> None:
        """Partition a random machine from about half of the clients."""
        clients = [client.name for client in self._world.clients if self._random.random() < 0.5]
        self._world.network.isolate(self._victim().name, clients)
        self._join_later()

    def _degrade_network(self) -> None:
        network, rnd = self._world.network, self._random
        network.delay_s = rnd.choice((0.0005, 0.005, 0.05))
        network.loss = rnd.choice((0.0, 0.02, 0.2))
        network.repeats = rnd.choice((0.0, 0.1))
        network.stragglers = rnd.choice((0.0, 0.05))
        self._later(rnd.uniform(1.0, 5.0), network.improve)

    def _transfer(self) -> None:
        """Make the leader transfer its leadership to a random member."""
        leader = self._world.leader()
        if leader is None or leader.process is None:
            return
        target = self._victim()
        if target.member is None or leader.member is None:
            return
        service, member_id = leader.member.service, target.member.service.member_id

        def move() -> None:
            service.driver.node.transfer_leader(member_id)
            service.driver.wake()

        leader.process.call_soon(move)
