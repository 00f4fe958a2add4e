"""The parts of an operation.

plan      a frozen dataclass: what cannot be looked up once the operation has begun, and what its steps learn
Step      one idempotent action; after an interruption it is repeated from its start
Operation a plan, its steps and its goal; each kind of operation is a subclass
Action    a single change without a journal
perform   runs the remaining steps in order and journals each
Outcome   the JSON fields and the messages of the result

The journal stores the plan as JSON. `facts_of` writes it and `plan_of` reads it; an absent field has its default.
"""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, ClassVar, Final, Generic, TypeVar

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import END, Journal
from balsad.balsadm.base.next_command import Advice, NextCommand, balsadm
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.stored_command import decode_command
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.operations.engine.data_gate import DataGate, Displacement
from balsad.balsadm.operations.engine.gate import Disruption
from balsad.balsadm.operations.engine.goal import Goal
from balsad.balsadm.operations.engine.intent import Baseline, Intent
from balsad.balsadm.operations.engine.lock import GuardedClaim
from balsad.balsadm.output.report import Item, NextStep
from balsad.balsadm.output.reporter import Reporter
from balsad.base.go.errors import reason

P = TypeVar("P")
JournalFacts = Mapping[str, Any]
COMMAND_LINE: Final = "command_line"
GOAL: Final = "goal"
NOT_BACK: Final = frozenset(
    {
        *("not-in-time", "roll-timeout", "learner-timeout", "peer-url-unreachable"),
        *("member-crashed", "member-unhealthy-after", "host-failed"),
    }
)
"""The problems that a member causes if it does not start, or does not join the others."""


class StepState(StrEnum):
    BEGUN = "begun"
    DONE = "done"


@dataclass(frozen=True, slots=True)
class Removal:
    """A member that leaves the cluster, as the plan shows it. removal.py removes no other."""

    member_id: int
    peer_urls: tuple[str, ...]
    """Empty if the journal of an earlier release lacks them."""

    @property
    def places(self) -> dict[str, str]:
        """The values for the plan's sentence about the removal."""
        return {"member_id": f"{self.member_id:x}", "address": ", ".join(map(hostname_of, self.peer_urls[:1])) or "-"}

    def fits(self, member_id: int, peer_urls: set[str]) -> bool:
        """Whether a listed member is the planned one: it has the ID and, if any are known, one of the peer URLs."""
        return member_id == self.member_id and (not self.peer_urls or not peer_urls.isdisjoint(self.peer_urls))


@dataclass(frozen=True, slots=True)
class Step:
    """One idempotent action of an operation. `do` performs it, and returns the updated plan or None."""

    id: str
    do: Callable[[], object]
    places: JournalFacts = field(default_factory=dict)
    """Values for its text, `step.ID`. Steps that share a text have IDs of the form `ID:SUFFIX`."""
    disrupts: Disruption | None = None
    """The member that it takes out of service. The runner asks the quorum gate first."""
    text_id: str = ""
    """Replaces `step.ID`. The ID itself cannot change, because journals store it."""
    saves: str = ""
    """The snapshot that it writes. The operation does not continue without that file."""
    starts: Sequence[MemberHost] = ()
    """The members that it starts for later steps. Resuming starts those that have stopped since."""
    is_listed: bool = True
    """False for a preparation that changes nothing of the operator's. It counts as a part of the next listed step."""
    removes: Removal | None = None
    """The runner shows it with the plan."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """A change that stops no member and leaves nothing to resume. It has no journal, so it works on a full disk."""

    do: Callable[[ClusterClient], object]
    verify: Callable[[ClusterClient], None]
    """Raises Problem unless it observes the result."""
    hosts: Sequence[MemberHost] = ()
    """The hosts that it changes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of an operation."""

    result: JournalFacts
    sentences: tuple[Item, ...]
    next_steps: tuple[NextStep, ...] = ()
    findings: tuple[Finding, ...] = ()
    cluster_id: str = ""
    """The ID of a recreated cluster."""
    known: tuple[KnownMember, ...] = ()
    """Members as they were before, where the operation knows more than was recorded."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Runtime:
    """What the runner provides while the steps run."""

    session: ClusterSession
    output: Reporter
    claim: GuardedClaim
    """The operation's lock in the backup target (lock.py). A step calls its `restarting` before it stops a member."""
    baseline: Baseline
    pass_gate: Callable[[Disruption], list[MemberStatus]]
    """For a step that disrupts several members in turn. A refusal ends the operation."""
    refuse_overtaken: Callable[[], None]
    """For a step that changes a host after a long wait. Raises Problem if another operation has run meanwhile."""
    observe_s: float
    data_gate: DataGate
    report_member: Callable[[MemberHost], JournalFacts] | None = None
    """Prints the state and the last error of a member, and returns them."""


class UnreadablePlanError(Problem):
    """Another release wrote the journal."""

    def __init__(self, journal: Journal) -> None:
        super().__init__("repair-of-earlier", code=REFUSED, repair=journal.id, path=journal.directory)


class Operation(ABC, Generic[P]):
    """An operation whose plan is in the journal."""

    KIND: ClassVar[str]
    """Its name in journals."""
    PLAN: ClassVar[type]
    GOAL: ClassVar[type[Goal[Any]]]
    runtime: Runtime

    def __init__(self, cluster: ClusterClient, journal: Journal) -> None:
        self.cluster = cluster
        self.journal = journal
        self._parsed: tuple[JournalFacts, P] | None = None

    @property
    def plan(self) -> P:
        """The plan, with all that the steps have learned so far."""
        if self._parsed is None or self._parsed[0] is not self.journal.facts:
            self._parsed = (self.journal.facts, plan_of(self.PLAN, self.journal))
        return self._parsed[1]

    @property
    def command_line(self) -> NextCommand:
        """The command that began it; `balsadm doctor` if the journal has no `command_line`."""
        return decode_command(self.journal.facts.get(COMMAND_LINE) or "") or balsadm("doctor")

    @property
    def goal(self) -> Goal[P]:
        """Raises UnreadablePlanError."""
        if GOAL not in self.journal.facts:
            return self.implied_goal()
        try:
            return of_plain(self.GOAL, self.journal.facts[GOAL])
        except ValueError as error:
            raise UnreadablePlanError(self.journal) from error

    @abstractmethod
    def implied_goal(self) -> Goal[P]:
        """The goal for a journal that has a plan but no `goal`."""

    @abstractmethod
    def intent(self) -> Intent:
        """Declare which hosts and members change, so that the runner can lock them and verify the result."""

    @abstractmethod
    def steps(self) -> list[Step]:
        """Return all steps in their order, including those that are already done."""

    @abstractmethod
    def outcome(self) -> Outcome:
        """Describe the result. The runner calls it after the last step, and before the verification."""

    def displacement(self) -> Displacement | None:
        """The data that the remaining steps move aside."""
        return None

    def assumptions(self) -> object:
        """What the operator was told besides the steps and the intent. The second plan must agree with it."""
        return None

    def running(self) -> AbstractContextManager[None]:
        """Entered for as long as the steps and the verification run."""
        return nullcontext()

    def outdated_steps(self) -> Sequence[str]:
        """The IDs of the steps that an interruption has made worthless. Raises Problem if they cannot be repeated."""
        return ()

    def listed_as(self, name: str) -> str:
        """The name or ID that selects a member at this point of the operation; empty if it is not listed."""
        return name

    def way_forward(self) -> list[Advice]:
        """The commands that lead to a healthy cluster once it is abandoned; alternatives, best first."""
        return [self.command_line]

    def explain_failure(self, problem: Problem, hosts: Sequence[MemberHost]) -> None:
        """If the problem is that members did not come back, show what their supervisors and logs say. Only once."""
        report = self.runtime.report_member
        if report is not None and problem.id in NOT_BACK and "diagnoses" not in problem.facts:
            problem.facts["diagnoses"] = [report(host) for host in hosts]

    def fail(self, problem: Problem) -> Problem:
        """End the operation, because resuming would not help, and return the problem to raise."""
        self.journal.write(END, StepState.DONE)
        return problem


def perform(journal: Journal, steps: Sequence[Step], report: Callable[[StepState, int, Step], None]) -> None:
    """Run the remaining steps. `report` is called before and after each. Raises Problem."""
    for number, step in enumerate(steps, 1):
        if step.id in journal.done:
            continue
        report(StepState.BEGUN, number, step)
        journal.write(step.id, StepState.BEGUN)
        try:
            plan = step.do()
        except OSError as error:  # as on a full disk: the operation is interrupted, not over
            raise Problem("system", path=error.filename or journal.directory, reason=reason(error)) from error
        if step.saves and not os.path.exists(step.saves):
            raise Problem("snapshot-not-saved", path=step.saves)
        journal.write(step.id, StepState.DONE, **({} if plan is None else facts_of(plan)))
        report(StepState.DONE, number, step)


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
    """The plan that a journal has. Raises Problem if it lacks a field that has no default."""
    try:
        return of_plain(kind, journal.facts)
    except ValueError as error:
        raise UnreadablePlanError(journal) from error
