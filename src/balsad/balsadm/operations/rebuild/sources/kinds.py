"""Selects the kind of a rebuild's source. No other module asks which kind it is."""

from __future__ import annotations

from typing import Any

from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.sources.file import FileSource
from balsad.balsadm.operations.rebuild.sources.interface import RebuildSource, Workspace
from balsad.balsadm.operations.rebuild.sources.quick_rebuild import QuickRebuildSource
from balsad.balsadm.operations.rebuild.sources.survivor import SurvivorSource
from balsad.balsadm.operations.rebuild.sources.thorough_rebuild import ThoroughRebuildSource


def kind_of(plan: ClusterPlan) -> type[RebuildSource[Any]]:
    """The kind that a plan has now. A survivor's can change until the step FETCH is done."""
    return _survivor_kind(plan) if plan.survivor else FileSource


def _survivor_kind(plan: ClusterPlan) -> type[SurvivorSource]:
    return QuickRebuildSource if plan.is_quick else ThoroughRebuildSource


def source_of(plan: ClusterPlan, work: Workspace) -> RebuildSource[Any]:
    return kind_of(plan)(plan, work)


def survivor_of(plan: ClusterPlan, work: Workspace) -> SurvivorSource:
    """`source_of` for a source that `can_change`."""
    return _survivor_kind(plan)(plan, work)


def kinds_to_try(plan: ClusterPlan, work: Workspace) -> list[SurvivorSource]:
    """The kinds that can make new data from the plan's survivor, the quickest first. The last one always can."""
    if plan.first_member == plan.survivor:  # a patch is of use only on the survivor's own host
        return [QuickRebuildSource(plan, work), ThoroughRebuildSource(plan, work)]
    return [ThoroughRebuildSource(plan, work)]
