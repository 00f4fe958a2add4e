"""States the keys of the files that a choice of other data gives up. A plan states only those of the members."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.history.comparing.key_groups import KeyTally
from balsad.balsadm.history.kubernetes.lost_objects import find_lost_objects
from balsad.balsadm.operations.engine.loss_report import ways_back
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.survey.readings.copies import DataCopy, with_distinct_keys
from balsad.balsadm.texts import Note


def cost_of_giving_up(files: Sequence[DataCopy]) -> Report:
    """Name the keys that remain only in these files."""
    copies = [*_with_lost_keys(files), *(copy for copy in files if copy.is_possible_loss and not copy.continued_by)]
    return Report(
        cost=[Note("copy.given-up", {"name": copy.name, **KeyTally.of(copy.own_keys).fields}) for copy in copies]
    )


def ways_to_merge(files: Sequence[DataCopy]) -> Report:
    """Say how to get those keys back after the repair."""
    steps: list[NextStep] = []
    for copy in with_distinct_keys(_with_lost_keys(files)):
        assert copy.comparison is not None, "it has own keys"
        can_be_merged = copy.comparison.common is not None and copy.is_trusted
        objects = find_lost_objects(copy.comparison)
        steps += ways_back(copy.name, objects, Note("copy.merge", {"name": copy.name}) if can_be_merged else None)
    return Report(next_steps=steps)


def _with_lost_keys(files: Sequence[DataCopy]) -> list[DataCopy]:
    return [copy for copy in files if copy.needs_decision and copy.own_keys and not copy.continued_by]
