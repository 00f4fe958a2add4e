"""Whether a cluster's credentials are sufficient for backups."""

from __future__ import annotations

import time
from contextlib import closing, suppress
from typing import Final

from balsad.balsadm.backup.members.member import StreamEndedError, open_overlap
from balsad.balsadm.base.problem import USAGE, NotPermitted, Problem, UserWanted
from balsad.balsadm.cluster.session import ClusterSession
from balsad.client.client import Client
from balsad.client.messages import SnapshotRequest, SnapshotResponse

_ATTEMPTS: Final = 6
_PAUSE_S: Final = 1.0


class BackupNotPermitted(Problem):
    """The user may not take a snapshot."""


def require_backup_access(session: ClusterSession) -> None:
    """Begin a snapshot and a watch of all keys, and cancel both. Raises Problem."""
    for attempt in range(1, _ATTEMPTS + 1):
        try:
            session.call(_begin(session.client, session.timeout_s))
            return
        except Problem as problem:
            reason = str(problem.facts.get("reason"))
            if isinstance(problem, UserWanted | NotPermitted):
                raise BackupNotPermitted("backup-not-permitted", code=USAGE, reason=reason) from problem
            # A member that has not yet applied the login rejects its token, and a stream is not retried by the client.
            if "invalid auth token" not in reason or attempt == _ATTEMPTS:
                raise
        time.sleep(_PAUSE_S)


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
