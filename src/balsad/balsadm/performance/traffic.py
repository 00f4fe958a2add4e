"""Clients by address, from two socket tables of a member's host."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from typing import Final

from balsad.balsadm.hosts.model.usage import Socket
from balsad.balsadm.hosts.usage import CLOSED_WINDOW_S, SocketTable
from balsad.balsadm.performance.loads import OTHER

ROWS_MAX: Final = 8
# Rough costs to the member, in bytes of traffic, by which clients are ranked.
_PACKET_BYTES: Final = 4096
_CONNECTION_BYTES: Final = 50_000
_REQUESTED_BYTES_MAX: Final = 5_000_000
_UNUSED: Final = Socket(0, 0, 0, 0)


@dataclass(frozen=True, slots=True)
class Traffic:
    """Of one address. Sent and received are as the member sees them."""

    connections: int = 0
    queued_bytes: int = 0
    requested_bytes: int = 0
    """All that its open connections have ever received. A client that only holds watches shows in nothing else."""
    new_per_s: float = 0.0
    packets_per_s: float = 0.0
    """About one for each small request."""
    sent_per_s: float = 0.0
    received_per_s: float = 0.0

    def __add__(self, other: Traffic) -> Traffic:
        return Traffic(*(own + added for own, added in zip(astuple(self), astuple(other), strict=True)))

    @property
    def activity(self) -> float:
        """Ranks the users of CPU."""
        requests = _PACKET_BYTES * self.packets_per_s + _CONNECTION_BYTES * self.new_per_s
        return requests + self.sent_per_s + self.received_per_s + self.connections

    @property
    def holdings(self) -> float:
        """Ranks the users of memory."""
        requested = min(self.requested_bytes, _REQUESTED_BYTES_MAX)
        return self.activity + _CONNECTION_BYTES * self.connections + 10 * self.queued_bytes + requested


Addresses = Mapping[str, Traffic]


def traffic_between(before: SocketTable, after: SocketTable, seconds: float, own: Collection[str]) -> Addresses:
    """`own` are the sampler's sockets. Connections that came and went in between are estimated from `after.closed`."""
    sums: dict[str, list[float]] = defaultdict(lambda: [0.0] * 7)  # by address: the fields of `Traffic`, in order

    def add(name: str, *values: float) -> None:
        if name not in own:
            row = sums[name.rpartition(":")[0]]
            row[:] = (total + value for total, value in zip(row, values, strict=True))

    for name, socket in after.open.items():
        earlier = before.open.get(name, _UNUSED)
        if earlier.received_bytes > socket.received_bytes:  # its port is in use again
            earlier = _UNUSED
        add(name, 1, socket.queued_bytes, socket.received_bytes, *_rates(earlier, socket, seconds))
    for name, socket in after.closed.items():
        if name not in before.open:
            add(name, 0, 0, 0, *_rates(_UNUSED, socket, CLOSED_WINDOW_S))
    rows = {address: Traffic(int(row[0]), int(row[1]), int(row[2]), *row[3:]) for address, row in sums.items()}
    return _trimmed(rows)


def _rates(before: Socket, after: Socket, seconds: float) -> Iterable[float]:
    """The last four fields of `Traffic` for one socket: new connections, packets, sent and received bytes."""
    changes = (
        before is _UNUSED,
        after.packets - before.packets,
        after.sent_bytes - before.sent_bytes,
        after.received_bytes - before.received_bytes,
    )
    return (max(0, change) / seconds for change in changes)


def total_traffic(tables: Iterable[Addresses]) -> dict[str, Traffic]:
    sums: dict[str, Traffic] = defaultdict(Traffic)
    for table in tables:
        for address, traffic in table.items():
            sums[address] += traffic
    return dict(sums)


def mean_traffic(tables: Sequence[Addresses]) -> Addresses:
    """Of consecutive intervals: the mean rates, and the connections of the last."""
    means = {}
    for address, sums in total_traffic(tables).items():
        means[address] = replace(
            tables[-1].get(address, Traffic()),
            new_per_s=sums.new_per_s / len(tables),
            packets_per_s=sums.packets_per_s / len(tables),
            sent_per_s=sums.sent_per_s / len(tables),
            received_per_s=sums.received_per_s / len(tables),
        )
    return _trimmed(means)


def ranked_addresses(table: Addresses, measure: Callable[[Traffic], float] | None = None) -> list[str]:
    """By default, an open connection counts like a request in each second. OTHER is last."""
    weigh = measure or (lambda traffic: traffic.activity + _PACKET_BYTES * traffic.connections)
    return sorted(table, key=lambda address: (address == OTHER, -weigh(table[address]), address))


def _trimmed(table: Addresses) -> Addresses:
    """The heaviest users of CPU and of memory. The rest are added up as OTHER."""
    by_activity = ranked_addresses(table, lambda traffic: traffic.activity)
    by_holdings = ranked_addresses(table, lambda traffic: traffic.holdings)
    kept = {*by_activity[: ROWS_MAX - 3], *by_holdings[:2]}  # which leaves one row for OTHER
    if len(table) <= ROWS_MAX:
        return table
    return total_traffic({address if address in kept else OTHER: traffic} for address, traffic in table.items())
