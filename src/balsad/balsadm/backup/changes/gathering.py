"""Converts the responses of a watch on all keys into segments. It has no clock, socket or file.

The events are not decoded: their bytes are copied into the segment after a check of revision and lease. The watch does
not ask for fragments, so each response holds whole revisions.

A stream begins with the *overlap*: the last stored revisions, which are delivered again to prove that the cluster still
has the same history. An *anchor* holds their digests. A *moment* records when a revision was reached.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from balsad.balsadm.backup.changes.lag import LagTracker
from balsad.balsadm.backup.formats.anchor import OVERLAP, Anchor, digest_revisions, make_anchor, overlap_start
from balsad.balsadm.backup.formats.observations import Delay
from balsad.balsadm.backup.formats.segment import (
    EVENT,
    HEAD,
    LeaseList,
    Moment,
    Segment,
    SegmentError,
    encode_lease_ttl,
    read_change,
)
from balsad.balsadm.backup.formats.times import TIME_TOLERANCE_MS
from balsad.base.wire import read_uvarint

MOMENT_MS: Final = 100
"""The resolution of stored times."""
LEASES_MAX: Final = 200_000
"""How many lease IDs are remembered; the TTL of a forgotten one is requested again."""


class SkippedError(Exception):
    """The server omitted revisions."""

    def __init__(self, expected: int, found: int) -> None:
        super().__init__(f"expected revision {expected}, found {found}")
        self.expected = expected
        self.found = found


class SegmentBuilder:
    """Collects the changes from `next_revision` on. `time_ms` is when the cluster last had none of them, or 0."""

    def __init__(self, next_revision: int, time_ms: int = 0) -> None:
        self.next_revision = next_revision
        self.size = 0
        """Bytes that are not in a segment yet."""
        self.new_leases: list[int] = []
        """Leases seen for the first time. The caller requests their TTLs and empties the list."""
        self.lag = LagTracker(time_ms)
        """The caller adds the cluster's revision at known times. The arrival of an event proves nothing about lag."""
        self._first = next_revision
        """The first revision of the segment that is being collected."""
        self._events: list[bytes] = []
        self._moments: list[Moment] = []
        self._backlog_end = 0
        """The last revision that was written before the stream began, and so has no exact time."""
        self._known_leases: dict[int, None] = {}
        """An ordered set: the oldest is forgotten first."""
        self._digests: dict[int, str] = {}
        """By revision: the digests for the next anchor, which may reach back into earlier segments."""

    def restart(self, cluster_revision: int, digests: Mapping[int, str]) -> None:
        """A new stream begins. The times of revisions up to `cluster_revision` are known only as a range.

        `digests` are those of the overlap, which has proved continuity.
        """
        self._backlog_end = cluster_revision
        self._digests.update(digests)

    def add(self, events: bytes, now_ms: int) -> None:
        """Add the events of a response, except those of the overlap. Raises SkippedError, SegmentError."""
        at, end, begin = 0, len(events), 0  # `begin` is the offset of the first event after the overlap
        known = self._known_leases
        last = self.next_revision - 1
        while at < end:
            if events[at] != EVENT:
                raise SegmentError(f"offset {at}: expected an event, found field {events[at] >> 3}")
            size, start = read_uvarint(events, at + 1)
            at = start + size
            change = read_change(events, start, at)
            if change.revision < self.next_revision:
                begin = at
                continue
            if change.revision not in (last, last + 1):
                raise SkippedError(last + 1, change.revision)
            last = change.revision
            if change.lease and change.lease not in known:
                if len(known) >= LEASES_MAX:
                    del known[next(iter(known))]
                known[change.lease] = None
                self.new_leases.append(change.lease)
        if begin < end:
            self._events.append(events[begin:])
            self.size += end - begin
            self._add_moment(last, now_ms)
            self.next_revision = last + 1

    def _add_moment(self, revision: int, now_ms: int) -> None:
        """Record when a revision was reached: as a range if it arrived late, otherwise to within MOMENT_MS."""
        moments = self._moments
        complete_ms = self.lag.complete_ms(self.next_revision - 1)
        is_late = self.next_revision <= self._backlog_end or now_ms - complete_ms > TIME_TOLERANCE_MS
        if is_late:
            moments.append(Moment(revision, now_ms, since_ms=complete_ms or 1))  # 0 would mean an exact time
        elif moments and not moments[-1].since_ms and 0 <= now_ms - moments[-1].time_ms < MOMENT_MS:
            moments[-1] = Moment(revision, moments[-1].time_ms)  # it shares the previous exact time
        else:
            moments.append(Moment(revision, now_ms))

    @property
    def delay(self) -> Delay | None:
        """The period in which the collected changes have no exact times."""
        late = [moment for moment in self._moments if 0 < moment.since_ms < moment.time_ms - TIME_TOLERANCE_MS]
        return Delay(late[0].since_ms, late[-1].time_ms) if late else None

    def anchor(self, term: int = 0) -> Anchor:
        """The anchor of the last revision that was added."""
        last = self.next_revision - 1
        first = overlap_start(last)
        # Each response holds at least one revision.
        digests = self._digests | digest_revisions(self._events[-OVERLAP:], first, last)
        self._digests = {revision: digest for revision, digest in digests.items() if revision >= first}
        return make_anchor(last, self._digests, term)

    def cut(
        self, ttls: Mapping[int, int], term: int = 0, lists: Sequence[LeaseList] = ()
    ) -> tuple[Segment, bytes, Anchor] | None:
        """A segment of all collected revisions, with the TTLs of new leases; None if there are no revisions.

        Returns the segment's name, its uncompressed bytes and the anchor at its end, and starts the next segment.
        `lists` are the lists of live leases to store in it, and `term` is the cluster's Raft term.
        """
        if not self._moments:
            return None
        leases = [encode_lease_ttl(lease, ttl) for lease, ttl in ttls.items()]
        leases += [listed.encode() for listed in lists]
        data = b"".join([HEAD, *(moment.encode() for moment in self._moments), *leases, *self._events])
        segment = Segment(self._first, self.next_revision - 1, self._moments[-1].time_ms)
        anchor = self.anchor(term)
        self.size = 0
        self._events.clear()
        self._moments.clear()
        self._first = self.next_revision
        return segment, data, anchor
