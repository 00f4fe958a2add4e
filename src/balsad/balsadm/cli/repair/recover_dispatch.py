"""`balsadm recover` without a subcommand: its flags, its output and its questions. `invocation/recovery.py` acts."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain
from pkgutil import resolve_name
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.base.problem import USAGE, Problem, UserWanted
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cli.diagnosis.copy_report import note_copies
from balsad.balsadm.cli.diagnosis.doctor import say_unread
from balsad.balsadm.cli.diagnosis.health_report import state_headline
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cli.repair.recover_report import RecoverReport, errors_in, persisting
from balsad.balsadm.cli.repair.reporting import say_backups
from balsad.balsadm.doctor.health import Examination
from balsad.balsadm.doctor.hosts import ignored_flags
from balsad.balsadm.guard.maintenance import Window
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.delegation import ChosenContext
from balsad.balsadm.invocation.recovery import Recovery
from balsad.balsadm.invocation.repairs.interrupted import interrupted_creation
from balsad.balsadm.operations.membership.addresses import normalize_destination
from balsad.balsadm.output.report import Faults, Headline, NextStep, Report
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.balsadm.survey.table.actions import Operate
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.moved_hosts import found_addresses
from balsad.balsadm.survey.table.situation import Question, Situation, SituationId, recover_with
from balsad.balsadm.texts import Note

_MAY_HIDE_FAULTS: Final = ("hosts", "hashes", "journals", "removal", "callers")
"""The sources of facts that the conclusion names if they could not be read."""


def run(context: Context) -> None:
    refuse_empty(context, "from")
    TIMING.load(os.environ)
    terminal = _Terminal(context)
    recovery = Recovery(context, _parse_answers(context), terminal, Window)
    try:
        recovery.run()
    except Problem as problem:
        if not (isinstance(problem, UserWanted) and terminal.is_interactive):  # it asks for the user, and starts again
            problem.code = recovery.exit_code(problem.code)
        raise
    context.output.code = recovery.exit_code(context.output.code)


def _parse_answers(context: Context) -> Answers:
    """Return what --gone, --address and --from say in advance to the questions of `recover`. Raises Problem."""
    addresses = {}
    for entry in context.flags.texts("address"):
        name, equals, destination = entry.partition("=")
        if not name or not equals or destination == "ADDRESS":
            raise Problem("address-flag", code=USAGE, text=entry)
        addresses[name] = normalize_destination(destination)
    gone, is_new = frozenset(context.flags.texts("gone")), context.flags.on("new-cluster")
    return Answers(gone=gone, addresses=addresses, source=context.flag("from"), is_new=is_new)


class _Terminal:
    """Implements `recovery.Dialog`: `Recovery` calls its public methods to show each survey and to ask questions.

    A `report` is the result of one survey, and a `situation` is what the survey concludes, with its repair or question.
    """

    def __init__(self, context: Context) -> None:
        self.context, self.output = context, context.output
        self._began = time.time()
        self._report = RecoverReport(context.text)
        self._offered: Situation | None = None
        """The situation whose choices are on the screen, above a question."""
        self.is_interactive = sys.stdin.isatty() and self.output.format != "json" and not context.flags.on("yes")

    def describe(self, report: Examination, situation: Situation) -> None:
        """Print what a survey has found wrong, before a repair or a question."""
        if report.facts.refused_access is not None:  # any other finding would be a symptom
            ATTENDANCE.note_refusals()
            return
        ignored = [finding for finding in ignored_flags(report.facts) if finding.about in situation.members]
        faults = [*errors_in(report.findings), *ignored]
        if report.members:
            self.output.show(self._report.diagnosis(self._state(report), report.facts, faults, situation))
        else:
            self._say_not_found(report)
            self.output.show(Report(situation=[Faults(faults)]))
        note_copies(self.output, report.facts, situation.copies)

    def _state(self, report: Examination) -> Headline:
        return state_headline(self.context.session.connection.label, report.facts, report.members)

    def _say_not_found(self, report: Examination) -> None:
        if report.failure is not None and f"survey.{report.failure.id}" in self.context.text:
            self.output.say(f"survey.{report.failure.id}", **report.failure.facts)
        ATTENDANCE.note_refusals()

    def announce(self, situation: Situation, action: Operate) -> None:
        """Print the heading of the repair that runs next."""
        self.output.withdraw(action.line)
        command, is_dry_run = self.output.advice(action.line), self.context.flags.on("dry-run")
        self.output.show(self._report.repair(situation, action, command, is_dry_run=is_dry_run))

    def announce_start(self, situation: Situation) -> None:
        """Say that stopped members are started next."""
        self.output.show(
            Report(plan=[Note("recover.starts-again" if situation.id is SituationId.FAILED else "recover.starts", {})])
        )

    def agrees(self, situation: Situation) -> bool:
        """Show the repair that the situation offers, and ask whether to run it."""
        self.output.show_choices(self._report.choices(situation)[:1])
        return self._is_yes("question.agree")

    def ask(self, report: Examination, situation: Situation, answers: Answers) -> Answers | ChosenContext:
        """Ask the situation's question. Returns the extended answers, or another command that the operator chose."""
        names = situation.members
        if situation.question is Question.HISTORY:
            return self._choose_history(report, situation, answers)
        if situation.question is Question.SOURCE:
            return replace(answers, source=self._read("question.copy" if situation.copies else "question.source"))
        # The members are lost for good. Ask for a replacement host, unless a blank one is already at the address.
        if situation.question is Question.LOST and self._is_yes("question.lost", members=", ".join(names)):
            absent = [item.name for item in report.facts.members if item.host.access is not HostAccess.BLANK]
            hosts = self._read_addresses("question.replacement", [name for name in names if name in absent])
            return replace(answers, gone=answers.gone.union(names), addresses={**answers.addresses, **hosts})
        return replace(answers, addresses={**answers.addresses, **self._ask_for_addresses(report, situation)})

    def _ask_for_addresses(self, report: Examination, situation: Situation) -> dict[str, str]:
        """Ask only for those that were not found. If all were, ask whether to use them."""
        found = found_addresses(report.facts)
        if unknown := [name for name in situation.members if name not in found]:
            return self._read_addresses("question.address", unknown)
        return {name: found[name] for name in situation.members} if self.agrees(situation) else {}

    def _choose_history(self, report: Examination, situation: Situation, answers: Answers) -> Answers | ChosenContext:
        """Ask which copy of the data to keep, until the reply is a choice or empty.

        There is no default. The name of a member or a copy is accepted as well, and means `--from NAME`.
        """
        menu = self._report.menu(situation)
        self.output.show_choices(menu)
        self._offered = situation
        # `sources` maps each `--from` command to its copy's name, and `commands` each valid reply to its command.
        names = [*(copy.name for copy in situation.copies), *(member.name for member in report.facts.members)]
        sources = {recover_with("--from", name): name for name in names}
        commands = {name: command for command, name in sources.items()}
        commands |= {str(step.number): step.command for step in menu if isinstance(step.command, NextCommand)}
        while typed := self._read("question.history"):
            if command := commands.get(typed):
                if command in sources:
                    return replace(answers, source=sources[command])
                self.output.withdraw(command)
                return ChosenContext(self.context, command)
        return answers

    def run(self, chosen: ChosenContext) -> None:
        """Run the other command that the operator has chosen from the menu."""
        with chosen.running():
            resolve_name(chosen.command.run)(chosen)

    def _read_addresses(self, text_id: str, names: Sequence[str]) -> dict[str, str]:
        typed = {name: text for name in names if (text := self._read(text_id, member=name))}
        return {name: normalize_destination(text) for name, text in typed.items()}

    def _is_yes(self, text_id: str, **facts: object) -> bool:
        return self._read(text_id, **facts).lower() in ("y", "yes")

    def _read(self, text_id: str, /, **facts: object) -> str:
        self.output.ask(text_id, **facts)
        return sys.stdin.readline().strip()

    def hand_over(self, report: Examination, situation: Situation, *, has_failed: bool) -> None:
        """End a run that only the operator can continue: print and record the commands to choose from.

        `has_failed` means that the situation's repair was already tried.
        """
        if situation != self._offered:
            self.output.show(self._report.hand_over(report.facts, situation, has_failed=has_failed))
        if situation.id is SituationId.NOT_FOUND and (command := interrupted_creation()) is not None:
            self.output.show(Report(next_steps=[NextStep.of("situation.interrupted", command)]))
            situation = replace(situation, command=command)
        if has_failed:
            situation = persisting(report.facts, situation)
        facts = {"situation": situation.fields}
        finding = Finding(id="needs-operator", severity="error", remedy=situation.command, facts=facts)
        self.output.record(*report.findings, replace(finding, otherwise=situation.otherwise))
        commands = [situation.command, situation.otherwise, situation.way_back]
        if situation.objects:
            commands += chain.from_iterable(situation.objects.commands(situation.members[0]).values())
        self.output.record_next(list(filter(None, commands)))

    def conclude(self, report: Examination, *, has_changed: bool) -> None:
        """End a run in which no further repair applies: print the cluster's state and what remains to do."""
        facts = report.facts
        unverified = [member.name for member in facts.unverified_members]
        if unverified:
            self.output.result["unverified"] = unverified
        self.output.record(*report.findings)
        self.output.show(self._report.conclusion(self._state(report), facts, report.findings, has_changed=has_changed))
        say_unread(self.output, facts, [unread for unread in facts.unread if unread.source in _MAY_HIDE_FAULTS])
        note_copies(self.output, facts, ())
        if has_changed:
            say_backups(self.context, self._began)
