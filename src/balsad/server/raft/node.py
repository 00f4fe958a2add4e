"""RawNode: one raft node without clock, disk or network of its own. This is the contract of its caller:

    node.tick() / node.step(message) / node.propose(entries) / node.read_index(context)
    while node.has_ready():
        ready = node.ready()
        1. save ready.entries, then ready.hard_state, then ready.snapshot; sync if ready.must_sync;
           give entries and snapshot to the LogStorage
        2. send ready.messages; only a leader may do so before 1 is done
        3. apply ready.snapshot, then ready.committed_entries (node.apply_conf_change for changes)
        4. node.advance(ready)

Do not step a MsgSnap between ready() and advance(): its membership takes effect immediately, so older configuration
changes that are applied afterwards would be applied on top of it.

A single voter needs two rounds to commit: the first Ready has the entries to save, the second has
them as committed.

With Config.async_storage_writes the disk and the state machine are two queues, and the next Ready
need not wait for them. There is no advance(). All messages may be sent at once; the last ones are

    to APPEND_THREAD    save entries, hard state (term, vote, commit) and snapshot, each queue in order
    to APPLY_THREAD     apply entries

A thread that has done its work delivers the message's `responses`: to node.step(), or to other nodes. The member
(core/log/driver.py) does not use this: it writes the requests of one event-loop iteration at once, so there is nothing
to queue, and the additional messages take half as much time again in raft.

Source: raft's RawNode, doc.go.

*Unstable* entries are those that are not on disk yet. Those before `unstable.offset_in_progress` were already handed
out in a Ready. `raft.messages_after_append` may be delivered only once that Ready is saved.
"""

from __future__ import annotations

from collections.abc import Callable

from balsad.server.raft.codec import encode_conf_change, encode_conf_change_v2
from balsad.server.raft.config import Config
from balsad.server.raft.core import Raft
from balsad.server.raft.errors import ConfigError, RaftPanic, StepLocalMessageError, StepPeerNotFoundError
from balsad.server.raft.events import Event
from balsad.server.raft.kinds import (
    APPEND_THREAD,
    APPLY_THREAD,
    ENTRY_CONF_CHANGE,
    ENTRY_CONF_CHANGE_V2,
    ENTRY_NORMAL,
    LEADER,
    MSG_FORGET_LEADER,
    MSG_HUP,
    MSG_PROP,
    MSG_READ_INDEX,
    MSG_SNAP_STATUS,
    MSG_STORAGE_APPEND,
    MSG_STORAGE_APPEND_RESP,
    MSG_STORAGE_APPLY,
    MSG_STORAGE_APPLY_RESP,
    MSG_TRANSFER_LEADER,
    MSG_UNREACHABLE,
    is_local,
    is_local_target,
    is_response,
)
from balsad.server.raft.leader import propose
from balsad.server.raft.messages import (
    ConfChange,
    ConfChangeSingle,
    ConfChangeType,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
)
from balsad.server.raft.quorum import VOTE_WON
from balsad.server.raft.ready import Ready, SoftState, Status
from balsad.server.raft.sizes import entries_size, payloads_size
from balsad.server.raft.succession import forget_gone_leader, succeed
from balsad.server.raft.tracker import Progress


class RawNode:
    __slots__ = (
        "_commit",
        "_held",
        "_lead",
        "_role",
        "_term",
        "_vote",
        "raft",
    )

    def __init__(self, config: Config) -> None:
        raft = Raft(config)
        self.raft = raft
        # The state as of the last Ready. The next one has a SoftState or a HardState only if that has changed.
        self._lead = raft.lead
        self._role = raft.role
        self._term = raft.term
        self._vote = raft.vote
        self._commit = raft.log.committed
        # What `advance` gives to raft once the present Ready is saved; None if there is nothing. In order: this node's
        # votes for itself, the term, its acknowledgement of its own entries (0 for none), the last unstable entry, and
        # the snapshot.
        self._held: tuple[list[Message], int, int, Entry | None, Snapshot | None] | None = None

    def bootstrap(self, peers: list[tuple[int, bytes]]) -> None:
        """Begin a new cluster with these (id, context) pairs, each added by a committed change of term 1.

        The first Ready has the changes as committed entries, to be applied like any other.
        Raises: ConfigError without peers, or with a log that is not empty.
        """
        if not peers:
            raise ConfigError("must provide at least one peer to Bootstrap")
        raft = self.raft
        if raft.log.storage.last_index() != 0:
            raise ConfigError("can't bootstrap a nonempty Storage")
        # So that the first Ready has a HardState.
        self._term = 0
        self._vote = 0
        self._commit = 0
        raft.become_follower(1, 0)
        entries: list[Entry] = []
        for node_id, context in peers:
            data = encode_conf_change(ConfChange(ConfChangeType.ADD_NODE, node_id, context))
            entries.append(Entry(ENTRY_CONF_CHANGE, 1, len(entries) + 1, data))
        raft.log.append(entries)
        raft.log.committed = len(entries)
        # Applied at once, so that the node may campaign before its first Ready. `applied` stays, so the
        # application gets the changes, too.
        for node_id, _ in peers:
            raft.apply_conf_change(ConfChangeV2(changes=(ConfChangeSingle(ConfChangeType.ADD_NODE, node_id),)))

    # Input

    def tick(self) -> None:
        """Advance the time by one unit."""
        self.raft.tick()

    def campaign(self) -> None:
        """Start an election now."""
        self.raft.step(Message(MSG_HUP))

    def propose(self, entries: list[Entry]) -> None:
        """Propose a batch in one step: all of it or nothing.

        A leader sets term and index in these Entry objects, and returns them in Ready.entries and
        committed_entries. A configuration change that is not possible now is replaced by an empty entry
        with its context. A follower forwards the batch to the leader, and gets it back as new entries
        without context.

        Raises: ProposalDroppedError.
        """
        raft = self.raft
        if raft.role == LEADER:
            propose(raft, entries)
        else:
            raft.step(Message(MSG_PROP, from_=raft.id, entries=entries))

    def propose_conf_change(self, change: ConfChange | ConfChangeV2) -> None:
        """Propose a change of voters or learners. Raises: ProposalDroppedError."""
        if isinstance(change, ConfChange):
            entry = Entry(ENTRY_CONF_CHANGE, 0, 0, encode_conf_change(change))
        else:
            entry = Entry(ENTRY_CONF_CHANGE_V2, 0, 0, encode_conf_change_v2(change))
        self.propose([entry])

    def apply_conf_change(self, change: ConfChange | ConfChangeV2) -> ConfState:
        """Apply a committed change. The application does not call this for a change that it refuses.

        Raises: ConfChangeError if it does not fit the configuration.
        """
        return self.raft.apply_conf_change(change.as_v2() if isinstance(change, ConfChange) else change)

    def step(self, message: Message) -> None:
        """Process a message of another node or, with asynchronous writes, of a storage thread.

        Raises: ProposalDroppedError, StepLocalMessageError, StepPeerNotFoundError.
        """
        if not is_local_target(message.from_):
            if is_local(message.type):
                raise StepLocalMessageError
            if is_response(message.type) and message.from_ not in self.raft.tracker.progress:
                raise StepPeerNotFoundError
        self.raft.step(message)

    def read_index(self, context: bytes) -> None:
        """Request the index from which a read is linearizable; the response is a ReadState with this context.

        After a change of leadership there may be no response: repeat the request then.
        """
        self.raft.step(Message(MSG_READ_INDEX, entries=[Entry(ENTRY_NORMAL, 0, 0, context)]))

    def transfer_leader(self, transferee: int) -> None:
        self.raft.step(Message(MSG_TRANSFER_LEADER, from_=transferee))

    def forget_leader(self) -> None:
        """As a follower, forget the leader, to be able to vote for another node before the election timeout."""
        self.raft.step(Message(MSG_FORGET_LEADER))

    def forget_gone_leader(self, node_id: int) -> int:
        """Record that a node's process has ended.

        If it was the leader, returns this node's rank among its successors, else NO_TURN.
        """
        return forget_gone_leader(self.raft, node_id)

    def succeed(self, term: int) -> None:
        """Start an election, when this node's rank is due, if the forgotten leader of `term` has no successor yet."""
        succeed(self.raft, term)

    def hold_applying(self, is_held: bool) -> None:
        """While held, a Ready has no committed entries. Entries are still saved, replicated and committed."""
        self.raft.log.applying_held = is_held

    def unstable_bytes(self) -> int:
        """Payload bytes of the entries that are not in the LogStorage yet."""
        return payloads_size(self.raft.log.unstable.entries)

    def report_unreachable(self, node_id: int) -> None:
        """Report that the last message to a node could not be sent."""
        self.raft.step(Message(MSG_UNREACHABLE, from_=node_id))

    def report_snapshot(self, node_id: int, ok: bool) -> None:
        """Report whether the snapshot for a node was sent."""
        self.raft.step(Message(MSG_SNAP_STATUS, from_=node_id, reject=not ok))

    # Output

    def has_ready(self) -> bool:
        """Whether ready() has anything to do."""
        raft = self.raft
        log = raft.log
        unstable = log.unstable
        return (
            # Entries to be written, entries to be applied,
            unstable.offset + len(unstable.entries) > unstable.offset_in_progress
            or log.committed != self._commit
            or log.has_next_committed(not raft.is_async)
            # something to send or to respond to,
            or len(raft.messages) > 0
            or len(raft.messages_after_append) > 0
            or len(raft.read_states) > 0
            # or a changed state of this node.
            or raft.lead != self._lead
            or raft.role != self._role
            or raft.term != self._term
            or raft.vote != self._vote
            or unstable.next_snapshot() is not None
        )

    def commits_alone(self, term: int) -> bool:
        """Whether entries of `term` are committed once on disk here: this node leads, and is the only voter."""
        raft = self.raft
        leads = raft.role == LEADER and raft.term == term
        return leads and raft.tracker.is_singleton() and raft.tracker.config.incoming[0] == raft.id

    def ready(self) -> Ready:
        """The next work for the caller, which then calls advance(); see the module's text."""
        if self._held is not None:
            raise RaftPanic("two accepted Ready structs without call to Advance")
        raft = self.raft
        log = raft.log
        unstable = log.unstable

        entries = unstable.next_entries()
        # With synchronous writes, committed entries are handed out even if unstable: the caller saves them first.
        committed = log.next_committed(not raft.is_async)
        snapshot = unstable.next_snapshot() if unstable.snapshot is not None else None
        messages = raft.messages
        raft.messages = []
        read_states = raft.read_states
        if read_states:
            raft.read_states = []
        events = raft.events
        if events:
            raft.events = []

        soft_state: SoftState | None = None
        if raft.lead != self._lead or raft.role != self._role:
            self._lead = raft.lead
            self._role = raft.role
            soft_state = SoftState(raft.lead, raft.role)
        hard_state: HardState | None = None
        must_sync = len(entries) > 0
        if raft.term != self._term or raft.vote != self._vote:
            must_sync = True
            self._term = raft.term
            self._vote = raft.vote
            self._commit = log.committed
            hard_state = HardState(raft.term, raft.vote, log.committed)
        elif log.committed != self._commit:  # a new commit index alone needs no sync
            self._commit = log.committed
            hard_state = HardState(raft.term, raft.vote, log.committed)

        if raft.is_async:
            self._hand_to_threads(messages, entries, committed, hard_state, snapshot)
        else:
            self._hold_for_advance(messages, committed, snapshot)
        # Record what this Ready hands out, so that the next one does not repeat it.
        unstable.accept_in_progress()
        if committed:
            size = entries_size(committed) if raft.is_async else 0
            log.accept_applying(committed[-1].index, size, not raft.is_async)
        return Ready(soft_state, hard_state, entries, committed, snapshot, messages, read_states, must_sync, events)

    def _hold_for_advance(self, messages: list[Message], committed: list[Entry], snapshot: Snapshot | None) -> None:
        """Add the messages that may be sent once the Ready is saved; keep for `advance` the facts that hold then."""
        raft = self.raft
        votes: list[Message] = []
        if raft.messages_after_append:
            for message in raft.messages_after_append:
                if message.to == raft.id:
                    votes.append(message)
                else:
                    messages.append(message)
            raft.messages_after_append = []
        tail = raft.log.unstable.entries
        if tail or committed or votes or snapshot is not None:
            last = tail[-1] if tail else None
            self._held = (votes, raft.term, raft.own_ack, last, snapshot)
        raft.own_ack = 0

    def advance(self, ready: Ready) -> None:
        """Record that this Ready is saved, sent and applied."""
        raft = self.raft
        if raft.is_async:
            raise RaftPanic("Advance must not be called when using AsyncStorageWrites")
        held, self._held = self._held, None
        if held is None:
            return
        votes, term, own_ack, last, snapshot = held
        for vote in votes:
            raft.step(vote)
        if own_ack:
            raft.own_appended(own_ack, term)
        if last is not None:
            raft.storage_appended(term, last.index, last.term, snapshot)
        elif snapshot is not None:  # only a snapshot was saved, so the entry's index and term are 0
            raft.storage_appended(term, 0, 0, snapshot)
        if ready.committed_entries:
            raft.storage_applied(ready.committed_entries)

    def _hand_to_threads(
        self,
        messages: list[Message],
        entries: list[Entry],
        committed: list[Entry],
        hard_state: HardState | None,
        snapshot: Snapshot | None,
    ) -> None:
        """Add the work for the append thread and the apply thread to `messages` (asynchronous writes only)."""
        after_append = self.raft.messages_after_append
        self.raft.messages_after_append = []
        if entries or hard_state is not None or snapshot is not None or after_append:
            messages.append(self._storage_append(entries, hard_state, snapshot, after_append))
        if committed:
            messages.append(self._storage_apply(committed))

    def _storage_append(
        self,
        entries: list[Entry],
        hard_state: HardState | None,
        snapshot: Snapshot | None,
        after_append: list[Message],
    ) -> Message:
        """The message for the append thread, with the responses to deliver afterwards.

        The notification to this node that entries are on disk comes last, so that acks find them still in
        memory. It has the present term and end of the log even if nothing is appended: a notification from
        before a change of term is void, as other entries may have gone to the same indices since, and
        the next one must replace it.
        """
        raft = self.raft
        message = Message(MSG_STORAGE_APPEND, APPEND_THREAD, raft.id, entries=entries, snapshot=snapshot)
        if hard_state is not None:
            message.term = hard_state.term
            message.vote = hard_state.vote
            message.commit = hard_state.commit
        message.responses = after_append
        unstable = raft.log.unstable.entries
        if unstable or snapshot is not None:
            response = Message(MSG_STORAGE_APPEND_RESP, raft.id, APPEND_THREAD, term=raft.term, snapshot=snapshot)
            if unstable:
                response.index = raft.log.last_index()
                response.log_term = raft.log.last_term()
            after_append.append(response)
        return message

    def _storage_apply(self, committed: list[Entry]) -> Message:
        """The message for the apply thread. It has no term, as committed entries count in any."""
        response = Message(MSG_STORAGE_APPLY_RESP, self.raft.id, APPLY_THREAD, entries=committed)
        return Message(MSG_STORAGE_APPLY, APPLY_THREAD, self.raft.id, entries=committed, responses=[response])

    def take_events(self) -> list[Event]:
        """The events since the last Ready, without waiting for the next."""
        events = self.raft.events
        self.raft.events = []
        return events

    # State

    @property
    def term(self) -> int:
        return self.raft.term

    @property
    def leads(self) -> bool:
        """Whether this node is the leader now, which the last Ready may not show yet."""
        return self.raft.role == LEADER

    @property
    def committed(self) -> int:
        """The index of the last committed entry, as far as known."""
        return self.raft.log.committed

    @property
    def stable_index(self) -> int:
        """The index of the last entry that is known to be on disk here."""
        return self.raft.log.unstable.offset - 1

    @property
    def incoming_snapshot(self) -> Snapshot | None:
        """A snapshot of the leader that is not saved and installed yet, or None."""
        return self.raft.log.unstable.snapshot

    def is_quorum(self, counts: Callable[[int], bool]) -> bool:
        """Whether this node and the other voters for which `counts` is true form a quorum."""
        own = self.raft.id
        config = self.raft.tracker.config
        if self.raft.tracker.is_singleton() and config.incoming[0] == own:
            return True
        votes = {voter: voter == own or counts(voter) for voter in config.voters()}
        return self.raft.tracker.vote_result(votes) == VOTE_WON

    def status(self) -> Status:
        """Return a copy of this node's state. Only a leader's includes the progress of the nodes."""
        raft = self.raft
        progress: dict[int, Progress] = {}
        if raft.role == LEADER:
            for node_id in raft.tracker.ids:
                copy = raft.tracker.progress[node_id].copy()
                copy.inflights = copy.inflights.copy()
                progress[node_id] = copy
        return Status(
            raft.id,
            raft.term,
            raft.vote,
            raft.log.committed,
            raft.lead,
            raft.role,
            raft.log.applied,
            raft.lead_transferee,
            raft.tracker.config,
            progress,
        )
