"""Long reads in progress: they are planned in slices, and sent in pieces as their clients read.

    request --> queued --(memory for its keys)--> planned, one slice in each iteration --> sent to each of its calls
       |                                            ^
       +--(the same, and nothing was written since)-+

A read is ended early only if it harms others: its client has stopped reading while other reads are queued or the
database is pinned for it, or the pinned database grows towards its quota.

A *plan* (`ResponsePlan`) lists the pieces of a response: encoded bytes, or rows that are loaded only when they are
sent. It reads through a view of one revision. The database is *pinned* while that view holds an older state of the
file, whose pages cannot be reused, so that later writes make the file grow.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError
from balsad.server.config.budgets import budgets_of
from balsad.server.core.reads.response_plan import WHOLE_BYTES_MAX, Allowance, ResponsePlan
from balsad.server.observe.limit_log import Limit
from balsad.server.transport.call import Call  # a compiled dataclass needs the classes of its fields at run time

if TYPE_CHECKING:
    from balsad.server.core.service import Service
    from balsad.server.transport.rpc_server import RpcServer

ROW_BYTES: Final = 32
"""Memory of a plan for each of its keys."""
FEW_ROWS: Final = 64
"""Reads of up to this many keys are never queued."""
SEND_SLICE_BYTES: Final = 512 << 10
"""Bytes that are sent in one event-loop iteration. With TLS that takes about as long as a slice of a plan."""
CROWDED_WHOLE_BYTES_MAX: Final = 16 << 10
"""The largest response that is made in one piece while the server `is_crowded`."""
STALL_S: Final = 60.0
"""A client that reads nothing for this long counts as having stopped."""
CHECK_S: Final = 1.0
_PIECE_COST_MIN: Final = 16 << 10
"""Each attempt to send counts as at least this many bytes, which limits the attempts in one iteration."""

Start = Callable[[], tuple[ResponsePlan, Iterator[None]]]
"""Begins a read at the present revision: returns its plan and the work that completes it. Raises: RequestError."""


@dataclass(slots=True, eq=False)
class Read:
    raw: bytes
    """The request, if equal ones may share its response."""
    rows: int
    """The number of keys that its plan has to hold."""
    start: Start
    on_whole: Callable[[bytes], None] | None = None
    """Gets a response that is small and still current."""


@dataclass(slots=True, eq=False)
class _Running:
    """A read that has begun. `work` is the rest of its planning, None once that is done; `senders` an ordered set."""

    read: Read
    plan: ResponsePlan
    work: Iterator[None] | None
    senders: dict[_Sender, None] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class _Sender:
    """One call's position in a response. `pending_bytes` were unsent at the last check, and have been for `idle_s`."""

    call: Call
    running: _Running
    piece: int = 0
    offset: int = 0
    idle_s: float = 0.0
    pending_bytes: int = 0


class LongReads:
    """Schedules all long reads of a member.

    A `Read` is a request. Once begun it is a `_Running`, which owns the `ResponsePlan` and has one `_Sender` for each
    call that shares the response. Dicts whose values are None are ordered sets.
    """

    def __init__(self, service: Service) -> None:
        budget_bytes = budgets_of(service.parts.config).clients
        self.allowance = Allowance(budget_bytes // 8)
        """The bytes that all plans together may keep, encoded or for sorting."""
        self.server: RpcServer | None = None
        self._whole_bytes_max = min(WHOLE_BYTES_MAX, budget_bytes // 32)
        self.rows_max = self._rows_left = budget_bytes // 4 // ROW_BYTES
        """The budget for the keys of all plans, and its unused part. It is a quarter of the client budget."""
        self._store = service.parts.store
        self._driver = service.driver
        self._loop = asyncio.get_running_loop()
        self._queued: dict[Call, Read] = {}
        """Reads that wait for enough of `_rows_left`, the budget for the keys of all plans."""
        self._running: dict[_Running, None] = {}
        self._joinable: dict[bytes, _Running] = {}
        """Running reads by their request's bytes, so that an equal request can share the response."""
        self._planning: deque[_Running] = deque()
        """Running reads whose plan is incomplete. They get a slice in rotation."""
        self._sending: dict[_Sender, None] = {}
        """Senders whose client can take more data now. The others wait for `_on_drained`."""
        self._is_step_due = False
        self._is_check_due = False

    def whole_bytes_max(self) -> int:
        """The size up to which a response is made in one piece."""
        return CROWDED_WHOLE_BYTES_MAX if self.server is not None and self.server.is_crowded else self._whole_bytes_max

    def submit(self, call: Call, read: Read) -> None:
        """Respond to `call` later."""
        call.release_if_small()  # frees its place in the admission queue, because the response may take any time
        if call.closed:
            call.release()
        elif not self._start(call, read, may_plan=not self._queued):
            self._queued[call] = read
            call.on_cancel = partial(self._dequeue, call)

    def _dequeue(self, call: Call) -> None:
        del self._queued[call]
        self._schedule()

    def _charge(self, read: Read) -> int:
        """The rows that a running read takes from the shared budget."""
        # However large a read is, a few slow clients must leave space for others.
        return 0 if read.rows <= FEW_ROWS else min(read.rows, self.rows_max // 4)

    def _start(self, call: Call, read: Read, *, may_plan: bool) -> bool:
        """Begin a read, or join an equal one; False if it has to wait.

        Without `may_plan`, other reads are queued first: only a read that joins or needs no budget may pass them.
        """
        running = self._joinable.get(read.raw)
        if running is None or not self._is_current(running.plan):
            if self._charge(read) > (self._rows_left if may_plan else 0):
                return False
            try:
                running = _Running(read, *read.start())
            except RequestError as refusal:
                call.fail(refusal.code, refusal.text)
                return True
            self._rows_left -= self._charge(read)
            self._running[running] = None
            self._planning.append(running)
            if read.raw:
                self._joinable[read.raw] = running
        sender = _Sender(call, running)
        running.senders[sender] = None
        call.on_cancel = partial(self._remove, sender)
        if running.work is None:
            self._begin_sending(sender)
        self._schedule()
        return True

    def _is_current(self, plan: ResponsePlan) -> bool:
        """Whether a read that began now would get the same response as this plan."""
        return plan.revision == self._store.current_revision and plan.view.pinned is None

    def _remove(self, sender: _Sender) -> None:
        """Detach a call from its read. After the last call, close the plan and return its budget."""
        running = sender.running
        if sender not in running.senders:
            return
        sender.call.on_cancel = sender.call.on_drained = None
        del running.senders[sender]
        self._sending.pop(sender, None)
        if running.senders:
            return
        running.work = None
        running.plan.close()
        del self._running[running]
        self._rows_left += self._charge(running.read)
        if self._joinable.get(running.read.raw) is running:
            del self._joinable[running.read.raw]
        if self._queued:
            self._schedule()

    def _schedule(self) -> None:
        if not self._is_step_due:
            self._is_step_due = True
            self._loop.call_soon(self._step)

    def _step(self) -> None:
        """Do one iteration's work: start queued reads, plan one slice, and send up to SEND_SLICE_BYTES."""
        self._is_step_due = False
        while self._queued:
            call, read = next(iter(self._queued.items()))
            if not self._start(call, read, may_plan=True):
                break
            del self._queued[call]
        if self._planning or self._sending:
            self._schedule()
        if self._planning:
            self._plan(self._planning.popleft())
        work_bytes = 0
        while self._sending and work_bytes < SEND_SLICE_BYTES:
            work_bytes += self._send(next(iter(self._sending)))
        self._driver.flush()

    def _plan(self, running: _Running) -> None:
        """Do one slice of planning. After the last one, respond at once or begin to send pieces."""
        if running.work is None:
            return
        try:
            # This advances the generator once. The body runs only if it yields, which means that work remains.
            for _ in running.work:
                self._planning.append(running)
                return
        except RequestError as refusal:
            for sender in list(running.senders):
                self._remove(sender)
                sender.call.fail(refusal.code, refusal.text)
            return
        running.work = None
        plan = running.plan
        # A small response whose rows are all encoded already is sent in one piece.
        is_whole = plan.size <= self.whole_bytes_max() and all(isinstance(piece, bytes) for piece in plan.pieces)
        if not is_whole:
            for sender in list(running.senders):
                self._begin_sending(sender)
            return
        response = b"".join(map(plan.encode, plan.pieces))
        if running.read.on_whole is not None and self._is_current(plan):
            running.read.on_whole(response)
        for sender in list(running.senders):
            self._remove(sender)
            sender.call.respond(response)

    def _begin_sending(self, sender: _Sender) -> None:
        sender.call.begin_pieces(sender.running.plan.size)
        sender.call.on_drained = partial(self._on_drained, sender)
        self._sending[sender] = None
        self._check_later()

    def _on_drained(self, sender: _Sender) -> None:
        self._sending[sender] = None
        self._schedule()

    def _send(self, sender: _Sender) -> int:
        """Send as much of the next piece as the client takes; returns the cost in bytes."""
        del self._sending[sender]
        call, plan = sender.call, sender.running.plan
        if call.pending_bytes:  # the client has not read the last piece; `_on_drained` lists the sender again
            return _PIECE_COST_MIN
        sender.idle_s = 0.0
        data = plan.encode(plan.pieces[sender.piece])
        while sender.offset < len(data) and not call.pending_bytes:
            sender.offset = call.send_piece(data, sender.offset)
        if sender.offset == len(data):
            sender.piece += 1
            sender.offset = 0
        if sender.piece == len(plan.pieces):
            # The call's observers get only the summary, the response without its rows. Record what that lacks.
            call.omitted = (plan.size - len(plan.summary), plan.row_counts)
            self._remove(sender)
            call.end_pieces(plan.summary)
        elif not call.pending_bytes and not call.closed:
            self._sending[sender] = None
        return max(len(data), _PIECE_COST_MIN)

    def _check_later(self) -> None:
        if self._running and not self._is_check_due:
            self._is_check_due = True
            self._loop.call_later(CHECK_S, self._check)

    def _check(self) -> None:
        """End the reads that harm others."""
        self._is_check_due = False
        for running in [running for running in self._running if running.work is None]:
            pinned = running.plan.view.pinned
            fills_quota = pinned is not None and pinned.grown_bytes > self._driver.applier.quota.bytes_left
            # It holds old pages, or a part of the budget for which other reads are queued.
            is_in_the_way = pinned is not None or bool(self._queued and self._charge(running.read))
            for sender in list(running.senders):
                pending_bytes = sender.call.pending_bytes
                sender.idle_s = sender.idle_s + CHECK_S if pending_bytes == sender.pending_bytes else 0.0
                sender.pending_bytes = pending_bytes
                if fills_quota or (is_in_the_way and sender.idle_s >= STALL_S):
                    self._driver.limit_log.exceeded(Limit.SLOW_READER, STALL_S, sender.call.peer_address)
                    self._remove(sender)
                    sender.call.abort_pieces("etcdserver: the response was read too slowly")
        self._check_later()
