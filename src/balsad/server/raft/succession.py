"""Early election after the leader's process has exited, without waiting for the election timeout.

    follower --the leader's process has ended--> without leader --its delay passes--> pre-candidate

A follower that knows of the exit need not wait for the election timeout. It forgets the leader, so it can grant votes
again. It asks for votes after a delay that depends on its rank by ID, so that several followers do not split the votes.
This needs pre-vote: nodes that do not know of the exit yet refuse, no term is raised, and the election timeout still
applies.

Only the leader lease gets weaker: a leader that still runs, but is disconnected, may have a successor before its lease
ends. So reads must not be served by the lease (`forget_leader` refuses then).

A running leader behind a firewall that rejects connections has lost its quorum: it commits nothing, serves no
linearizable read and renews no lease. The simulator's `reject` fault is that firewall. A closed listener or one broken
link starts no early election, because a connection remains.

Source: the idea is from raft's ForgetLeader; the staggered elections are our own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.server.raft.kinds import FOLLOWER, MSG_FORGET_LEADER, MSG_HUP
from balsad.server.raft.messages import Message

if TYPE_CHECKING:
    from balsad.server.raft.core import Raft

NO_TURN = -1


def forget_gone_leader(raft: Raft, gone: int) -> int:
    """Forget the leader if it is the node `gone`, whose process has ended.

    Returns this node's rank among the possible successors, from 0; NO_TURN if there is nothing to do.
    """
    if raft.role != FOLLOWER or raft.lead != gone or not raft.pre_vote:
        return NO_TURN
    if raft.election_elapsed == 0:
        # A message came from it just now: another process has ended.
        return NO_TURN
    raft.step(Message(MSG_FORGET_LEADER))
    if raft.lead != 0 or not raft.promotable():
        return NO_TURN
    return sum(voter < raft.id for voter in raft.tracker.config.voters() if voter != gone)


def succeed(raft: Raft, term: int) -> None:
    """Ask for votes, when this node's rank is due, if there is no new leader or term since `term`."""
    if raft.role == FOLLOWER and raft.lead == 0 and raft.term == term and raft.pre_vote:
        raft.step(Message(MSG_HUP, from_=raft.id))
