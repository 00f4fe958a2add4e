"""The plan of an upgrade, as its journal stores it. Later commands read it to finalize or roll back."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.settings import Changes, MemberSettings
from balsad.balsadm.hosts.programs import release_of_program
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.engine.intent import MemberChange

KIND: Final = "upgrade"
LAST_STEP: Final = "upgrade-verify"
"""Done only if the whole plan succeeded; a journal is also closed after a failure."""


class Action(StrEnum):
    UPGRADE = "upgrade"
    FINALIZE = "finalize"
    ROLLBACK = "rollback"


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """What a member runs before or after a switch."""

    release: Release
    program: str = ""
    """Empty for a static pod, whose image is in `release`."""
    settings: Mapping[str, str | None] = field(default_factory=dict)
    """Only those that the switch changes; None for one that is not set."""

    def is_configured_in(self, settings: MemberSettings) -> bool:
        if not self.program:
            return settings.image == self.release.image
        return settings.command[0] == self.program

    def is_installed_on(self, host: MemberHost) -> bool:
        """Whether `program` is still this release."""
        # A script is safe to run here, because it reported its version when this setup was recorded.
        found = supervisor_of(host).release_of(self.program) or release_of_program(machine_of(host), self.program)
        if found is not None and self.release.balsad:
            return bool(found.balsad)  # any version of balsad serves the level
        return found == self.release


@dataclass(frozen=True, slots=True, kw_only=True)
class Switch:
    """The change of one member to another release."""

    change: MemberChange
    old: Setup
    new: Setup
    is_down: bool = False
    """Whether the member is out of service already, so that restarting it needs no checks first."""

    @property
    def name(self) -> str:
        return self.change.host.name


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradePlan:
    action: Action
    release: Release
    """The release that is installed, finalized or rolled back."""
    switches: tuple[Switch, ...]
    timeout_s: float
    held: Switch | None = None
    """The member that stays on its release until the upgrade is finalized."""
    downgrade_to: str = ""
    """The series to which the cluster version must be lowered first."""
    cancels_downgrade: bool = False
    """Whether this rolls back a downgrade, which may still be enabled."""
    is_partial: bool = False
    """Whether `--only` leaves out members that the command would otherwise change."""
    supersedes: str = ""
    """The ID of the interrupted upgrade that this rollback ends."""

    @property
    def prepared(self) -> tuple[Switch, ...]:
        """The switches, including the one that is held back."""
        return self.switches if self.held is None else (*self.switches, self.held)


def plan_switch(
    host: MemberHost, settings: MemberSettings, old: Release, new: Setup, timeout_s: float, *, is_down: bool = False
) -> Switch:
    """The switch of a member with these settings to `new`. Raises Problem if its files cannot be edited."""
    files = settings.edit(new.settings, program=new.program, image=new.release.image)
    previous: Changes = {name: settings.values.get(name) for name in new.settings}
    return Switch(
        change=MemberChange(host=host, files=files, version=new.release.version, timeout_s=timeout_s),
        old=Setup(
            release=old, program="" if supervisor_of(host).runs_image else settings.command[0], settings=previous
        ),
        new=new,
        is_down=is_down,
    )
