"""Admission: limits the memory of requests in progress, whatever they wait for. Further requests are delayed.

    complete request --its lane has space--> started --response--> released
            |                                 ^   |
            +--the lane is full--> delayed ---+   +--cancelled--> released when its work ends, or after `hold_s`

Large gRPC requests share one lane, and large HTTP requests another. Small ones have a lane for each method or route,
so that no burst of other calls delays status, alarms, small reads, revocations or compactions. Requests that make gRPC
calls themselves (HTTP, locks and elections) are in other lanes than those calls, which would otherwise wait for them.
They may take any time, so they are charged for `hold_s` at most.

`intake` limits the memory of the delayed requests.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.server.observe.limit_log import Limit

if TYPE_CHECKING:
    from balsad.server.transport.budget import ClientBudget
    from balsad.server.transport.http import HttpRequest

REQUEST_OVERHEAD: Final = 1024
"""Bytes charged for a request besides its message: the call, the decoded request and its callbacks."""
SMALL_BYTES: Final = 1024
STARTS_PER_ITERATION: Final = 256
HOLD_S: Final = 7.0
"""etcd's default request timeout."""


class Lane:
    """Requests that share a limit, and start in the order of their arrival.

    `is_indirect`: its requests make gRPC calls themselves, and are charged for `Admission.hold_s` at most.
    """

    __slots__ = ("admission", "delayed", "is_indirect", "limit_bytes", "used_bytes")

    def __init__(self, admission: Admission, limit_bytes: int, is_indirect: bool) -> None:
        self.admission = admission
        self.limit_bytes = limit_bytes
        self.is_indirect = is_indirect
        self.used_bytes = 0
        self.delayed: OrderedDict[Ticket, Callable[[], None]] = OrderedDict()


class Ticket:
    """A request's place in a lane. The usual call, which starts at once and gets its response, needs none."""

    __slots__ = ("_is_released", "lane", "size")

    def __init__(self, lane: Lane, size: int) -> None:
        self.lane = lane
        self.size = size
        self._is_released = False

    def submit(self, start: Callable[[], None]) -> None:
        """Call `start` as soon as the lane has space."""
        lane = self.lane
        if lane.used_bytes <= lane.limit_bytes and not lane.delayed:
            self.admit(start)
            return
        budget = lane.admission.budget
        lane.delayed[self] = start
        budget.intake.count_delayed(self.size)
        budget.limit_log.exceeded(Limit.WAITING_REQUESTS, lane.limit_bytes)

    def admit(self, start: Callable[[], None]) -> None:
        """Charge the request to its lane, and start it."""
        self.lane.used_bytes += self.size
        if self.lane.is_indirect:
            self.lane.admission.release_later(self)
        start()

    def cancel(self) -> None:
        """The client has gone. A request that has started still takes its memory."""
        if self in self.lane.delayed:
            self.release()
        elif not self._is_released:
            self.lane.admission.release_later(self)

    def release(self) -> None:
        """Leave the lane, whether the request is delayed or has started. A second call does nothing."""
        if self._is_released:
            return
        self._is_released = True
        lane = self.lane
        if lane.delayed.pop(self, None) is not None:
            lane.admission.budget.intake.count_delayed(-self.size)
            return
        lane.admission.expiries.pop(self, None)
        lane.used_bytes -= self.size
        if lane.delayed:
            lane.admission.budget.wake()


class Admission:
    """The lanes of one member."""

    def __init__(self, budget: ClientBudget, limit_bytes: int) -> None:
        self.budget = budget
        self.hold_s = HOLD_S
        self.expiries: dict[Ticket, float] = {}
        """When indirect and cancelled requests are released, if they have not ended by then."""
        self._limit_bytes = limit_bytes
        self._lanes: list[Lane] = []
        self.large = self._add_lane(limit_bytes, is_indirect=False)
        # JSON and forms are in memory several times while they are converted.
        self.large_indirect = self._add_lane(limit_bytes // 4, is_indirect=True)
        self._large_http = self._add_lane(limit_bytes // 4, is_indirect=True)
        self._small: dict[str, Lane] = {}
        self.classify_http: Callable[[HttpRequest], str] | None = None
        """Names the lane of a small HTTP request; without it they share one."""

    @property
    def used_bytes(self) -> int:
        return sum([lane.used_bytes for lane in self._lanes])

    def small_lane(self, name: str, is_indirect: bool) -> Lane:
        """The lane for one kind of small requests. Lanes are never removed: clients must not choose `name` freely."""
        lane = self._small.get(name)
        if lane is None:
            lane = self._small[name] = self._add_lane(self._limit_bytes // 16, is_indirect)
        return lane

    def _add_lane(self, limit_bytes: int, is_indirect: bool) -> Lane:
        lane = Lane(self, limit_bytes, is_indirect)
        self._lanes.append(lane)
        return lane

    def http_ticket(self, request: HttpRequest) -> Ticket | None:
        """The ticket for an HTTP request; None for a plain GET, such as that of a health check or of the metrics."""
        size = len(request.body) + len(request.target)
        if size > SMALL_BYTES:
            return Ticket(self._large_http, size + REQUEST_OVERHEAD)
        if request.method == "GET" and "?" not in request.target:
            return None
        kind = "" if self.classify_http is None else self.classify_http(request)
        request.small_ticket = Ticket(self.small_lane(f"HTTP {kind}", is_indirect=True), size + REQUEST_OVERHEAD)
        return request.small_ticket

    def release_later(self, ticket: Ticket) -> None:
        self.expiries.setdefault(ticket, self.budget.now() + self.hold_s)
        self.budget.keep_polling()

    def poll(self, now: float) -> bool:
        """Release the tickets whose time is over; returns whether others are left."""
        for ticket in [ticket for ticket, expiry in self.expiries.items() if expiry <= now]:
            ticket.release()
        return bool(self.expiries)

    def start_delayed(self) -> None:
        """Start some of the requests for which there is space now, and the others in later iterations."""
        for lane in self._lanes:
            for _ in range(STARTS_PER_ITERATION):
                if not lane.delayed or lane.used_bytes > lane.limit_bytes:
                    break
                self.budget.wake()
                ticket, start = lane.delayed.popitem(last=False)
                self.budget.intake.count_delayed(-ticket.size)
                ticket.admit(start)
