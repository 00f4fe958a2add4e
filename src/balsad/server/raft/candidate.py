"""Candidates and pre-candidates: how they handle each message."""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.server.raft.election import campaign, poll
from balsad.server.raft.errors import ProposalDroppedError
from balsad.server.raft.follower import handle_append, handle_heartbeat, handle_snapshot
from balsad.server.raft.kinds import (
    MSG_APP,
    MSG_HEARTBEAT,
    MSG_PRE_VOTE_RESP,
    MSG_PROP,
    MSG_SNAP,
    MSG_VOTE_RESP,
    PRE_CANDIDATE,
)
from balsad.server.raft.messages import Message
from balsad.server.raft.quorum import VOTE_LOST, VOTE_WON
from balsad.server.raft.replication import broadcast_append

if TYPE_CHECKING:
    from balsad.server.raft.core import Raft


def step_candidate(raft: Raft, message: Message) -> None:
    kind = message.type
    if kind == MSG_PROP:
        raise ProposalDroppedError("no leader")
    # A leader of our own term: another node has won.
    if kind == MSG_APP:
        raft.become_follower(message.term, message.from_)
        handle_append(raft, message)
    elif kind == MSG_HEARTBEAT:
        raft.become_follower(message.term, message.from_)
        handle_heartbeat(raft, message)
    elif kind == MSG_SNAP:
        raft.become_follower(message.term, message.from_)
        handle_snapshot(raft, message)
    # A candidate may still get responses to its pre-vote: those do not count.
    elif kind == (MSG_PRE_VOTE_RESP if raft.role == PRE_CANDIDATE else MSG_VOTE_RESP):
        result = poll(raft, message.from_, kind, granted=not message.reject)
        if result == VOTE_WON:
            if raft.role == PRE_CANDIDATE:
                campaign(raft, pre_vote=False, transfer=False)
            else:
                raft.become_leader()
                broadcast_append(raft)
        elif result == VOTE_LOST:
            # Our own term: the response to a pre-vote has the next one.
            raft.become_follower(raft.term, 0)
