"""Saves one member's snapshot in a local file, as repairs do before they change anything."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final

from balsad.balsadm.backup.members.source import SourceMember
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.files import persist
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.output.progress import stage
from balsad.server.env.real import real_env

_WRITE_AHEAD_BYTES: Final = 32 << 20


def save_snapshot(
    cluster: ClusterClient, member: MemberStatus, path: str, receive: Callable[[bytes], object] = len
) -> None:
    """Write a member's snapshot, synced. `receive` gets each piece as well. Raises Problem, OSError."""
    size_bytes = 0 if member.status is None else member.status.dbSize
    part = f"{path}.part"
    require_space(path, size_bytes)
    with stage("backup.progress-download", size_bytes) as advance, open(part, "wb") as file:
        started = received = 0  # the bytes that the kernel was asked to write out, and all bytes so far

        def receive_piece(piece: bytes) -> None:
            nonlocal started, received
            receive(piece)
            advance(len(piece))
            received += len(piece)
            if received - started > _WRITE_AHEAD_BYTES:  # so that the sync has little left to do
                real_env().disk.begin_write(file.fileno(), started, received - started)
                started = received

        SourceMember(cluster.client, cluster.loop, cluster.timeout_s).save(member, part, receive_piece)
    persist(part)
    os.rename(part, path)
    persist(path)
