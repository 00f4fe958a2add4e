"""A *v2 copy*: the v2 store at one time. Each full backup has one, and a guard stores others in between.

    timelines/ID/v2-TIME-REVISION-INDEX-EXTENT-SHA256

TIME is in milliseconds and descends, so that a listing begins with the newest. REVISION is that of the v3 keys then,
and INDEX that of the v2 store. EXTENT is `whole`, `listed` (it lacks hidden keys and users) or `empty` (the cluster
had no v2 data any more). The content is described in v2_listing.py, and packed like a segment.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from balsad.balsadm.backup.targets import descending, of_descending

HIDDEN_KEYS: Final = "hidden-keys"
USERS: Final = "users"
"""What a copy lacks if it was read through the API."""
_FILE: Final = re.compile(r"timelines/([^/]+)/v2-(\d{19})-(\d+)-(\d+)-(whole|listed|empty)-([0-9a-f]{64})", re.ASCII)


class Extent(StrEnum):
    WHOLE = "whole"
    LISTED = "listed"
    EMPTY = "empty"


@dataclass(frozen=True, slots=True, kw_only=True)
class V2Copy:
    time_ms: int
    revision: int
    index: int
    """0 if it is unknown."""
    extent: Extent
    sha256: str = ""
    """Of the stored file."""
    timeline_id: str = ""
    backup: str = ""
    """The full backup that it belongs to; empty for a guard's copy."""

    @property
    def file(self) -> str:
        """The file of a guard's copy."""
        fields = descending(self.time_ms), self.revision, self.index, self.extent, self.sha256
        return f"timelines/{self.timeline_id}/v2-{'-'.join(map(str, fields))}"


def best_v2_copy(newest_first: Sequence[V2Copy]) -> V2Copy | None:
    """Return the newest copy, or a whole one that is no older by its index: not every host can read the files."""
    if not newest_first:
        return None
    newest = newest_first[0]
    whole = next((copy for copy in newest_first if copy.extent is Extent.WHOLE), None)
    if newest.extent is not Extent.WHOLE and whole is not None and newest.index and whole.index >= newest.index:
        return whole
    return newest


def parse_copy(file: str) -> V2Copy | None:
    """The inverse of `V2Copy.file`; None for any other file."""
    if (match := _FILE.fullmatch(file)) is None:
        return None
    timeline_id, time, revision, index, extent, sha256 = match.groups()
    return V2Copy(
        time_ms=of_descending(time),
        revision=int(revision),
        index=int(index),
        extent=Extent(extent),
        sha256=sha256,
        timeline_id=timeline_id,
    )
