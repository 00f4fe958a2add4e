"""Lets several inspections of a host share one survey of its processes, units, pods and containers."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import HostSurvey
from balsad.balsadm.hosts.transport.interface import reusing_shells
from balsad.balsadm.hosts.transport.machine import Machine


@dataclass(slots=True)
class HostSurveys:
    """The surveys that were taken, by ssh destination, name of the service, and whether containers were listed."""

    taken: dict[tuple[str, str, bool], HostSurvey] = field(default_factory=dict)
    outputs: dict[tuple[str, str], str] = field(default_factory=dict)
    """By ssh destination and script: see `run_once`."""
    _locks: dict[str, threading.Lock] = field(default_factory=dict)

    def get(self, host: MemberHost, with_containers: bool, take: Callable[[], HostSurvey]) -> HostSurvey:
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
        return kept


_shared: Final[ContextVar[HostSurveys | None]] = ContextVar("surveys", default=None)


def current_surveys() -> HostSurveys:
    """Return those of the enclosing `surveying_once`; outside one, an empty set."""
    return _shared.get() or HostSurveys()


def run_once(machine: Machine, script: str) -> str:
    """`machine.run` for a script that several checks of one plan need, and whose output only a change would alter."""
    outputs, key = current_surveys().outputs, (machine.ssh, script)
    if key not in outputs:
        outputs[key] = machine.run(script)
    return outputs[key]


@contextmanager
def surveying_once(surveys: HostSurveys | None = None) -> Iterator[None]:
    """Survey each host at most once in a block that changes no host. The block uses and extends `surveys`."""
    token = _shared.set(surveys or current_surveys())
    try:
        with reusing_shells():
            yield
    finally:
        _shared.reset(token)
