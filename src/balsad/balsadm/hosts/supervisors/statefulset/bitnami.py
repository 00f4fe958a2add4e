"""Handles the start script and the pre-stop hook of Bitnami's etcd chart, so that neither undoes a repair.

Before chart 11, the hook removes the member and logs that beside the data dir. If the start script finds that
log, it deletes the contents of the data dir. It fails if `member_id` is not the member's ID.

`hold.py` disarms the hook while it stops a member, and rearms it afterwards. All functions raise Problem.
"""

from __future__ import annotations

import os
from typing import Final

from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.directories import PERSIST
from balsad.balsadm.hosts.evidence import member_id_in_wal
from balsad.balsadm.hosts.files import read_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.pods.exec import run_in_member
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.kubectl.api import Resource

VOLUME: Final = "/bitnami/etcd"
_SCRIPT: Final = PERSIST + load_script(__name__, "bitnami.sh")


def is_chart(host: MemberHost) -> bool:
    """Whether the member's data is on the chart's volume, so that repairs keep their files beside the data dir."""
    return host.side_dir.startswith(VOLUME)


def has_hook(host: MemberHost, container: Resource) -> bool:
    command = container.get("lifecycle", {}).get("preStop", {}).get("exec", {}).get("command", ())
    return is_chart(host) and len(command) == 1 and os.path.basename(command[0]).startswith("prestop")


def wrong_id_file(host: MemberHost, member_id: str) -> str:
    """The path of the file `member_id` if it is empty or has another ID; otherwise nothing."""
    path = f"{host.data_dir}/member_id"
    text = read_file(machine_of(host), path) if is_chart(host) else None
    return "" if text is None or text.strip() == member_id else path


def disarm_hook(host: MemberHost) -> None:
    _run(host, "disarm_hook")


def rearm_hook(host: MemberHost) -> None:
    _run(host, "rearm_hook")


def adopt_data(host: MemberHost, stamp: str) -> None:
    """Make the start script accept the data that was just put in place."""
    server = EtcdServer(name=host.name, endpoints=(), data_dir=host.data_dir, wal_dir=host.wal_dir)
    member_id = member_id_in_wal(machine_of(host), server)
    machine_of(host).run((placement.variables(host, stamp=stamp) + _SCRIPT).call("adopt_data", member_id))


def _run(host: MemberHost, function: str) -> None:
    """Run a function of bitnami.sh in a helper pod or, while the member runs, in its own container.

    The chart's image has a shell, so the volume of a running member needs no second mount.
    """
    script = (placement.variables(host) + _SCRIPT).call(function)
    try:
        machine_of(host).run(script)
    except FilesInUse:
        run_in_member(host.ssh, host.name, script)
