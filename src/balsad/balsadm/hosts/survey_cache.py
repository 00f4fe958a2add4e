"""Lets the checks of a diagnosis and of a first plan read each host once: its servers, and the results of scripts.

The second plan, under the lock, begins without any reading. A step runs outside `surveying_once`, and shares none.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar, cast

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import HostSurvey
from balsad.balsadm.hosts.transport.interface import reusing_shells
from balsad.balsadm.hosts.transport.machine import CALL_S, Machine

T = TypeVar("T")


@dataclass(slots=True)
class HostSurveys:
    """The surveys that were taken, by ssh destination, name of the service, and whether containers were listed."""

    taken: dict[tuple[str, str, bool], HostSurvey] = field(default_factory=dict)
    readings: dict[tuple[str, Hashable], Any] = field(default_factory=dict)
    """By ssh destination and question: see `read_once`."""
    _locks: dict[str, threading.Lock] = field(default_factory=dict)

    def get(self, host: MemberHost, with_containers: bool, take: Callable[[], HostSurvey]) -> HostSurvey:
        """Return the host's survey, and call `take` only if there is none yet."""
        key = (host.ssh, host.service.removesuffix(".service"), with_containers)
        with self._locks.setdefault(host.ssh, threading.Lock()):  # members that share a host are inspected at once
            if key not in self.taken:
                self.taken[key] = take()
        return self.taken[key]

    def for_later(self, changing: Collection[str]) -> HostSurveys:
        """Return the surveys that a later plan may rely on. `changing` are the destinations to survey again."""
        kept = HostSurveys()
        for key, survey in self.taken.items():
            destination, _, _ = key
            # A plan may ask for a sudo password, and then sees the files that this survey could not read.
            is_complete = survey.is_root or not survey.denied
            if is_complete and destination not in changing:
                kept.taken[key] = survey
        # A reading has no mark of what it could not see, so it is kept only if it was taken as root.
        as_root = {destination for (destination, _, _), survey in kept.taken.items() if survey.is_root}
        as_root -= {destination for (destination, _, _), survey in self.taken.items() if not survey.is_root}
        kept.readings = {key: reading for key, reading in self.readings.items() if key[0] in as_root}
        return kept


_shared: Final[ContextVar[HostSurveys | None]] = ContextVar("surveys", default=None)


def current_surveys() -> HostSurveys:
    """Return those of the enclosing `surveying_once`; outside one, an empty set."""
    return _shared.get() or HostSurveys()


def read_once(machine: Machine, question: Hashable, read: Callable[[], T]) -> T:
    """Call `read` for an answer that several checks need, and that only a change would alter. A failure is not kept."""
    readings, key = current_surveys().readings, (machine.ssh, question)
    if key not in readings:
        readings[key] = read()
    return cast(T, readings[key])


def run_once(machine: Machine, script: str, *, timeout_s: float = CALL_S) -> str:
    """`read_once` for the output of a script."""
    return read_once(machine, script, lambda: machine.run(script, timeout_s=timeout_s))


@contextmanager
def surveying_once(surveys: HostSurveys | None = None) -> Iterator[None]:
    """Survey each host at most once in a block that changes no host. The block uses and extends `surveys`."""
    token = _shared.set(surveys or current_surveys())
    try:
        with reusing_shells():
            yield
    finally:
        _shared.reset(token)
