"""Leaders: how they handle each message.

A linearizable read needs a read index: the commit index at a time when a quorum still followed this leader. The
leader confirms that with a round of heartbeats (see `read_only`). The round goes to `read_only.nearest`, the nodes
that last completed a quorum, or to all nodes if those are unknown.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.server.raft.codec import decode_conf_change, decode_conf_change_v2
from balsad.server.raft.errors import ProposalDroppedError, RaftPanic
from balsad.server.raft.events import DEBUG, INFO, WARNING
from balsad.server.raft.kinds import (
    ENTRY_CONF_CHANGE,
    ENTRY_NORMAL,
    MSG_APP_RESP,
    MSG_BEAT,
    MSG_CHECK_QUORUM,
    MSG_FORGET_LEADER,
    MSG_HEARTBEAT_RESP,
    MSG_PROP,
    MSG_READ_INDEX,
    MSG_READ_INDEX_RESP,
    MSG_SNAP_STATUS,
    MSG_TRANSFER_LEADER,
    MSG_UNREACHABLE,
    NO_LIMIT,
)
from balsad.server.raft.messages import ConfChangeV2, Entry, Message
from balsad.server.raft.quorum import VOTE_WON
from balsad.server.raft.read_only import ReadState
from balsad.server.raft.replication import broadcast_append, broadcast_heartbeat, maybe_send_append, send_heartbeats
from balsad.server.raft.sizes import payloads_size
from balsad.server.raft.tracker import PROBE, REPLICATE, SNAPSHOT, Progress

if TYPE_CHECKING:
    from balsad.server.raft.core import Raft


def step_leader(raft: Raft, message: Message) -> None:
    kind = message.type
    if kind == MSG_PROP:
        propose(raft, message.entries)
        return
    if kind == MSG_BEAT:
        broadcast_heartbeat(raft)
        return
    if kind == MSG_CHECK_QUORUM:
        _check_quorum(raft)
        return
    if kind == MSG_READ_INDEX:
        read_index(raft, message)
        return
    if kind == MSG_FORGET_LEADER:
        return
    # All other messages come from a node in the configuration.
    progress = raft.tracker.progress.get(message.from_)
    if progress is None:
        return
    if kind == MSG_APP_RESP:
        progress.recent_active = True
        if message.reject:
            _append_rejected(raft, message, progress)
        else:
            append_acked(raft, message.from_, message.index, progress)
    elif kind == MSG_HEARTBEAT_RESP:
        _handle_heartbeat_response(raft, message, progress)
    elif kind == MSG_SNAP_STATUS:
        _snapshot_reported(raft, message, progress)
    elif kind == MSG_UNREACHABLE:
        # Messages in flight are probably lost.
        if progress.state == REPLICATE:
            progress.become_probe()
        # Reads may be waiting for this node's response, so ask the other nodes too.
        if message.from_ in raft.read_only.nearest:
            broadcast_heartbeat(raft)
        raft.note(DEBUG, "failed to send message because it is unreachable", {"to": message.from_})
    elif kind == MSG_TRANSFER_LEADER:
        _transfer(raft, message.from_, progress)


def propose(raft: Raft, entries: list[Entry]) -> None:
    """Append proposed entries, and set their term and index. Raises: ProposalDroppedError."""
    if not entries:
        raise RaftPanic(f"{raft.id:x} stepped empty MsgProp")
    if raft.id not in raft.tracker.progress:
        # Removed from the configuration while leading.
        raise ProposalDroppedError("removed from the configuration")
    if raft.lead_transferee != 0:
        raise ProposalDroppedError("transfer of leadership in progress")
    term = raft.term
    index = raft.log.last_index()
    has_changes = False
    for entry in entries:
        index += 1
        entry.term = term
        entry.index = index
        if entry.type:
            has_changes = True
    if has_changes:
        entries = _check_conf_changes(raft, entries)
    if raft.max_uncommitted_size < NO_LIMIT and not raft.reserve_uncommitted(payloads_size(entries)):
        raft.note(WARNING, "appending new entries would exceed uncommitted entry size limit; dropping proposal", {})
        raise ProposalDroppedError("uncommitted entry size limit")
    raft.append(entries)
    if len(raft.tracker.ids) > 1:
        broadcast_append(raft)


def _check_conf_changes(raft: Raft, entries: list[Entry]) -> list[Entry]:
    """Replace configuration changes that are not possible now by empty entries, which keep the proposer's context."""
    checked: list[Entry] = []
    for entry in entries:
        if entry.type == ENTRY_NORMAL:
            checked.append(entry)
            continue
        change: ConfChangeV2
        try:
            if entry.type == ENTRY_CONF_CHANGE:
                change = decode_conf_change(entry.data).as_v2()
            else:
                change = decode_conf_change_v2(entry.data)
        except ValueError as error:
            # It came from a follower. In the log it would crash every member that applies it.
            raise ProposalDroppedError("malformed configuration change") from error
        config = raft.tracker.config
        leaves = not change.changes
        refusal = ""
        if raft.pending_conf_index > raft.log.applied:
            refusal = (
                f"possible unapplied conf change at index {raft.pending_conf_index} (applied to {raft.log.applied})"
            )
        elif config.is_joint() and not leaves:
            refusal = "must transition out of joint config first"
        elif leaves and not config.is_joint():
            refusal = "not in joint state; refusing empty conf change"
        if refusal and not raft.disable_conf_change_validation:
            raft.note(INFO, "ignoring conf change", {"config": repr(config), "reason": refusal})
            checked.append(Entry(ENTRY_NORMAL, entry.term, entry.index, b"", entry.context))
        else:
            raft.pending_conf_index = entry.index
            checked.append(entry)
    return checked


def _check_quorum(raft: Raft) -> None:
    """Step down unless a quorum has responded since the last check."""
    if not raft.tracker.quorum_active():
        raft.note(WARNING, "stepped down to follower since quorum is not active", {})
        raft.become_follower(raft.term, 0)
    # Nodes that respond before the next check are active again.
    for node_id in raft.tracker.ids:
        if node_id != raft.id:
            raft.tracker.progress[node_id].recent_active = False


# Reads


def read_index(raft: Raft, message: Message) -> None:
    """Handle a request for a read index: respond, start to confirm the leadership, or postpone the request."""
    # A leader that was removed or demoted is not the only voter: that one may have elected itself.
    if raft.tracker.is_singleton() and raft.tracker.config.incoming[0] == raft.id:
        respond_to_read(raft, message, raft.log.committed)
    elif not raft.committed_in_term():
        # Before that this leader may not know all committed entries.
        raft.pending_reads.append(message)
    else:
        _begin_read(raft, message)


def _begin_read(raft: Raft, message: Message) -> None:
    """Respond at once if the leadership is already confirmed. Otherwise queue the read and send heartbeats."""
    if raft.read_only.lease_based or _is_confirmed_by_asker(raft, message):
        respond_to_read(raft, message, raft.log.committed)
        return
    raft.read_only.add(raft.log.committed, message)
    raft.read_only.ack(raft.id, raft.read_only.heartbeat_context())
    send_heartbeats(raft, raft.read_only.nearest or raft.tracker.ids)


def _is_confirmed_by_asker(raft: Raft, request: Message) -> bool:
    """Whether this leader and the follower that asks are a quorum, as two of three are.

    The follower sent its term in `log_term`, so no other leader had been elected when its client asked. etcd's
    followers do not send the term.
    """
    if request.log_term != raft.term or request.from_ in (0, raft.id):
        return False
    return raft.tracker.vote_result({raft.id: True, request.from_: True}) == VOTE_WON


def respond_to_read(raft: Raft, request: Message, index: int) -> None:
    """Return the index of a read, locally or to the follower that forwarded it."""
    if request.from_ == 0 or request.from_ == raft.id:
        raft.read_states.append(ReadState(index, request.entries[0].data))
    else:
        raft.send(Message(MSG_READ_INDEX_RESP, request.from_, index=index, entries=request.entries))


def _release_pending_reads(raft: Raft) -> None:
    """Start the reads that waited for the first commit of this term, if that has happened."""
    if raft.committed_in_term():
        waiting = raft.pending_reads
        raft.pending_reads = []
        for message in waiting:
            _begin_read(raft, message)


# Responses to appends, heartbeats and snapshots


def append_acked(raft: Raft, node_id: int, index: int, progress: Progress) -> None:
    """Record that a node (or the leader's own disk) has all entries up to `index`."""
    # A response that does not advance the match index still ends a probe.
    if not (progress.maybe_update(index) or (progress.match == index and progress.state == PROBE)):
        return
    is_other = node_id != raft.id
    if progress.state == PROBE:
        progress.become_replicate()
    elif progress.state == SNAPSHOT:
        # Whichever snapshot it applied, it can be served from the log again.
        if progress.match + 1 >= raft.log.first_index():
            raft.note(DEBUG, "recovered from needing snapshot", {"to": node_id})
            progress.become_probe()
            progress.become_replicate()
    elif is_other:
        progress.inflights.free_to(index)
    if raft.maybe_commit():
        if raft.pending_reads:
            _release_pending_reads(raft)
        if len(raft.tracker.ids) > 1 or raft.id not in raft.tracker.progress:
            broadcast_append(raft)
    elif is_other and progress.can_bump_commit(raft.log.committed):
        # The next heartbeat would also send it the commit index, but later.
        maybe_send_append(raft, node_id, send_if_empty=True)
    if is_other:
        # The window may have opened for several messages at once.
        while maybe_send_append(raft, node_id, send_if_empty=False):
            pass
    if node_id == raft.lead_transferee and progress.match == raft.log.last_index():
        raft.note(INFO, "sent MsgTimeoutNow after received MsgAppResp", {"to": node_id})
        raft.timeout_now(node_id)


def _append_rejected(raft: Raft, message: Message, progress: Progress) -> None:
    """Handle a rejected append: the node does not have the entry before it, so go back and try again.

    reject_hint and log_term are an index where the logs may agree and the node's term there. Terms
    only rise within a log, so wherever our term is above that, up to the hint, they cannot agree:

        index      1 2 3 4 5 6 7 8 9
        ours       1 3 3 3 5 5 5 5 5
        theirs     1 1 1 1 2 2           hint 6, term 2: of 6 to 2 none can agree, try 1

    So each term in our log costs at most one probe. The follower does the same on its side with
    the term we sent, which helps when its tail is the one with the higher terms.
    """
    hint = message.reject_hint
    if message.log_term > 0:
        hint = raft.log.find_conflict_by_term(hint, message.log_term)[0]
    if progress.maybe_decrease(message.index, hint):
        if progress.state == REPLICATE:
            progress.become_probe()
        maybe_send_append(raft, message.from_, send_if_empty=True)


def _handle_heartbeat_response(raft: Raft, message: Message, progress: Progress) -> None:
    progress.recent_active = True
    progress.paused = False
    # A node behind gets the next append, an empty one if its window is full. One that is being probed gets one too even
    # if it has everything: its response brings it back to REPLICATE.
    if progress.match < raft.log.last_index() or progress.state == PROBE:
        maybe_send_append(raft, message.from_, send_if_empty=True)
    if raft.read_only.lease_based or not message.context:
        return
    raft.read_only.ack(message.from_, message.context)
    for read in raft.read_only.advance(raft.tracker.config):
        respond_to_read(raft, read.request, read.index)


def _snapshot_reported(raft: Raft, message: Message, progress: Progress) -> None:
    """Handle the application's report that a snapshot was sent, or that it failed (`message.reject`)."""
    if progress.state != SNAPSHOT:
        return
    if message.reject:
        # Probe from where its log is known to agree, as the snapshot never arrived.
        progress.pending_snapshot = 0
    progress.become_probe()
    raft.note(DEBUG, "snapshot reported", {"to": message.from_, "ok": not message.reject})
    # If it arrived, its response lets appends continue. If not, wait for a heartbeat before the next try.
    progress.paused = True


def _transfer(raft: Raft, transferee: int, progress: Progress) -> None:
    """Transfer leadership. Raft thesis 3.10."""
    if progress.is_learner:
        return
    if raft.lead_transferee != 0:
        if raft.lead_transferee == transferee:
            return
        raft.note(INFO, "abort previous transferring leadership", {"to": raft.lead_transferee})
        raft.lead_transferee = 0
    if transferee == raft.id:
        return
    raft.note(INFO, "starts to transfer leadership", {"to": transferee})
    # It has one election timeout from now.
    raft.election_elapsed = 0
    raft.lead_transferee = transferee
    if progress.match == raft.log.last_index():
        raft.timeout_now(transferee)
    else:
        maybe_send_append(raft, transferee, send_if_empty=True)
