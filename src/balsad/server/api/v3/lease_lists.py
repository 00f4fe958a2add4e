"""Long lists of leases, or of a lease's keys: sorted and written in slices, one in each event-loop iteration."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final

from balsad.base.merge_sort import MergeSort
from balsad.base.wire import bytes_field, varint

if TYPE_CHECKING:
    from balsad.server.lease.lessor import Lease
    from balsad.server.transport.call import Call

MANY: Final = 5000
"""Shorter lists are written at once."""
AT_ONCE: Final = 4096
"""Items that are sorted in one slice."""

# Field numbers of LeaseLeasesResponse.leases and LeaseTimeToLiveResponse.keys.
_LEASE: Final = 2
_KEY: Final = 5


def lease_rows(lease_ids: Iterable[int]) -> bytes:
    """Leases, as fields of a LeaseLeasesResponse."""
    return b"".join([bytes_field(_LEASE, b"\x08" + varint(lease_id)) for lease_id in lease_ids])


def leases_by_expiry(head: bytes, leases: list[Lease]) -> Iterator[bytes]:
    """Yields b"" after each slice, and `head` with the leases, sorted by expiry, at the end."""
    # For a lease that is renewed meanwhile the expiry at this moment counts.
    sort = MergeSort((lease.expiry, lease.id) for lease in leases)
    parts = [head]
    while not sort.step(AT_ONCE):
        yield b""
    for chunk in sort.chunks:
        parts.append(lease_rows([lease_id for _, lease_id in chunk]))
        yield b""
    yield b"".join(parts)


def keys_in_order(head: bytes, keys: list[bytes]) -> Iterator[bytes]:
    """Yields b"" after each slice, and `head` with the keys of a LeaseTimeToLiveResponse at the end."""
    sort = MergeSort(keys)
    parts = [head]
    while not sort.step(AT_ONCE):
        yield b""
    for chunk in sort.chunks:
        parts.append(b"".join([bytes_field(_KEY, key) for key in chunk]))
        yield b""
    yield b"".join(parts)


class LeaseLists:
    """Runs these jobs round-robin, and responds to each call with the last result of its job."""

    def __init__(self, flush: Callable[[], None]) -> None:
        """`flush` writes the gathered responses to the connections."""
        self._flush = flush
        self._loop = asyncio.get_running_loop()
        self._running: deque[tuple[Call, Iterator[bytes]]] = deque()

    def begin(self, call: Call, work: Iterator[bytes]) -> None:
        if not self._running:
            self._loop.call_soon(self._step)
        self._running.append((call, work))

    def _step(self) -> None:
        call, work = self._running.popleft()
        if not call.closed:
            response = next(work)
            if response:
                call.respond(response)
                self._flush()
            else:
                self._running.append((call, work))
        if self._running:
            self._loop.call_soon(self._step)
