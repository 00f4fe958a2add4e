"""Loss of the majority: all machines lose power, and only one comes back, as a new cluster.

The machine with the most advanced log becomes the cluster, by the code of `balsadm recover quorum`, and applies its
whole log. No acknowledged write may be missing, so all rules still hold.
"""

from __future__ import annotations

import random
from dataclasses import replace
from typing import TYPE_CHECKING

from balsad.balsadm.operations.recover.survivors import choose_survivor, commit_whole_log
from balsad.balsadm.survey.member_files.positions import read_log_end
from balsad.server.storage import DataDir
from balsad.sim.disk import SimDisk
from balsad.sim.loop import Process

if TYPE_CHECKING:
    from balsad.sim.world import World


def rebuild(world: World, rnd: random.Random) -> None:
    """Keep one machine and restart it as a new single-member cluster."""
    machines = world.present()
    process = Process(world.timeline, "rebuild")
    disks = {}
    for machine in machines:
        machine.power_cut()
        machine.volume.heal()
        disks[machine.name] = SimDisk(machine.volume, process, rnd)
    survivors = rnd.sample(machines, len(machines) // 2 + 1)
    chosen = choose_survivor(
        [
            read_log_end(disks[survivor.name], survivor.name, DataDir(survivor.config.data_dir).wal)
            for survivor in survivors
        ]
    )
    for machine in machines:
        machine.is_removed = machine.name != chosen.name
        if not machine.is_removed:
            tail = commit_whole_log(disks[machine.name], DataDir(machine.config.data_dir).wal)
            machine.volume.unlock()
            machine.config = replace(machine.config, force_new_cluster=True)
            world.note("rebuild", machine.name, chosen.term, chosen.index, tail)
    # A lost member may have led a term that the others never saw. That term can be used again.
    world.witness.leaders.clear()
    process.kill()
