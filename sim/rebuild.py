"""Loss of the majority: all machines lose power, and only one comes back, as a new cluster.

The code of `balsadm recover quorum` chooses the survivor, applies its whole log, and writes its new db and log.
It works on real files, so the survivor's are copied out of the simulated disk and back. Only the revision is not
raised: the checkers follow one sequence of revisions. No acknowledged write may be missing, so all rules still hold.
"""

from __future__ import annotations

import os
import random
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from balsad.balsadm.history.opening.v2_keys import read_v2
from balsad.balsadm.history.opening.verifier import trim
from balsad.balsadm.history.wal_replay.intact_data import NotIntactError, applied_log
from balsad.balsadm.history.wal_replay.logged_puts import LoggedPuts
from balsad.balsadm.operations.member_data.archives import restore_options, skipped_index
from balsad.balsadm.operations.rebuild.sources.survivor_logs import apply_whole_log, choose_survivor
from balsad.balsadm.survey.member_files.local_positions import read_log_end
from balsad.server.offline.new_member import found_cluster, rewrite_db, write_log
from balsad.server.offline.scan_disk import ScratchDisk
from balsad.server.offline.unpublished_dir import UnpublishedDir
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.wal.segments import SEGMENT_BYTES
from sim.disk import SimDisk
from sim.loop import Process

if TYPE_CHECKING:
    from sim.machine import Machine
    from sim.world import World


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
            uncommitted = _replace_data(machine, disks[machine.name], chosen.index)
            machine.volume.unlock()
            world.note("rebuild", machine.name, chosen.term, chosen.index, uncommitted)
    world.witness.leaders.clear()  # the terms of the new cluster begin at 1
    process.kill()


def _replace_data(machine: Machine, disk: SimDisk, last_index: int) -> int:
    """Give the machine the data of a new cluster. Returns the number of entries that were above its commit index."""
    simulated = DataDir(machine.config.data_dir)
    with tempfile.TemporaryDirectory() as scratch:
        old, new = DataDir(f"{scratch}/old"), DataDir(f"{scratch}/new")
        _copy_out(disk, simulated, old)
        os.makedirs(new.snap)
        uncommitted = apply_log(old, new.db, scratch)

        cluster = found_cluster(restore_options(new.db, machine.name, {machine.name: [machine.url]}, ""), str)
        skipped = skipped_index(last_index, revision=0)
        rewrite_db(ScratchDisk(), cluster, new.db, 0, check_it=None, skipped_index=skipped)
        trim(new.db)
        write_log(ScratchDisk(), cluster, UnpublishedDir(new.snap, new.db, new.wal), read_v2(old.path).saved, skipped)
        _copy_in(disk, new, simulated)
    return uncommitted


def apply_log(old: DataDir, target: str, scratch: str) -> int:
    """As in the command, files that cannot be used as they are get salvaged."""
    try:
        with tempfile.TemporaryFile(dir=scratch) as file:
            puts = LoggedPuts(file)
            for path in sorted(Path(old.wal).glob("*.wal")):
                with path.open("rb") as segment:
                    puts.add_segment(segment)
            with applied_log(old.db, old.wal, scratch, lambda: puts) as applied:
                applied.disk.save(target)
                return applied.uncommitted
    except NotIntactError:
        return apply_whole_log(old.path, f"{scratch}/work", target)


def _copy_out(disk: SimDisk, source: DataDir, target: DataDir) -> None:
    for directory, real in ((source.snap, target.snap), (source.wal, target.wal)):
        os.makedirs(real)
        for name in disk.listdir(directory):
            fd = disk.open(f"{directory}/{name}", os.O_RDONLY)
            Path(real, name).write_bytes(disk.pread(fd, disk.size(fd), 0))
            disk.close(fd)
            if name.endswith(".wal"):  # a shorter segment would count as truncated
                os.truncate(Path(real, name), SEGMENT_BYTES)


def _copy_in(disk: SimDisk, source: DataDir, target: DataDir) -> None:
    for real, directory in ((source.snap, target.snap), (source.wal, target.wal)):
        for name in disk.listdir(directory):
            disk.unlink(f"{directory}/{name}")
        for path in sorted(Path(real).iterdir()):
            with path.open("rb") as file:  # without most of the zeros at the end of a segment
                content = file.read(1 << 15 if path.suffix == ".wal" else -1)
            fd = disk.open(f"{directory}/{path.name}", os.O_WRONLY | os.O_CREAT)
            disk.pwrite(fd, content, 0)
            disk.fsync(fd)
            disk.close(fd)
        disk.sync_dir(directory)
