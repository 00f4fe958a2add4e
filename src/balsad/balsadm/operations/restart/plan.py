"""The plan and the goal of a restart or a change of settings. Journals store their fields by name."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.settings import Changes
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import MemberChange
from balsad.balsadm.operations.engine.observation import require_applied


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartPlan:
    changes: tuple[MemberChange, ...]
    """The running members, which restart one at a time, with the leader last."""
    revived: tuple[MemberChange, ...] = ()
    """Members that are out of service. They come first, start together, and need no gate."""
    edited: tuple[MemberChange, ...] = ()
    """Members that only get their files."""
    stopped: tuple[str, ...] = ()
    """The names of those of `edited` that are stopped first, and stay so."""
    failed_starts: tuple[str, ...] = ()
    """The names of those of `revived` whose files from a start that has never served are moved aside."""
    is_correction: bool = False
    """Whether balsadm has chosen the settings."""
    cures: str = ""
    """The alarm that the new settings cure: "NOSPACE" or empty. The gate tolerates it, and a step clears it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartGoal(Goal[RestartPlan]):
    """Each selected member runs with the wanted settings. Without any, it has a new process."""

    names: tuple[str, ...] = ()
    """Empty for all members."""
    settings: Mapping[str, str | None] = field(default_factory=dict)
    by_member: Mapping[str, Mapping[str, str | None]] = field(default_factory=dict)
    """For a correction, in place of the other two fields."""

    def require(self, survey: FinalState, plan: RestartPlan | None) -> None:
        edited = {change.host.name: change.host for change in (() if plan is None else plan.edited)}
        for name, host in edited.items():
            _require_stored(host, self.by_member.get(name, self.settings))
        names = [name for name in self.by_member or self.names if name not in edited]
        if edited and not names:
            return
        for member in survey.selected(names):
            settings = self.by_member.get(member.name, self.settings)
            if not settings:
                survey.require_restarted(member)
            require_applied(MemberChange(host=survey.host_of(member), settings=settings), member)


def _require_stored(host: MemberHost, settings: Changes) -> None:
    stored = reinspect(host).require_stored()
    remaining = [name for name, value in settings.items() if value is None and name in stored.values]
    if names := [*stored.missing(settings), *remaining]:
        raise Problem("settings-not-applied", member=host.name, names=", ".join(names))
