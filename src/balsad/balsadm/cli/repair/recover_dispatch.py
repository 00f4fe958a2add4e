"""`balsadm recover` without a subcommand: its flags, its output and its questions. `invocation/recovery.py` acts."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cli.diagnosis.doctor import say_redundancy, say_state, say_unread
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cli.repair.copy_table import show_copies
from balsad.balsadm.cli.repair.reporting import say_backups, say_evidence
from balsad.balsadm.cluster.verdict import ClusterState
from balsad.balsadm.doctor.health import Report
from balsad.balsadm.doctor.hosts import ignored_flags
from balsad.balsadm.guard.maintenance import Window
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.recovery import Recovery
from balsad.balsadm.operations.membership.addresses import normalize_destination
from balsad.balsadm.output.terminal import Color
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, say_diagnoses
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.balsadm.survey.table.actions import Operate
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.members import rejoin_action
from balsad.balsadm.survey.table.situation import RECOVER, Question, Situation, SituationId

_MAY_HIDE_FAULTS: Final = ("hosts", "hashes", "journals", "removal")
_NO_FAULT: Final = (SituationId.HEALTHY, SituationId.REPLACEMENT)


def run(context: Context) -> None:
    refuse_empty(context, "from")
    TIMING.load(os.environ)
    terminal = _Terminal(context)
    recovery = Recovery(context, _parse_answers(context), terminal, Window)
    try:
        recovery.run()
    except Problem as problem:
        if not (problem.id == "user-wanted" and terminal.is_interactive):  # it asks for the user, and starts again
            problem.code = recovery.exit_code(problem.code)
        raise
    context.output.code = recovery.exit_code(context.output.code)


def _parse_answers(context: Context) -> Answers:
    addresses = {}
    for entry in context.flags.texts("address"):
        name, equals, destination = entry.partition("=")
        if not name or not equals or destination == "ADDRESS":
            raise Problem("address-flag", code=USAGE, text=entry)
        addresses[name] = normalize_destination(destination)
    return Answers(gone=frozenset(context.flags.texts("gone")), addresses=addresses, source=context.flag("from"))


class _Terminal:
    def __init__(self, context: Context) -> None:
        self.context, self.output = context, context.output
        self._began = time.time()
        self.is_interactive = sys.stdin.isatty() and self.output.format != "json" and not context.flags.on("yes")

    def describe(self, report: Report, situation: Situation) -> None:
        if report.facts.refused_access is not None:  # any other finding would be a symptom
            ATTENDANCE.note_refusals()
            return
        if not report.members:
            self._say_not_found(report)
        else:
            self._say_diagnosis(report, situation.id)
        findings = (part for cause in report.findings for part in (cause, *cause.symptoms))
        errors = [finding for finding in findings if finding.id != "no-leader" and finding.severity == "error"]
        ignored = [finding for finding in ignored_flags(report.visits) if finding.about in situation.members]
        say_evidence(self.output, [*errors, *ignored])
        show_copies(self.output, report.facts, situation.copies)
        if situation.objects and situation.action is None:
            for line in situation.objects.lines(situation.members[0], self.context.text, self.output.advice):
                self.output.line(line)

    def _say_diagnosis(self, report: Report, situation_id: SituationId) -> None:
        """Members that all respond do not make a cluster healthy."""
        if report.facts.state not in (ClusterState.HEALTHY, ClusterState.SINGLE) or situation_id in _NO_FAULT:
            say_state(self.context, report)
            return
        text_id = f"recover.serves.{situation_id}"
        text_id = text_id if text_id in self.context.text else "recover.serves"
        self.output.say_in(Color.WARNING, text_id, name=self.context.session.connection.label)

    def _say_not_found(self, report: Report) -> None:
        if report.failure is not None and f"survey.{report.failure.id}" in self.context.text:
            self.output.say(f"survey.{report.failure.id}", **report.failure.facts)
        ATTENDANCE.note_refusals()

    def announce(self, situation: Situation, action: Operate) -> None:
        if situation.id in (SituationId.FORCED, SituationId.FILES_DELETED, SituationId.MORE_ELSEWHERE):
            self._say_way_out(replace(situation, command=""))  # no finding says it
        self.output.say("recover.runs", command=self.output.advice(action.line))
        if situation.id is SituationId.MORE_ELSEWHERE:
            self.output.say("otherwise.more-elsewhere", command=self.output.advice(situation.otherwise))

    def agrees(self, situation: Situation) -> bool:
        self._say_way_out(situation)
        return self._is_yes("question.agree")

    def ask(self, report: Report, situation: Situation, answers: Answers) -> Answers:
        names = situation.members
        if situation.question is Question.HISTORY:
            if situation.way_back or situation.id is SituationId.UNCOMPARED:  # the first advice is neither answer
                self._say_way_out(situation)
            return replace(answers, source=self._read("question.history", **situation.fields))
        if situation.question is Question.SOURCE:
            return replace(answers, source=self._read("question.copy" if situation.copies else "question.source"))
        if situation.question is Question.LOST and self._is_yes("question.lost", members=", ".join(names)):
            absent = [item.name for item in report.facts.members if item.host.access is not HostAccess.BLANK]
            hosts = self._read_addresses("question.replacement", [name for name in names if name in absent])
            return replace(answers, gone=answers.gone.union(names), addresses={**answers.addresses, **hosts})
        return replace(answers, addresses={**answers.addresses, **self._read_addresses("question.address", names)})

    def _read_addresses(self, text_id: str, names: Sequence[str]) -> dict[str, str]:
        typed = {name: text for name in names if (text := self._read(text_id, member=name))}
        return {name: normalize_destination(text) for name, text in typed.items()}

    def _is_yes(self, text_id: str, **facts: object) -> bool:
        return self._read(text_id, **facts).lower() in ("y", "yes")

    def _read(self, text_id: str, /, **facts: object) -> str:
        self.output.ask(text_id, **facts)
        return sys.stdin.readline().strip()

    def _say_way_out(self, situation: Situation) -> None:
        self.output.say(self.context.text.variant("situation", situation.fields), **situation.fields)
        if situation.command:
            self.output.line(f"    {self.output.advice(situation.command)}")

    def hand_over(self, report: Report, situation: Situation, *, has_failed: bool) -> None:
        """Print the complete command for each answer."""
        diagnoses = [item for item in report.facts.diagnoses if _explains(item, situation, has_failed=has_failed)]
        say_diagnoses(self.output, diagnoses, has_way_out=not has_failed or bool(situation.otherwise))
        if has_failed:
            logs = [member.host.log_command for member in report.facts.members if member.name in situation.members]
            command = next(filter(None, logs), "") if situation.command == RECOVER else ""
            situation = replace(situation, id=SituationId.PERSISTS, command=command)
        with self.output.muted_text():
            self.output.report(*report.findings)
        facts = {"situation": situation.fields}
        finding = Finding(id="needs-operator", severity="error", remedy=situation.command, facts=facts)
        self.output.report(replace(finding, otherwise=situation.otherwise))
        if situation.way_back:
            self.output.line(
                "    " + self.context.text("copy.way-back", command=self.output.advice(situation.way_back))
            )
        commands = [situation.command, situation.otherwise, situation.way_back]
        if situation.objects:
            commands += chain.from_iterable(situation.objects.commands(situation.members[0]).values())
        self.output.record_next(list(filter(None, commands)))

    def conclude(self, report: Report, *, has_changed: bool) -> None:
        facts = report.facts
        unverified = [member.name for member in facts.unverified_members]
        if unverified:
            self.output.result["unverified"] = unverified
        if unverified and not has_changed and not facts.has_errors:
            label = self.context.session.connection.label
            self.output.say("recover.unverified", name=label, members=", ".join(unverified))
        else:
            self._say_diagnosis(report, SituationId.UNEXPLAINED if facts.has_errors else SituationId.HEALTHY)
        self.output.report(*report.findings)
        say_unread(self.output, facts, [unread for unread in facts.unread if unread.source in _MAY_HIDE_FAULTS])
        say_redundancy(self.context, report)
        show_copies(self.output, facts, ())
        if facts.missing_members is None:  # otherwise a finding says it
            for server in facts.unlisted_servers:
                command = self.output.advice(rejoin_action(facts, server).line)
                self.output.say("recover.unlisted", name=server.name, command=command)
        if not has_changed and not self.output.code:
            self.output.say("recover.nothing")
        if all(member.revision == 1 for member in report.facts.responding):
            self.output.say("recover.never-written")
        if has_changed:
            say_backups(self.context, self._began)


def _explains(diagnosis: MemberDiagnosis, situation: Situation, *, has_failed: bool) -> bool:
    """Whether to show a member's diagnosis with this situation. `has_failed`: its repair has been tried."""
    if situation.id is SituationId.CLONE:  # its log shows only symptoms, and their advice leads away
        return False
    is_involved = diagnosis.member in situation.members
    if has_failed:
        return is_involved or not situation.members
    return is_involved and bool(diagnosis.log_line) and not situation.question
