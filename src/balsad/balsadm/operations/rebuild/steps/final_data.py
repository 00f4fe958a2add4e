"""The steps that bring the new data up to date once all members have stopped, for a source that can change.

Usually the planner has made the new data, and `plan.has_new_db` is true. The steps then change nothing, unless FETCH
finds that a log has grown since. It then discards the new db and reads the source again. If that leaves only a copy of
its files, APPLY and MAKE make the new data from it.

Each step returns the updated plan, which the runner stores in the journal. All steps raise Problem.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from balsad.balsadm.base.problem import DoesNotRestore, Problem
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.steps import Operation, Step, StepState, facts_of
from balsad.balsadm.operations.member_data.archives import NEW_DB, NEW_PATCH
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.rebuild.sources.interface import Workspace
from balsad.balsadm.operations.rebuild.sources.kinds import kinds_to_try, survivor_of
from balsad.balsadm.operations.rebuild.sources.survivor_logs import (
    SNAPSHOT,
)
from balsad.balsadm.operations.rebuild.sources.thorough_rebuild import ThoroughRebuildSource


def final_data_steps(rebuild: Operation[ClusterPlan], work: Workspace) -> list[Step]:
    fields = {"member": rebuild.plan.survivor}
    return [
        Step(RebuildStep.FETCH, partial(_fetch, rebuild, work), fields, is_listed=False),
        Step(RebuildStep.APPLY, partial(_apply, rebuild, work), fields, is_listed=False),
        Step(RebuildStep.MAKE, partial(_make, rebuild, work), fields, is_listed=False),
    ]


def _fetch(rebuild: Operation[ClusterPlan], work: Workspace) -> ClusterPlan:
    """Read the best survivor's data again, unless the new db already has all its writes."""
    plan, journal = rebuild.plan, rebuild.journal
    planned = survivor_of(plan, work)
    newest = planned.newest_member()
    if newest == plan.survivor and planned.is_current():
        return plan

    journal.discard(NEW_DB, NEW_PATCH, SNAPSHOT, *map(archive_name, plan.members))
    on_all(plan.joining_hosts, lambda host: staging.discard(host, plan.stamp))  # their copies of the outdated db
    plan = plan.without_new_db().with_survivor(newest)
    # A run that is killed from here on must not take the new files for those of the old plan.
    journal.write(RebuildStep.FETCH, StepState.BEGUN, **facts_of(plan))
    return next(filter(None, (source.fetch() for source in kinds_to_try(plan, work))))


def _apply(rebuild: Operation[ClusterPlan], work: Workspace) -> ClusterPlan:
    """Apply the whole log to a db file, if FETCH has left only a copy."""
    if rebuild.plan.has_new_db:
        return rebuild.plan
    with _failing_if_damaged(rebuild):
        return ThoroughRebuildSource(rebuild.plan, work).apply_log()


def _make(rebuild: Operation[ClusterPlan], work: Workspace) -> ClusterPlan:
    """Make the members' data from that db file."""
    plan = rebuild.plan
    if plan.has_new_db:
        return plan
    if not os.path.exists(rebuild.journal.path(SNAPSHOT)):  # an interrupted run has used it up
        plan = _apply(rebuild, work)
    with _failing_if_damaged(rebuild):
        return survivor_of(plan, work).make_data()


@contextmanager
def _failing_if_damaged(rebuild: Operation[ClusterPlan]) -> Iterator[None]:
    """End the operation if the copy does not restore. Resuming would not help, and no data has been replaced."""
    try:
        yield
    except DoesNotRestore as problem:
        broken = Problem("source-broken", member=rebuild.plan.survivor, reason=problem.facts["reason"])
        raise rebuild.fail(broken) from problem
