"""Beside the active archiver: stores a copy of the v2 store whenever that has changed. See formats/v2_copy.py.

Writes of the v2 API change no revision and reach no v3 watch. So the members' counters of v2 writes are polled, which
is one small request to each. Nothing else is read while they stand still, or if no member serves that API.
"""

from __future__ import annotations

import hashlib
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.options import Options
from balsad.balsadm.backup.formats.timeline import Timeline
from balsad.balsadm.backup.formats.v2_copy import Extent, V2Copy
from balsad.balsadm.backup.members.v2_reading import V2Reader, V2Reading, V2UnreadableError
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus, probe_cluster
from balsad.client.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import RequestError

_FILES_RETRY_S: Final = 600.0
"""How soon the members' files are tried again for an unchanged store that could only be listed."""


@dataclass(frozen=True, slots=True)
class V2Source:
    """How to reach the cluster. Both functions may raise Problem."""

    connect: Callable[[SmallLoop], Client]
    open_reader: Callable[[], V2Reader]


class V2Copier:
    """Works for one timeline. `on_setback` is called if the store is older than the stored one, as after a restore."""

    def __init__(
        self,
        source: V2Source,
        archive: Archive,
        timeline: Timeline,
        options: Options,
        now_ms: Callable[[], int],
        emit: events.Listener,
        on_setback: Callable[[], None],
    ) -> None:
        self._source, self._timeline, self._options = source, timeline, options
        self._archive = Archive(archive.target, archive.scope)  # the given one is used by other threads
        self._now_ms, self._emit, self._on_setback = now_ms, emit, on_setback
        self._reader: V2Reader | None = None
        self._endpoints: list[str] = []
        """Of the members that ran at the last reading."""
        self._counts: dict[str, object] | None = None
        """The members' counters from before that reading; None if the next poll must read the store."""
        self._retry_s: float | None = None
        """When the members' files are tried again, by the monotonic clock; None unless they could not be read."""
        self._error_id = ""

    def run(self, stop: threading.Event) -> None:
        """Poll until `stop` is set."""
        interval_s = pause_s = self._options.timings.v2_poll_s
        while not stop.wait(pause_s):
            started_s = time.monotonic()
            try:
                self._poll(stop)
            except (Problem, V2UnreadableError) as error:
                problem = error if isinstance(error, Problem) else Problem("v2-refused", reason=str(error))
                if problem.id != self._error_id:
                    self._emit(events.V2Failed(problem))
                self._error_id, self._reader = problem.id, None  # the settings may be corrected meanwhile
            pause_s = max(interval_s / 4, interval_s - (time.monotonic() - started_s))

    def _poll(self, stop: threading.Event) -> None:
        reader = self._reader = self._reader or self._source.open_reader()
        is_retry_due = self._retry_s is not None and time.monotonic() >= self._retry_s
        if not is_retry_due and self._counts is not None and reader.write_counts(self._endpoints) == self._counts:
            return
        # The counters are read first, so that the copy has every write that they show.
        self._counts, counts = None, reader.write_counts(self._endpoints)
        members = self._running_members()
        if not members:
            return  # The archiver reports that.
        if (endpoints := [member.endpoint for member in members]) != self._endpoints:
            self._endpoints, counts = endpoints, reader.write_counts(endpoints)
        time_ms = self._now_ms()
        reading = reader.read(members, self._running_members)
        if reading is not None and not stop.is_set():
            self._store(reading, time_ms, max(member.revision for member in members))
        self._retry_s = time.monotonic() + _FILES_RETRY_S if reading is not None and reading.lacks else None
        if counts or reading is None:  # without counters, nothing but a reading shows a change
            self._counts = counts
        if self._error_id:
            self._error_id = ""
            self._emit(events.V2Resumed())

    def _running_members(self) -> Sequence[MemberStatus]:
        """The members of the timeline's cluster that respond, the healthy ones first."""
        loop = SmallLoop()
        try:
            client = self._source.connect(loop)
            try:
                members = loop.run(probe_cluster(client, self._options.timings.request_s))
            finally:
                loop.run(client.close())
        except (Problem, RequestError):
            return []
        own = (member for member in members if f"{member.cluster_id:x}" == self._timeline.cluster_id)
        return sorted((member for member in own if member.is_alive), key=lambda member: not member.is_healthy)

    def _store(self, reading: V2Reading, time_ms: int, revision: int) -> None:
        """Store a reading, unless the target has that state."""
        timelines = load_catalog(self._archive).timelines
        stored = next((stored for stored in timelines if stored.timeline.id == self._timeline.id), None)
        if stored is None:
            raise Problem("target-emptied", url=self._archive.target.url)
        last = stored.last_v2
        if last is None and not reading.data:
            return
        if last is not None and reading.index < last.index:
            self._on_setback()
            return
        if last is not None and reading.index == last.index and (reading.lacks or last.extent is Extent.WHOLE):
            return
        data = self._options.packer().pack(reading.data)
        copy = V2Copy(
            time_ms=time_ms,
            revision=revision,
            index=reading.index,
            extent=reading.extent,
            sha256=hashlib.sha256(data).hexdigest(),
            timeline_id=self._timeline.id,
        )
        self._archive.target.put_new(copy.file, data)
