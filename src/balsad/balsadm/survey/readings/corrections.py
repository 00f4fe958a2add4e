"""A correction: the settings that a member should have instead of its stored ones, as its links show them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from balsad.balsadm.hosts.model.host import MemberHost


@dataclass(frozen=True, slots=True, kw_only=True)
class Correction:
    host: MemberHost
    """It has the name and the peer URLs that the member has afterwards."""
    settings: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """The new values by name, which may include the token. None if the stored settings are right, and only unused."""
    is_new: bool = False
    """Whether the member has yet to join. It starts without data."""
    has_failed_start: bool = False
    """Whether a start with the wrong settings has left files, which must be moved aside."""

    @property
    def name(self) -> str:
        return self.host.name
