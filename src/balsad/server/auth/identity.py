"""Identity: the user behind a request."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from balsad.base.wire import bytes_field, uvarint


@dataclass(frozen=True, slots=True)
class Identity:
    """A user's name, with the auth revision at which the member has identified the user."""

    username: str
    revision: int
    fields: bytes = field(init=False, repr=False, compare=False)
    """Name and revision, encoded for the header of an entry."""

    def __post_init__(self) -> None:
        # The fields `username` (2) and `auth_revision` (3) of a RequestHeader.
        name = bytes_field(2, self.username.encode("utf-8", "surrogateescape")) if self.username else b""
        revision = b"\x18" + uvarint(self.revision) if self.revision else b""
        object.__setattr__(self, "fields", name + revision)


ANONYMOUS: Final = Identity("", 0)
"""No user: the request has neither a token nor a certificate."""
