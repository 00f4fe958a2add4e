"""Verifies the result of `recover space` on each voter.

The runner calls `require` after the last step. Clients keep writing, so a defragmented file need not be smaller than in
`survey.baseline`, the state before the operation. The first matching row decides:

    the db file                          counts as defragmented
    has shrunk                           yes
    has an unknown amount of free space  only if the member's metrics count a defragmentation
    is mostly free space                 no
    is mostly used                       unless the metrics count none; unreadable metrics are no objection
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus, free_db_bytes
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.recover.space_plan import SpacePlan
from balsad.base.load import PROBE_KEY
from balsad.errors import CompactedError

_DEFRAGMENTATIONS: Final = "etcd_disk_backend_defrag_duration_seconds_count"
_NEGLIGIBLE_BYTES: Final = 256 << 10


@dataclass(frozen=True, slots=True, kw_only=True)
class SpaceGoal(Goal[SpacePlan]):
    """The history is dropped, and each voter that was healthy has released its free pages."""

    keeps_history: bool = False

    def require(self, survey: FinalState, plan: SpacePlan | None) -> None:
        assert plan is not None
        for member in survey.members:
            was_healthy = f"{member.member.ID:x}" in survey.baseline.healthy
            if member.member.isLearner or not was_healthy or member.status is None:
                continue
            if not self.keeps_history and plan.revision > 1:  # there is no history below the first revision
                _require_compacted(survey.cluster, member, plan.revision)
            _require_defragmented(survey, member)


def _require_defragmented(survey: FinalState, member: MemberStatus) -> None:
    """Require that the db file has shrunk or, since clients keep writing, that it was rewritten and is mostly used."""
    assert member.status is not None
    size, size_before = member.status.dbSize, survey.baseline.db_bytes.get(member.name)
    if size_before is not None and size < size_before:
        return
    free = free_db_bytes(member.status)
    if free is None:
        if not survey.cluster.metrics(member).value(_DEFRAGMENTATIONS):
            raise Problem("defragmentation-unobserved", member=member.name)
        return
    is_mostly_free = free > max(size // 2, _NEGLIGIBLE_BYTES)
    # Pages that a compaction has freed count as used until a later commit, so the member's own count is asked too.
    if is_mostly_free or survey.cluster.metrics(member).value(_DEFRAGMENTATIONS) == 0:
        raise Problem("goal-not-defragmented", member=member.name, size=humanize_bytes(free))


def _require_compacted(cluster: ClusterClient, member: MemberStatus, revision: int) -> None:
    """Require that the member refuses a read below `revision`."""
    try:
        cluster.at(
            member.endpoint,
            lambda client: client.kv.get(PROBE_KEY, revision=revision - 1, count_only=True, timeout=cluster.timeout_s),
        )
    except CompactedError:
        return
    raise Problem("compaction-unobserved", revision=revision)
