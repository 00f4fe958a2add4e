"""The type of a reading that could not be made."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Unknown:
    """In place of a reading or a comparison that was attempted and has failed. One that was not attempted is None."""

    reason: str
    needs_login: bool = False
    """Whether the cluster has refused it for lack of a user or a permission."""
