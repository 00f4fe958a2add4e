"""The hash with which a restore test is compared, and which its verdict records."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LiveHash:
    """A member's hash of its keys up to a revision."""

    member: str
    hash: int
    compacted: int
