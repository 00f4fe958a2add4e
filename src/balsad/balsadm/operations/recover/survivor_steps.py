"""The steps of a rebuild that turn a surviving member's data dir into the new cluster's data.

`NewCluster` runs them once all members have stopped. Each leaves its result in the journal's directory:

    the survivor's data dir -FETCH-> COPY -APPLY-> SNAPSHOT -MAKE-> NEW_DB, and an archive with each member's log

For a survivor that starts alone, FETCH does all of it if it can: see survivor_patch.py.

Usually the planner has done all this before the stop, and `plan.has_new_db` is true. The steps then change nothing,
unless FETCH finds that a log has grown since. It then discards the new db, so that APPLY and MAKE make it again.

Each step returns the updated plan, which the runner stores in the journal. All steps raise Problem.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial

from balsad.balsadm.base.problem import DoesNotRestore, Problem
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.steps import Operation, Step, StepState, facts_of
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.recover.new_data import NEW_DB, NEW_PATCH
from balsad.balsadm.operations.recover.source_conversion import SourceFile, make_data, with_applied_log
from balsad.balsadm.operations.recover.survivor_copy import is_db_current, planned_first
from balsad.balsadm.operations.recover.survivor_patch import make_patch
from balsad.balsadm.operations.recover.survivors import (
    COPY,
    SNAPSHOT,
    apply_whole_log,
    choose_survivor,
    survey,
)


def survivor_steps(rebuild: Operation[ClusterPlan], stage_patch: Callable[[ClusterPlan], bool]) -> list[Step]:
    """`stage_patch` has the survivor's host make the new db, and returns False if its own has changed."""
    fields = {"member": rebuild.plan.survivor}
    return [
        Step(RebuildStep.FETCH, partial(_fetch, rebuild, stage_patch), fields, is_listed=False),
        Step(RebuildStep.APPLY, partial(_apply, rebuild), fields, is_listed=False),
        Step(RebuildStep.MAKE, partial(_make, rebuild), fields, is_listed=False),
    ]


def _fetch(rebuild: Operation[ClusterPlan], stage_patch: Callable[[ClusterPlan], bool]) -> ClusterPlan:
    """Copy the best survivor's data dir, unless the new db already has all its writes."""
    plan, journal = rebuild.plan, rebuild.journal
    survivor = plan.survivor if plan.is_survivor_named else _newest_survivor(plan, journal.directory)
    if survivor == plan.survivor and is_db_current(plan, journal) and (not plan.is_patched or stage_patch(plan)):
        return plan

    journal.discard(NEW_DB, NEW_PATCH, SNAPSHOT, *map(archive_name, plan.members))
    on_all(plan.joining_hosts, lambda host: staging.discard(host, plan.stamp))  # their copies of the outdated db
    plan = plan.without_new_db().with_survivor(survivor)
    # A run that is killed from here on must not take the new files for those of the old plan.
    journal.write(RebuildStep.FETCH, StepState.BEGUN, **facts_of(plan))
    patched = make_patch(plan, journal.directory) if plan.is_survivor_first else None
    if patched is not None and stage_patch(patched):
        return patched
    HostWork(plan.host_of(survivor), plan.stamp).fetch_data_dir(journal.path(COPY))
    return plan


def _newest_survivor(plan: ClusterPlan, directory: str) -> str:
    """Return the member with the newest log, now that no log can grow any more."""
    logs = survey([HostWork(host, plan.stamp) for host in plan.hosts], directory)
    # Raises if the planned survivor has become unreadable: another log may lack acknowledged writes.
    choose_survivor(logs, wanted=plan.survivor)
    return choose_survivor(planned_first(logs, plan.survivor), cluster_id=plan.old_cluster_id).name


def _apply(rebuild: Operation[ClusterPlan]) -> ClusterPlan:
    """Apply the whole log of the copy to a db file."""
    plan, journal = rebuild.plan, rebuild.journal
    if plan.has_new_db:
        return plan
    try:
        uncommitted_entries = apply_whole_log(journal.path(COPY), journal.path("work"), journal.path(SNAPSHOT))
    except Problem as problem:
        _fail_if_damaged(rebuild, problem)
        raise
    return with_applied_log(plan, journal.directory, uncommitted_entries)


def _make(rebuild: Operation[ClusterPlan]) -> ClusterPlan:
    """Make the members' data from that db file."""
    plan, snapshot = rebuild.plan, rebuild.journal.path(SNAPSHOT)
    if plan.has_new_db:
        return plan
    if not os.path.exists(snapshot):  # `make_data` of an interrupted run has moved it
        plan = _apply(rebuild)
    try:
        return make_data(plan, SourceFile(snapshot, plan.survivor, is_from_member=True), rebuild.journal.directory)
    except Problem as problem:
        _fail_if_damaged(rebuild, problem)
        raise


def _fail_if_damaged(rebuild: Operation[ClusterPlan], problem: Problem) -> None:
    """End the operation if the copy does not restore. Resuming would not help, and no data has been replaced."""
    if isinstance(problem, DoesNotRestore):
        broken = Problem("source-broken", member=rebuild.plan.survivor, reason=problem.facts["reason"])
        raise rebuild.fail(broken) from problem
