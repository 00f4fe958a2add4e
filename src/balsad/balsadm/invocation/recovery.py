"""`balsadm recover` without a subcommand: a dispatcher over the other operations.

    survey -> the first situation -> its question, if it has one -> its action -> survey again

It ends when the cluster is healthy or needs the operator. It runs no action twice, and --yes answers no question.

A *situation* is a row of the table in `survey/table`: what is wrong, with an action or a question. `Answers` are
what the operator has said by flags or at prompts: which members are gone, their new addresses, and the source of the
data. A `report` is the result of one survey.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, Protocol

from balsad.balsadm.backup.members.access import BackupNotPermitted, require_backup_access
from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import FAILED, PARTLY, REFUSED, USAGE, PlanChanged, Problem, UserWanted
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.base.urls import with_host
from balsad.balsadm.cluster.failed_repairs import forget_failures, record_failure
from balsad.balsadm.doctor.checks import CHECKS
from balsad.balsadm.doctor.control_plane.check import check_control_plane
from balsad.balsadm.doctor.control_plane.empty_store import find_empty_store
from balsad.balsadm.doctor.health import Examination, examine
from balsad.balsadm.hosts.model.installers import Installer
from balsad.balsadm.hosts.transport.reading import HostReadings, reading_hosts
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.delegation import ChosenContext, DelegatedContext
from balsad.balsadm.invocation.given_up_files import cost_of_giving_up, ways_to_merge
from balsad.balsadm.invocation.launcher import ClaimFactory, Diagnosed, Launcher
from balsad.balsadm.invocation.privileges import require_root
from balsad.balsadm.invocation.repairs.dispatch import carry_out
from balsad.balsadm.invocation.repairs.start import hung_members, start_stopped
from balsad.balsadm.operations.engine.control_planes import ControlPlanes, advice_after_rebuild
from balsad.balsadm.operations.engine.resumption import PlanOvertaken
from balsad.balsadm.operations.engine.runner import run_action
from balsad.balsadm.operations.rebuild.refusals.gone_hosts import GoneHasWrites
from balsad.balsadm.operations.rebuild.refusals.quorum import HasQuorum
from balsad.balsadm.operations.settling import files_given_up, settle_after_rebuild, settle_declined
from balsad.balsadm.operations.small_repairs.start_members import (
    reload_units,
    with_edited_units,
)
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.member_files.stored_keys import remembering_keys
from balsad.balsadm.survey.readings.copies import DataCopy
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.actions import (
    Abandon,
    KeepCurrent,
    MoveToTls,
    Operate,
    Rebuild,
    RecoveryAction,
    ReloadUnits,
    RestartControlPlanes,
    StartMembers,
)
from balsad.balsadm.survey.table.blockers import after_failed_start
from balsad.balsadm.survey.table.member_condition import Answers, returned_members
from balsad.balsadm.survey.table.moved_hosts import with_implied_addresses
from balsad.balsadm.survey.table.repair_checks import failure_key, members_at_fault
from balsad.balsadm.survey.table.situation import RECOVER, Question, Situation, SituationId
from balsad.balsadm.texts import Note

_CHECKS: Final = (*(id for id, check in CHECKS.items() if check.is_advised), "cert-expiry", "ca-expiry", "cert-names")
_ALSO_REPORTED: Final = (
    *("data-lost", "port-taken", "scaled-down", "pod-not-member"),
    *("member-hidden", "caller-silent", "broken-link", "client-url-shared", "election-closed"),
)
"""Findings with remedies of their own. The cluster is not healthy while one of them is an error."""
_PASSING: Final = (
    SituationId.PARTITIONED,
    SituationId.LAGGING,
    SituationId.NOT_LISTENING,
    SituationId.POD,
    SituationId.UNEXPLAINED,
)
"""Situations that an election or a start also causes, for a few seconds."""
_LOST_WRITES: Final = (SituationId.WRITES_ELSEWHERE, SituationId.UNCOMPARED, SituationId.WENT_BACK)
_UNCHANGED: Final = (USAGE, REFUSED)


class Dialog(Protocol):
    """What a recovery shows and asks."""

    is_interactive: bool

    def describe(self, report: Examination, situation: Situation) -> None:
        """Show the situation that a survey has found."""

    def agrees(self, situation: Situation) -> bool:
        """Ask whether to run the action that the situation offers."""

    def ask(self, report: Examination, situation: Situation, answers: Answers) -> Answers | ChosenContext:
        """Ask the situation's question. Returns the updated answers, or a command that the operator has chosen."""

    def run(self, chosen: ChosenContext) -> None:
        """Run the command that the operator has chosen as an answer."""

    def announce(self, situation: Situation, action: Operate) -> None:
        """Show which repair follows, and its command."""

    def announce_start(self, situation: Situation) -> None:
        """Say that members are about to be started."""

    def hand_over(self, report: Examination, situation: Situation, *, has_failed: bool) -> None:
        """Say what the operator must do. `has_failed`: the situation's action was tried, and has not helped."""

    def conclude(self, report: Examination, *, has_changed: bool) -> None:
        """Show the final state. `has_changed`: this run has taken at least one step."""


class Recovery:
    """One run of `recover`. `make_claim` creates each operation's claim in the backup target."""

    def __init__(self, context: Context, answers: Answers, dialog: Dialog, make_claim: ClaimFactory) -> None:
        self.context, self.output, self.session = context, context.output, context.session
        self.answers = answers
        self.dialog = dialog
        self._make_claim = make_claim
        self._host_readings = HostReadings()
        """What the last survey has read from the hosts."""
        self.steps: list[dict[str, object]] = []
        """What has been run, for the JSON result: each step's command, action, exit code and result."""
        self.attempted: set[RecoveryAction | ReloadUnits] = set()
        """The actions that have been run. One that is needed again has failed, and is left to the operator."""
        self.outdated: set[RecoveryAction] = set()
        """Actions that were planned, but never began. Each may be planned once more."""
        self._lost_at_prompt: dict[str, str] = {}
        """The IDs, by name, of the members that the operator has declared lost in response to a question."""
        self.has_used_source = False
        """Whether a repair has used the source that the operator has named."""
        self._earlier_states: set[str] = set()
        """The copies that a later one has continued. A merge of them would revive the keys deleted in between."""

    @remembering_keys()
    def run(self) -> None:
        """Survey and repair until no repair applies, or the operator must act. Sets the exit code. Raises Problem."""
        self.output.result["steps"] = self.steps
        report, situation = self._settled()
        self._check_answers(report)
        # First, because Patroni may have no primary while another repair waits for the operator.
        if self._open_elections(report, waits=_is_final(report, situation), is_first=True):
            report, situation = self._settled()
        has_waited = _is_final(report, situation)
        while not _is_final(report, situation):
            self.output.result["situation"] = situation.id.value
            self.dialog.describe(report, situation)
            with reading_hosts(self._host_readings):
                require_root(self.context)
            action = situation.action
            if (action is None or isinstance(action, MoveToTls)) and self._reload_units(report):
                report, situation = self._settled()
                continue
            if action is None and self.dialog.is_interactive and situation.question is not Question.NONE:
                if situation.question is Question.AGREE:
                    action = situation.offer if self.dialog.agrees(situation) else None
                elif (answer := self.dialog.ask(report, situation, self.answers)) != self.answers:
                    if not self._follow(report, answer):
                        return
                    report, situation = self._settled()
                    continue
            if action is None or action in self.attempted:
                if action is not None:
                    record_failure(failure_key(report.facts, action))
                self._hand_over(report, situation, has_failed=action is not None)
                return
            self.attempted.add(action)
            self._attempt(report, situation, action)
            if self.output.code or self.context.flags.on("dry-run"):
                return
            if situation.id is SituationId.UNFINISHED_REBUILD:
                self._advise_on_clients(report)
            if action in self.attempted:  # `_operate` takes it out again if its plan was outdated
                self._forget_answers(situation)
            report, situation = self._settled()
        if not has_waited and self._open_elections(report, waits=True):
            report, situation = self._settled()
        self._conclude(report, situation)

    def _reload_units(self, report: Examination) -> bool:
        """Have systemd read the edited units of failed members, which hide their settings. Returns whether it has.

        An interrupted `secure` may have edited the unit of any member.
        """
        members = [member for member in report.facts.members if not member.health.is_serving or report.facts.tls_move]
        hosts = with_edited_units(member.installation for member in members if member.installation)
        if not hosts or (action := ReloadUnits(tuple(host.name for host in hosts))) in self.attempted:
            return False
        self.attempted.add(action)
        plan = [self.context.text("step.reload-unit", member=host.name, host=host.place) for host in hosts]
        self.context.confirm(plan)
        reload_units(hosts)
        self.steps.append({"command": "", "action": None, "code": 0, "result": {"plan": plan}})
        return True

    def _open_elections(self, report: Examination, *, waits: bool, is_first: bool = False) -> bool:
        """Open Patroni's closed elections, as far as that is possible. Returns whether there were any."""
        found = report.facts.election_findings
        accepted = self.context.flags.texts("open-election") if is_first else []
        if not (found or accepted) or report.facts.repair is not None:
            return False
        from balsad.balsadm.invocation.repairs.elections import recover_elections

        if plan := recover_elections(self.context, found, accepted, waits=waits):
            self.steps.append({"command": "", "action": None, "code": 0, "result": {"plan": plan}})
        return True

    def _hand_over(self, report: Examination, situation: Situation, *, has_failed: bool) -> None:
        """Leave the situation to the operator, and set the exit code. `has_failed`: its action was already tried."""
        situation = after_failed_start(situation, has_quorum=report.facts.has_quorum)
        self.dialog.hand_over(report, situation, has_failed=has_failed)
        # Lost writes of a cluster that serves are an error that was found, as in `doctor`.
        is_found = report.members or report.facts.refused_access
        is_refusal = not has_failed and is_found and situation.id not in _LOST_WRITES
        self.output.code = REFUSED if is_refusal else FAILED

    def _conclude(self, report: Examination, situation: Situation) -> None:
        """Report the final state. Raises Problem if the operator has named a source that no repair has used."""
        self.output.result["situation"] = situation.id.value
        if situation.id is SituationId.HEALTHY and self.session.connection.statefulset is None:
            urls = [url for member in report.facts.members for url in member.client_urls]
            found = find_empty_store(self.session, report.facts) or check_control_plane(self.output, urls)
            report = replace(report, findings=[*report.findings, *found])
        forget_failures(failure_key(report.facts, action) for action in self.attempted)
        self.dialog.conclude(report, has_changed=bool(self.steps))
        if self.answers.source and not self.has_used_source:
            unused = Problem("source-unused", code=REFUSED, source=self.answers.source)
            if all(member.name != self.answers.source for member in report.facts.members):
                command = balsadm("restore", self.answers.source, "--dry-run")
                self.output.show(Report(next_steps=[NextStep.of("recover.restore-instead", command)]))
                unused.suggest(command)
            raise unused

    def exit_code(self, code: int) -> int:
        """The exit code of the whole run. That of a refusal says that nothing changed, which is untrue after a step."""
        has_changed = any(step["code"] not in _UNCHANGED for step in self.steps)
        return PARTLY if code in _UNCHANGED and has_changed else code

    # ---- survey

    def _survey(self) -> tuple[Examination, Situation]:
        """Examine the cluster and its hosts, update the answers, and return the report and the first situation."""
        answers = self.answers
        moved = {name: address for name, address in answers.addresses.items() if name not in answers.gone}
        checks = [*_CHECKS, *_ALSO_REPORTED]
        if any(isinstance(action, Rebuild) for action in self.attempted):  # it has compared the keys of all members
            checks.remove("hash-differs")
        self._host_readings = HostReadings()
        with reading_hosts(self._host_readings):
            self.context.announce_cluster()  # without a cluster file, this inspects the local host
            report = examine(self.context, checks, depth=Depth.REPAIR, new_addresses=moved, gone=answers.gone)
        is_found = report.members or report.facts.refused_access
        if report.failure is not None and report.failure.code == USAGE and not is_found:
            raise report.failure
        if returned := returned_members(report.facts, self._lost_at_prompt):
            self._withdraw_answer(returned)
            return self._survey()
        self._note_replacements(report)
        self.answers = with_implied_addresses(report.facts, self.answers)
        self._earlier_states.update(copy.name for copy in report.facts.copies if copy.continued_by)
        return report, situations(report.facts, self.answers)[0]

    def _settled(self) -> tuple[Examination, Situation]:
        """Survey the cluster, and repeat that for a while if the situation may pass by itself.

        A member that hangs may only be busy, and is restarted only if it stays so.
        """
        deadline = time.monotonic() + TIMING.settle_s
        report, situation = self._survey()
        while _may_pass(report, situation):  # at least once, because the first survey alone can pass the deadline
            time.sleep(4 * TIMING.poll_s)
            with self.output.muted():
                report, situation = self._survey()
            if time.monotonic() >= deadline:
                break
        return report, situation

    def _check_answers(self, report: Examination) -> None:
        """Raises Problem if an answer names an unknown member, or says that a member which is alive is gone.

        A recorded name is accepted although it is no member: an earlier run may have removed it.
        """
        members, answers = report.facts.members, self.answers
        recorded = {member.name for record in self.session.recorded for member in record.members}
        known = {member.name for member in members} | recorded | (answers.gone & answers.addresses.keys())
        known.update(report.facts.waiting_names)
        if members and report.facts.repair is None and (names := sorted({*answers.gone, *answers.addresses} - known)):
            listed = ", ".join(member.name for member in members)
            raise Problem("no-such-member", code=USAGE, name=", ".join(names), known=listed)
        for member in members:
            if member.name in answers.gone and member.is_alive:
                raise Problem("gone-responds", code=REFUSED, name=member.name, endpoint=member.endpoint)

    def _withdraw_answer(self, names: Sequence[str]) -> None:
        """Forget that these members were declared lost at a prompt: their hosts have returned since the question."""
        self.output.show(Report(situation=[Note("recover.hosts-returned", {"members": ", ".join(names)})]))
        self._lost_at_prompt = {name: id for name, id in self._lost_at_prompt.items() if name not in names}
        self.answers = self.answers.without(names)

    def _note_replacements(self, report: Examination) -> None:
        """A blank machine at the address of a lost host replaces it, unless the operator has named another."""
        blank = {
            member.name: member.host.host
            for member in report.facts.members
            if member.name in self.answers.gone and member.host.access is HostAccess.BLANK
        }
        for member in (member for member in report.facts.members if member.name in blank):
            host = member.peer_urls[0].rpartition("//")[2].rpartition(":")[0].strip("[]")
            blank[member.name] = SshAddress.parse(blank[member.name]).with_host(host)
        self.answers = replace(self.answers, addresses={**blank, **self.answers.addresses})

    def _forget_answers(self, situation: Situation) -> None:
        """Drop the answers that an action has used up.

        A replacement has the name of the lost member, which is then no longer gone. A source is restored only once.
        """
        answers = self.answers
        if situation.id is SituationId.REPLACEMENT:
            self.answers = answers.without(situation.members)
        elif answers.source and isinstance(situation.action, Rebuild) and situation.question is not Question.ADDRESS:
            self.answers, self.has_used_source = replace(answers, source=""), True
        elif situation.question is Question.HISTORY:  # more members may have to give up the other history
            self.has_used_source = True

    # ---- actions

    def _follow(self, report: Examination, answer: Answers | ChosenContext) -> bool:
        """Record the answers, or run the chosen command. Returns whether the recovery continues."""
        if isinstance(answer, Answers):
            declared = answer.gone - self.answers.gone
            self._lost_at_prompt |= {item.name: item.id for item in report.facts.members if item.name in declared}
            self.answers = answer
            return True
        self.dialog.run(answer)
        step = answer.output
        if not answer.changes:  # it has shown something, and the question is still open
            return True
        self.output.adopt(step)
        self.steps.append({"command": str(answer.line), "action": None, "code": step.code, "result": step.result})
        has_taken_over = answer.name == self.context.name
        return not (step.code or has_taken_over or self.context.flags.on("dry-run"))

    def _attempt(self, report: Examination, situation: Situation, action: RecoveryAction) -> None:
        """Run an action, and record it if it fails. An earlier failure is only shown: its cause may be gone."""
        if failed_at := situation.facts.get("failed_at"):
            self.output.show(Report(situation=[Note("next.already-tried", {"time": failed_at})]))
        self._act(report, situation.with_facts(failed_at=""), action)
        if self.output.code in (FAILED, PARTLY):
            record_failure(failure_key(report.facts, action))

    def _act(self, report: Examination, situation: Situation, action: RecoveryAction) -> None:
        match action:
            case StartMembers():
                self.dialog.announce_start(situation)
                plan = start_stopped(self.context, report, situation)
                self.steps.append({"command": "", "action": None, "code": 0, "result": {"plan": plan}})
            case KeepCurrent():
                self._keep_current(report)
            case RestartControlPlanes():
                self._restart_control_planes(report, action)
            case Rebuild():
                self._rebuild(report, situation, action)
            case Operate():
                self._operate(report, situation, action)

    def _advise_on_clients(self, report: Examination) -> None:
        """Give the advice with which the interrupted rebuild would have ended. balsadm restarts Kubernetes itself."""
        if all(member.installer is not Installer.KUBEADM for member in report.facts.installations.values()):
            rebuild = report.facts.unfinished_rebuild
            advice = advice_after_rebuild(ControlPlanes(), has_gone_back=rebuild is not None and rebuild.is_restore)
            self.output.show(Report(later_steps=advice))

    def _restart_control_planes(self, report: Examination, action: RestartControlPlanes) -> None:
        hosts = tuple(report.facts.installations[name].host for name in action.members)
        control_planes = ControlPlanes(hosts=hosts, is_local_checked=True)
        plan = [self.context.text("step.restart-control-plane", members=", ".join(action.members))]
        self.context.confirm(plan)
        run_action(self.session, control_planes.restart_action())
        self.steps.append({"command": "", "action": None, "code": 0, "result": {"plan": plan}})
        with self.output.findings_as("result"):
            self.output.report(*control_planes.await_ready(self.output, hosts))

    def _rebuild(self, report: Examination, situation: Situation, action: Rebuild) -> None:
        """Rebuild the cluster. That is a choice against the other files only if the operator has named the source."""
        files = files_given_up(report.facts, self.answers.source)
        if not self.answers.source:
            files = [copy for copy in files if copy.is_settled]
        self.output.show(cost_of_giving_up(files))
        self._operate(report, situation, action)
        if files and action in self.attempted and not self.output.code and not self.context.flags.on("dry-run"):
            self.output.show(ways_to_merge(files))
            with self.output.muted(), suppress(Problem):  # without the record, the next survey reports them again
                settle_after_rebuild(self.context, files)

    def _keep_current(self, report: Examination) -> None:
        """After a confirmation, record that the operator keeps the cluster's data and declines the other copies."""
        declined = [copy for copy in report.facts.copies if copy.needs_decision or copy.is_possible_loss]
        text_id = "step.keep-current" if declined else "step.accept-setback"
        plan = [self.context.text(text_id, copies=self._name_briefly(declined))]
        self.output.show(cost_of_giving_up(declined))
        self.context.confirm(plan)
        settle_declined(self.context, report.facts)
        if self.steps:  # `--from` was the answer about other servers, for which no merge was offered
            self.output.show(ways_to_merge([copy for copy in declined if copy.name not in self._earlier_states]))
        self.steps.append({"command": "", "action": None, "code": 0, "result": {"plan": plan}})

    def _name_briefly(self, copies: Sequence[DataCopy]) -> str:
        """Name the last copy of each history, and count the others. `-v` and JSON name all."""
        names = [copy.name for copy in copies]
        last = [copy.name for copy in copies if copy.continued_by not in names]
        if self.output.shows_details or last == names:
            return ", ".join(names)
        return self.context.text("copy.with-earlier", names=", ".join(last), count=len(names) - len(last))

    def _operate(self, report: Examination, situation: Situation, action: Operate) -> None:
        """Run an operation as a step of this command, and record its result.

        If its plan proves to be outdated, the action is taken out of `attempted`, so that `run` can plan it again.
        """
        if action.needs_root and not self.session.connection.user:
            self._require_login()
        self._follow_hosts(report)
        requested = action
        if isinstance(action, Rebuild):
            gone = (*action.gone, *sorted(self.answers.gone.intersection(report.facts.waiting_names) - {*action.gone}))
            requested = replace(action, members=(*action.members, *self.context.flags.texts("members")), gone=gone)
        step = DelegatedContext(self.context, requested)
        readings = self._host_readings.without(_changing_hosts(report))
        survey = Diagnosed(report.members, readings, members_at_fault(report.facts, situation))
        self.dialog.announce(situation, requested)
        with step.running():
            try:
                carry_out(Launcher(step, self._make_claim, survey), requested)
            except PlanOvertaken:  # another machine has continued, and the next survey shows what remains
                self.output.show(Report(situation=[Note("recover.overtaken", {})]))
                self._operate(report, situation, Abandon())
                return
            except Problem as problem:
                if isinstance(problem, GoneHasWrites) and self._lost_at_prompt.keys() >= set(problem.names):
                    self._withdraw_answer(problem.names)
                elif self._may_plan_again(problem, action):
                    text_id = "recover.quorum-returned" if isinstance(problem, HasQuorum) else "recover.plan-outdated"
                    self.output.show(Report(situation=[Note(text_id, {})]))
                else:
                    raise
                self.outdated.add(action)
                self.attempted.discard(action)
                return
        self.output.adopt(step.output)
        described = {"command": str(requested.line), "action": requested.as_result()}
        self.steps.append({**described, "code": step.output.code, "result": step.output.result})
        self._reconnect(report)

    def _may_plan_again(self, problem: Problem, action: Operate) -> bool:
        """Whether the action was refused only because its plan is outdated, for the first time.

        A member may have come back. Kubernetes keeps restarting a failing pod, which may also join by itself.
        systemd may notice only now that an interrupted `secure` has added a drop-in.
        """
        has_pod_changed = self.session.connection.statefulset is not None and isinstance(problem, PlanChanged)
        has_unit_changed = isinstance(action, MoveToTls) and problem.id == "unit-not-reloaded"
        return (has_pod_changed or has_unit_changed or isinstance(problem, HasQuorum)) and action not in self.outdated

    def _require_login(self) -> None:
        """Ask for a login, or raise Problem, if the present credentials may not take a snapshot.

        A member's certificate may be enough for the survey, and name no user who can do that.
        """
        try:
            require_backup_access(self.session)
        except Problem as problem:
            if not isinstance(problem, BackupNotPermitted):
                return  # The operation reports any other failure.
            has_logged_in = self.dialog.is_interactive and self.session.ask_for_login()
            if not has_logged_in:
                refusal = UserWanted(problem.facts["reason"])
                raise refusal.suggest(RECOVER.with_arguments("--user", "root")) from problem

    def _follow_hosts(self, report: Examination) -> None:
        """Let the operation reach what the survey has reached: hosts at other addresses, and the members of a second
        cluster."""
        connection = self.session.connection
        moved = {member.name for member in report.facts.members if member.host.addresses_after_move}
        moved |= self.answers.addresses.keys() - self.answers.gone
        found = {name: member.host.ssh for name, member in report.facts.installations.items() if name in moved}
        self.session.reconnect(replace(connection, ssh_by_member={**connection.ssh_by_member, **found}))
        self.session.add_endpoints([second_cluster.endpoint for second_cluster in report.facts.second_clusters])

    def _reconnect(self, report: Examination) -> None:
        """Connect anew, because an operation may have changed the cluster file, the certificates and the addresses."""
        members, addresses = report.facts.members, self.answers.addresses
        urls = [url for member in members for url in member.client_urls[:1] if member.name not in self.answers.gone]
        urls += [
            with_host(url, SshAddress.parse(addresses[member.name]).host)
            for member in members
            for url in member.client_urls[:1]
            if member.name in addresses and member.name not in self.answers.gone
        ]
        self.session.close()
        connection = self.session.connection
        if connection.cluster is None and connection.detected is None:
            self.session.add_endpoints(urls)


def _changing_hosts(report: Examination) -> list[str]:
    """Return the hosts with a process that does not respond. In a crash loop, it has ended before the plan is made."""
    installations = [member.installation for member in report.facts.members if not member.responds]
    return [installation.host.ssh for installation in installations if installation and installation.running]


def _is_final(report: Examination, situation: Situation) -> bool:
    """Whether the cluster serves, and no repair applies. Each error that remains has a remedy of its own."""
    is_unexplained = situation.id is SituationId.UNEXPLAINED and report.facts.has_errors and report.facts.has_quorum
    only_lacks_members = situation.id is SituationId.REMOVED and situation.action is None and situation.offer is None
    return situation.id is SituationId.HEALTHY or is_unexplained or only_lacks_members


def _may_pass(report: Examination, situation: Situation) -> bool:
    """Whether the situation may end by itself within seconds."""
    if situation.id is SituationId.CLONE:  # once it is stopped, its original may be about to publish its own name
        return not any(member.host.is_running for member in report.facts.members if member.name in situation.members)
    return bool(hung_members(report, situation)) or (situation.id in _PASSING and not _is_final(report, situation))
