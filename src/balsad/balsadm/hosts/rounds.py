"""Rounds: a distant host costs one round trip for each stage of a diagnosis or a plan, instead of dozens.

`transport/reading.py` describes facts, readers and rounds. A fact that no listed reader needs is still read, with a
call of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import installed_release, running_release
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.path_access import require_path_access
from balsad.balsadm.hosts.rejoining import require_intact_files
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.hosts.transport.reading import (
    UNANSWERED,
    Fact,
    HostReading,
    HostReadings,
    Unanswered,
    reading_hosts,
)

Reader = Callable[[], object]


@contextmanager
def in_one_round(hosts: Sequence[MemberHost], readers_of: Callable[[MemberHost], Iterable[Reader]]) -> Iterator[None]:
    """Ask all hosts at once what their readers need, for a block that calls those before it changes a host."""
    with reading_hosts():
        readable = [host for host in hosts if host.data_dir and machine_of(host).reading is not None]
        asked = on_all(readable, lambda host: _read_ahead(list(readers_of(host))))
        try:
            yield
        finally:
            for reading, fact in (pair for of_host in asked for pair in of_host):
                reading.failure = None
                if fact.is_live:
                    reading.answers.pop(fact, None)


def _read_ahead(readers: Sequence[Reader]) -> list[tuple[HostReading, Fact]]:
    """Make one call after another, until the readers have all their answers. Returns what was asked."""
    asked: list[tuple[HostReading, Fact]] = []
    while unanswered := [pair for pair in _try_readers(readers) if pair not in asked]:
        reading, _ = unanswered[0]
        facts = list(dict.fromkeys(fact for owner, fact in unanswered if owner is reading))
        asked += ((reading, fact) for fact in facts)
        if not reading.read_ahead(facts):
            break
    return asked


def _try_readers(readers: Sequence[Reader]) -> list[tuple[HostReading, Fact]]:
    """Return the first fact that each reader lacks. A reader raises its errors again when it is really called."""
    unanswered: list[tuple[HostReading, Fact]] = []
    token = UNANSWERED.set(unanswered)
    try:
        for reader in readers:
            with suppress(Unanswered, Problem):
                reader()
    finally:
        UNANSWERED.reset(token)
    return unanswered


def read_again(readings: HostReadings) -> HostReadings:
    """Ask each host, in one call, all facts that have been used. No earlier answer is kept."""
    fresh = HostReadings({key: HostReading(reading.ask) for key, reading in readings.by_host.items()})
    used = {key: list(reading.used) for key, reading in readings.by_host.items() if reading.used}
    with reading_hosts(fresh):
        on_all(list(used), lambda key: fresh.by_host[key].read_ahead(used[key]))
    return fresh


def start_readers(member: Installation) -> list[Reader]:
    """List what shows whether a member can get new data, and start again."""
    host = member.host
    checks = (installed_release, running_release, require_path_access, require_intact_files)
    return [
        supervisor_of(host).require_startable,
        *(partial(check, member) for check in checks),
        *(partial(check, host) for check in (placement.require_movable, placement.require_placeable)),
    ]
