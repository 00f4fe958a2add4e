"""`HostSurveys`: what the hosts have shown during one diagnosis or plan, so that all checks see the same.

    with surveying_once():                     a block that changes no host
        with in_one_round(hosts, facts):      one call to each host asks all these facts
            read_fact(machine, fact)          no call: the round has the answer
        read_fact(machine, other)             a call of its own, but only the first time

The answer to a volatile fact is used once, and ends with its round. A failure is raised when its fact is read, and is
not kept. The second plan, under the lock, begins without any reading. A step runs outside `surveying_once`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, TypeVar, cast

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import HostSurvey
from balsad.balsadm.hosts.transport.connection import Completed
from balsad.balsadm.hosts.transport.fact import Fact, ask_together
from balsad.balsadm.hosts.transport.interface import reusing_shells
from balsad.balsadm.hosts.transport.machine import CALL_S, Machine, machine_of, on_all

T = TypeVar("T")
_Key = tuple[str, str]
"""An ssh destination, and a `Fact.key`."""


class _Answer(NamedTuple):
    fact: Fact[Any]
    completed: Completed


@dataclass(slots=True)
class HostSurveys:
    surveys: dict[tuple[str, str, bool], HostSurvey] = field(default_factory=dict)
    """The servers of each host: by ssh destination, name of the service, and whether containers were listed."""
    answers: dict[_Key, _Answer] = field(default_factory=dict)
    _locks: dict[str, threading.Lock] = field(default_factory=dict)

    def survey_of(self, host: MemberHost, with_containers: bool, take: Callable[[], HostSurvey]) -> HostSurvey:
        """Return the host's survey, and call `take` only if there is none yet."""
        key = (host.ssh, host.service.removesuffix(".service"), with_containers)
        with self._locks.setdefault(host.ssh, threading.Lock()):  # members that share a host are inspected at once
            if key not in self.surveys:
                self.surveys[key] = take()
        return self.surveys[key]

    def for_later(self, changing: Collection[str]) -> HostSurveys:
        """Return the readings that a later plan may rely on. `changing` are the destinations to read again."""
        kept = HostSurveys()
        for key, survey in self.surveys.items():
            destination, _, _ = key
            # A plan may ask for a sudo password, and then sees the files that this survey could not read.
            is_complete = survey.is_root or not survey.denied
            if is_complete and destination not in changing:
                kept.surveys[key] = survey
        # An answer has no mark of what it could not see, so it is kept only if it was read as root.
        as_root = {destination for (destination, _, _), survey in kept.surveys.items() if survey.is_root}
        as_root -= {destination for (destination, _, _), survey in self.surveys.items() if not survey.is_root}
        kept.answers = {key: answer for key, answer in self.answers.items() if key[0] in as_root}
        return kept


_shared: Final[ContextVar[HostSurveys | None]] = ContextVar("readings", default=None)
_round: Final[ContextVar[dict[_Key, _Answer]]] = ContextVar("round")
"""The answers of the enclosing rounds that are not kept, and have not been used yet."""


def current_surveys() -> HostSurveys:
    """Return those of the enclosing `surveying_once`; outside one, an empty set."""
    return _shared.get() or HostSurveys()


@contextmanager
def surveying_once(readings: HostSurveys | None = None) -> Iterator[None]:
    """Read each fact at most once in a block that changes no host. The block uses and extends `readings`."""
    token = _shared.set(readings or current_surveys())
    try:
        with reusing_shells():
            yield
    finally:
        _shared.reset(token)


def read_fact(machine: Machine, fact: Fact[T], *, timeout_s: float = CALL_S) -> T:
    """Return the value of a fact, and ask the host only if it has not answered yet. Raises Problem."""
    kept, key = current_surveys().answers, (machine.ssh, fact.key)
    answer = kept.get(key) or _round.get({}).pop(key, None)
    if answer is None:
        answer = _Answer(fact, Completed(0, machine.run(fact.script, timeout_s=timeout_s), ""))
    if answer.completed.code:
        raise machine.failure(answer.completed)
    if not fact.is_volatile:
        kept[key] = answer
    # A script with random parts has a parser of its own.
    parse = answer.fact.parse if fact.identity else fact.parse
    return cast(T, parse(answer.completed.output))


@contextmanager
def in_one_round(hosts: Sequence[MemberHost], facts_of: Callable[[MemberHost], Iterable[Fact[Any]]]) -> Iterator[None]:
    """Ask each host its facts in one call, for a block that may read them before it changes a host. Raises Problem.

    Pods are asked nothing in advance: a call can start a helper pod, which mounts the member's volume.
    """
    unused = _round.get({})
    answers = on_all([host for host in hosts if not host.pod], lambda host: _ask(host, facts_of(host), unused))
    own = {key: answer for of_host in answers for key, answer in of_host.items()}
    for key, answer in list(own.items()):
        if (shared := _shared.get()) is not None and not answer.fact.is_volatile and not answer.completed.code:
            shared.answers[key] = own.pop(key)
    unused.update(own)
    token = _round.set(unused)
    try:
        yield
    finally:
        _round.reset(token)
        for key in own:
            unused.pop(key, None)


def _ask(host: MemberHost, facts: Iterable[Fact[Any]], unused: Collection[_Key]) -> dict[_Key, _Answer]:
    """Ask a host those of the facts that have no answer yet."""
    kept = current_surveys().answers
    wanted = {(host.ssh, fact.key): fact for fact in facts}
    missing = {key: fact for key, fact in wanted.items() if key not in kept and key not in unused}
    if not missing:
        return {}
    together = ask_together(list(missing.values()))
    outcomes = together.parse(machine_of(host).run(together.script))
    return {key: _Answer(fact, outcome) for (key, fact), outcome in zip(missing.items(), outcomes, strict=True)}
