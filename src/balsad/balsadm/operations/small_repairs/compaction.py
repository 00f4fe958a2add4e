"""A compaction without a defragmentation, as the guard runs it."""

from __future__ import annotations

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import log_in
from balsad.balsadm.operations.engine.steps import Action
from balsad.errors import CompactedError


def compaction(revision: int) -> Action:
    """Return the action that drops the history below `revision`."""

    def compact(cluster: ClusterClient) -> bool:
        """Request the compaction. Returns False if the history was compacted already."""
        try:
            cluster.run(cluster.client.kv.compact(revision, timeout=cluster.timeout_s))
        except CompactedError:
            return False
        return True

    def verify(cluster: ClusterClient) -> None:
        """Expect a second request to be refused. Unlike a read of an old revision, it needs no permission for a key."""
        cluster.run(log_in(cluster.client))
        if compact(cluster):
            raise Problem("compaction-unobserved", revision=revision)

    return Action(do=compact, verify=verify)
