"""Client budget: one memory limit for the requests and responses on all client ports. A full budget delays clients.

    requests in progress              `admission` delays further requests
    incomplete and delayed requests   `intake` withholds windows, and stops reading
    unsent responses                  ranges and watches produce only what is read. Above half of the budget, only
                                      priority calls start on connections with much unread data.

A connection is closed only if it holds memory that others need, and has stopped reading or sending.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from balsad.server.observe.limit_log import Limit, LimitLog
from balsad.server.transport.admission import Admission
from balsad.server.transport.intake import Intake

if TYPE_CHECKING:
    from balsad.server.transport.protocols import ChargedConnection, Scheduler
    from balsad.server.transport.rpc_server import RpcServer
    from balsad.server.transport.stream import Stream

POLL_S: Final = 0.1
STALL_S: Final = 10.0
"""A client has stalled if it neither reads its responses nor continues its request for this long."""
URGENT_STALL_S: Final = 2.0
"""Replaces STALL_S while unsent responses alone exceed the whole budget."""


class ClientBudget:
    """The budget that the servers of one member share."""

    def __init__(self, limit_bytes: int, limit_log: LimitLog) -> None:
        self.limit_bytes = limit_bytes
        self.limit_log = limit_log
        self.servers: list[RpcServer] = []
        self.is_congested = False
        """Whether unsent responses exceed their share."""
        self.waiting_senders: dict[Stream, None] = {}
        """Streams that continue when the congestion ends."""
        self._measure_at_bytes = limit_bytes // 2
        """Held bytes, without partial requests, above which all connections are measured again."""
        self._progress: dict[ChargedConnection, tuple[int, float]] = {}
        """For each connection with unread responses: its `sent_bytes`, and since when they have not changed."""
        self._is_polling = False
        self._is_awake = False
        """Whether `wake` has scheduled a call of `_advance`."""
        self.admission = Admission(self, limit_bytes // 4)
        self.intake = Intake(self, limit_bytes)

    @property
    def held_bytes(self) -> int:
        """Bytes of partial requests, headers and unsent responses; a shared response counts for each client."""
        total = 0
        for server in self.servers:
            total += server.held_bytes
        return total

    def used_bytes(self) -> int:
        """All memory that is charged. A request in progress is there twice: as received, and decoded or logged."""
        holders = self._holders()
        received = self.intake.partial_bytes + self.intake.delayed_bytes
        headers = sum([connection.header_bytes for connection in holders])
        return 2 * self.admission.used_bytes + received + headers + _unsent_bytes(holders)

    def enforce(self) -> None:
        """React to a growth of `held_bytes`."""
        if self.held_bytes - self.intake.partial_bytes > self._measure_at_bytes:
            self._measure(self._holders())
            self.keep_polling()

    def close(self, connection: ChargedConnection, limit: Limit) -> None:
        """Abort a connection, and log the limit that it has exceeded."""
        self.limit_log.exceeded(limit, self.limit_bytes, connection.peer_address)
        connection.abort()

    def _holders(self) -> list[ChargedConnection]:
        """The connections that hold memory, the largest first."""
        holders = [connection for server in self.servers for connection in server.connections if connection.held_bytes]
        holders.sort(key=lambda connection: -connection.held_bytes)
        return cast("list[ChargedConnection]", holders)

    def _measure(self, holders: list[ChargedConnection]) -> int:
        """Update `is_congested`; returns the bytes of unsent responses.

        If headers exceed half of the budget, this first closes the connections that hold the most of them.
        """
        share = self.limit_bytes // 2
        # Headers have no flow control, and stay as long as their requests.
        headers = sum([connection.header_bytes for connection in holders])
        for connection in sorted(holders, key=lambda holder: -holder.header_bytes):
            if headers <= share:
                break
            headers -= connection.header_bytes
            self.close(connection, Limit.CLIENT_BUDGET)
        unsent = _unsent_bytes(holders)
        self.is_congested = unsent > share
        self._measure_at_bytes = max(share, self.held_bytes - self.intake.partial_bytes + share // 8)
        return unsent

    def _close_stalled_readers(self, holders: list[ChargedConnection], unsent: int, now: float) -> None:
        """Close connections that do not read, the largest first, until unsent responses fit half of the budget."""
        stall_s = URGENT_STALL_S if unsent > self.limit_bytes else STALL_S
        before, self._progress = self._progress, {}
        for connection in holders:
            size = connection.held_bytes - connection.partial_bytes - connection.header_bytes
            if size <= 0 or not self.is_congested or connection.awaits_server:
                continue
            sent = connection.sent_bytes
            sent_before, since = before.get(connection, (sent, now))
            if sent != sent_before:
                since = now
            self._progress[connection] = (sent, since)
            if now - since >= stall_s and unsent > self.limit_bytes // 2:
                unsent -= size
                self.close(connection, Limit.UNSENT_RESPONSES)

    def _close_stalled_senders(self, holders: list[ChargedConnection], now: float) -> None:
        """Close connections that stopped within a request, until partial requests fit a quarter of the budget."""
        for connection in holders:
            if self.intake.partial_bytes <= self.limit_bytes // 4:
                return
            if connection.partial_bytes and not connection.awaits_server and now - connection.last_read_at >= STALL_S:
                self.close(connection, Limit.PARTIAL_REQUESTS)

    # Scheduling. Nothing runs while the budget has space.

    def _scheduler(self) -> Scheduler:
        scheduler = self.servers[0].scheduler
        assert scheduler is not None
        return scheduler

    def now(self) -> float:
        return self._scheduler().time()

    def wake(self) -> None:
        """Use freed space in the next iteration. Not at once: the caller may be in the middle of applying entries."""
        if not self._is_awake:
            self._is_awake = True
            self._scheduler().call_soon(self._advance)

    def _advance(self) -> None:
        self._is_awake = False
        self.admission.start_delayed()
        self.intake.advance()

    def keep_polling(self) -> None:
        """Schedule one `_poll` after POLL_S, unless one is scheduled already."""
        if not self._is_polling:
            self._is_polling = True
            self._scheduler().call_at(self.now() + POLL_S, self._poll)

    def _poll(self) -> None:
        """Release expired tickets. While memory is scarce, also close stalled clients and resume waiting streams."""
        self._is_polling = False
        now = self.now()
        if self.admission.poll(now):
            self.keep_polling()
        responses_are_low = self._measure_at_bytes == self.limit_bytes // 2
        if not self.intake.is_tight and responses_are_low and not self.waiting_senders:
            return
        self.keep_polling()
        holders = self._holders()
        self._close_stalled_readers(holders, self._measure(holders), now)
        self._close_stalled_senders(holders, now)
        self.intake.poll(now)
        if not self.is_congested:
            streams, self.waiting_senders = self.waiting_senders, {}
            for stream in streams:
                stream.connection.start_deferred()
                if stream.on_writable is not None and not stream.closed:
                    stream.on_writable()


def _unsent_bytes(connections: list[ChargedConnection]) -> int:
    """Return the bytes of the unsent responses. A buffer that several clients share counts only once."""
    counted: set[int] = set()
    return sum([connection.unsent_bytes(counted) for connection in connections])
