"""Intake: limits the memory of requests that are incomplete or delayed, by making their clients wait.

    share of the client budget
    above 1/4   HTTP/2 streams get a window for one small request. A larger message gets the rest of its window when
                there is space for all of it. Small calls on the same connection are not delayed.
    above 3/8   Connections that still add to the total are no longer read: HTTP/1, and data that was sent before.

Incomplete messages alone may fill the budget, and only reading more can free them. So while few complete requests are
delayed, windows are granted regardless of the total, and one throttled connection at a time is read: the one that holds
the most, because each further one may add a whole connection window before it completes a request.

The intake is "tight" from the first threshold until the total has fallen to 1/8, and "full" above the second one. A
connection with small stream windows is "narrowed", a stream that waits for a larger window is "starved", and the one
connection that is read although the intake is full is "favored".
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final

from balsad.server.observe.limit_log import Limit

if TYPE_CHECKING:
    from balsad.server.transport.budget import ClientBudget
    from balsad.server.transport.http2_base import Http2Base
    from balsad.server.transport.protocols import ChargedConnection
    from balsad.server.transport.stream import Stream

ALLOWANCE_BYTES: Final = 16 << 10
"""What a connection may add before it is throttled."""
RESERVATION_S: Final = 1.0
"""How long space is kept for a message whose window was granted."""
TURN_S: Final = 10.0
"""How long the other throttled connections wait for the one that is read to complete a request."""
SILENCE_S: Final = 0.5
"""The connection that is read loses its turn if it sends nothing for this long."""
CLOSING_SILENCE_S: Final = 2.0
"""While incomplete requests alone exceed the budget, it is closed after this much silence instead."""


class Intake:
    """Counts the bytes of incomplete (partial) and delayed requests, and decides which connections may send more."""

    def __init__(self, budget: ClientBudget, limit_bytes: int) -> None:
        self.partial_bytes = 0
        self.delayed_bytes = 0
        """Bytes of complete requests, which are freed without further input."""
        self.is_tight = False
        """Whether connections must report their reads to `after_read`."""
        self.narrowed: OrderedDict[Http2Base, None] = OrderedDict()
        """Connections whose stream windows are shrunk, in the order in which they are granted larger ones."""
        self._budget = budget
        self._limit_bytes = limit_bytes
        self._low_bytes = limit_bytes // 8
        self._tight_bytes = limit_bytes // 4
        self._full_bytes = 3 * limit_bytes // 8
        self._reservations: dict[Stream, tuple[int, float]] = {}
        """The size of each granted window, and until when space is kept for it."""
        self._reserved_bytes = 0
        self._added: dict[ChargedConnection, int] = {}
        """Bytes that each connection has added while the intake was full."""
        self._throttled: dict[ChargedConnection, None] = {}
        """Connections that are not read."""
        self._favored: ChargedConnection | None = None
        """The one connection that is read, although the intake is full, so that it can complete a request."""
        self._favored_at = 0.0

    def count_partial(self, size: int) -> None:
        """Add to the bytes of incomplete requests; `size` may be negative."""
        self.partial_bytes += size
        self._on_change(size)

    def count_delayed(self, size: int) -> None:
        self.delayed_bytes += size
        self._on_change(size)

    def _on_change(self, size: int) -> None:
        if self.is_tight:
            if size < 0:
                self._budget.wake()
        elif self.partial_bytes + self.delayed_bytes > self._tight_bytes:
            self.is_tight = True
            self._budget.keep_polling()

    def _is_full(self) -> bool:
        return self.partial_bytes + self.delayed_bytes > self._full_bytes

    def after_read(self, connection: ChargedConnection, partial_before: int, delayed_before: int) -> None:
        """Throttle a connection if its read has added too much. The arguments are the totals before that read."""
        partial, delayed = self.partial_bytes - partial_before, self.delayed_bytes - delayed_before
        was_favored = connection is self._favored
        if was_favored:
            # Its turn continues until it completes a request.
            if partial >= 0 and delayed <= 0:
                return
            self._favored = None
            self._budget.wake()
        if not self._is_full():
            return
        added = self._added[connection] = max(0, self._added.get(connection, 0) + partial + delayed)
        if added > ALLOWANCE_BYTES or (was_favored and connection.partial_bytes > ALLOWANCE_BYTES):
            self._throttled[connection] = None
            connection.throttle(True)
            for stream in list(self._reservations):
                if stream.connection.is_throttled:
                    self.end_reservation(stream)
            self._budget.wake()

    def end_reservation(self, stream: Stream) -> None:
        reservation = self._reservations.pop(stream, None)
        if reservation is not None:
            self._reserved_bytes -= reservation[0]

    def forget(self, connection: ChargedConnection) -> None:
        """Remove a connection that was closed."""
        self._added.pop(connection, None)
        self._throttled.pop(connection, None)
        if connection is self._favored:
            self._favored = None

    def advance(self) -> None:
        """Let clients send as much as there is space for."""
        has_space = self.delayed_bytes <= self._low_bytes
        if self._throttled and not self._is_full():
            # One in each iteration: together they would overshoot.
            self._resume(next(iter(self._throttled)))
            self._budget.wake()
        elif self._throttled and has_space and self._favored is None:
            largest = max(self._throttled, key=lambda connection: connection.partial_bytes)
            self._resume(largest)
            self._favored, self._favored_at = largest, self._budget.now()
        self._grant_windows()

    def _resume(self, connection: ChargedConnection) -> None:
        self.forget(connection)
        connection.throttle(False)

    def _grant_windows(self) -> None:
        """Grant windows to one stream of each connection in turn."""
        skipped = 0
        while skipped < len(self.narrowed) and self.delayed_bytes + self._reserved_bytes <= self._low_bytes:
            connection = next(iter(self.narrowed))
            self.narrowed.move_to_end(connection)
            # While the intake is full, a connection must complete one message before it continues the next.
            is_busy = self._is_full() and any(reserved.connection is connection for reserved in self._reservations)
            if not connection.starved or connection.is_throttled or connection.deferred or is_busy:
                skipped += 1
                continue
            skipped = 0
            stream = next(iter(connection.starved))
            self.end_reservation(stream)
            size = stream.grant_window()
            self._reservations[stream] = (size, self._budget.now() + RESERVATION_S)
            self._reserved_bytes += size

    def poll(self, now: float) -> None:
        """Stop waiting for slow senders, and end the restrictions if possible."""
        for stream in [stream for stream, (_, until) in self._reservations.items() if until <= now]:
            self.end_reservation(stream)
        self._check_favored(now)
        self.advance()
        is_low = self.partial_bytes + self.delayed_bytes <= self._low_bytes
        if is_low and not self._throttled and not any(connection.starved for connection in self.narrowed):
            self.is_tight = False
            self._added.clear()
            while self.narrowed:
                self.narrowed.popitem()[0].widen_windows()

    def _check_favored(self, now: float) -> None:
        """End the turn of the favored connection if it is silent or takes too long, unless the server holds it up."""
        connection = self._favored
        if connection is None:
            return
        if self.delayed_bytes + self._reserved_bytes > self._low_bytes and connection.awaits_server:
            self._favored_at = connection.last_read_at = now
        is_late = now - self._favored_at > TURN_S
        if self.partial_bytes <= self._limit_bytes or not connection.partial_bytes:
            if is_late or now - connection.last_read_at > SILENCE_S:
                self._favored = None
        elif is_late or now - connection.last_read_at > CLOSING_SILENCE_S:
            # Connections that never complete a request would add to the total in every turn.
            self._favored = None
            self._budget.close(connection, Limit.PARTIAL_REQUESTS)
