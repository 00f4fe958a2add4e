"""History of a key from stored changes: its values and deletions with their times.

A *segment* is a file in the backup target with the changes of a range of revisions, and its *moments* relate those
revisions to times. A `ChangeStore` reads the segments of one timeline. stored_versions.py uses this module.

A search may take long, so it takes a callback `is_late`, which says that the caller's time is up.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import groupby

from balsad.balsadm.backup.catalog.chain import Gap, gaps
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.formats.segment import Moment, Segment, SegmentError, moments, whole_changes
from balsad.balsadm.backup.formats.times import time_of_revision
from balsad.balsadm.history.state import Deletion, Version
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

    def add(self, store: ChangeStore, segments: Sequence[Segment], damaged: Sequence[Segment] = ()) -> bool:
        """Add those segments that have a revision which no earlier added one has. Returns whether there were any.

        So the store that is added first is preferred for each revision.
        """
        self._damaged += damaged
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


class History:
    """Searches segments that one `ChangeStore` can read, newest first. The times that it has read are cached."""

    def __init__(self, store: ChangeStore, segments: Sequence[Segment]) -> None:
        self._store = store
        self._segments = sorted(segments, key=lambda segment: segment.last, reverse=True)
        self._moments: dict[Segment, list[Moment]] = {}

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
                    self._moments[segment] = moments(data)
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
        counts: dict[int, int] = {}
        ended_ms = 0
        for segment, data in self._store.read_all(self._segments):
            try:
                changes = whole_changes(segment, data) if _may_contain(segment, data, prefix) else ()
                below = (change for change in changes if data.startswith(prefix, change.key_start, change.key_end))
                # Replace the counts instead of adding them, because overlapping segments repeat a revision.
                counts |= Counter(change.revision for change in below if change.is_deletion)
            except SegmentError as error:
                raise self._store.damaged(segment, error) from error
            if is_late():
                ended_ms = segment.time_ms
                break
        return [Deletion(revision, revision, count) for revision, count in counts.items()], ended_ms

    def times(self, revisions: Iterable[int]) -> dict[int, int]:
        """The times of revisions in milliseconds, without those that are unknown. Raises Problem."""
        times_ms = {}
        for revision in revisions:
            holder = next((segment for segment in self._segments if segment.first <= revision <= segment.last), None)
            if holder is None:
                continue
            if holder not in self._moments:
                self._moments[holder] = self._store.moments(holder)
            moment = time_of_revision(self._moments[holder], revision)
            # With `since_ms`, the archiver was disconnected or behind, so only a range of times is known.
            if moment is not None and not moment.since_ms:
                times_ms[revision] = moment.time_ms
        return times_ms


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
