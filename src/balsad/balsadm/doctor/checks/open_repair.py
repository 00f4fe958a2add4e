"""Reports an open repair, and keeps the other findings from advising anything that would interfere with it.

A repair is *open* (`facts.repair`) while it runs, and after an interruption until it is resumed or abandoned. Its
intermediate states look like faults. For example, it has added a learner, and `learner-stuck` would advise promoting
that by hand. So `diagnose` in `checks/__init__.py` passes every finding through `defer_to_repair`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import (
    Advice,
    MembershipEdit,
    NextCommand,
    first_command,
)
from balsad.balsadm.survey.readings.cluster import Facts

_REPAIR_COMMANDS: Final = ("recover", "restore", "member")


def repair_runs(facts: Facts) -> Iterator[Finding]:
    """Report a repair that is in progress. `diagnose` adds the remedy."""
    if facts.repair is not None and facts.repair.is_running:
        yield Finding(id="repair-runs", about=facts.repair.id, remedy="")


def repair_unfinished(facts: Facts) -> Iterator[Finding]:
    """Report a repair that was interrupted. `diagnose` adds the remedy."""
    if facts.repair is not None and not facts.repair.is_running:
        yield Finding(id="repair-unfinished", about=facts.repair.id, remedy="")


def defer_to_repair(facts: Facts, finding: Finding) -> Finding:
    """Replace a remedy that would interfere by what `recover` advises: usually to resume the repair, or to watch it."""
    has_advice_of_recover = "situation" in finding.facts  # `diagnose` adds this field together with that advice
    if facts.repair is None or has_advice_of_recover:
        return finding
    if _interferes(finding.remedy) or _interferes(finding.otherwise):
        from balsad.balsadm.survey.situations import situation_of

        return replace(finding, remedy=situation_of(facts).command, otherwise="")
    return finding


def _interferes(remedy: Advice) -> bool:
    """Whether a remedy concerns the members or their data."""
    first = first_command(remedy)
    return first.group in _REPAIR_COMMANDS if isinstance(first, NextCommand) else isinstance(first, MembershipEdit)
