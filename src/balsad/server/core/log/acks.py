"""Omits a follower's response to an append that only announces a commit.

    leader     append 7 ---->            commit 7 ---->
    follower                <---- ack 7                 (ack 7 again: omitted)

With one write at a time, that is a quarter of all messages. Raft tolerates the loss of any message. If the first ack
was lost too, the leader sends an empty append after each heartbeat. That one commits nothing new, and is acknowledged.
"""

from __future__ import annotations

from balsad.server.raft import Message
from balsad.server.raft.kinds import MSG_APP_RESP


class AckFilter:
    __slots__ = ("_commit", "_index", "_term")

    def __init__(self) -> None:
        # The last ack, and the commit index at that time.
        self._term = 0
        self._index = 0
        self._commit = 0

    def omits(self, message: Message, commit: int) -> bool:
        """Whether an outgoing message repeats the last ack after the commit index has advanced to `commit`."""
        if message.type != MSG_APP_RESP or message.reject:
            return False
        is_redundant = message.term == self._term and message.index == self._index and commit > self._commit
        self._term, self._index, self._commit = message.term, message.index, commit
        return is_redundant
