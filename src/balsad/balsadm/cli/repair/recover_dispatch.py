"""`balsadm recover` without a subcommand: a dispatcher over the other operations.

    survey -> the first situation -> its question, if it has one -> its action -> survey again

It ends when the cluster is healthy or needs the operator. It runs no action twice, and --yes answers no question.
"""

from __future__ import annotations

import os
import shlex
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.access import require_backup_access
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import FAILED, PARTLY, REFUSED, USAGE, Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cli.diagnosis.doctor import say_redundancy, say_state
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cluster.members import alarms
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.commands import make_root
from balsad.balsadm.doctor.checks import CHECKS
from balsad.balsadm.doctor.health import Report, examine
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.delegation import DelegatedContext
from balsad.balsadm.operations.membership.addresses import parse_destination, with_host
from balsad.balsadm.operations.recover.start_members import disabled_at_boot, start_members
from balsad.balsadm.survey.cluster_survey import Depth, take_survey
from balsad.balsadm.survey.evidence import HostAccess
from balsad.balsadm.survey.situations import RECOVER, START, Answers, Question, Situation, situations

_CHECKS: Final = (*(id for id, check in CHECKS.items() if check.is_advised), "cert-expiry", "ca-expiry", "cert-names")
_ALSO_REPORTED: Final = ("data-lost", "data-elsewhere", "port-taken", "scaled-down", "pod-not-member", "member-hidden")
"""Findings that the table has no row for. The cluster is not healthy while one of them is an error."""
_OWN_FLAGS: Final = ("gone", "from", "address")
_PASSING: Final = ("partitioned", "lagging", "not-listening", "unexplained")
"""Situations that an election or a start also causes, for a few seconds."""
_NEED_ROOT: Final = (("recover", "member"), ("recover", "space"), ("member", "remove"), ("member", "add"))
_UNCHANGED: Final = (USAGE, REFUSED)
_HOSTS_S: Final = 120.0


def run(context: Context) -> None:
    refuse_empty(context, "from")
    TIMING.load(os.environ)
    context.announce_cluster()
    recovery = _Recovery(context)
    try:
        recovery.run()
    except Problem as problem:
        if not (problem.id == "user-wanted" and recovery.is_interactive):  # it asks for the user, and starts again
            problem.code = recovery.exit_code(problem.code)
        raise
    context.output.code = recovery.exit_code(context.output.code)


def _parse_answers(context: Context) -> Answers:
    addresses = {}
    for entry in context.flags.texts("address"):
        name, equals, destination = entry.partition("=")
        if not name or not equals or destination == "ADDRESS":
            raise Problem("address-flag", code=USAGE, text=entry)
        addresses[name] = "".join(destination.rpartition("@")[:2]) + parse_destination(destination)[1]
    return Answers(gone=frozenset(context.flags.texts("gone")), addresses=addresses, source=context.flag("from"))


class _Recovery:
    def __init__(self, context: Context) -> None:
        self.context, self.output, self.session = context, context.output, context.session
        self.answers = _parse_answers(context)
        self.is_interactive = sys.stdin.isatty() and self.output.format != "json" and not context.flags.on("yes")
        self.steps: list[dict[str, object]] = []
        self.attempted: set[tuple[tuple[str, ...], tuple[str, ...]]] = set()
        self.has_used_source = False

    def run(self) -> None:
        self.output.result["steps"] = self.steps
        report, situation = self._settled()
        self._check_answers(report)
        while situation.id != "healthy":
            self.output.result["situation"] = situation.id
            self._describe(report)
            if not situation.action and self.is_interactive and situation.question is not Question.NONE:
                before = self.answers
                situation = self._ask(report, situation)
                if self.answers != before:
                    report, situation = self._settled()
                    continue
            if not situation.action or (situation.action, situation.members) in self.attempted:
                self._hand_over(report, situation)
                return
            self.attempted.add((situation.action, situation.members))
            self._note_replacements(report)
            self._act(report, situation)
            if self.output.code or self.context.flags.on("dry-run"):
                return
            self._forget_answers(situation)
            report, situation = self._settled()
        self._finish(report)

    def exit_code(self, code: int) -> int:
        """A refusal says that nothing was changed, which is untrue after an earlier step."""
        has_changed = any(step["code"] not in _UNCHANGED for step in self.steps)
        return PARTLY if code in _UNCHANGED and has_changed else code

    # ---- survey

    def _survey(self) -> tuple[Report, Situation]:
        answers = self.answers
        moved = {name: address for name, address in answers.addresses.items() if name not in answers.gone}
        depth = Depth(uses_ssh=True, is_thorough=True, asks_former=True, deadline_s=_HOSTS_S, new_addresses=moved)
        # What has struck one host may have struck the others too.
        depth = replace(depth, may_prompt=self.is_interactive, expects_ssh=bool(self.steps))
        report = examine(self.context, (*_CHECKS, *_ALSO_REPORTED), depth=depth)
        if report.failure is not None and report.failure.code == USAGE and not report.members:
            raise report.failure
        self._note_replacements(report)
        return report, situations(report.facts, self.answers)[0]

    def _settled(self) -> tuple[Report, Situation]:
        """A member that hangs may only be busy, and is restarted only if it stays so."""
        deadline = time.monotonic() + TIMING.settle_s
        report, situation = self._survey()
        while time.monotonic() < deadline and (situation.id in _PASSING or _hung(report, situation)):
            time.sleep(4 * TIMING.poll_s)
            with self.output.muted():
                report, situation = self._survey()
        return report, situation

    def _check_answers(self, report: Report) -> None:
        """A name that is no member may be that of one which an earlier run has removed."""
        members, answers = report.facts.members, self.answers
        recorded = {member.name for record in self.session.recorded for member in record.members}
        known = {member.name for member in members} | recorded | (answers.gone & answers.addresses.keys())
        if members and report.facts.repair is None and (names := sorted({*answers.gone, *answers.addresses} - known)):
            listed = ", ".join(member.name for member in members)
            raise Problem("no-such-member", code=USAGE, name=", ".join(names), known=listed)
        for member in members:
            if member.name in answers.gone and member.is_alive:
                raise Problem("gone-responds", code=REFUSED, name=member.name, endpoint=member.endpoint)

    def _note_replacements(self, report: Report) -> None:
        """A blank machine at the address of a lost host replaces it, unless the operator has named another."""
        blank = {
            member.name: member.host.host
            for member in report.facts.members
            if member.name in self.answers.gone and member.host.access is HostAccess.BLANK
        }
        for member in (member for member in report.facts.members if member.name in blank):
            user = "".join(blank[member.name].rpartition("@")[:2])
            blank[member.name] = user + member.peer_urls[0].rpartition("//")[2].rpartition(":")[0].strip("[]")
        self.answers = replace(self.answers, addresses={**blank, **self.answers.addresses})

    def _forget_answers(self, situation: Situation) -> None:
        """A replacement has the name of the lost member, and a source is restored once."""
        answers = self.answers
        if situation.id == "replacement":
            addresses = {name: address for name, address in answers.addresses.items() if name not in situation.members}
            self.answers = replace(answers, gone=answers.gone.difference(situation.members), addresses=addresses)
        elif answers.source and (answers.source in situation.action or situation.id == "two-histories"):
            self.has_used_source = True
            if answers.source in situation.action:
                self.answers = replace(answers, source="")

    # ---- the operator

    def _describe(self, report: Report) -> None:
        if report.members:
            say_state(self.context, report)
        for finding in (part for cause in report.findings for part in (cause, *cause.symptoms)):
            if finding.id != "no-leader" and finding.severity == "error":
                facts = {name: value for name, value in finding.facts.items() if name != "situation"}
                self.output.line("  " + redact(self.context.text.finding(finding.id, finding.about, facts)))

    def _ask(self, report: Report, situation: Situation) -> Situation:
        """Records the answers. Returns the situation with its action if the operator has agreed to its command."""
        answers, names = self.answers, situation.members
        if situation.question is Question.AGREE:
            self._say_way_out(situation)
            if self._is_yes("question.agree"):
                return replace(situation, action=tuple(shlex.split(situation.command)[1:]))
        elif situation.question is Question.HISTORY:
            self.answers = replace(answers, source=self._read("question.history", **situation.fields))
        elif situation.question is Question.SOURCE:
            self.answers = replace(answers, source=self._read("question.source"))
        elif situation.question is Question.LOST and self._is_yes("question.lost", members=", ".join(names)):
            absent = [item.name for item in report.facts.members if item.host.access is not HostAccess.BLANK]
            hosts = self._read_addresses("question.replacement", [name for name in names if name in absent])
            self.answers = replace(answers, gone=answers.gone.union(names), addresses={**answers.addresses, **hosts})
        else:
            self.answers = replace(
                answers, addresses={**answers.addresses, **self._read_addresses("question.address", names)}
            )
        return situation

    def _read_addresses(self, text_id: str, names: Sequence[str]) -> dict[str, str]:
        typed = {name: text for name in names if (text := self._read(text_id, member=name))}
        return {name: "".join(text.rpartition("@")[:2]) + parse_destination(text)[1] for name, text in typed.items()}

    def _is_yes(self, text_id: str, **facts: object) -> bool:
        return self._read(text_id, **facts).lower() in ("y", "yes")

    def _read(self, text_id: str, /, **facts: object) -> str:
        self.output.ask(text_id, **facts)
        return sys.stdin.readline().strip()

    def _say_way_out(self, situation: Situation) -> None:
        self.output.say(f"situation.{situation.id}", **situation.fields)
        if situation.command:
            self.output.line(f"    {self.output.advice(situation.command)}")

    def _hand_over(self, report: Report, situation: Situation) -> None:
        """Print the complete command for each answer."""
        has_failed = (situation.action, situation.members) in self.attempted
        for diagnosis in report.facts.diagnoses:
            is_relevant = diagnosis.member in situation.members or (has_failed and not situation.members)
            if is_relevant and (has_failed or (diagnosis.log_line and not situation.question)):
                diagnosis.say(self.output)
        if has_failed:
            logs = [member.host.log_command for member in report.facts.members if member.name in situation.members]
            command = next(filter(None, logs), "") if situation.command == RECOVER else ""
            situation = replace(situation, id="persists", command=command)
        with self.output.muted_text():
            self.output.report(*report.findings)
        facts = {"situation": situation.fields}
        finding = Finding(id="needs-operator", severity="error", remedy=situation.command, facts=facts)
        self.output.report(replace(finding, otherwise=situation.otherwise))
        self.output.record_next([command for command in (situation.command, situation.otherwise) if command])
        is_refusal = not has_failed and bool(report.members)
        self.output.code = REFUSED if is_refusal else FAILED

    def _finish(self, report: Report) -> None:
        self.output.result["situation"] = "healthy"
        say_state(self.context, report)
        self.output.report(*report.findings)
        say_redundancy(self.context, report)
        if self.answers.source and not self.has_used_source:
            raise Problem("source-unused", code=REFUSED, source=self.answers.source)
        if not self.steps and not self.output.code:
            self.output.say("recover.nothing")
        if all(member.revision == 1 for member in report.facts.responding):
            self.output.say("recover.never-written")

    # ---- actions

    def _act(self, report: Report, situation: Situation) -> None:
        if situation.action == START:
            self._start(report, situation)
            return
        if situation.action[:2] in _NEED_ROOT and not self.session.connection.user:
            self._require_login()
        self._follow_hosts(report)
        if situation.id in ("forced", "files-deleted"):  # a running member has no finding that says it
            self._say_way_out(replace(situation, command=""))
        step = DelegatedContext(self.context, make_root(), situation.action, _OWN_FLAGS)
        self.output.say("recover.runs", command=self.output.advice(step.line))
        if situation.id == "majority-without-data" and situation.otherwise:
            self.output.say("otherwise.majority-without-data", command=self.output.advice(situation.otherwise))
        step.run()
        self.output.adopt(step.output)
        self.steps.append({"command": step.line, "code": step.output.code, "result": step.output.result})
        self._reconnect(report)

    def _require_login(self) -> None:
        """A member's certificate may be enough for the survey, and name no user who can take a snapshot."""
        try:
            require_backup_access(self.session)
        except Problem as problem:  # any other failure is for the operation to report
            if problem.id == "backup-not-permitted" and not (self.is_interactive and self.session.ask_for_login()):
                refusal = Problem("user-wanted", code=USAGE, reason=problem.facts["reason"])
                raise refusal.suggest(f"{RECOVER} --user root") from problem

    def _follow_hosts(self, report: Report) -> None:
        """Let the operation reach what the survey has reached: hosts at other addresses, and the members of a rival."""
        connection = self.session.connection
        found = {
            name: visit.installation.host.ssh
            for name, visit in report.visits.items()
            if visit.evidence.addresses or (name in self.answers.addresses and name not in self.answers.gone)
        }
        self.session.reconnect(replace(connection, ssh_by_member={**connection.ssh_by_member, **found}))
        self.session.add_endpoints([rival.endpoint for rival in report.facts.rivals])

    def _reconnect(self, report: Report) -> None:
        """An operation may have changed the cluster file, the certificates and the addresses."""
        members, addresses = report.facts.members, self.answers.addresses
        urls = [url for member in members for url in member.client_urls[:1] if member.name not in self.answers.gone]
        urls += [
            with_host(url, addresses[member.name].rpartition("@")[2])
            for member in members
            for url in member.client_urls[:1]
            if member.name in addresses and member.name not in self.answers.gone
        ]
        self.session.close()
        connection = self.session.connection
        if connection.cluster is None and connection.detected is None:
            self.session.add_endpoints(urls)

    def _start(self, report: Report, situation: Situation) -> None:
        hosts, hung = [report.visits[name].installation.host for name in situation.members], _hung(report, situation)
        texts = {host.name: "step.restart-hung" if host.name in hung else "step.start-stopped" for host in hosts}
        plan = [self.context.text(texts[host.name], member=host.name, host=host.place) for host in hosts]
        self.output.say("recover.starts-again" if situation.id == "failed" else "recover.starts")
        self.context.confirm(plan)
        start_members(self.session, hosts, hung)
        self.steps.append({"command": "", "code": 0, "result": {"plan": plan}})
        self._await_started(situation.members)
        self.output.report(*disabled_at_boot(hosts))

    def _await_started(self, names: Sequence[str]) -> None:
        """Until they serve, one has exited, or all are up and have had the time for an election."""
        self.output.note("recover.awaits-start", members=", ".join(names), seconds=round(TIMING.wait_s))
        began = time.monotonic()
        while (elapsed_s := time.monotonic() - began) < TIMING.wait_s:
            time.sleep(4 * TIMING.poll_s)
            self.session.reconnect(self.session.connection)
            with self.output.muted():
                survey = take_survey(self.context, Depth(uses_ssh=True))
            waiting = [
                item for item in survey.facts.members if item.name in names and item.health is not Health.HEALTHY
            ]
            has_exited = any(not item.host.is_running for item in waiting) and elapsed_s >= TIMING.quiet_s
            are_up = all(item.health.is_running or item.health is Health.TLS_REJECTED for item in waiting)
            if not waiting or has_exited or (are_up and elapsed_s >= TIMING.settle_s):
                return
            if any(item.health is Health.HEALTHY for item in survey.facts.members):
                with suppress(Problem):  # commits an entry; see `ClusterClient.await_member`
                    self.session.call(alarms(self.session.client))


def _hung(report: Report, situation: Situation) -> list[str]:
    members = report.facts.members if situation.action == START else ()
    return [member.name for member in members if member.name in situation.members and member.host.is_running]
