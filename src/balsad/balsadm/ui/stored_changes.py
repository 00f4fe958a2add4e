"""The latest changes under a prefix, with their times, from the continuous backup."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.backup.formats.segment import Segment, SegmentError, moments, whole_changes
from balsad.balsadm.backup.formats.times import time_of_revision
from balsad.balsadm.history.points import search_segments
from balsad.balsadm.history.segments import StoredChanges
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.ui.feed import EVENTS_KEPT, KeyChange, change_kind
from balsad.client.encoding import decode
from balsad.client.messages import KeyValue

SEARCH_S: Final = 2.0
"""The search stops after the segment that exceeds this time, because an open page repeats it."""


def latest_changes(context: Context, prefix: bytes) -> list[KeyChange]:
    """Newest first; none if the cluster does not continue the stored history. Raises Problem."""
    return search_segments(context.sources, lambda stored: _latest_in(stored, prefix)) or []


def _latest_in(stored: StoredChanges, prefix: bytes) -> list[KeyChange]:
    deadline = time.monotonic() + SEARCH_S
    changes: list[KeyChange] = []
    for store, newest_first in stored.runs():
        for segment, data in store.read_all(newest_first):
            # Segments overlap while they are being merged.
            before = changes[-1].revision if changes else segment.last + 1
            try:
                changes += _changes_in(segment, data, prefix, before)
            except SegmentError as error:
                raise store.damaged(segment, error) from error
            if len(changes) >= EVENTS_KEPT or time.monotonic() > deadline:
                return changes[:EVENTS_KEPT]
    return changes


def _changes_in(segment: Segment, data: bytes, prefix: bytes, before: int) -> Iterator[KeyChange]:
    matching = (
        change
        for change in whole_changes(segment, data)
        if change.revision < before and data.startswith(prefix, change.key_start, change.key_end)
    )
    times = moments(data)
    for change in reversed(deque(matching, maxlen=EVENTS_KEPT)):
        moment = time_of_revision(times, change.revision)
        at = None if moment is None or moment.since_ms else datetime.fromtimestamp(moment.time_ms / 1000, UTC)
        version = 0 if change.is_deletion else decode(KeyValue, data[change.start : change.end]).version
        kind = change_kind(is_deletion=change.is_deletion, version=version)
        yield KeyChange(at, kind, data[change.key_start : change.key_end], change.revision)
