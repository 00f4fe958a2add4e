"""The watch of an active archiver: it extends one timeline for as long as the cluster proves continuity.

    choose a member -> compare ID, revision and term -> far behind? read a snapshot -> watch, overlapping the anchor
       ^                                                                                       |
       '---------------- the stream broke, or the member delivers nothing ---------------------'

The *anchor* has digests of the last stored revisions, which the cluster must deliver again to prove continuity.
A failed comparison or a compaction ends the watch with a `Break`.

    stream --events--> `SegmentBuilder` --cut--> a *segment*: one file of changes --> `Outbox`: a local queue

The *overlap* is the start of a new stream, which repeats the anchor's revisions. An *observation* records the cluster's
revision and users at one time. Segments also carry the TTLs of new leases (`LeaseLookup`) and lists of the live leases
(`LeaseLister`), because events have neither.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.gathering import SegmentBuilder, SkippedError
from balsad.balsadm.backup.changes.lag import LagTracker
from balsad.balsadm.backup.changes.lease_lists import LeaseLister
from balsad.balsadm.backup.changes.leases import LeaseLookup
from balsad.balsadm.backup.changes.observing import Observer
from balsad.balsadm.backup.changes.options import Options
from balsad.balsadm.backup.changes.outbox import Outbox
from balsad.balsadm.backup.formats.anchor import Anchor, Break, check_events, check_position
from balsad.balsadm.backup.formats.catching_up import events_after, lease_ttls_of, snapshot_digests
from balsad.balsadm.backup.formats.observations import AuthState, Observation
from balsad.balsadm.backup.formats.timeline import Reason, Timeline
from balsad.balsadm.backup.members.member import (
    CompactedError,
    StreamEndedError,
    choose_endpoint,
    open_overlap,
    read_events,
    read_log_position,
    read_position,
    status_code,
)
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import NoMemberToWatch, Problem
from balsad.balsadm.cluster.members import single_endpoint
from balsad.client.client import Client
from balsad.client.loops import sleep
from balsad.client.rpc_stream import RpcStream
from balsad.errors import Code, NoLeaderError, RequestError
from balsad.server.offline.db_file import compacted_revision, open_view

_SEGMENT_BYTES_MAX: Final = 8 << 20
_RECONNECT_S: Final = 0.2
_POLL_S: Final = 0.005
_ALL_REVISIONS: Final = 1 << 62
"""Tells the builder that all revisions were written before it saw them. A snapshot has no times of changes."""
_TRANSIENT: Final = (Code.UNAVAILABLE, Code.INTERNAL, Code.CANCELED, Code.DEADLINE_EXCEEDED, Code.UNKNOWN)


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchHooks:
    """The callbacks through which a `Watcher` reaches its archiver."""

    should_stop: Callable[[], bool]
    now_ms: Callable[[], int]
    emit: events.Listener
    on_connected: Callable[[], None]
    """A stream has proved continuity."""
    on_queued: Callable[[int], None]
    """The changes up to this revision are in the outbox."""
    on_dropped: Callable[[int], None]
    """The changes up to this revision were received, but could not be written to the outbox."""
    on_error: Callable[[Exception], None]
    on_auth: Callable[[AuthState], None]
    check_backups: Callable[[Client, Anchor], Coroutine[Any, Any, Break | None]]
    """Compares a member with a full backup that is newer than the anchor."""


class Watcher:
    """Extends a timeline from `anchor` on.

    `anchor_ms`: when the anchor was stored. `complete_ms`: when the cluster last had no later revision.
    `is_new`: the anchor needs no proof, as if it was read from the cluster a moment ago.
    """

    def __init__(
        self,
        client: Client,
        timeline: Timeline,
        outbox: Outbox,
        options: Options,
        hooks: WatchHooks,
        *,
        anchor: Anchor,
        anchor_ms: int,
        complete_ms: int,
        is_new: bool,
    ) -> None:
        self.lag = LagTracker(anchor_ms)
        """The lag for the archiver's status. The builder has its own tracker, for the times of changes."""
        self.observer = Observer(hooks.now_ms, self._record, options.member_http, options.timings.request_s)
        self._is_observing = False
        self._stream: RpcStream | None = None
        self._client = client
        self._loop = client.loop
        self._timeline = timeline
        self._outbox = outbox
        self._options = options
        self._timings = options.timings
        self._hooks = hooks
        self._anchor = anchor
        self._anchor_ms = anchor_ms
        self._is_new = is_new
        self._term = anchor.term
        self._index = anchor.index
        """`_term` and `_index` are the latest Raft position that was seen. Each new stream checks it."""
        self._builder = SegmentBuilder(anchor.revision + 1, complete_ms)
        self._leases = LeaseLookup(self._timings.request_s)
        self.lister = LeaseLister(hooks.now_ms, self._timings.request_s)
        self._endpoint = ""
        self._progress_s = self._loop.time()
        """When events last arrived, or the member was seen to have none."""
        self._silence_s = self._timings.silence_s
        """For how long a member may make no progress before it is given up."""
        self._is_cutting = False
        """A segment is about to be ended, and waits for the TTLs of its leases."""
        self._failure: Exception | None = None
        """An error that no new stream can fix, such as a full local disk."""

    async def run(self) -> Break | None:
        """Watch one member after another. Returns the break that ends the timeline, or None when it is stopped.

        Raises Problem, RequestError, OSError.
        """
        while not self._hooks.should_stop():
            try:
                if timeline_break := await self._watch_one_member():
                    return timeline_break
            except (RequestError, StreamEndedError, Problem) as error:
                if self._failure is not None:
                    raise self._failure from None
                if not _is_transient(error):
                    raise
                # Reconnecting has not helped for a while. With segments still queued, only report that and keep trying.
                if self._loop.time() - self._progress_s > 2 * self._silence_s and not self._hooks.should_stop():
                    failure = Problem("watch-silent") if isinstance(error, StreamEndedError) else error
                    if not self._outbox.queued_bytes:
                        raise failure from None  # Start over: the endpoints or the timeline may have changed.
                    self._hooks.on_error(failure)
                await sleep(self._loop, _RECONNECT_S)
        return None

    async def _watch_one_member(self) -> Break | None:
        """Choose a member, check that it has not gone back, and read its changes until the stream ends."""
        cluster_ids = self._timeline.cluster_id, self._options.expected_id()
        is_reconnecting, self._stream = bool(self._endpoint), None
        self._endpoint = await choose_endpoint(self._client, cluster_ids, avoid=self._endpoint)
        async with single_endpoint(self._client, self._endpoint) as member:
            position = await read_log_position(member, self._timings.request_s)
            if position.cluster_id != self._timeline.cluster_id:
                return Break(Reason.CLUSTER_ID)
            anchor = self._anchor
            if timeline_break := check_position(replace(anchor, term=self._term, index=self._index), position):
                return timeline_break
            # A full backup may have revisions that the last stream missed, and that a restore has discarded since.
            # A failing target is not asked: waiting for it would keep new changes out of the outbox.
            can_check = is_reconnecting and self._outbox.error is None
            if can_check and (timeline_break := await self._hooks.check_backups(member, anchor)):
                return timeline_break
            self._term, self._index = position.term, max(self._index, position.index)
            try:
                if position.revision - anchor.revision > self._options.catch_up_revisions:
                    if timeline_break := await self._catch_up(member):
                        return timeline_break
                    position = await read_log_position(member, self._timings.request_s)
                return await self._watch(member, position.revision)
            except CompactedError:
                return Break(Reason.COMPACTED)
            except SkippedError:  # The server has omitted revisions.
                return Break(Reason.UNVERIFIED)
            finally:
                if self._failure is None:  # Otherwise a segment was lost, and the next one would follow a gap.
                    await self._leases.wait(member)
                    self._cut()

    async def _watch(self, member: Client, cluster_revision: int) -> Break | None:
        """Open a stream, compare its first events with the anchor, and read it while the periodic tasks run."""
        anchor = self._anchor
        overlap = await open_overlap(member, anchor.first, anchor.revision)
        tasks = []
        try:
            stream = self._stream = overlap.stream
            if stream is None:
                return Break(Reason.COMPACTED)
            if overlap.cluster_id != self._timeline.cluster_id:
                return Break(Reason.CLUSTER_ID)
            # A timeline that starts at the compaction revision has no events to compare.
            has_nothing_to_compare = self._is_new and anchor.first > anchor.revision
            if not has_nothing_to_compare and (timeline_break := overlap.check(anchor)):
                return timeline_break
            self._is_new = False
            self._progress_s = self._loop.time()
            # Seed the next anchor with the known digests. Revisions up to `cluster_revision` precede this stream, so
            # their times are known only as a range.
            self._builder.restart(
                cluster_revision, _after_compaction(overlap.digests, overlap.compacted) | anchor.by_revision
            )
            await self._observe(member)
            self._hooks.on_connected()
            for interval_s, work in (
                (self._timings.segment_s, self._store_segment),
                (self._timings.revision_poll_s, self._poll_revision),
                (self._timings.users_poll_s, self._observe),
                (self._timings.leases_poll_s, self._list_leases),
            ):
                tasks.append(self._loop.create_task(self._repeat(interval_s, work, member, stream)))
            await self._read(member, stream, overlap.rest)
            return None
        finally:
            for task in tasks:
                task.cancel()
            overlap.close()

    async def _read(self, member: Client, stream: RpcStream, data: bytes) -> None:
        """Add `data`, and then the stream's events, to the current segment. Returns only if the outbox was full."""
        builder = self._builder
        while True:
            if data:
                # Do not let new leases keep a segment waiting indefinitely.
                while self._is_cutting:
                    await sleep(self._loop, _POLL_S)
                builder.add(data, self._hooks.now_ms())
                self._progress_s, self._silence_s = self._loop.time(), self._timings.silence_s
                if builder.new_leases:
                    self._leases.request(member, builder.new_leases)
                    builder.new_leases.clear()
                if builder.size > _SEGMENT_BYTES_MAX:
                    await self._store_segment(member)
            if self._outbox.is_full:
                stream.cancel()
                await self._wait_for_outbox()
                return
            data = await read_events(stream)

    async def _wait_for_outbox(self) -> None:
        """Stop reading while the target is unavailable for long; the cluster keeps the changes until it compacts."""
        if self._outbox.is_full:
            self._hooks.emit(events.OutboxFull(self._outbox.directory))
        while self._outbox.is_full and not self._hooks.should_stop():
            await sleep(self._loop, self._timings.segment_s)
            self._progress_s = self._loop.time()

    # ---- catching up

    async def _catch_up(self, member: Client) -> Break | None:
        """Read the missing changes from a snapshot, which also has the leases."""
        path = os.path.join(self._outbox.directory, "snapshot~")
        size = (await member.maintenance.status(timeout=self._timings.request_s)).dbSize
        require_space(self._outbox.directory, size)
        self._hooks.emit(events.CatchingUp(self._builder.next_revision))
        try:
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
                async for response in member.maintenance.snapshot():
                    if self._hooks.should_stop():
                        raise StreamEndedError
                    file.write(response.blob)
            return await self._add_snapshot(member, path)
        finally:
            with suppress(FileNotFoundError):
                os.unlink(path)

    async def _add_snapshot(self, member: Client, path: str) -> Break | None:
        """Compare a downloaded snapshot with the anchor, and queue its later changes. Returns a break, or None."""
        anchor, builder = self._anchor, self._builder
        with open_view(path) as view:
            compacted = compacted_revision(view)
            if compacted > anchor.revision:
                return Break(Reason.COMPACTED)
            digests = snapshot_digests(view, anchor.first, anchor.revision)
            if timeline_break := check_events(anchor, digests, compacted):
                return timeline_break
            await self._observe(member)
            builder.restart(_ALL_REVISIONS, _after_compaction(digests, compacted))
            for data in events_after(view, anchor.revision):
                builder.add(data, self._hooks.now_ms())
                self._leases.ttls.update(lease_ttls_of(view, builder.new_leases))
                builder.new_leases.clear()
                self._cut()
                await self._wait_for_outbox()
                if self._hooks.should_stop():
                    raise StreamEndedError
        self._progress_s = self._loop.time()
        return None

    # ---- periodic tasks beside a stream

    async def _repeat(
        self, interval_s: float, work: Callable[[Client], Coroutine[Any, Any, None]], member: Client, stream: RpcStream
    ) -> None:
        """Call `work` at intervals until it fails or the archiver stops. Then cancel the stream, which ends `_read`."""
        try:
            while not self._hooks.should_stop():
                await work(member)
                await sleep(self._loop, interval_s)
            await self._observe(member)
        except StreamEndedError:
            pass
        except (Problem, OSError) as error:
            self._failure = error
        stream.cancel()

    async def _store_segment(self, member: Client) -> None:
        """Update the observation and the leases, then end the current segment and queue it.

        A segment carries the TTLs of its new leases, so that a restore to any of its revisions has them.
        """
        if self._builder.size:
            previous = self.observer.last
            await self._observe(member)  # The target must show a change of users before the writes that follow it.
            # Without a new observation, the member may hang. It must not delay the segment a second time.
            if self.observer.last is not previous:
                await self._list_leases(member)
                await self._read_index(member)
        self._is_cutting = True
        try:
            await self._leases.wait(member)
        finally:
            self._is_cutting = False
        self._cut()

    def _cut(self) -> None:
        """End the current segment, if it has any changes, and queue it in the outbox."""
        # `delay` is the period in which the segment's changes have no exact times, because they were read late.
        if (delay := self._builder.delay) is not None and delay.since_ms < self._anchor_ms < delay.time_ms:
            delay = replace(delay, since_ms=self._anchor_ms)  # Earlier times are in the stored segments.
        # Take the lists of live leases up to the segment's last revision.
        lists = self.lister.take(self._builder.next_revision - 1) if self._builder.size else []
        finished = self._builder.cut(self._leases.ttls, self._term, lists)
        if finished is None:
            return
        segment, data, anchor = finished
        anchor = replace(anchor, index=self._index)
        self._leases.ttls.clear()
        try:
            if delay is not None:
                self._outbox.put_record(delay)
            self._outbox.put(segment, data, anchor)
        except Problem as problem:
            self._failure = problem
            self._hooks.on_dropped(segment.last)
            raise
        self._anchor = anchor
        self._hooks.on_queued(segment.last)

    async def _poll_revision(self, member: Client) -> None:
        """Measure the lag. Raises StreamEndedError if the member has stopped delivering events."""
        now_ms = self._hooks.now_ms()
        with suppress(RequestError):
            position = await read_position(member, self._timings.request_s)
            if f"{position.cluster_id:x}" != self._timeline.cluster_id or position.raft_term < self._term:
                raise StreamEndedError
            if not self._is_same_history():
                return
            self._term = position.raft_term
            self.lag.observe(now_ms, position.revision)
            self._builder.lag.observe(now_ms, position.revision)
            # Every revision has arrived, so the stream is idle and not stuck.
            if position.revision < self._builder.next_revision:
                self._progress_s = self._loop.time()
        if self._loop.time() - self._progress_s > self._silence_s:
            # A very large response may need longer than this on every member.
            self._silence_s = min(2 * self._silence_s, 16 * self._timings.silence_s)
            raise StreamEndedError

    async def _observe(self, member: Client) -> None:
        """Read the cluster's revision and users. Several tasks call this, and it lets one run at a time."""
        while self._is_observing:
            await sleep(self._loop, _POLL_S)
        self._is_observing = True
        try:
            with suppress(RequestError):  # `_poll_revision` gives up a member that keeps failing.
                if seen := await self.observer.observe(member, self._is_same_history):
                    self._builder.lag.observe(seen.time_ms, seen.revision)
        finally:
            self._is_observing = False

    async def _list_leases(self, member: Client) -> None:
        await self.lister.poll(member, self._builder.next_revision - 1, self._is_same_history)

    async def _read_index(self, member: Client) -> None:
        """Update the highest Raft index that was seen, which the next anchor records."""
        with suppress(RequestError):
            status = await member.maintenance.status(timeout=self._timings.request_s)
            if self._is_same_history():
                self._index = max(self._index, status.raftIndex)

    def _is_same_history(self) -> bool:
        """Whether a response that has just arrived is from the history that is being watched.

        Requests reconnect by themselves, so only a watch that is still open shows that no restore came between.
        """
        return self._stream is None or not self._stream.has_ended

    def _record(self, observation: Observation) -> None:
        self._outbox.put_record(observation)
        if observation.auth is not None:
            self._hooks.on_auth(observation.auth)


def _after_compaction(digests: dict[int, str], compacted: int) -> dict[int, str]:
    """Return the digests of the revisions after `compacted`."""
    return {revision: digest for revision, digest in digests.items() if revision > compacted}


def _is_transient(error: Exception) -> bool:
    """Whether a new stream may succeed."""
    if isinstance(error, RequestError):
        return isinstance(error, NoLeaderError) or status_code(error) in _TRANSIENT
    return not isinstance(error, Problem) or isinstance(error, NoMemberToWatch)
