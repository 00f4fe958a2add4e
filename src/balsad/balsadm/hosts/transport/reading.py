"""`HostReading`: what one host has answered, so that all checks of a diagnosis and of its plan see the same.

A *fact* is a command that only reads, and a *reader* is a function that parses facts. `Machine.read` asks for one.

    with reading_hosts():                       a block that changes no host
        with in_one_round(hosts, readers):      asks, in one call to each host, what these readers need
            check_mounts(host)                  no call: the round has the answer
        check_mounts(host)                      no call: the reading has kept it
        has_owner(host)                         a call of its own, but only the first time

A round (hosts/rounds.py) tries each reader until it meets a fact without an answer, and then asks all those facts
together. It repeats this for the facts that depend on the answers. So a reader must have no other effect.

A *live* fact changes by itself, as a process's state does. Its answer is used once, and ends with its round.
A script's failure is an answer too. A failed connection is not, and the host is asked again. A step of an operation
runs outside any reading.
"""

from __future__ import annotations

import secrets
import shlex
import threading
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.servers import HostSurvey
from balsad.balsadm.hosts.transport.connection import FRAME, Completed
from balsad.balsadm.hosts.transport.interface import reusing_shells
from balsad.balsadm.hosts.transport.script import Command


@dataclass(frozen=True, slots=True)
class Fact:
    command: Command
    timeout_s: float = field(compare=False)
    is_live: bool = field(default=False, compare=False)


Ask = Callable[[Sequence[Fact]], list[Completed]]
"""Asks a host these facts in one call, and returns their outcomes. Raises Problem."""


class Unanswered(BaseException):
    """Ends a reader that a round is trying. It is no `Exception`, so that no reader can handle it."""


@dataclass(slots=True, eq=False)
class HostReading:
    """It may be used from several threads, as when members share a host."""

    ask: Ask
    answers: dict[Fact, Completed] = field(default_factory=dict)
    used: dict[Fact, None] = field(default_factory=dict)
    """The facts that have been read, in their order."""
    surveys: dict[tuple[str, bool, str], HostSurvey] = field(default_factory=dict)
    """What `detection.survey_host` has made of the answers, by its arguments. Any user's process can make that slow."""
    failure: Problem | None = None
    """Why the last round has failed. The next reader gets it, and need not wait for the host again."""
    lacks_root: bool = False
    """Whether a later plan would see more, because it may ask for the sudo password."""
    _locks: dict[Fact, threading.Lock] = field(default_factory=dict)

    def read(self, fact: Fact, ask: Ask) -> Completed:
        """Return the answer to a fact, and `ask` only if there is none yet. Raises Problem."""
        with self._locks.setdefault(fact, threading.Lock()):
            answer = self.answers.pop(fact, None) if fact.is_live else self.answers.get(fact)
            if answer is None:
                failure, self.failure = self.failure, None
                if failure is not None:
                    raise failure
                (answer,) = ask([fact])
            if not fact.is_live:
                self.answers[fact], self.used[fact] = answer, None
            return answer

    def read_ahead(self, facts: Sequence[Fact]) -> bool:
        """Ask these facts in one call. Returns whether that has succeeded."""
        try:
            for fact, answer in zip(facts, self.ask(facts), strict=True):
                self.answers.setdefault(fact, answer)
        except Problem as problem:
            self.failure = problem
        return self.failure is None


@dataclass(slots=True)
class HostReadings:
    by_host: dict[tuple[str, bool], HostReading] = field(default_factory=dict)
    """By ssh destination, and whether the commands run as root."""

    def without(self, destinations: Collection[str]) -> HostReadings:
        """Return the readings of the other hosts for a plan, without the failures. It has used no fact yet."""
        kept = HostReadings()
        for (destination, as_root), reading in self.by_host.items():
            if destination not in destinations and not reading.lacks_root:
                answers = {fact: answer for fact, answer in reading.answers.items() if not answer.code}
                kept.by_host[destination, as_root] = HostReading(reading.ask, answers)
        return kept


READINGS: Final[ContextVar[HostReadings | None]] = ContextVar("readings", default=None)
UNANSWERED: Final[ContextVar[list[tuple[HostReading, Fact]] | None]] = ContextVar("unanswered", default=None)
"""While a round tries its readers: the facts that they lack."""


@contextmanager
def reading_hosts(readings: HostReadings | None = None) -> Iterator[None]:
    """Read each fact at most once in a block that changes no host. It extends `readings`, or the enclosing ones."""
    token = READINGS.set(readings or READINGS.get() or HostReadings())
    try:
        with reusing_shells():
            yield
    finally:
        READINGS.reset(token)


@contextmanager
def reading_live() -> Iterator[None]:
    """During the block, every fact is asked again, and no answer is kept."""
    token = READINGS.set(None)
    try:
        yield
    finally:
        READINGS.reset(token)


def join_facts(facts: Sequence[Fact]) -> tuple[str, Callable[[Completed], list[Completed]]]:
    """Return the script that asks all these facts, and what splits its outcome into theirs.

    Each fact runs in a subshell with a frame of its own (connection.py), so that one which fails affects no other.
    A library that several need is sent once. `$nonce` is a random text that no file on the host can contain.
    """
    boundary, nonce = secrets.token_hex(12), f"nonce={secrets.token_hex(12)}"
    if len(facts) == 1:
        return f"{nonce}\n{facts[0].command}", lambda completed: [completed]
    variables: dict[str, str] = {}
    calls = []
    for fact in facts:
        names = (variables.setdefault(part, f"round_part_{len(variables)}") for part in fact.command.parts)
        script = "\n".join(f"${name}" for name in names)
        calls.append(f'call_without_input {boundary} "{script}"')
    assignments = (f"{name}={shlex.quote(text)}" for text, name in variables.items())

    def split(completed: Completed) -> list[Completed]:
        if completed.code:  # no fact has run, as when sudo has failed
            return [completed] * len(facts)
        # A frame has four parts: nothing, the output, the errors and the exit code.
        parts = completed.data.split(f"\n{boundary}\n".encode())
        frames = (parts[at + 1 : at + 4] for at in range(0, 4 * len(facts), 4))
        return [Completed(int(code), data, errors.decode(errors="replace").strip()) for data, errors, code in frames]

    return "\n".join([nonce, FRAME.text, *assignments, *calls]), split
