"""A finding: a present or impending problem of a cluster, with the command that fixes it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from balsad.balsadm.base.next_command import Advice


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """`id` and `facts` select and fill its text; `remedy` is a command, or the line that a file should have."""

    id: str
    about: str = ""
    severity: str = "warning"
    remedy: Advice
    otherwise: Advice = ""
    """The command to run if the remedy does not help."""
    facts: Mapping[str, object] = field(default_factory=dict)
    """A text `finding.ID.STATE` takes precedence over `finding.ID` if `state` is among the facts, and
    `finding.ID.STATE.VARIANT` over both if `variant` is."""
    is_risk: bool = False
    """Whether a plan with this warning can lose, damage or expose data. `--yes` alone does not confirm such a plan."""
    symptoms: tuple[Finding, ...] = ()
    """Other findings that this one explains. They have no symptoms of their own."""

    @property
    def key(self) -> tuple[str, str]:
        """Its identity, which does not change while the problem lasts."""
        return self.id, self.about
