"""A compaction without a defragmentation, as the guard runs it."""

from __future__ import annotations

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import log_in
from balsad.balsadm.operations.engine.steps import Action
from balsad.errors import CompactedError


def compaction(revision: int) -> Action:
    def compact(cluster: ClusterClient) -> bool:
        """Returns False if the history was compacted already."""
        try:
            cluster.run(cluster.client.kv.compact(revision, timeout=cluster.timeout_s))
        except CompactedError:
            return False
        return True

    def verify(cluster: ClusterClient) -> None:
        cluster.run(log_in(cluster.client))
        if compact(cluster):  # unlike a read of an old revision, this needs no permission for a key
            raise Problem("compaction-unobserved", revision=revision)

    return Action(do=compact, verify=verify)
