"""Copies the part of a running member's files that has its v2 store. Older WAL segments are not transferred."""

from __future__ import annotations

import os
from typing import Final

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "recent_log.sh")


def fetch_recent_log(host: MemberHost, data_dir: str) -> None:
    """Copy the newest raft snapshot and the log after it into a new data dir. Raises Problem, OSError."""
    machine, snap_dir, wal_dir = machine_of(host), f"{data_dir}/member/snap", f"{data_dir}/member/wal"
    os.makedirs(snap_dir)
    os.makedirs(wal_dir)
    machine.fetch(_SCRIPT.call("pack_last_snapshot", f"{host.data_dir}/member/snap"), snap_dir)
    index = max((name.removesuffix(".snap")[-16:] for name in os.listdir(snap_dir)), default="0" * 16)
    machine.fetch(_SCRIPT.call("pack_log_after", host.wal_dir or f"{host.data_dir}/member/wal", index), wal_dir)
