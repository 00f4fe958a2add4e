"""The runner of every operation. An operation declares its steps and its intent; the runner does the rest.

    plan -> lost writes -> confirm -> lock -> plan again -> journal -> (gate -> step)... -> verify the goal -> unlock

    with runner.prepared() as journal:       a working directory, removed unless the operation begins
        runner.carry_out(cluster, journal, Kind, make_plan, goal)

To add a kind of operation, subclass `steps.Operation` and name it in its command's declaration. `run_action` runs
the changes that need no journal.
"""

from __future__ import annotations

import os
import re
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pkgutil import resolve_name
from typing import Any, Final, TypeVar

from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.journal import (
    BASELINE,
    CHANGED_MEMBERS,
    END,
    PLAN,
    WITHIN,
    Journal,
    OutdatedError,
    refuse_second,
    unfinished,
)
from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import FAILED, PARTLY, REFUSED, PlanChanged, Problem, UserWanted
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.session import FAILURES, ClusterSession
from balsad.balsadm.commands import operation_kinds
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.rounds import read_again
from balsad.balsadm.hosts.staging import LocalCopyDamaged
from balsad.balsadm.hosts.transport.interface import HostFailed, HostUnreachable
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.transport.reading import HostReadings, reading_hosts
from balsad.balsadm.operations.engine import abandon, gate, lock, resumption, verification
from balsad.balsadm.operations.engine.abandon import LOCKED
from balsad.balsadm.operations.engine.cluster_record import record_cluster, record_progress
from balsad.balsadm.operations.engine.data_gate import DataGate
from balsad.balsadm.operations.engine.file_access import FileAccess
from balsad.balsadm.operations.engine.gate import Disruption
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.host_checks import check_disks, check_host
from balsad.balsadm.operations.engine.host_lock import Owner
from balsad.balsadm.operations.engine.intent import Baseline, Intent, check_other_members, take_baseline
from balsad.balsadm.operations.engine.lock import TargetClaim
from balsad.balsadm.operations.engine.rebuild_progress import record_membership
from balsad.balsadm.operations.engine.removal import describe_removals
from balsad.balsadm.operations.engine.steps import (
    COMMAND_LINE,
    GOAL,
    NOT_BACK,
    Action,
    JournalFacts,
    Operation,
    Runtime,
    Step,
    StepState,
    UnreadablePlanError,
    facts_of,
    perform,
    set_timeout,
)
from balsad.balsadm.operations.engine.work_files import check_backups
from balsad.balsadm.operations.engine.wrong_data import withdrawing_wrong_member
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.output.reporter import OperationReporter, Reporter
from balsad.balsadm.texts import Note

P = TypeVar("P")
_OBSERVE_S: Final = "observe_s"
_SLOW_PLAN_S: Final = 10.0
"""The second plan prints nothing, so it is announced if the first has taken this long."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Runner:
    """Runs the operation of one command. All methods raise Problem."""

    session: ClusterSession
    output: OperationReporter
    command: Sequence[str]
    """The command with the flags that decide its plan."""
    confirm: Callable[[Sequence[str]], None]
    """Shows the steps, and returns only if they are to be run."""
    make_claim: Callable[[str, Sequence[Owner]], TargetClaim]
    """Receives the kind of operation, and the owners whose claims count as its own."""
    observe_s: float | None
    """None without --observe: a resumed operation then keeps its own period."""
    report_member: Callable[[MemberHost], JournalFacts] | None = None
    """Prints why a member has not come back. The steps receive it as `Runtime.report_member`."""
    host_readings: HostReadings | None = None
    """Of the diagnosis that has chosen the operation. The first plan uses them; the second reads the hosts again."""
    check_intent: Callable[[Intent], None] = lambda _: None
    """Rejects a plan that cannot repair what that diagnosis has found."""

    @property
    def interrupted(self) -> Journal | None:
        """The cluster's unfinished operation on this machine."""
        return interrupted_operation(self.session)

    @contextmanager
    def prepared(self, *, supersedes: bool = False, within: str = "") -> Iterator[Journal]:
        """Yield a new journal, whose directory is removed again unless the operation begins.

        `supersedes`: an interrupted operation is no obstacle, and is abandoned when this one begins.
        `within`: the ID of an interrupted operation that is no obstacle either, and can be resumed afterwards.
        """
        earlier = self.interrupted
        if earlier is not None and (not supersedes or earlier.is_held):
            refuse_second(state_dir(os.environ, "repairs"), earlier.cluster, within=within)
        journal = Journal.prepare(os.environ, self.session.connection.title)
        journal.supersedes = earlier if supersedes else None
        journal.facts = {WITHIN: within} if within else {}
        try:
            yield journal
        finally:
            if PLAN not in journal.done:
                journal.drop()
            journal.close()

    def carry_out(
        self,
        cluster: ClusterClient,
        journal: Journal,
        kind: type[Operation[P]],
        make_plan: Callable[[], P | None],
        goal: Goal[P],
    ) -> bool:
        """Plan, confirm, lock and run an operation. Returns False if there is nothing to do, and the goal holds.

        `make_plan` changes nothing, and runs twice: before the prompt, and under the lock.
        """
        assert isinstance(goal, kind.GOAL)
        cluster.output = self.output
        earlier, within = journal.supersedes, {WITHIN: journal.outer.id} if journal.outer else {}
        cluster_lock = lock.ClusterLock(cluster, Owner.of(journal), Owner.of(earlier) if earlier else None)
        data_gate = DataGate(cluster, journal, self.output)

        def plan() -> Operation[P] | None:
            planned = make_plan()
            if planned is None:
                return None
            title = self.session.connection.title
            journal.facts = {"kind": kind.KIND, "cluster": title, GOAL: to_plain(goal), **facts_of(planned)}
            journal.facts = journal.facts | data_gate.facts | within
            operation = kind(cluster, journal)
            self.check_intent(operation.intent())
            _check_hosts(self.output, operation.intent(), self.session.connection.endpoints)
            return operation

        # First, because a planner would report the effects of a running operation as faults.
        cluster_lock.await_free_lease()
        began = time.monotonic()
        readings = self.host_readings or HostReadings()
        with reading_hosts(readings), self.output.findings_as("cost"):
            if (operation := plan()) is not None:
                check_other_members(cluster, self.session.connection, self.output, operation.intent())
        is_slow = time.monotonic() - began > _SLOW_PLAN_S
        if operation is None:
            self.output.show_plan(())
            verification.verify_unchanged(self.session, cluster, self.output, lambda survey: goal.require(survey, None))
            return False
        cluster_lock.await_free_hosts(operation.intent().hosts)
        self._announce_costs(operation, data_gate)
        directories = [host.data_dir for host in operation.intent().hosts]
        self.output.outline_plan((kind, [step.id for step in operation.steps()], directories))
        self.confirm(self._remaining_steps(operation))
        if is_slow:
            self.output.status("operation.checks-again")
        claim = self._claim(journal)
        with _releasing(cluster_lock, journal):
            with reading_hosts(readings.without(())):  # it inspects only the hosts that do not change
                baseline = take_baseline(cluster, self.session.connection, self.output, operation.intent())
            lock.acquire(cluster_lock, baseline.hosts, claim)
            with reading_hosts(read_again(readings)):
                operation = plan_again(self.output, operation, plan)
            if (displacement := operation.displacement()) is not None:
                data_gate.require_unchanged(displacement)
            self._begin(operation, cluster_lock, baseline)
            with self._reporting_interruption(operation):
                self._perform(operation, cluster_lock, claim, baseline, data_gate)
        return True

    def _announce_costs(self, operation: Operation[Any], data_gate: DataGate) -> None:
        """Report the operation that is abandoned, the members that are removed, and the writes that are lost."""
        journal = operation.journal
        if journal.supersedes is not None:
            with self.output.findings_as("cost"):
                self.output.find("abandons-operation", about=journal.supersedes.id)
        self.output.add_cost(*describe_removals(operation))
        if (displacement := operation.displacement()) is not None:
            FileAccess(self.output, self.confirm).retry_with_files(partial(data_gate.announce, displacement))
            journal.facts = journal.facts | data_gate.facts  # the steps may depend on the statement

    def resume(self, journal: Journal, *, timeout_s: float | None = None, is_dry_run: bool = False) -> None:
        """Run the remaining steps. `timeout_s` replaces the plan's --timeout.

        Asks again only if they would stop a cluster that serves, or lose more writes than the operator has confirmed.
        """
        with closing(journal):
            journal.resume()
            kind = kind_of(journal)
            if timeout_s is not None and not is_dry_run:
                set_timeout(journal, timeout_s)
            self.output.retry_command = balsadm("recover resume")
            operation = kind(connect(self.session, may_be_down=True), journal)
            operation.cluster.output = self.output
            intent, claim = operation.intent(), self._claim(journal)
            cluster_lock = lock.ClusterLock(operation.cluster, Owner.of(journal))
            data_gate = DataGate(operation.cluster, journal, self.output)
            resumption.refuse_overtaken(journal)
            resumption.require_first_user(self.session, self.output, journal)
            self.output.show(
                Report(plan=[Note("recover.remaining" if is_dry_run else "recover.resumes", {"id": journal.id})])
            )
            with self._reporting_interruption(operation):
                resumption.require_same_cluster(operation)
                on_all(intent.hosts, partial(resumption.require_disks_if_reachable, intent))
                check_backups(self.output, operation)
                access = FileAccess(self.output, self.confirm)
                outdated = access.retry_with_files(operation.outdated_steps)
                journal.done.difference_update(outdated)
                displacement = operation.displacement()
                needs_confirmation = displacement is not None and access.retry_with_files(
                    partial(data_gate.announce, displacement)
                )
            if needs_confirmation or is_dry_run:
                self._confirm_remaining(operation)
            else:
                self.output.show_plan(self._remaining_steps(operation))
            with _releasing(cluster_lock, journal), self._reporting_interruption(operation):
                if BASELINE in journal.facts:
                    baseline = of_plain(Baseline, journal.facts[BASELINE])
                else:
                    baseline = take_baseline(operation.cluster, self.session.connection, self.output, intent)
                    baseline = replace(baseline, processes=None)  # finished steps have already restarted members
                lock.acquire(cluster_lock, baseline.hosts, claim)
                for step_id in outdated:
                    journal.write(step_id, StepState.BEGUN)
                if displacement is not None:
                    data_gate.require_unchanged(displacement)
                    data_gate.record()
                self._perform(operation, cluster_lock, claim, baseline, data_gate)

    def _remaining_steps(self, operation: Operation[Any]) -> list[str]:
        done = operation.journal.done
        return [self._describe(step) for step in operation.steps() if step.is_listed and step.id not in done]

    def _confirm_remaining(self, operation: Operation[Any]) -> None:
        """Ask whether to run the remaining steps, and refuse if another operation has run meanwhile."""
        journal = operation.journal
        try:
            self.confirm(self._remaining_steps(operation))
        except Problem as problem:
            self.output.show_failure([Note("recover.asks-again", {})])
            accepting = ["--yes", "--accept-risk"] if self.output.has_risk else ["--yes"]
            raise problem.suggest(balsadm("recover abandon"), balsadm("recover resume", *accepting)) from None
        resumption.refuse_overtaken(journal)

    def abandon(self, journal: Journal) -> list[Advice]:
        """Report what is half done, and give the operation up after a confirmation. Returns the commands to advise."""
        output, cluster = self.output, connect(self.session, may_be_down=True)
        with closing(journal):
            journal.resume(accepts_damage=True)
            try:
                operation = kind_of(journal)(cluster, journal)
                lines = {step.id: self._describe(step) for step in operation.steps()}
                hosts, commands = operation.intent().hosts, resumption.advice_after_abandoning(operation)
            except UnreadablePlanError:
                lines, hosts, commands = {step_id: step_id for step_id in journal.begun}, (), [balsadm("doctor")]
            states = {step_id: journal.state_of(step_id) for step_id in lines}
            output.result.update(repair=journal.id, path=journal.directory, steps=states)
            progress = [Note(f"abandon.{states[step_id]}", {"step": line}) for step_id, line in lines.items()]
            output.show(Report(situation=progress))
            self.confirm([output.text("step.abandon", id=journal.id)])
            mark_changed()
            abandon.abandon(cluster, journal, hosts)
        record_progress(self.session, cluster)
        self._claim(journal).close(has_succeeded=False)
        output.show(Report(result=[Note("abandon.closed", {"id": journal.id, "path": journal.directory})]))
        return commands

    def observation_s(self, journal: Journal) -> float:
        """Return the observation period: that of --observe, else the one in the journal, else the default."""
        if self.observe_s is not None:
            return self.observe_s
        return float(journal.facts.get(_OBSERVE_S, TIMING.observe_s))

    def _claim(self, journal: Journal) -> TargetClaim:
        """Create the operation's lock in the backup target. That of a superseded operation counts as its own."""
        owners = [Owner.of(known) for known in (journal, journal.supersedes) if known is not None]
        return self.make_claim(str(journal.facts.get("kind")), owners)

    def _describe(self, step: Step) -> str:
        return self.output.text(step.text_id or f"step.{step.id.partition(':')[0]}", **step.places)

    def _begin(self, operation: Operation[Any], cluster_lock: lock.ClusterLock, baseline: Baseline) -> None:
        """Lock the hosts that change, abandon a superseded operation, and write the plan to the journal."""
        journal = operation.journal
        # Only now: this creates a missing data dir, which the second plan must not see.
        try:
            cluster_lock.take_hosts(operation.intent().hosts, is_required=True)
        except HostFailed:
            self.output.show_failure([Note("operation.lock-failed", {})])
            raise
        if journal.supersedes is not None:
            with closing(journal.supersedes) as earlier:
                earlier.resume(accepts_damage=True)
                earlier.abandon()
        intent = operation.intent()
        recorded = {
            "command": list(self.command),
            COMMAND_LINE: str(self.output.retry_command or ""),
            BASELINE: to_plain(baseline),
            _OBSERVE_S: self.observation_s(journal),
            resumption.USER: self.session.connection.user_name,
            CHANGED_MEMBERS: None if intent.is_new_cluster else [host.name for host in intent.hosts],
            LOCKED: [to_plain(host) for host in cluster_lock.hosts],
        }
        journal.begin(**journal.facts, **recorded)

    def _perform(
        self,
        operation: Operation[Any],
        cluster_lock: lock.ClusterLock,
        claim: TargetClaim,
        baseline: Baseline,
        data_gate: DataGate,
    ) -> None:
        """Run the remaining steps, each after a check of the lock and the quorum gate, and verify the result."""
        journal, output = operation.journal, self.output
        interrupted = set(journal.begun)
        mark_changed()

        def pass_gate(disruption: Disruption) -> list[MemberStatus]:
            cluster_lock.require_held()
            try:
                return gate.await_quorum(operation.cluster, disruption)
            except Problem as problem:
                raise operation.fail(problem) from None

        def on_step(state: StepState, number: int, step: Step) -> None:
            if state is StepState.DONE:
                progress.end(is_listed=step.is_listed)
                return
            progress.begin(1 + sum(earlier.id in listed for earlier in steps[: number - 1]), self._describe(step))
            cluster_lock.require_held()
            # A member that an interrupted run of this step has already stopped needs no gate.
            if step.disrupts and not (step.id in interrupted and _is_down(operation.cluster, step.disrupts, baseline)):
                _keep_contact(operation.cluster, pass_gate(step.disrupts), step.disrupts)
            operation.cluster.disconnect()

        operation.runtime = Runtime(
            session=self.session,
            output=output,
            claim=lock.GuardedClaim(claim, cluster_lock),
            baseline=baseline,
            pass_gate=pass_gate,
            refuse_overtaken=cluster_lock.refuse_overtaken,
            observe_s=self.observation_s(journal),
            data_gate=data_gate,
            report_member=self.report_member,
        )
        with (
            output.findings_as("result"),
            _releasing_members(cluster_lock, journal),
            operation.running(),
            _explaining_failure(operation),
            withdrawing_wrong_member(operation),
        ):
            steps = operation.steps()
            started = [host for step in steps if step.id in journal.done for host in step.starts]
            on_all(started, partial(resumption.start_if_stopped, output))
            listed = [step.id for step in steps if step.is_listed and step.id not in journal.done]
            progress = output.step_progress(len(listed))
            with progress.naming_failure():
                perform(journal, steps, on_step)
            output.result["done"] = [step.id for step in steps]
            cluster_lock.refuse_overtaken()
            record_membership(output, operation.intent(), baseline)
            self._finish(operation, baseline)

    def _finish(self, operation: Operation[Any], baseline: Baseline) -> None:
        """Record the cluster, verify the result and end the journal. A failed verification ends it too."""
        outcome, output = operation.outcome(), self.output
        output.result.update(outcome.result)
        output.report(*outcome.findings)

        def require_goal(survey: FinalState) -> None:
            operation.goal.require(replace(survey, directory=operation.journal.directory), operation.plan)

        try:
            output.show(Report(result=record_cluster(self.session, output.text, outcome, operation.cluster)))
            verification.verify(self.session, operation.cluster, output, operation.intent(), baseline, require_goal)
        except FAILURES as error:
            output.show_failure([Note("operation.unverified", {})])
            raise operation.fail(self.session.problem_of(error)) from error
        operation.journal.write(END, StepState.DONE)
        output.show(Report(result=outcome.sentences, later_steps=outcome.next_steps))
        output.show(Report(next_steps=operation.runtime.data_gate.advise_merge(operation.intent().hosts)))

    def _mention_removal(self, operation: Operation[Any], name: str) -> None:
        """Say how to continue without a lost host. It is no next command: only the operator knows if it returns."""
        intent, listed = operation.intent(), operation.listed_as(name)
        if listed and name in intent.started:
            command = balsadm("member remove", listed, "--gone")
            if intent.is_new_cluster:  # the others may have no quorum without it
                command = balsadm("recover", "--gone", name)
            self.output.show_failure([NextStep.of("operation.host-lost", command, member=name)])

    @contextmanager
    def _reporting_interruption(self, operation: Operation[Any]) -> Iterator[None]:
        """Give every failure its exit code and next commands: 4 while the journal is open, else 1."""
        journal = operation.journal
        self.output.result.update(repair=journal.id, path=journal.directory)
        try:
            with _signals_as_interrupts():
                yield
        except BrokenPipeError:
            raise
        except (KeyboardInterrupt, *FAILURES) as error:
            problem = self.session.problem_of(error) if isinstance(error, Exception) else Problem("interrupted")
            if END in journal.done:
                problem.code = FAILED
                # Repeating a completed restore would discard the writes since then.
                is_complete = all(step.id in journal.done for step in operation.steps())
                self.output.retry_command = balsadm("doctor") if is_complete else operation.command_line
            elif isinstance(problem, lock.OvertakenError | OutdatedError):
                problem.code = REFUSED if isinstance(problem, OutdatedError) else PARTLY
                problem.suggest(balsadm("recover abandon"))
            else:
                self.output.show_failure([Note("recover.partly", {})])
                if isinstance(problem, HostUnreachable) and problem.may_be_lost:
                    self._mention_removal(operation, str(problem.facts["member"]))
                problem.code = PARTLY
                if isinstance(problem, UserWanted):
                    problem.suggest(balsadm("recover resume", "--user", "root"))
                elif isinstance(problem, LocalCopyDamaged):
                    problem.suggest(balsadm("recover abandon"))
                else:
                    problem.suggest(balsadm("recover resume"), balsadm("recover abandon"))
            raise problem from problem.__cause__


def interrupted_operation(session: ClusterSession) -> Journal | None:
    for journal in reversed(unfinished(state_dir(os.environ, "repairs"))):
        if journal.belongs_to(session.connection.title, session.connection.local_peer_urls):
            return journal
    return None


def run_action(session: ClusterSession, action: Action, interrupted: Journal | None = None) -> None:
    """Lock, act, and verify with a new connection. Raises Problem, RequestError, OSError.

    It takes the locks in the name of an `interrupted` operation, which can therefore still be resumed.
    """
    cluster = connect(session, may_be_down=bool(action.hosts or interrupted))
    cluster_lock = lock.ClusterLock(cluster, Owner.of(interrupted) if interrupted else Owner.unique())
    try:
        lock.acquire(cluster_lock, action.hosts)
        mark_changed()
        action.do(cluster)
        with cluster.reconnected() as fresh:
            action.verify(fresh)
    finally:
        cluster_lock.release(is_interrupted=interrupted is not None)


def _check_hosts(output: Reporter, intent: Intent, endpoints: Sequence[str]) -> None:
    """Refuse members that would not start again, and name the services that are stopped with the members."""
    started = [host for host in intent.hosts if host.name in intent.started]
    output.report(*filter(None, on_all(intent.hosts, lambda host: check_disks(host, intent))))
    output.report(*filter(None, on_all(intent.hosts, lambda host: check_host(host, intent, endpoints))))
    for host in intent.hosts:
        is_retired = host not in started and bool(intent.removed or intent.is_new_cluster)
        if host.dependents and (host in started or is_retired):
            finding = "dependents-stay-stopped" if is_retired else "dependents-restart"
            output.find(finding, about=host.name, host=host.place, units=", ".join(host.dependents))


def plan_again(output: Reporter, confirmed: Operation[P], plan: Callable[[], Operation[P] | None]) -> Operation[P]:
    """Plan under the lock, because the cluster may have changed at the prompt. Raises Problem if the plan differs."""
    before = _summary(confirmed, output)
    with output.muted():
        operation = plan()
        if operation is None or _summary(operation, output) != before:
            raise PlanChanged()
    return operation


def _summary(operation: Operation[Any], output: Reporter) -> object:
    """What the operator has confirmed. The order of the members is left out, because it follows the leader."""
    intent = operation.intent()
    steps = {step.id: sorted(re.split(r",? ", " ".join(map(str, step.places.values())))) for step in operation.steps()}
    diffs = output.result.get("diffs")
    return (
        steps,
        sorted(map(str, diffs)) if isinstance(diffs, list) else [],
        {(host.name, host.ssh, host.data_dir) for host in intent.hosts},
        set(intent.removed),
        set(intent.joined),
        operation.assumptions(),
    )


def kind_of(journal: Journal) -> type[Operation[Any]]:
    """Return the `Operation` subclass that has written this journal. Raises UnreadablePlanError."""
    if (name := operation_kinds().get(journal.facts.get("kind", ""))) is None:
        raise UnreadablePlanError(journal)
    kind: type[Operation[Any]] = resolve_name(name)
    return kind


def _keep_contact(cluster: ClusterClient, members: Sequence[MemberStatus], disruption: Disruption) -> None:
    """Add the other voters as endpoints if the member that is about to stop is the only one, as on its own host."""
    voters = (member for member in members if gate.is_in_quorum(member) and not member.member.isLearner)
    others = [member.endpoint for member in voters if member.is_alive and member.name != disruption.name]
    if set(others).isdisjoint(cluster.client.endpoints):
        cluster.follow([*cluster.client.endpoints, *others])


def _is_down(cluster: ClusterClient, disruption: Disruption, baseline: Baseline) -> bool:
    """Whether an interrupted step has already taken the member out of service, so that it can only bring it back."""
    if disruption.host is None:
        return False
    members = cluster.probe_if_up()
    is_planned_outage = len(baseline.members) < 3 and not cluster_health(members).has_quorum
    return is_planned_outage or gate.is_out_of_service(disruption.host, members)


@contextmanager
def _signals_as_interrupts() -> Iterator[None]:
    """SIGHUP and SIGTERM act like Ctrl+C, unless they are handled already, or ignored as under nohup."""
    numbers = [number for number in (signal.SIGHUP, signal.SIGTERM) if signal.getsignal(number) is signal.SIG_DFL]
    if threading.current_thread() is not threading.main_thread():
        numbers = []
    try:
        for number in numbers:
            signal.signal(number, signal.default_int_handler)
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)


@contextmanager
def _explaining_failure(operation: Operation[Any]) -> Iterator[None]:
    """If the block fails because members have not come back, show why each of those is unhealthy."""
    try:
        yield
    except Problem as problem:
        if problem.id in NOT_BACK and "diagnoses" not in problem.facts:
            healthy, intent = set(), operation.intent()
            with suppress(Problem):
                healthy = {member.name for member in operation.cluster.probe_if_up() if member.is_healthy}
            operation.explain_failure(problem, [host for host in intent.hosts if host.name in intent.started - healthy])
        raise


@contextmanager
def _releasing_members(cluster_lock: lock.ClusterLock, journal: Journal) -> Iterator[None]:
    """An operation that has ended leaves no pod held, even if it has failed."""
    try:
        yield
    finally:
        if END in journal.done:
            on_all(cluster_lock.hosts, lambda host: supervisor_of(host).release())


@contextmanager
def _releasing(cluster_lock: lock.ClusterLock, journal: Journal) -> Iterator[None]:
    """Release the lock after the block. While a journal remains open, the hosts keep their expired locks."""
    has_succeeded = False
    try:
        yield
        has_succeeded = True
    finally:
        is_interrupted = (PLAN in journal.done and END not in journal.done) or journal.outer is not None
        cluster_lock.release(has_succeeded=has_succeeded, is_interrupted=is_interrupted)
