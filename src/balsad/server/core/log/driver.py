"""The driver: runs raft, writes the log, sends messages and has committed entries applied.

It owns the RawNode and fulfils its contract (raft/node.py). The requests of one event-loop iteration are one batch:

    inbox --propose--> RawNode --Ready--> (a leader sends) WAL write and fdatasync
          (a follower sends) --> apply committed entries --> advance --> responses flushed

No write is acknowledged before it is on disk. While a slow disk works on one save, entries that were on disk before are
applied, and further requests gather for the next batch. On a sole voter, with a fast disk, plain puts and txns are
applied between the write and its sync:

    WAL write --> apply, prepare responses --> fdatasync --> responses flushed

The event loop runs nothing else in between, so no client sees data that is not durable. If the sync fails, the listener
drops all connections at once, without those responses, and the backend commits nothing more.

A save ends in one of two ways, and `_in_save` tells `_on_saved` which:

    fast disk   `wal.save` calls `_on_saved` before it returns; `_work` then finishes the Ready and continues its loop
    slow disk   `_work` returns with `_saving` set; a later `_on_saved` finishes the Ready and resumes the work

While the backend's budget is full, no entries are proposed or applied; the transport limits the requests that wait.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestTooLargeError, StoppedError
from balsad.server.config.budgets import budgets_of
from balsad.server.core.log.apply_steps import ApplySteps
from balsad.server.core.log.backlog import Backlog
from balsad.server.core.log.inbox import Inbox
from balsad.server.core.log.leadership import Leadership
from balsad.server.core.log.propose import Pending, changes_members, plain_part
from balsad.server.core.log.raft_log_lines import leader_sentence, log_event, warn_of_late_heartbeats
from balsad.server.core.log.read_index import ReadIndex
from balsad.server.core.log.timeouts import overdue, why_late
from balsad.server.core.peer_links import NoPeers
from balsad.server.membership.ids import format_id
from balsad.server.observe.limit_log import Limit, LimitLog
from balsad.server.observe.logs import RAFT_LOGGER
from balsad.server.raft.errors import ProposalDroppedError, RaftPanic, StepLocalMessageError, StepPeerNotFoundError
from balsad.server.raft.kinds import MSG_SNAP
from balsad.server.raft.messages import ConfChange, Entry, HardState
from balsad.server.raft.node import RawNode
from balsad.server.raft.ready import Ready
from balsad.server.raft.succession import NO_TURN
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.record import WalSnapshot

if TYPE_CHECKING:
    from balsad.server.core.apply.dispatch import Applier
    from balsad.server.core.bootstrap import Booted
    from balsad.server.core.log.busy_poll import BusyPoll
    from balsad.server.core.log.request_ids import RequestIds
    from balsad.server.core.peer_links import PeerLinks
    from balsad.server.core.protocols import DriverListener
    from balsad.server.env.protocols import Clock
    from balsad.server.raft.messages import Message

log = logging.getLogger(__name__)
raft_log = logging.getLogger(RAFT_LOGGER)

FEW: Final = 128
"""With at most this many requests in progress, the next one may arrive right after the last response."""
UNLIMITED: Final = ("", "cluster_member_attr_set", "cluster_version_set")
"""Fields of requests without a size limit: v2 requests, and those with which members publish themselves."""

RUSH_S: Final = 3.0
"""How long the disk counts as busy after a large write, of this member or of a client that stores a backup."""


class Driver:
    """Runs raft for one member."""

    def __init__(
        self,
        booted: Booted,
        node: RawNode,
        applier: Applier,
        *,
        clock: Clock,
        request_ids: RequestIds,
        listener: DriverListener,
        flush: Callable[[], None],
    ) -> None:
        """`flush` writes the gathered responses to the connections."""
        config = booted.config
        self.member_id = booted.member_id
        self.node = node
        self.log_storage = booted.log_storage
        self.wal = booted.wal
        self._snapshotter = booted.snapshotter
        self.applier = applier
        self.hard_state = booted.hard_state
        self._written = booted.hard_state  # the last hard state that was passed to the WAL
        self.committed_index = booted.hard_state.commit
        self.leader = 0  # the leader's member ID; 0 while there is none
        self.is_leader = False
        self.leader_changes = 0
        self.proposals_failed = 0
        self.waiting: dict[int, Pending] = {}
        self.read_index = ReadIndex(node, request_ids, timeout_s=config.request_timeout_s, wake=self.wake)
        # None on simulated time, which does not advance while the loop is awake, and where clients need the same core.
        self.busy_poll: BusyPoll | None = None
        self._clock = clock
        self.flush = flush
        self._listener = listener
        self.links: PeerLinks = NoPeers()
        self.is_removed = booted.cluster.is_removed
        self._election_timeout_s = config.election_timeout_s
        self.led_since = 0.0
        """When the current leader, which may be another member, became known."""
        self.leader_lost_at = float("-inf")
        self._tick_s = config.tick_s
        self._ticked_at = clock.monotonic()
        self.heartbeats_late = 0
        self.leadership = Leadership(self, clock, config.election_timeout_s)
        self._request_bytes_max = config.max_request_bytes
        self._request_timeout_s = config.request_timeout_s
        self._loop = asyncio.get_running_loop()
        self.limit_log = LimitLog()
        self._inbox = Inbox(budgets_of(config).backend)
        self._backlog = Backlog(node, booted.log_storage, applier, config)
        self._is_backend_full = False
        self._changes: list[tuple[ConfChange, Pending]] = []  # changes of membership that wait for a leader
        self._scheduled = False  # whether the event loop will call `drain`
        self._may_have_ready = True  # saves calls of `node.has_ready`
        self._now = 0.0  # when `drain` was scheduled
        self._are_few = False  # whether few requests are in progress
        self._saving: Ready | None = None  # the Ready that is being written to the WAL
        self._in_save = False  # whether `_work` itself continues after the save
        self._after_save: list[Callable[[], None]] = []  # the actions that `between_saves` has deferred
        self.steps = ApplySteps(applier, self.waiting, applied=self._notify_applied, flush=flush, failed=self._give_up)
        self._stopped = False

    # Input: requests, messages, ticks.

    def propose(self, data: bytes, pending: Pending, only_as_leader: bool = False) -> None:
        """Propose `data` (an InternalRaftRequest or a v2 Request) for `pending`.

        `only_as_leader`: refuse it rather than forward it to another leader.
        Raises: RequestTooLargeError, StoppedError.
        """
        size = len(data)
        if size > self._request_bytes_max and pending.field not in UNLIMITED:
            self.limit_log.exceeded(Limit.REQUEST_SIZE, self._request_bytes_max)
            raise RequestTooLargeError
        if self._stopped:
            raise StoppedError
        self._inbox.size += size
        if not self._scheduled:
            self._schedule()
            if self.busy_poll is not None:
                self.busy_poll.request(self._now)
        pending.born = self._now
        self.waiting[pending.id] = pending
        if only_as_leader:
            self._inbox.only_as_leader[pending.id] = pending
        self._inbox.entries.append(Entry(0, 0, 0, data, pending))

    def _schedule(self) -> None:
        self._scheduled = True
        # Read the clock once for all requests of this iteration.
        self._now = self._clock.monotonic()
        self._loop.call_soon(self.drain)

    def propose_conf_change(self, change: ConfChange, pending: Pending) -> None:
        """Propose a change of membership, as soon as there is a leader. Raises: StoppedError."""
        if self._stopped:
            raise StoppedError
        pending.born = self._clock.monotonic()
        self.waiting[pending.id] = pending
        self._changes.append((change, pending))
        self._propose_changes()

    def _propose_changes(self) -> None:
        """Propose the waiting changes of membership that have not timed out. Keep those that raft drops for a retry."""
        changes, self._changes = self._changes, []
        for change, pending in changes:
            if pending.id not in self.waiting:
                continue
            try:
                self.node.propose_conf_change(change)
            except ProposalDroppedError:
                self._changes.append((change, pending))
        self.wake()

    def step(self, messages: list[Message]) -> None:
        """Pass messages of other members to raft."""
        if self._stopped:
            return
        for message in messages:
            try:
                self._backlog.step(message)
            except (StepLocalMessageError, StepPeerNotFoundError) as refusal:
                log.debug("dropped raft message", extra={"from": message.from_, "error": str(refusal)})
            except RaftPanic as error:
                # The message contradicts the log: continuing could damage it.
                self._give_up(error)
                return
        self.wake()

    def report_unreachable(self, member_id: int) -> None:
        """Report to raft that a message to this member was lost."""
        self.node.report_unreachable(member_id)
        self.wake()

    def report_snapshot(self, member_id: int, ok: bool) -> None:
        """Report to raft whether the snapshot for this member has arrived."""
        self.node.report_snapshot(member_id, ok)
        self.wake()

    def between_saves(self, action: Callable[[], None]) -> None:
        """Call `action` now, or once the save in progress has ended and its committed entries are applied."""
        if self._saving is None:
            action()
        else:
            self._after_save.append(action)

    def hold(self) -> None:
        """Collect input without processing or responding to any of it until `drain` is called."""
        self._scheduled = True

    def wake(self) -> None:
        """Check for a Ready in the next iteration, after a change in the RawNode."""
        self._may_have_ready = True
        if not self._scheduled and not self._stopped:
            self._schedule()

    def tick(self) -> None:
        """Advance raft's time by one heartbeat interval, and time out overdue requests."""
        if self._stopped:
            return
        now = self._clock.monotonic()
        if self.is_leader and now - self._ticked_at > 2 * self._tick_s:
            exceeded_s = now - self._ticked_at - 2 * self._tick_s
            self.heartbeats_late += warn_of_late_heartbeats(self.node.status(), self._tick_s, exceeded_s)
        self._ticked_at = now
        try:
            # So a reader of the files, such as an offline backup, finds all acknowledged writes as committed.
            self.write_hard_state()
        except StorageError as error:
            self._give_up(error)
            return
        self.node.tick()
        if self.waiting:
            self._time_out()
        if self._changes:
            self._propose_changes()
        self._inbox.is_overdue = bool(self._inbox.entries)
        self._backlog.tick()
        self.wake()

    def on_backend_full(self, is_full: bool) -> None:
        """Stop or resume proposing and applying entries."""
        self._is_backend_full = is_full
        self.node.hold_applying(is_full)
        if not is_full:
            self.wake()

    @property
    def is_electing(self) -> bool:
        """Whether there is no leader, but was one within the last election timeout."""
        return not self.leader and self._clock.monotonic() - self.leader_lost_at < self._election_timeout_s

    def _time_out(self) -> None:
        """Fail the requests that are older than the request timeout, each with an error that names the likely cause."""
        late = overdue(self.waiting, self._clock.monotonic() - self._request_timeout_s)
        if not late:
            return
        remote_leader = self.leader if not self.is_leader else 0
        active_since = self.links.active_since(remote_leader) if remote_leader else None
        unproposed = {entry.context.id for entry in self._inbox.entries} | {pending.id for _, pending in self._changes}
        for pending in late:
            del self.waiting[pending.id]
            is_unproposed = pending.id in unproposed
            pending.resolve(
                why_late(pending.born, self.led_since, self._election_timeout_s, active_since, is_unproposed)
            )
        self.proposals_failed += len(late)
        self._inbox.retain(self.waiting)
        self.flush()

    def on_gone(self, member_id: int) -> None:
        """Handle the exit of a member's process. If it was the leader, elect a new one before the timeout.

        The followers stand one after the other: `turn` is the number of ticks that this one waits.
        """
        if self._stopped or member_id != self.leader:
            return
        node = self.node
        term = node.term
        turn = node.forget_gone_leader(member_id)
        if turn != NO_TURN:
            log.warning(
                "the leader's process has exited; starting an early election",
                extra={"leader-member-id": format_id(member_id), "turn": turn},
            )
            self._loop.call_later(turn * self._tick_s, self._stand_as_successor, term)
        self.wake()

    def _stand_as_successor(self, term: int) -> None:
        if not self._stopped:
            self.node.succeed(term)
            self.wake()

    # Processing of a batch.

    def drain(self) -> None:
        """Propose the gathered requests, and process Readys until there is none, or the rest has to wait."""
        self._scheduled = False
        if self._saving is not None or self._stopped:
            return
        try:
            self._work()
        except Exception as error:
            self._give_up(error)

    def _give_up(self, error: Exception) -> None:
        # Memory and disk may differ now: no more responses.
        self._stopped = self.steps.stopped = True
        self._listener.on_failure(error)

    def _work(self) -> None:
        """Each round proposes what is due, then saves and finishes one Ready."""
        node = self.node
        while True:
            if self.read_index.is_due:
                self.read_index.ask(self._clock.monotonic())
                self._may_have_ready = True
            if self._may_have_ready and node.has_ready():
                # With a slow disk, propose first: followers get the new commit index together with the new entries, and
                # committed entries are applied during the save. With a fast disk, apply and respond first.
                inbox = self._inbox
                if inbox.entries and not self.wal.is_inline and node.leads and not node.commits_alone(node.term):
                    self._propose_gathered()
                elif inbox.is_overdue and inbox.entries and (node.leads or not inbox.only_as_leader):
                    # Other members' entries may keep this one busy for any time.
                    self._propose_gathered()
            else:
                self._may_have_ready = False
                # All committed entries are now applied and have their responses: save the next batch. Without a leader
                # the requests wait here until there is one, or they time out.
                if not self._inbox.entries or not self.leader:
                    break
                if self._inbox.only_as_leader and not self.is_leader:
                    self._inbox.reject_leader_only(self.waiting)
                    continue
                if not self._propose_gathered():
                    break
            ready = node.ready()
            self._may_have_ready = True
            for event in ready.events:
                log_event(raft_log, event)
            self._in_save = True
            self._save(ready)
            self._in_save = False
            if self._is_saving():
                return  # `_on_saved` continues
            self._finish(ready)
            if ready.committed_entries and ready.committed_entries[-1].index < self.committed_index:
                # A backlog is applied one Ready per iteration, so that peers, clients and commits are served meanwhile.
                self.wake()
                break
        self.flush()
        # A light load has all its responses. Keep the loop awake briefly, as the next request may follow at once.
        if self._are_few and not self.waiting:
            self._are_few = False
            now = self._clock.monotonic()
            if self.busy_poll is not None and self.busy_poll.idle(now):
                self._loop.call_soon(self._keep_polling)

    def _propose_gathered(self) -> bool:
        """Propose a batch of requests from the inbox; False if that is not possible now."""
        if self._is_backend_full or self._backlog.is_full:
            return False
        batch = self._inbox.next_batch()
        self._are_few = len(self.waiting) <= FEW
        try:
            self.node.propose(batch)
        except ProposalDroppedError:
            return False
        self._inbox.remove_batch(batch)
        return True

    def _keep_polling(self) -> None:
        # The event loop does not sleep while a callback is scheduled.
        if self.busy_poll is not None and self.busy_poll.poll(self._clock.monotonic()):
            self._loop.call_soon(self._keep_polling)

    def _save(self, ready: Ready) -> None:
        """Write the part of a Ready that must be durable before the rest is processed."""
        soft = ready.soft_state
        if soft is not None:
            self._update_leader(soft.lead, (ready.hard_state or self.hard_state).term)
        if ready.messages and self.is_leader and not ready.only_commits:
            self._send(ready.messages)
        hard = ready.hard_state
        if hard is not None:
            self.hard_state = hard
            if hard.commit > self.committed_index:
                self.committed_index = hard.commit
            self.applier.set_term(hard.term)
        if ready.snapshot is not None:
            # The file comes first: a record in the log must not name a missing snapshot. In a thread: it may be large.
            self._saving = ready
            saved = self._loop.run_in_executor(None, self._snapshotter.save, ready.snapshot)
            saved.add_done_callback(self._on_snapshot_saved)
        elif ready.must_sync:
            self._write(ready)
        # A commit index alone is written with the next batch, or before the backend commits.

    def _on_snapshot_saved(self, saved: asyncio.Future[None]) -> None:
        ready = self._saving
        if ready is None or ready.snapshot is None or self._stopped:
            saved.exception()  # asyncio logs an unread exception.
            return
        snapshot = ready.snapshot
        try:
            saved.result()
            self.wal.save_snapshot(WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state))
            self._write(ready)
        except Exception as error:
            self._give_up(error)

    def _write(self, ready: Ready) -> None:
        """Write entries to the log, and apply other entries meanwhile. `_saving` is set until the save ends."""
        entries = ready.entries
        hard_state: HardState | None = self.hard_state
        meanwhile: Callable[[], None] | None = None
        if entries and self.node.commits_alone(entries[-1].term):
            # These entries are committed once they are on disk, so the hard state written with them already marks them
            # as committed. Otherwise, after a kill before the next batch or tick, --force-new-cluster would drop them
            # as uncommitted.
            hard_state = HardState(self.hard_state.term, self.hard_state.vote, entries[-1].index)
            if entries[0].index == self.applier.applied_index + 1 and (ahead := plain_part(entries)):
                # Its effect is visible only after `_finish`.
                meanwhile = partial(self.applier.apply, ahead, self.waiting)
        elif hard_state == self._written:
            hard_state = None
        if hard_state is not None:
            self._written = hard_state
        self._saving = ready
        self.wal.save(hard_state, entries, must_sync=True, done=self._on_saved, meanwhile=meanwhile)
        committed = ready.committed_entries
        if committed and ready.snapshot is None and self._is_saving():
            # Apply the entries that were already on disk, and respond.
            self._apply(committed[: max(0, self.node.stable_index + 1 - committed[0].index)])

    def _apply(self, committed: list[Entry]) -> None:
        """Apply entries and write the responses. The applier skips those that it has applied already."""
        applier = self.applier
        if committed and committed[-1].index > applier.applied_index:
            applier.apply(committed, self.waiting)
            if applier.is_long:
                self.steps.later()
            self.flush()

    def _is_saving(self) -> bool:
        # A method, because mypyc would assume that `_saving` still has the value last assigned, despite calls between.
        return self._saving is not None

    def _has_stopped(self) -> bool:
        # A method for the same reason: raft may have refused a snapshot as contradicting the log.
        return self._stopped

    def _on_saved(self) -> None:
        """Handle the end of a WAL write. Unless `_work` is still running, finish the Ready and resume the work."""
        ready = self._saving
        self._saving = None
        if self._in_save or ready is None or self._stopped:
            return
        try:
            self._finish(ready)
            waiting, self._after_save = self._after_save, []
            for action in waiting:
                action()
            if not self._has_stopped():
                self._work()
        except Exception as error:
            self._give_up(error)

    def _finish(self, ready: Ready) -> None:
        """After the save: send a follower's messages, apply committed entries, and advance raft."""
        snapshot = ready.snapshot
        if snapshot is not None:
            self.applier.finish(self.waiting)
            self.log_storage.apply_snapshot(snapshot)
            self._listener.on_snapshot(snapshot)
        entries = ready.entries
        if entries:
            if entries[0].index <= self.applier.applied_index:
                # Applied during the save. Write the responses first, so that clients work while the rest is done.
                self.flush()
            self.log_storage.append(entries)
        committed = ready.committed_entries
        late_messages = ready.messages if not self.is_leader or ready.only_commits else []
        # A leader responds to its clients before followers learn what is committed, but a removed member must still
        # learn it. A follower applies membership changes first, or votes of removed members could count.
        # So the messages go first on a leader with a change of members, and on a follower without one.
        if late_messages and self.is_leader == changes_members(committed):
            self._send(late_messages)
            late_messages = []
        self._apply(committed)
        self._send(late_messages)
        if ready.read_states:
            self.read_index.on_read_states(ready.read_states)
        self.node.advance(ready)
        if committed or snapshot is not None:
            self._backlog.propose_forwarded()
            self._notify_applied()

    def _notify_applied(self) -> None:
        self.read_index.on_applied(self.applier.applied_index)
        self._listener.on_applied()

    def _send(self, messages: list[Message]) -> None:
        outgoing: list[Message] = []
        for message in messages:
            if self.is_removed(message.to):
                continue
            if message.type == MSG_SNAP:
                self._listener.on_snapshot_wanted(message)
            else:
                outgoing.append(message)
        if outgoing:
            self.links.send(outgoing)

    def _update_leader(self, leader: int, term: int) -> None:
        """Record the leader (0: none), and notify the waiting reads and the listener."""
        if leader != self.leader:
            raft_log.info(leader_sentence(self.member_id, self.leader, leader, term))
            if leader:
                self.leader_changes += 1
                self.led_since = self._clock.monotonic()
                if self.leader:
                    self.read_index.on_leader_changed()
                else:
                    self.read_index.on_leader_found(self.led_since)
            else:
                self.leader_lost_at = self._clock.monotonic()
            self.leader = leader
        self.is_leader = leader == self.member_id
        self._listener.on_leader()
        if self._inbox.only_as_leader and not self.is_leader:
            # Even if this member leads again, another one may have led in between.
            self._inbox.reject_leader_only(self.waiting)

    # Services for the rest of the member.

    def write_hard_state(self) -> None:
        """Write the commit index to the WAL: the backend must never be ahead of it."""
        if self.hard_state == self._written or self._saving is not None or self._stopped:
            return
        self._written = self.hard_state
        self.wal.save(self.hard_state, [], must_sync=False)

    def expect_rush(self) -> None:
        """Announce large writes to the disk besides the log; repeat the call while they continue."""
        self.wal.expect_rush(RUSH_S)

    def abandon(self) -> None:
        """Stop at once, without further writes or responses."""
        self._stopped = self.steps.stopped = True

    def stop(self) -> None:
        """Refuse all waiting requests, and write the hard state."""
        if not self._stopped:
            self._stopped = self.steps.stopped = True
            waiting = list(self.waiting.values())
            self.waiting.clear()
            for pending in waiting:
                pending.resolve(StoppedError())
            self.flush()
            if self.hard_state != self._written and self._saving is None:
                self.wal.save(self.hard_state, [], must_sync=True)
