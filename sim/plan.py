"""Plan of a run: how many clients, faults and changes it has."""

from __future__ import annotations

import random
from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """Settings of a run; times are averages in simulated seconds."""

    members: int = 1  # number of initial members
    clients: int = 4  # they read and write keys
    readers: int = 0  # clients that only read
    lease_clients: int = 2
    watchers: int = 3
    keys: int = 6  # number of keys that clients write concurrently
    seconds: float = 15.0  # duration of the faults
    think_s: float = 0.15  # a client's pause between two requests
    timeout_s: float = 8.0  # timeout of a client's request
    fault_every_s: float = 2.0
    change_every_s: float = 0.0  # interval between membership changes; 0: no changes
    compact_chance: float = 0.01  # probability that a client compacts instead of its next request
    delay_s: float = 0.0005  # of the network
    stragglers: float = 0.0  # the share of packets that come later, by up to `straggle_s`
    straggle_s: float = 1.0
    guests: int = 0  # users whose permission changes; 0: no authentication
    is_seeded: bool = False  # whether new members get a finished data dir
    is_rebuilt: bool = False  # whether the majority is lost at the end, and the cluster rebuilt from one machine
    has_small_budgets: bool = False  # whether the memory budgets are a few kilobytes
    has_disk_stalls: bool = False  # whether a third or more of the faults are stalled disks
    pre_vote: bool | None = None  # None: random
    faults: tuple[str, ...] = ()  # empty: all applicable faults
    settings: tuple[tuple[str, object], ...] = ()  # member settings, in place of random ones


SECONDS = 60.0


def plan_of(seed: int, *, members: int = 0, seconds: float = 0.0) -> Plan:
    """The plan of a seed: usually three or five members, sometimes one; many runs change their members.

    `members` and `seconds` replace the random values.
    """
    rnd = random.Random(f"{seed} plan")
    clients, think_s = rnd.choice(((4, 0.15), (8, 0.3), (8, 0.12), (3, 0.05)))
    plan = Plan(
        members=rnd.choices((1, 2, 3, 4, 5), (2, 1, 9, 1, 3))[0],
        clients=clients,
        readers=rnd.choice((0, 2, 4)),
        lease_clients=rnd.choice((1, 2, 3)),
        watchers=rnd.choice((2, 3, 4)),
        keys=rnd.choice((1, 3, 6)),
        seconds=SECONDS,
        think_s=think_s,
        timeout_s=rnd.choice((2.0, 5.0, 8.0)),
        fault_every_s=rnd.choice((1.0, 2.0, 4.0)),
        change_every_s=rnd.choice((0.0, 2.0, 5.0)),
        compact_chance=rnd.choice((0.003, 0.01, 0.03)),
        delay_s=rnd.choice((0.0005, 0.0005, 0.005, 0.03)),
        stragglers=rnd.choice((0.0, 0.0, 0.01)),
        guests=random.Random(f"{seed} guests").choice((0, 0, 0, 1, 2)),
        has_small_budgets=random.Random(f"{seed} small").random() < 0.5,
    )
    plan = replace(plan, members=members or plan.members, seconds=seconds or plan.seconds)
    is_rebuilt = plan.members > 1 and not plan.change_every_s and random.Random(f"{seed} rebuild").random() < 0.5
    is_seeded = random.Random(f"{seed} finished").random() < 0.5
    return replace(plan, is_rebuilt=is_rebuilt, is_seeded=is_seeded)
