"""Prebuilt data directories for joining members, like those that `balsadm recover member` sends."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from balsad.server.membership.versions import Version
from balsad.server.offline.seed import seed_empty
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError
from sim.disk import SimDisk
from sim.loop import Dead

if TYPE_CHECKING:
    from sim.client import Client
    from sim.machine import Machine


def hand_data(client: Client, leader: Machine, machine: Machine, member_id: int) -> bool:
    """Give a machine its data directory. Returns False if that failed; its disk is then as it was."""
    if leader.member is None or machine.volume.root.names:
        return False  # or it was started meanwhile, as all are when the faults end
    disk = SimDisk(machine.volume, client.process, random.Random(0))
    place, version = DataDir(machine.config.data_dir), Version.parse(machine.config.level.release).minor_only()
    try:
        seed_empty(disk, place, member_id, leader.member.service.cluster_id, version)
        for directory in (place.snap, place.wal, place.member, place.path, "/"):
            disk.sync_dir(directory)
    except (StorageError, OSError, Dead):  # the disk or the machine fails
        machine.volume.root.names.clear()
        return False
    finally:
        machine.volume.unlock()
    return True
