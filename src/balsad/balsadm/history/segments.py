"""History of a key from stored changes: its values and deletions with their times.

A *segment* is a file in the backup target with the changes of a range of revisions, and its *moments* relate those
revisions to times. A `ChangeStore` reads the segments of one timeline. stored_versions.py uses this module.

A search may take long, so it takes a callback `is_late`, which says that the caller's time is up.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import groupby

from balsad.balsadm.backup.catalog.chain import Gap, gaps
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.formats.segment import Moment, Segment, SegmentError, whole_changes
from balsad.balsadm.backup.formats.times import time_of_revision
from balsad.balsadm.history.state import Deletion, Period, Version, deletions_of
from balsad.base.wire import uvarint
from balsad.client.encoding import decode
from balsad.client.messages import KeyValue


@dataclass(slots=True)
class Found:
    """Versions, newest first.

    `ended_ms` is 0 unless the search ran out of time. It then is the time of the oldest segment that was searched.
    """

    versions: list[Version] = field(default_factory=list)
    ended_ms: int = 0


class StoredChanges:
    """The segments of one history, combined from several timelines and targets."""

    def __init__(self) -> None:
        self._stores: dict[Segment, ChangeStore] = {}
        """Each segment that is used, with the store from which it is read."""
        self._damaged: list[Segment] = []
        """The unreadable segments. They only show how far back the history should reach."""
        self._seen: list[tuple[int, int]] = []
        """Times at which the cluster was read, each with the revision that it had."""
        self._moments: dict[Segment, list[Moment]] = {}

    @property
    def segments(self) -> list[Segment]:
        return list(self._stores)

    def add(self, store: ChangeStore, stored: StoredTimeline) -> bool:
        """Add a timeline's segments that have a revision which no earlier added one has. Returns whether it has any.

        So the store that is added first is preferred for each revision.
        """
        segments = stored.usable_segments
        self._damaged += stored.damaged_segments
        self._seen += [(seen.time_ms, seen.revision) for seen in stored.all_observations if seen.time_ms]
        missing = gaps(self._stores, 1, max((segment.last for segment in segments), default=0))
        count = len(self._stores)
        for segment in segments:
            if any(gap.first <= segment.last and segment.first <= gap.last for gap in missing):
                self._stores[segment] = store
        return len(self._stores) > count

    def runs(self) -> list[tuple[ChangeStore, list[Segment]]]:
        """The segments, newest first, grouped by the store that has them. Neighbours may overlap."""
        newest_first = sorted(self._stores, key=lambda segment: segment.last, reverse=True)
        return [(store, list(run)) for store, run in groupby(newest_first, self._stores.__getitem__)]

    def missing(self, first: int, last: int) -> list[Gap]:
        """The revisions from `first` to `last` without an intact segment, except those before the oldest segment."""
        oldest = min((segment.first for segment in (*self._stores, *self._damaged)), default=last + 1)
        return gaps(self._stores, max(first, oldest), last)

    def period(self, revision: int) -> Period:
        """When a revision was written: its recorded time, or else the nearest ones around it. Raises Problem."""
        if holders := [segment for segment in self._stores if segment.first <= revision <= segment.last]:
            if moment := time_of_revision(self._moments_of(holders[0]), revision):
                return period_of(moment)
        earlier = [time_ms for time_ms, seen in self._seen if seen < revision]
        if before := [segment for segment in self._stores if segment.last < revision]:
            moment = self._moments_of(max(before, key=lambda segment: segment.last))[-1]
            earlier.append(moment.since_ms or moment.time_ms)
        later = [time_ms for time_ms, seen in self._seen if seen >= revision]
        later += [segment.time_ms for segment in self._stores if segment.last >= revision]
        earliest_ms, latest_ms = max(earlier, default=None), min(later, default=None)
        if earliest_ms is not None and latest_ms is not None and earliest_ms >= latest_ms:
            return Period()  # The clocks contradict each other.
        return Period(earliest_ms, latest_ms)

    def _moments_of(self, segment: Segment) -> list[Moment]:
        if segment not in self._moments:
            self._moments[segment] = self._stores[segment].moments(segment)
        return self._moments[segment]


def period_of(moment: Moment) -> Period:
    """With `since_ms`, the archiver was disconnected or behind, so only a range of times is known."""
    return Period(moment.since_ms or moment.time_ms, moment.time_ms)


class History:
    """Searches segments that one `ChangeStore` can read, newest first."""

    def __init__(self, store: ChangeStore, segments: Sequence[Segment]) -> None:
        self._store = store
        self._segments = sorted(segments, key=lambda segment: segment.last, reverse=True)

    def versions(self, key: bytes, before: int, limit: int, is_late: Callable[[], bool]) -> Found:
        """The newest `limit` versions of a key below a revision. The search ends once `is_late()`. Raises Problem."""
        result = Found()
        # This is how the key appears in an encoded KeyValue, so a segment without it need not be parsed.
        needle = b"\x0a" + uvarint(len(key)) + key
        wanted = [segment for segment in self._segments if segment.first < before]
        for segment, data in self._store.read_all(wanted):
            if _may_contain(segment, data, needle):
                try:
                    within = _versions(segment, data, key, before)
                except SegmentError as error:
                    raise self._store.damaged(segment, error) from error
                if within:
                    result.versions += within
                    before = within[-1].revision  # segments may overlap, and no version must be listed twice
            if len(result.versions) >= limit:
                break
            if is_late():
                result.ended_ms = segment.time_ms
                break
        del result.versions[limit:]
        return result

    def deletions(self, prefix: bytes, is_late: Callable[[], bool]) -> tuple[list[Deletion], int]:
        """Return each revision that deletes keys below a prefix, with their number. Raises Problem.

        The second value is as `Found.ended_ms`.
        """
        deletions: dict[int, Deletion] = {}
        ended_ms = 0
        for segment, data in self._store.read_all(self._segments):
            try:
                changes = whole_changes(segment, data) if _may_contain(segment, data, prefix) else ()
                deleted: dict[int, list[bytes]] = {}
                for change in changes:
                    if change.is_deletion and data.startswith(prefix, change.key_start, change.key_end):
                        deleted.setdefault(change.revision, []).append(data[change.key_start : change.key_end])
                # Overlapping segments repeat a revision.
                deletions |= {deletion.first: deletion for deletion in deletions_of(deleted)}
            except SegmentError as error:
                raise self._store.damaged(segment, error) from error
            if is_late():
                ended_ms = segment.time_ms
                break
        return list(deletions.values()), ended_ms


def _may_contain(segment: Segment, data: bytes, needle: bytes) -> bool:
    """Whether a segment must be parsed: it has the `needle`, or it may be damaged in a way that only parsing shows.

    Unpacking verifies a checksum. If `data` has the size of the stored file, nothing was unpacked, because the file is
    not compressed or its header is damaged. Then the absence of the needle proves nothing.
    """
    return needle in data or len(data) == segment.size


def _versions(segment: Segment, data: bytes, key: bytes, before: int) -> list[Version]:
    """The versions of a key in a segment, newest first."""
    versions = []
    for change in whole_changes(segment, data):
        if change.revision < before and data[change.key_start : change.key_end] == key:
            kv = None if change.is_deletion else decode(KeyValue, data[change.start : change.end])
            versions.append(Version(change.revision, kv))
    return versions[::-1]
