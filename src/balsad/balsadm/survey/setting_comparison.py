"""The members' settings beside each other: running and stored, with their places, and without secrets. It is pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from balsad.balsadm.base.redaction import redact
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.setting_places import SettingPlace, locate_setting
from balsad.server.config.flag_table import FLAGS

HIDDEN: Final = "(hidden)"
_SECRETS: Final = frozenset(
    {"initial-cluster-token", "discovery", "discovery-token", "discovery-user", "discovery-password"}
)
_OF_ONE_MEMBER: Final = re.compile(r"name|.*-(urls|dir|file|path|outputs)")
"""These are expected to differ."""
_OF_FIRST_START: Final = re.compile(r"initial-(cluster.*|advertise-peer-urls)|discovery.*|force-new-cluster")
"""A member that has data has no further use for the values with which it was started."""


class Agreement(IntEnum):
    """How the members' values of one setting relate, in the order in which they are shown."""

    DIFFERENT = 1
    OWN = 2
    SAME = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberValue:
    """None is a value that is not set. `is_running` and `is_stored` say whether each could be read."""

    member: str
    running: str | None
    stored: str | None
    is_running: bool
    is_stored: bool
    is_unapplied: bool
    place: SettingPlace | None


@dataclass(frozen=True, slots=True)
class ComparedSetting:
    name: str
    agreement: Agreement
    values: tuple[MemberValue, ...]


def unapplied_settings(member: Installation) -> list[str]:
    """The stored settings that would have an effect, and that the member's process lacks."""
    return [name for name in member.unapplied_settings() if name in FLAGS and not _OF_FIRST_START.fullmatch(name)]


def compare_settings(members: Sequence[Installation]) -> list[ComparedSetting]:
    """List each setting that a member has, the differences first. Members without a known server are left out."""
    known = [member for member in members if member.server is not None]
    servers = [server for member in known for server in (member.running, member.next_start) if server is not None]
    unapplied = {member.name: member.unapplied_settings() for member in known}
    compared = []
    for name in sorted({name for server in servers for name in server.flags}):
        values = tuple(_value(member, name, is_unapplied=name in unapplied[member.name]) for member in known)
        effective = {member.server.flags.get(name) for member in known if member.server is not None}
        if any(value.is_unapplied for value in values):
            agreement = Agreement.DIFFERENT
        elif len(effective) == 1:
            agreement = Agreement.SAME
        elif None not in effective and (_OF_ONE_MEMBER.fullmatch(name) or _OF_FIRST_START.fullmatch(name)):
            agreement = Agreement.OWN
        else:
            agreement = Agreement.DIFFERENT
        compared.append(ComparedSetting(name, agreement, values))
    return sorted(compared, key=lambda setting: setting.agreement)


def _value(member: Installation, name: str, *, is_unapplied: bool) -> MemberValue:
    running, stored = member.running, member.next_start
    source = stored if stored is not None and stored.settings is not None else running
    places = [] if source is None or source.settings is None else locate_setting(source.settings, name)
    return MemberValue(
        member=member.name,
        running=None if running is None else _shown(name, running.flags.get(name)),
        stored=None if stored is None else _shown(name, stored.flags.get(name)),
        is_running=running is not None,
        is_stored=stored is not None and stored.settings is not None,
        is_unapplied=is_unapplied,
        place=next(iter(places), None),
    )


def _shown(name: str, value: str | None) -> str | None:
    """Hide a secret. So is any variable that is no flag of etcd, such as an image's ETCD_ROOT_PASSWORD."""
    if value is None:
        return None
    return HIDDEN if name in _SECRETS or name not in FLAGS else redact(value)
