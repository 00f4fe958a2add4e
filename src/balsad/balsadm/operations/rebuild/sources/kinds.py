"""Selects the kind of a rebuild's source. No other module asks which kind it is."""

from __future__ import annotations

from typing import Any

from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.sources.copied_survivor import CopiedSurvivor
from balsad.balsadm.operations.rebuild.sources.file import FileSource
from balsad.balsadm.operations.rebuild.sources.interface import Source, Workspace
from balsad.balsadm.operations.rebuild.sources.patched_survivor import PatchedSurvivor
from balsad.balsadm.operations.rebuild.sources.survivor import Survivor


def kind_of(plan: ClusterPlan) -> type[Source[Any]]:
    """The kind that a plan has now. A survivor's can change until the step FETCH is done."""
    return _survivor_kind(plan) if plan.survivor else FileSource


def _survivor_kind(plan: ClusterPlan) -> type[Survivor]:
    return CopiedSurvivor if plan.patched_key_count is None else PatchedSurvivor


def source_of(plan: ClusterPlan, work: Workspace) -> Source[Any]:
    return kind_of(plan)(plan, work)


def survivor_of(plan: ClusterPlan, work: Workspace) -> Survivor:
    """`source_of` for a source that `can_change`."""
    return _survivor_kind(plan)(plan, work)


def kinds_to_try(plan: ClusterPlan, work: Workspace) -> list[Survivor]:
    """The kinds that can make new data from the plan's survivor, the quickest first. The last one always can."""
    if plan.first_member == plan.survivor:  # a patch is of use only on the survivor's own host
        return [PatchedSurvivor(plan, work), CopiedSurvivor(plan, work)]
    return [CopiedSurvivor(plan, work)]
