"""Whether a cluster's credentials are sufficient for backups."""

from __future__ import annotations

from contextlib import closing, suppress

from balsad.balsadm.backup.changes.member import StreamEndedError, open_overlap
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.session import ClusterSession
from balsad.client.client import Client
from balsad.client.messages import SnapshotRequest, SnapshotResponse


def require_backup_access(session: ClusterSession) -> None:
    """Begin a snapshot and a watch of all keys, and cancel both. Raises Problem."""
    try:
        session.call(_begin(session.client, session.timeout_s))
    except Problem as problem:
        # etcd 3.5 has its own text for a snapshot request whose certificate names no user.
        if problem.id in ("user-wanted", "not-permitted") or "user not found" in str(problem.facts.get("reason")):
            raise Problem("backup-not-permitted", code=USAGE, reason=problem.facts["reason"]) from problem
        raise


async def _begin(client: Client, timeout_s: float) -> None:
    deadline = client.channel.stream_deadline(timeout_s)
    stream = await client.channel.stream("/etcdserverpb.Maintenance/Snapshot", deadline=deadline)
    try:
        stream.send(SnapshotRequest(), last=True)
        await stream.receive(SnapshotResponse)
    finally:
        stream.cancel()
    with suppress(StreamEndedError), closing(await open_overlap(client, 1, 0)):
        pass
