"""The parts of a repair.

plan      a frozen dataclass: what cannot be looked up once the repair has begun, and what its steps learn
Step      one idempotent action; after an interruption it is repeated from its start
Repair    a plan and its steps; each kind of repair is a subclass
perform   runs the remaining steps in order and journals each
Outcome   the JSON fields and the messages of the result

The journal stores the plan as JSON. `facts_of` writes it and `plan_of` reads it, also for earlier releases.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, ClassVar, Generic, TypeVar

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import REFUSED, Problem, reason
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.host_lock import HostLock
from balsad.balsadm.operations.engine.journal import END, Journal
from balsad.balsadm.texts import Note

P = TypeVar("P")
Facts = Mapping[str, Any]


class StepState(StrEnum):
    BEGUN = "begun"
    DONE = "done"


@dataclass(frozen=True, slots=True)
class Step:
    """`do` returns the updated plan, or None."""

    id: str
    do: Callable[[], object]
    places: Facts = field(default_factory=dict)
    """Values for its text, `step.ID`. Steps that share a text have IDs of the form `ID:SUFFIX`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of a repair."""

    result: Facts
    sentences: tuple[Note, ...]
    findings: tuple[Finding, ...] = ()
    cluster_id: str = ""
    """The ID of a recreated cluster."""
    known: tuple[KnownMember, ...] = ()
    """Members as they were before, where the repair knows more than was recorded."""


class Repair(Generic[P]):
    """A repair in progress; its plan is in the journal."""

    KIND: ClassVar[str]
    """Its name in journals."""
    PLAN: ClassVar[type]
    CLUSTER_MAY_BE_DOWN: ClassVar[bool] = False
    """Whether the repair can be resumed while no member responds."""

    def __init__(self, cluster: ClusterClient, journal: Journal) -> None:
        self.cluster = cluster
        self.journal = journal

    @property
    def plan(self) -> P:
        """The plan, with all that the steps have learned so far."""
        plan: P = plan_of(self.PLAN, self.journal)
        return plan

    @property
    def locks(self) -> Sequence[HostLock]:
        """The locks of the hosts that it changes."""
        return ()

    def running(self, context: Context) -> AbstractContextManager[None]:
        """Entered after the confirmation, and when resuming, for as long as the steps run."""
        return nullcontext()

    def refuse_outdated(self) -> None:
        """Raises Problem if the cluster changed after the plan was made."""

    def begin(self, **facts: object) -> None:
        """Lock the hosts and write the plan: from now on the repair is in progress.

        Raises Problem if another one is.
        """
        with ExitStack() as taken:
            for lock in self.locks:
                lock.take()
                taken.callback(lock.release)
            self.refuse_outdated()
            self.journal.begin(**facts)
            taken.pop_all()

    def steps(self) -> list[Step]:
        raise NotImplementedError

    def outcome(self) -> Outcome:
        raise NotImplementedError


def perform(journal: Journal, steps: Sequence[Step], report: Callable[[StepState, int, Step], None]) -> None:
    """Run the remaining steps. `report` is called before and after each. Raises Problem."""
    for number, step in enumerate(steps, 1):
        if step.id in journal.done:
            continue
        journal.write(step.id, StepState.BEGUN)
        report(StepState.BEGUN, number, step)
        try:
            plan = step.do()
        except OSError as error:  # as on a full disk: the repair is interrupted, not over
            raise Problem("system", path=error.filename or journal.folder, reason=reason(error)) from error
        journal.write(step.id, StepState.DONE, **({} if plan is None else facts_of(plan)))
        report(StepState.DONE, number, step)
    journal.write(END, StepState.DONE)


def set_timeout(journal: Journal, timeout_s: float) -> None:
    """Record another --timeout. Plans store that flag, and nothing else, in their fields named `timeout_s`."""

    def updated(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: timeout_s if name == "timeout_s" else updated(item) for name, item in value.items()}
        return [updated(item) for item in value] if isinstance(value, list) else value

    if changed := {name: value for name, value in updated(journal.facts).items() if value != journal.facts[name]}:
        journal.write("timeout", StepState.BEGUN, **changed)


def facts_of(plan: Any) -> dict[str, Any]:
    """A plan as the journal has it."""
    return to_plain(plan)


def plan_of(kind: type[P], journal: Journal) -> P:
    """The plan that a journal has. Raises Problem where an earlier release left out what this one needs."""
    try:
        return of_plain(kind, journal.facts)
    except ValueError as error:
        raise Problem("repair-of-earlier", code=REFUSED, repair=journal.id, path=journal.folder) from error
