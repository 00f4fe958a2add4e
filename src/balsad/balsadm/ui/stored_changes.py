"""The latest write requests under a prefix, with their times, from the continuous backup."""

from __future__ import annotations

import time
from collections import deque
from itertools import groupby
from typing import Final

from balsad.balsadm.backup.formats.segment import Segment, SegmentError, moments, whole_changes
from balsad.balsadm.backup.formats.times import time_of_revision
from balsad.balsadm.history.opening.sources import Sources
from balsad.balsadm.history.opening.stored_versions import search_segments
from balsad.balsadm.history.segments import StoredChanges, period_of
from balsad.balsadm.history.state import UNKNOWN_TIME
from balsad.balsadm.ui.feed import REQUESTS_MAX, WriteRequest, change_kind
from balsad.client.encoding import decode
from balsad.client.messages import KeyValue

SEARCH_S: Final = 2.0
"""The search stops after the segment that exceeds this time, because an open page repeats it."""


def latest_requests(sources: Sources, prefix: bytes) -> list[WriteRequest]:
    """Newest first; none if the cluster does not continue the stored history. Raises Problem."""
    return search_segments(sources, lambda stored: _latest_in(stored, prefix)) or []


def _latest_in(stored: StoredChanges, prefix: bytes) -> list[WriteRequest]:
    deadline = time.monotonic() + SEARCH_S
    requests: list[WriteRequest] = []
    for store, newest_first in stored.runs():
        for segment, data in store.read_all(newest_first):
            # Segments overlap while they are being merged.
            before = requests[-1].revision if requests else segment.last + 1
            try:
                requests += _requests_in(segment, data, prefix, before)
            except SegmentError as error:
                raise store.damaged(segment, error) from error
            if len(requests) >= REQUESTS_MAX or time.monotonic() > deadline:
                return requests[:REQUESTS_MAX]
    return requests


def _requests_in(segment: Segment, data: bytes, prefix: bytes, before: int) -> list[WriteRequest]:
    matching = (
        change
        for change in whole_changes(segment, data)
        if change.revision < before and data.startswith(prefix, change.key_start, change.key_end)
    )
    by_revision = groupby(matching, lambda change: change.revision)
    latest = deque(((revision, list(changes)) for revision, changes in by_revision), maxlen=REQUESTS_MAX)
    times, requests = moments(data), []
    for revision, changes in reversed(latest):
        moment = time_of_revision(times, revision)
        request = WriteRequest(revision, UNKNOWN_TIME if moment is None else period_of(moment))
        for change in changes:
            version = 0 if change.is_deletion else decode(KeyValue, data[change.start : change.end]).version
            kind = change_kind(is_deletion=change.is_deletion, version=version)
            request.add(data[change.key_start : change.key_end], kind)
        requests.append(request)
    return requests
