"""Runs the guard's automatic repairs (*actions*) that `rules` finds due. daemon.py calls `Actions.check`.

    preflight -> observe again -> BEGIN in the action log -> the command -> is the cluster healthy? -> END, notification

The *action log* in the backup target is shared by all guards of the cluster, and the *journal* is its current state.
The *preflight* checks the hosts before an action; an *obstacle* is the reason why it failed.

An action runs in a thread, and its command in a child process. Both hold a lock on this machine, so that a guard that
is restarted after a kill can tell a command that still runs from one that was interrupted. It resumes the latter once.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.base.problem import PARTLY, REFUSED, Problem
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.guard import state
from balsad.balsadm.guard.action_log import ActionLog, open_action_log
from balsad.balsadm.guard.alerts import ERROR, Alert, Key
from balsad.balsadm.guard.assessment import REPAIR_FLAGS, assess, preflight
from balsad.balsadm.guard.history import ClusterView, Timings, observe
from balsad.balsadm.guard.journal import ActionRecord, Entry, Event, LogState, Reason, Result
from balsad.balsadm.guard.messages import Log, action_text, problem_text, reason_text, result_text
from balsad.balsadm.guard.rules import COMPACTION, MEMBER, RULES, Decision, Policy, decide
from balsad.balsadm.guard.state import ActionState
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.invocation.subcommand import error_texts, run_balsadm
from balsad.balsadm.operations.engine.host_lock import LockedError
from balsad.balsadm.operations.engine.runner import run_action
from balsad.balsadm.operations.small_repairs.compaction import compaction
from balsad.balsadm.survey.api_facts import initial_facts

_OVERTAKEN: Final = ("cluster-locked", "host-taken", "guard-busy", "repair-runs", "plan-changed")
"""The IDs of the refusals which mean that an operator has begun a repair first."""
_MAY_LOSE_WRITES: Final = "loss-not-chosen"
"""A refusal that may be temporary: a busy member's db file cannot always be read. A preflight reports a lasting one."""
_RESUME: Final = ("recover", "resume")
_RETRY_S: Final = 30.0
_SIGNAL_S: Final = 1.0
"""The signal that stops the service also reaches its commands, possibly a moment earlier."""
_OVERDUE_S: Final = 3600.0
"""An action that has been open for this long may have lost its guard."""


class ActionOutcome(NamedTuple):
    """How an action has ended. `detail` is the error text that is logged and stored with the result."""

    result: Result
    detail: str = ""


class _Obstacle(NamedTuple):
    """When and why a preflight failed."""

    at: float
    reason: str


class ActionRunningError(Problem):
    """Another process on this machine runs an action for this cluster."""

    def __init__(self) -> None:
        super().__init__("guard-acts-here", code=REFUSED)


def preview(context: Context, policy: Policy, findings: frozenset[Key]) -> list[Decision] | None:
    """What a guard would do now, given this machine's history; None if no member responds. Changes nothing."""
    facts = assess(context, findings, find_compactor=COMPACTION in policy.actions)
    if facts is None:
        return None
    now, timings, journal = time.time(), Timings(), None
    stored = state.read(ActionState, state.path_of(ActionState, context.session.connection.title))
    try:
        journal = open_action_log(context, facts.cluster_id).read()
    except Problem as problem:
        context.output.note(f"problem.{problem.id}", **problem.facts)
    decisions = []
    for decision in decide(facts, observe(stored.history, facts, now, timings), policy, journal, now, timings):
        if decision.is_due and (obstacle := preflight(context, facts, decision)):
            decision = replace(decision, wait=Reason("obstacle", {"reason": obstacle}))
        decisions.append(decision)
    return decisions


class Actions:
    """Decides on the automatic repairs of one guard, runs one at a time, and keeps the alerts about them.

    `guard` is this guard's `HOST:ID`. `announce` sends a one-time message to the channels. The state file, `_state`,
    lets a restarted guard see how far it got: `acts_since` is the start time of the last action whose command it
    began, and `resumed` is the start time of the last action that it resumed.
    """

    def __init__(
        self, context: Context, policy: Policy, guard: str, announce: Callable[[Alert], None], timings: Timings
    ) -> None:
        self._context, self._guard, self._announce, self._timings = context, guard, announce, timings
        self.policy = policy
        self._log = Log(context)
        self._path = state.path_of(ActionState, context.session.connection.title)
        self._state = state.read(ActionState, self._path)
        self._thread: threading.Thread | None = None
        self._obstacles: dict[str, _Obstacle] = {}
        """The failed preflights by `Decision.key`. `_decide` passes each to the rules for `Timings.retry_s`."""
        self._findings: frozenset[Key] = frozenset()
        """The keys of the findings of the last `doctor`."""
        self._stop = threading.Event()
        self._interrupted: ActionRecord | None = None
        """An action that a restart of the guard has interrupted, and that `_begin_due` must resume."""
        self._last_error = ""
        self._is_in_preflight = False
        self._observation_lock = threading.Lock()
        """The end of a preflight waits for an observation, because they must be recorded in order."""
        self.ended_count = 0
        """How many results of actions have been reported."""
        self.result_lock = threading.Lock()
        """While it is held, no result is reported and `ended_count` does not change."""
        self.failures: Sequence[Alert] = ()
        """Entries of the action log that an operator must acknowledge."""
        self.obstacles: Sequence[Alert] = ()
        """Failed preflight checks of actions that are needed."""
        self.is_replacing = False
        """Whether any guard of the cluster is replacing a member."""

    def stop(self) -> None:
        """Begin no further action. A running one ends with the service."""
        self._stop.set()

    @property
    def is_busy(self) -> bool:
        """Whether the thread of an action is running, which includes its preflight."""
        return self._thread is not None and self._thread.is_alive()

    @property
    def is_watching_member(self) -> bool:
        """Whether a member is lost. Observations must then be frequent enough to see it come back."""
        return bool(self.policy.actions and self._state.history.lost)

    def check(self, findings: frozenset[Key] | None = None) -> None:
        """Observe, decide, and begin the action that is due. `findings`: the result of a new `doctor`."""
        if findings is not None:
            self._findings = findings
        if self.is_busy:
            self._observe_during_preflight()
            return
        if not self.policy.actions:
            self.failures, self.obstacles, self.is_replacing = (), (), False
            return
        try:
            _, _, decisions = self._decide()
            self._begin_due(decisions)
        except FAILURES as error:
            self._report(error)

    def _observe_during_preflight(self) -> None:
        """Keep observing while a preflight runs. After a gap, a member would no longer count as lost."""
        with self._observation_lock:
            try:
                now = time.time()
                if self._is_in_preflight and (facts := assess(self._context, self._findings)) is not None:
                    self._save(history=observe(self._state.history, facts, now, self._timings))
            except FAILURES as error:
                self._report(error)

    def _begin_due(self, decisions: Sequence[Decision]) -> None:
        """Update the alerts about obstacles. Then resume an interrupted action, or begin the most urgent due one."""
        needed = {decision.key: decision for decision in decisions if decision.need is not None}
        self._obstacles = {key: obstacle for key, obstacle in self._obstacles.items() if key in needed}
        # Compaction is usually blocked because the members compact by themselves, which is not a problem.
        self.obstacles = [
            self._obstacle_alert(needed[key], obstacle.reason)
            for key, obstacle in self._obstacles.items()
            if needed[key].action != COMPACTION
        ]
        due = next((decision for decision in decisions if decision.is_due), None)
        if self._interrupted is not None:
            self._start_thread(self._resume, self._interrupted)
            self._interrupted = None
        elif due is not None:
            self._start_thread(self._act, due)

    def _report(self, error: Exception) -> None:
        """Log an error, but not the same one after every check."""
        text = problem_text(self._context.text, self._context.session.problem_of(error))
        if text != self._last_error:
            self._log.line(text)
        self._last_error = text

    def _decide(self) -> tuple[ClusterView | None, LogState | None, Sequence[Decision]]:
        """Observe the cluster, and return the facts, the journal and the decision for each enabled action.

        The facts are None if no member responds, and the journal is None if the target does not.
        """
        now, timings, journal = time.time(), self._timings, None
        history, decisions = self._state.history, tuple[Decision, ...]()
        facts = assess(self._context, self._findings, find_compactor=COMPACTION in self.policy.actions)
        if facts is not None:
            recent = {key: reason for key, (at, reason) in self._obstacles.items() if now - at < timings.retry_s}
            facts = replace(facts, obstacles=recent)
            history = observe(history, facts, now, timings)
            journal = self._read_journal(facts.cluster_id)
            decisions = tuple(decide(facts, history, self.policy, journal, now, timings))
        if journal is not None:
            self.failures = self._failure_alerts(journal, now)
            self.is_replacing = journal.open is not None and journal.open.action == MEMBER
        self._save(history=history, decisions=decisions)
        return facts, journal, decisions

    def _save(self, **changes: Any) -> None:
        """Change fields of the `ActionState`, and write the state file."""
        self._state = replace(self._state, **changes)
        state.write(self._path, self._state)

    # ---- the action log

    def _read_journal(self, cluster_id: str) -> LogState | None:
        """Read the journal, and handle an action that this guard has left open. Returns None if the target fails."""
        try:
            log = open_action_log(self._context, cluster_id)
            journal = log.read()
            if journal.open is not None and journal.open.runner == self._guard:
                journal = self._close_orphan(log, journal, journal.open)
        except Problem as problem:
            self._report(problem)
            return None
        self._state = replace(self._state, numbers={**self._state.numbers, cluster_id: log.known})
        self._last_error = ""
        return journal

    def _close_orphan(self, log: ActionLog, journal: LogState, action: ActionRecord) -> LogState:
        """Handle an action that this guard began before it was restarted, or whose thread ended with an error.

        The action gets an END entry, unless its command still runs or has left a repair that can be resumed. Returns
        the journal afterwards.
        """
        try:
            lock = lock_machine(log.prefix)
        except ActionRunningError:
            return journal  # the guard was killed, but its command was not
        with closing(lock):
            outcome = ActionOutcome(Result.CANCELLED)
            has_run_command = self._state.acts_since == action.at
            if has_run_command:
                repair = initial_facts(self._context).repair
                if repair is None:
                    outcome = ActionOutcome(Result.UNKNOWN)
                elif self._state.resumed == action.at:  # it was resumed once already
                    outcome = ActionOutcome(Result.UNHEALTHY, self._context.text("guard.interrupted"))
                else:
                    self._interrupted = None if repair.is_running else action
                    return journal
            changed = log.append(journal, self._end_entry(action, outcome))
            if changed is None:
                return log.read()
            self._announce_result(action, outcome)
            return changed

    def _end_entry(self, action: ActionRecord, outcome: ActionOutcome) -> Entry:
        result, detail = outcome
        return Entry(event=Event.END, at=time.time(), by=self._guard, act=action, result=result, detail=detail)

    # ---- alerts

    def _failure_alerts(self, journal: LogState, now: float) -> list[Alert]:
        """Return an alert for each action that has failed, has left the cluster unhealthy, or is overdue."""

        def alert(id: str, action: ActionRecord, about: str = "") -> Alert:
            texts = self._context.text
            text = texts(f"finding.{id}", action=action_text(texts, action), host=action.host)
            return Alert(
                id=id, about=about, text=text, remedy=self._context.session.for_any_machine(balsadm("guard resume"))
            )

        alerts = [alert("guard-failed", action, f"{action.action} {action.about}".strip()) for action in journal.failed]
        if journal.stopped is not None:
            stopped = alert("guard-stopped", journal.stopped)
            resume_repair = self._context.session.for_any_machine(balsadm("recover resume"))
            alerts.append(replace(stopped, severity=ERROR, otherwise=resume_repair))
        if journal.open is not None and now - journal.open.at > _OVERDUE_S:
            alerts.append(alert("guard-unended", journal.open))
        return alerts

    def _obstacle_alert(self, decision: Decision, reason: str) -> Alert:
        texts = self._context.text
        text = texts("finding.guard-obstacle", action=action_text(texts, decision), reason=reason)
        remedy = _command(decision)
        if decision.action == MEMBER:  # replacing it may be the wrong repair
            remedy = balsadm("recover")
        return Alert(
            id="guard-obstacle", about=decision.key, text=text, remedy=self._context.session.for_any_machine(remedy)
        )

    def _announce_result(self, action: ActionRecord, outcome: ActionOutcome) -> None:
        """Log the result, and send it to the channels unless the action has failed or was cancelled.

        Failures are not announced here: they stay open as alerts until they are acknowledged.
        """
        text = result_text(self._context.text, action, outcome.result)
        with self.result_lock:
            self.ended_count += 1
            self._log.line(f"{text} {outcome.detail}".strip())
            if outcome.result in (Result.DONE, Result.UNKNOWN):
                self._announce(Alert(id="guard-acted", about=action.about, severity="info", text=text))

    # ---- in the action's thread

    def _start_thread(self, work: Callable[[Any], None], subject: ActionRecord | Decision) -> None:
        """Run `_act` with a decision, or `_resume` with an interrupted action, in a new thread.

        An error in `_act` counts as an obstacle, so that the action is not tried again at every check.
        """

        def run() -> None:
            try:
                work(subject)
            except ActionRunningError:
                return  # the action log shows it
            except FAILURES as error:
                self._report(error)
                if isinstance(subject, Decision):
                    self._obstacles[subject.key] = _Obstacle(time.time(), self._last_error)

        if not self._stop.is_set():
            self._thread = threading.Thread(target=run, name="action", daemon=True)
            self._thread.start()

    def _act(self, due: Decision) -> None:
        """Run one action from its preflight to its END entry, unless it is no longer due or another guard is first."""
        context, texts = self._context, self._context.text
        facts = assess(context, self._findings)
        if facts is None:
            return
        log = open_action_log(context, facts.cluster_id)
        with closing(lock_machine(log.prefix)) as lock:
            if obstacle := self._preflight(facts, due):
                self._obstacles[due.key] = _Obstacle(time.time(), obstacle)
                return
            self._obstacles.pop(due.key, None)
            # The preflight checks may have taken minutes.
            before, journal, decisions = self._decide()
            is_due = any(decision.is_due and decision.key == due.key for decision in decisions)
            if before is None or journal is None or not is_due:
                return
            assert due.need is not None
            now = time.time()
            action = ActionRecord(action=due.action, about=due.about, runner=self._guard, at=now, why=due.need)
            if log.append(journal, Entry(event=Event.BEGIN, at=now, by=self._guard, act=action)) is None:
                return  # another guard was first
            if self._stop.is_set():
                return
            self._save(acts_since=now)
            self.is_replacing = due.action == MEMBER
            self._log.say("guard.begins-action", action=action_text(texts, due), reason=reason_text(texts, due.need))
            outcome = self._perform(due, before, lock)
            self._finish(log, action, self._verify(due.about, before, outcome))

    def _perform(self, due: Decision, before: ClusterView, lock: socket.socket) -> ActionOutcome:
        """Compact the history, or run the action's command. `before` is the last observation of the cluster."""
        if due.action == COMPACTION:
            return self._compact(due.revision)
        if due.action == MEMBER:
            # Select the member by its ID: the name may belong to another one by the time that the command runs.
            lost_id = next((voter.id for voter in before.voters if voter.name == due.about), due.about)
            due = replace(due, about=lost_id)
        return self._run_command(_command(due, "--yes").words, lock)

    def _preflight(self, facts: ClusterView, due: Decision) -> str:
        """Return the obstacle, or an empty string. Meanwhile, `check` keeps observing the cluster."""
        self._is_in_preflight = True
        try:
            return preflight(self._context, facts, due)
        finally:
            with self._observation_lock:
                self._is_in_preflight = False

    def _resume(self, action: ActionRecord) -> None:
        """Run `recover resume` for an action that was interrupted, and record its END entry."""
        before = assess(self._context)
        if before is None:
            return
        log = open_action_log(self._context, before.cluster_id)
        with closing(lock_machine(log.prefix)) as lock:
            self._save(resumed=action.at)
            self._log.say("guard.resumes", action=action_text(self._context.text, action))
            outcome = self._run_command(_RESUME, lock)
            self._finish(log, action, self._verify(action.about, before, outcome))

    def _run_command(self, arguments: Sequence[str], lock: socket.socket) -> ActionOutcome:
        """Run balsadm in a child process that inherits the lock, and convert its exit code to an outcome."""
        context = self._context
        try:
            result = run_balsadm(context, "guard-act", REPAIR_FLAGS, *arguments, holds=[lock.fileno()])
        except Problem as problem:
            # If the service is stopping, let its signal arrive, so that `_finish` leaves the action open.
            self._stop.wait(_SIGNAL_S)
            return ActionOutcome(Result.UNHEALTHY, problem_text(context.text, problem))
        if result["code"] == 0:
            return ActionOutcome(Result.DONE)
        detail = " ".join(error_texts(context, result))
        harmless_refusals = _OVERTAKEN if arguments == _RESUME else (*_OVERTAKEN, _MAY_LOSE_WRITES)
        if result["code"] == REFUSED and any(finding["id"] in harmless_refusals for finding in result["findings"]):
            return ActionOutcome(Result.CANCELLED, detail)
        return ActionOutcome(Result.UNHEALTHY if result["code"] == PARTLY else Result.FAILED, detail)

    def _compact(self, revision: int) -> ActionOutcome:
        """Compact the history up to this revision, in this process. A locked cluster cancels it."""
        with closing(SilentContext(self._context)) as silent:
            try:
                run_action(silent.session, compaction(revision))
            except LockedError as error:
                return ActionOutcome(Result.CANCELLED, problem_text(silent.text, error))
        return ActionOutcome(Result.DONE)

    def _verify(self, member: str, before: ClusterView, outcome: ActionOutcome) -> ActionOutcome:
        """Correct the command's outcome by the health of the cluster."""
        if outcome.result is Result.CANCELLED:
            return outcome
        if outcome.result is not Result.UNHEALTHY and (unhealthy := self._wait_until_healthy(member, before)):
            detail = self._context.text("guard.unwell-after", members=", ".join(unhealthy))
            return ActionOutcome(Result.UNHEALTHY, f"{outcome.detail} {detail}".strip())
        was_down = any(voter.name == member and not voter.responds for voter in before.voters)
        if outcome.result is Result.FAILED and was_down:
            return ActionOutcome(Result.CANCELLED, outcome.detail)  # the member is back, so an operator was first
        return outcome

    def _wait_until_healthy(self, member: str, before: ClusterView) -> list[str]:
        """Wait for the voters that were healthy before, and for `member`. Returns those that stay unhealthy."""
        expected = {voter.name for voter in before.voters if voter.is_healthy}
        if member:  # empty for an action on the whole cluster
            expected.add(member)
        deadline = time.monotonic() + self._timings.health_s
        while True:
            facts = assess(self._context)
            voters = facts.voters if facts is not None and facts.has_leader else ()
            unhealthy = expected - {voter.name for voter in voters if voter.is_healthy}
            if not unhealthy or self._stop.is_set():
                return []
            if time.monotonic() > deadline:
                return sorted(unhealthy)
            self._stop.wait(1.0)

    def _finish(self, log: ActionLog, action: ActionRecord, outcome: ActionOutcome) -> None:
        """Report the outcome, and record it however long the target is unreachable."""
        if self._stop.is_set() and outcome.result is Result.UNHEALTHY:
            return  # the service is stopping and has ended the command; the next start resumes it
        self._announce_result(action, outcome)
        entry = self._end_entry(action, outcome)
        while True:
            with suppress(Problem):
                if log.append(log.read(), entry) is not None:
                    return
            if self._stop.wait(_RETRY_S):
                return  # the next start closes the entry


def _command(decision: Decision, *flags: str) -> NextCommand:
    """Return the command of the decision's action with these flags, followed by its member if it has one."""
    member = [decision.about] if decision.about else []
    return RULES[decision.action].command.with_arguments(*flags, *member)


def lock_machine(cluster: str) -> socket.socket:
    """A lock in the abstract socket namespace, which all users of a machine share. Raises ActionRunningError."""
    lock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        lock.bind(f"\0balsadm-{cluster}")
    except OSError as error:
        lock.close()
        raise ActionRunningError from error
    return lock
