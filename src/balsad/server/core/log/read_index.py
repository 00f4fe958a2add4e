"""Linearizable reads: one ReadIndex request to the quorum confirms all reads that wait when it is sent.

    read(done) --> gathering --ask--> asked (a context) --ReadState--> confirmed (an index)
               --applied >= index--> done(None)

The driver calls `ask` once it has all input of an event-loop iteration, so reads that come together share a request.

Without a response it is sent again every 500 ms, and as soon as there is a leader again: each time with a new context,
and a response to any of them counts. The context has to be new because etcd's leaders queue reads by it: the responses
to the first request would also confirm a repeated one, and with it reads that came in between.

Source: etcd server/etcdserver/v3_server.go (linearizableReadLoop).
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.errors import LeaderChangedError, RequestError, RequestTimedOutError, StoppedError

if TYPE_CHECKING:
    from balsad.server.core.log.request_ids import RequestIds
    from balsad.server.core.protocols import ReadIndexRequester
    from balsad.server.raft.read_only import ReadState

log = logging.getLogger(__name__)

RETRY_S: Final = 0.5

ReadDone = Callable[[RequestError | None], None]
_Reader = tuple[float, ReadDone, bool]
"""Deadline, callback, and whether it also waits until the index is applied."""
_DEADLINE: Final = 0
_NEEDS_APPLIED: Final = 2


class _Round:
    """The ReadIndex request in progress, and the reads that its response will confirm."""

    __slots__ = ("asked_at", "contexts", "readers")

    def __init__(self, readers: list[_Reader], asked_at: float) -> None:
        self.contexts: dict[bytes, float] = {}
        """One for each time the request was sent, with that time."""
        self.readers = readers
        self.asked_at = asked_at


class ReadIndex:
    """The waiting linearizable reads of one member. Each is in `_gathering`, `_round` or `_confirmed`."""

    def __init__(
        self, node: ReadIndexRequester, request_ids: RequestIds, *, timeout_s: float, wake: Callable[[], None]
    ) -> None:
        self._node = node
        self._ids = request_ids
        self._timeout_s = timeout_s
        self._wake = wake
        self._gathering: list[_Reader] = []
        self._round: _Round | None = None
        self._confirmed: list[tuple[int, list[_Reader]]] = []
        self._applied_index = 0
        self.is_due = False
        """Whether reads may wait for `ask`."""
        self.confirmed_at = float("-inf")
        """The latest time at which, as a quorum has confirmed since, the leader had no successor."""
        self.slow = 0  # requests that were repeated, for the metrics
        self.failed = 0  # reads that were refused, for the metrics

    @property
    def is_idle(self) -> bool:
        return self._round is None and not self._gathering and not self._confirmed

    def read(self, done: ReadDone, now: float, needs_applied: bool = True) -> None:
        """Call `done(None)` as soon as a local read sees every write that was acknowledged before this call.

        Without `needs_applied`, `done` is called as soon as the quorum has confirmed the leader.
        """
        self._gathering.append((now + self._timeout_s, done, needs_applied))
        if self._round is None and not self.is_due:
            self.is_due = True
            self._wake()

    def ask(self, now: float) -> None:
        """Hand raft a request for the gathered reads, unless one is in progress."""
        self.is_due = False
        if self._round is None and self._gathering:
            readers, self._gathering = self._gathering, []
            self._round = _Round(readers, now)
            self._send(self._round, now)

    def _send(self, current: _Round, now: float) -> None:
        context = self._ids.next().to_bytes(8, "big")
        current.contexts[context] = now
        current.asked_at = now
        self._node.read_index(context)

    def _end_round(self) -> None:
        self._round = None
        self.is_due = bool(self._gathering)

    def on_read_states(self, states: list[ReadState]) -> None:
        """Handle raft's responses: finish the round's reads, or let them wait until the confirmed index is applied."""
        for state in states:
            current = self._round
            if current is None or state.context not in current.contexts:
                continue  # a response to an older round
            self._end_round()
            self.confirmed_at = current.contexts[state.context]
            if self._applied_index >= state.index:
                _finish(current.readers, None)
            else:
                self._confirmed.append((state.index, [reader for reader in current.readers if reader[_NEEDS_APPLIED]]))
                _finish([reader for reader in current.readers if not reader[_NEEDS_APPLIED]], None)

    def on_applied(self, index: int) -> None:
        self._applied_index = index
        while self._confirmed and self._confirmed[0][0] <= index:
            _finish(self._confirmed.pop(0)[1], None)

    def on_leader_changed(self) -> None:
        """Refuse the reads that were sent to the previous leader, which will not respond to them."""
        readers = self._round.readers if self._round is not None else []
        self._end_round()
        self.failed += len(readers)
        _finish(readers, LeaderChangedError())

    def on_leader_found(self, now: float) -> None:
        """Send the request again at once, as there is a leader again."""
        if self._round is not None:
            self._send(self._round, now)
            self._wake()

    def tick(self, now: float) -> None:
        """Repeat a request without a response, and refuse reads that have waited too long."""
        current = self._round
        if current is not None and now - current.asked_at >= RETRY_S:
            self.slow += 1
            # The context is the request's id.
            log.warning(
                "waiting for ReadIndex response took too long, retrying",
                extra={"sent-request-id": int.from_bytes(list(current.contexts)[-1], "big"), "retry-timeout": "500ms"},
            )
            self._send(current, now)
        late: list[_Reader] = []
        if current is not None:
            current.readers = _without_overdue(current.readers, now, late)
            if not current.readers:
                self._round = None
        self._gathering = _without_overdue(self._gathering, now, late)
        self._confirmed = [
            (index, left) for index, readers in self._confirmed if (left := _without_overdue(readers, now, late))
        ]
        self.ask(now)
        self._wake()
        self.failed += len(late)
        if late:
            log.warning(
                "timed out waiting for read index response (local node might have slow network)",
                extra={"timeout": f"{self._timeout_s:g}s"},
            )
        # Last, after all updates here: a refused reader may call `read` again at once.
        _finish(late, RequestTimedOutError())

    def _readers(self) -> list[_Reader]:
        all_readers = self._gathering + (self._round.readers if self._round else [])
        for _, readers in self._confirmed:
            all_readers += readers
        return all_readers

    def stop(self) -> None:
        all_readers = self._readers()
        self._gathering, self._round, self._confirmed = [], None, []
        _finish(all_readers, StoppedError())


def _without_overdue(readers: list[_Reader], now: float, late: list[_Reader]) -> list[_Reader]:
    """The readers that may still wait; the others are moved to `late`."""
    late += [reader for reader in readers if reader[_DEADLINE] <= now]
    return [reader for reader in readers if reader[_DEADLINE] > now]


def _finish(readers: list[_Reader], error: RequestError | None) -> None:
    for _, done, _ in readers:
        done(error)
