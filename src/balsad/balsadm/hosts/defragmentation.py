"""The temporary files of a defragmentation, `member/snap/db.tmp*`. All functions raise Problem.

etcd leaves such a file behind when the disk fills during the copy, and removes it only at its next start.
"""

from __future__ import annotations

from typing import Final

from balsad.balsadm.hosts.directories import PERSIST, free_bytes
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.placement import DATA_LOCK
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = PERSIST + DATA_LOCK + load_script(__name__, "defragmentation.sh")


def available_bytes(host: MemberHost) -> int | None:
    """The free space beside the db file once abandoned copies are removed; None if the host has no `df`."""
    free = free_bytes(machine_of(host), f"{host.data_dir}/member/snap")
    if free is None:
        return None
    sizes_kib = machine_of(host).run(_SCRIPT.call("abandoned_kib", data=host.data_dir)).split()
    return free + 1024 * sum(map(int, sizes_kib))


def remove_abandoned_copies(host: MemberHost) -> list[str]:
    """Remove those that no process has open, and return their paths."""
    return machine_of(host).run(_SCRIPT.call("remove_abandoned", data=host.data_dir)).splitlines()
