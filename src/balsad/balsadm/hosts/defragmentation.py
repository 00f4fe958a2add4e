"""Manages the files of a defragmentation on a member's host: its space, its final rename, and abandoned copies.

etcd leaves `member/snap/db.tmp*` behind when the disk fills during the copy, and removes it only at its next
start. All functions raise Problem.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import PERSIST, free_bytes, persist, sync_renames
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.placement import DATA_LOCK
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = PERSIST + DATA_LOCK + load_script(__name__, "defragmentation.sh")


def available_bytes(host: MemberHost) -> int | None:
    """The free space beside the db file once abandoned copies are removed; None if the host has no `df`."""
    free = free_bytes(machine_of(host), f"{host.data_dir}/member/snap")
    if free is None:
        return None
    sizes_kib = machine_of(host).read(_SCRIPT.call("abandoned_kib", data=host.data_dir), is_live=True).split()
    return free + 1024 * sum(map(int, sizes_kib))


@contextmanager
def durable_defragmentation(host: MemberHost | None) -> Iterator[None]:
    """Sync the rename with which a defragmentation in the block replaces the db file. `host` is None without access."""
    if host is None or not supervisor_of(host).is_data_reachable_while_running:
        yield
        return
    machine, directory = machine_of(host), f"{host.data_dir}/member/snap"
    with suppress(HostUnreachable):  # the defragmentation itself needs only the API
        sync_renames(machine, directory)
    yield
    with suppress(HostUnreachable):
        persist(machine, directory)


def remove_abandoned_copies(host: MemberHost) -> list[str]:
    """Remove the temporary db files that no process has open, and return their paths."""
    return machine_of(host).run(_SCRIPT.call("remove_abandoned", data=host.data_dir)).splitlines()
