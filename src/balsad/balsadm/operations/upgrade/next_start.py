"""Checks before `balsadm restart` that depend on the release with which a member will start. They raise Problem."""

from __future__ import annotations

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.installed_program import check_installed_program
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.settings import Changes
from balsad.balsadm.operations.upgrade.stored_settings import check_stored_settings
from balsad.balsadm.operations.upgrade.translation import find_unsupported
from balsad.balsadm.output.reporter import Reporter


def check_next_start(output: Reporter, changes: Changes, member: Installation, running: str) -> str:
    """The version that a member, which now reports `running`, must report after a restart with these changes."""
    # balsad's version follows its level. An unknown program may be balsad, which accepts the most settings.
    release = check_installed_program(output, member.host, running) or Release(version=running, balsad="-")
    require_supported(member.name, changes, release)
    check_stored_settings(member, changes, release)
    return release.version


def require_supported(member: str, changes: Changes, release: Release) -> None:
    """Refuse settings that the release lacks. As a variable or in YAML, they would be silently ignored."""
    values = {name: value for name, value in changes.items() if value is not None}
    if names := [setting.name for setting in find_unsupported(values, release)]:
        raise Problem(
            "setting-unsupported", code=REFUSED, member=member, names=", ".join(names), version=release.version
        )
