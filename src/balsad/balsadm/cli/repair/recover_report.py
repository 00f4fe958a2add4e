"""What `balsadm recover` says about each survey of a run, as reports. It prints and reads nothing.

A run alternates surveys and repairs. A survey gives `facts`, `findings`, the headline `state` and a `Situation`. A
situation's `action` is the repair that runs next; it is None if the operator must answer its `question` or act. Its
`command` is the first advice, and `otherwise` the alternative. A *copy* is a set of the cluster's data found on a host
or in a backup, which may have writes that the cluster lacks.

An item that is wrapped in `Detail` is shown only with --verbose.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import asdict, replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import Advice
from balsad.balsadm.cli.diagnosis.copy_report import describe_copies
from balsad.balsadm.cli.diagnosis.health_report import (
    fault_headline,
    findings_report,
    quoted_lines,
    redundancy_steps,
    with_exit_lines,
    without_findings_of_copies,
    without_headline_findings,
)
from balsad.balsadm.output.failure import way_out
from balsad.balsadm.output.faults import evidence_of
from balsad.balsadm.output.report import Detail, Faults, Headline, Indented, Item, NextStep, Report
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, describe_diagnoses
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import DataCopy
from balsad.balsadm.survey.table.actions import Operate
from balsad.balsadm.survey.table.members import rejoin_action
from balsad.balsadm.survey.table.situation import RECOVER, Question, Situation, SituationId, recover_with
from balsad.balsadm.texts import Note, Texts

_WITHOUT_FINDING: Final = (
    SituationId.WRONG_SETTINGS,
    SituationId.UNPROMOTED,
    SituationId.UNFINISHED_TLS,
    SituationId.FORCED,
    SituationId.FILES_DELETED,
    SituationId.MORE_ELSEWHERE,
)
"""No finding describes these situations, so the heading of the plan gives the reason for the repair."""


class RecoverReport:
    """Builds the reports of one run. It remembers what it has said, so a later survey adds only what has changed."""

    def __init__(self, texts: Texts) -> None:
        self._texts = texts
        # What was said so far. A fault's key is its `_identity`.
        self._headline: Headline | None = None
        self._causes: list[Item] = []
        self._copies: list[Item] = []
        self._faults: dict[Hashable, Finding] = {}

    def diagnosis(self, state: Headline, facts: Facts, findings: Sequence[Finding], situation: Situation) -> Report:
        """Report what is wrong, without the faults and copies that were already shown.

        Between two repairs, the headline is shown only with --verbose.
        """
        headline = state
        # The headline is turned into a warning, except for a replacement, and except where no loss is proven:
        # WRITES_ELSEWHERE also occurs when `--from` decides on copies that only may have lost writes.
        is_unproven = situation.id is SituationId.WRITES_ELSEWHERE and _has_only_possible_losses(facts)
        if situation.id is not SituationId.REPLACEMENT and not is_unproven:
            headline = fault_headline(self._texts, state, situation.id)
        copies = self._new_copies(facts, situation.copies)
        has_changed = headline != self._headline or bool(copies)
        # The headline is shown first, and again only if the state has changed and no repair follows.
        is_news = self._headline is None or (situation.action is None and has_changed)
        if is_news:
            self._headline = headline
        new_faults = {key: finding for finding in findings if (key := _identity(finding)) not in self._faults}
        self._faults |= new_faults
        faults = Faults(without_findings_of_copies(new_faults.values(), situation.copies))
        if situation.question is Question.HISTORY and situation.action is not None:
            copies = list(map(Detail, copies))  # the operator has chosen, and the plan says what that loses
        lines: list[Item] = [headline] if is_news else [Detail(headline)]
        lines += self._with_new_deaths(Indented(faults) if is_news else faults, facts)
        if situation.id is SituationId.FAILED:
            lines += self._new_causes(facts, situation, has_failed=False)
        return Report(situation=[*lines, *copies, *_outdated_id(facts, situation)])

    def _with_new_deaths(self, faults: Item, facts: Facts) -> list[Item]:
        """The faults, with those lines about exited members that have not been shown yet."""
        # `with_exit_lines` puts the last log lines of dead members around `faults`. Only those lines are remembered.
        new = [item for item in with_exit_lines([faults], facts, self._faults.values()) if item not in self._causes]
        self._causes += [item for item in new if item is not faults]
        return new

    def _new_causes(self, facts: Facts, situation: Situation, *, has_failed: bool) -> list[Item]:
        """Return the explanations from the members' logs that have not been shown yet.

        `has_failed`: the situation's repair has been tried, and has changed nothing.
        """
        diagnoses = [item for item in facts.diagnoses if _should_show(item, situation, has_failed=has_failed)]
        # Neither a log line that a fault quotes nor a command that the report advises anyway is repeated.
        known = {*quoted_lines(self._faults.values()), situation.command, persisting(facts, situation).command}
        # While the report has a repair to offer, the explanations must not advise another one.
        has_way_out = not has_failed or bool(situation.otherwise)
        causes = describe_diagnoses(diagnoses, has_way_out=has_way_out, known=known)
        new = [item for item in causes if item not in self._causes]
        self._causes += new
        # The name of a wrong setting says more than any explanation of the log.
        names_setting = persisting(facts, situation).facts.get("variant") == "setting"
        return list(map(Detail, new)) if names_setting else new

    def _new_copies(self, facts: Facts, choices: Sequence[DataCopy]) -> list[Item]:
        """Return the description of the copies, or nothing if it equals the previous one."""
        earlier, self._copies = self._copies, describe_copies(facts.copies, choices)
        return [] if self._copies == earlier else self._copies

    def repair(self, situation: Situation, action: Operate, command: str, *, is_dry_run: bool = False) -> Report:
        """The heading of a plan. `command` would run that repair alone."""
        runs = Note("recover.runs", {"command": command})
        plan: list[Item] = [runs if is_dry_run else Detail(runs)]
        reason, *others = self.choices(situation)  # the first choice is this repair, with its reason
        if situation.id in _WITHOUT_FINDING:
            plan.append(replace(reason, command=""))
        elif (text_id := f"repair.{action.command}") in self._texts:
            plan.append(Note(text_id, asdict(action)))
        # MORE_ELSEWHERE: the repair rebuilds from a copy with more writes than the survivors have. The other choices
        # are shown with its cost.
        return Report(plan=plan, cost=others if situation.id is SituationId.MORE_ELSEWHERE else ())

    def choices(self, situation: Situation) -> list[NextStep]:
        """Return the complete command for each answer that the operator can give."""
        steps = way_out(self._texts, situation.fields, situation.command, situation.otherwise)
        if situation.way_back:  # the command that replaces the cluster's data with a copy, instead of merging it
            steps.append(NextStep.of("copy.way-back", situation.way_back))
        # `objects` are the Kubernetes objects that the copy `members[0]` can bring back. Their commands come first.
        if situation.objects and situation.action is None:
            return [*situation.objects.next_steps(situation.members[0]), *steps]
        return steps

    def menu(self, situation: Situation) -> list[NextStep]:
        """The choices, numbered for a terminal. It shows each plan before it asks, so no choice needs a dry run."""
        real_runs: dict[Advice, Advice] = {
            recover_with("--from", copy.name, "--dry-run"): recover_with("--from", copy.name)
            for copy in situation.copies
        }
        return [
            replace(step, command=real_runs.get(step.command, step.command), number=number)
            for number, step in enumerate(self.choices(situation), 1)
        ]

    def hand_over(self, facts: Facts, situation: Situation, *, has_failed: bool) -> Report:
        """Why only the operator can continue, and how. `has_failed`: the repair has been tried."""
        return Report(
            situation=self._new_causes(facts, situation, has_failed=has_failed),
            next_steps=self.choices(persisting(facts, situation) if has_failed else situation),
        )

    def conclusion(self, state: Headline, facts: Facts, findings: Sequence[Finding], *, has_changed: bool) -> Report:
        """Report the end of a run after which the cluster serves, and no repair applies.

        `has_changed`: this run has made a repair.
        """
        # The members whose hash, host or files could not be read.
        unverified = ", ".join(member.name for member in facts.unverified_members)
        has_errors = any(finding.severity == "error" for finding in findings)
        lines: list[Item] = [state]
        if facts.has_errors:
            lines = [fault_headline(self._texts, state, SituationId.UNEXPLAINED)]
        elif unverified and not has_changed:
            lines = [Note("recover.unverified", {"name": state.note.facts["name"], "members": unverified})]
        found = findings_report(self._texts, findings)
        lines += [*found.situation, *self._new_copies(facts, ())]
        if not has_changed and not has_errors:
            lines.append(Note("recover.may-lack-keys" if facts.may_lack_keys else "recover.nothing", {}))
        backups = facts.backup_health.backups if facts.backup_health else ()
        has_v2_keys = any(backup.manifest.v2 for backup in backups[:1])  # the newest backup
        is_never_written = all(member.revision == 1 for member in facts.responding)  # etcd begins at revision 1
        if is_never_written and not has_v2_keys:
            lines.append(Note("recover.never-written", {}))
        beyond = (copy for copy in facts.copies if copy.is_beyond_rebuild)
        lines += (Note("recover.unlisted-has-writes", {"name": copy.name}) for copy in beyond)

        steps = [*found.next_steps, *redundancy_steps(facts)]
        # Offer to rejoin each server that is set up for this cluster but is no member, unless it was retired.
        retired = facts.retired | {finding.about for finding in findings if finding.id == "member-retired"}
        if facts.missing_members is None:  # otherwise that finding already names the lost members
            for server in (server for server in facts.unlisted_servers if server.name not in retired):
                steps.append(NextStep.of("recover.unlisted", rejoin_action(facts, server).line, name=server.name))
        return Report(result=lines, next_steps=steps, later_steps=found.later_steps)


def errors_in(findings: Sequence[Finding]) -> list[Finding]:
    """Select the errors among the findings and their symptoms, except those that the headline states."""
    return [finding for finding in without_headline_findings(findings) if finding.severity == "error"]


def persisting(facts: Facts, situation: Situation) -> Situation:
    """The situation after its repair has changed nothing.

    Its `variant` selects the text: `setting` if each failed member's host shows where a wrong setting is stored, or
    `log` if the only advice was `recover` itself, which a command that shows the log then replaces.
    """
    hosts = [member.host for member in facts.members if member.name in situation.members]
    if situation.id is SituationId.FAILED and all(host.setting_places for host in hosts):
        return replace(situation, id=SituationId.PERSISTS).with_facts(variant="setting")
    logs = [member.host.log_command for member in facts.members if member.name in situation.members]
    command = next(filter(None, logs), "") if situation.command == RECOVER else ""
    return replace(situation, id=SituationId.PERSISTS, command=command).with_facts(variant="log" if command else "")


def _outdated_id(facts: Facts, situation: Situation) -> list[Note]:
    """Ask for an edit of the cluster file if it has another cluster ID than the one that all members report.

    This is said only with commands that write old keys back, which would refuse to run without the edit.
    """
    offers_writes = situation.action is None and (situation.way_back or situation.objects)
    cluster_ids = {member.cluster_id for member in facts.responding}
    if not offers_writes or len(cluster_ids) != 1 or facts.recorded_id in ("", *cluster_ids):
        return []
    return [Note("copy.new-id", {"id": cluster_ids.pop()})]


def _has_only_possible_losses(facts: Facts) -> bool:
    """Whether some copy has keys that were either lost or deleted, and none blocks the repair until a decision."""
    return any(copy.is_possible_loss for copy in facts.copies) and not any(copy.needs_decision for copy in facts.copies)


def _identity(finding: Finding) -> Hashable:
    """Return the key by which a fault is recognized in a later survey.

    A member that keeps failing for one reason has one fault, whether it is seen running or stopped. So the `evidence`,
    what its host shows, is used instead of its state where there is any.
    """
    if evidence := evidence_of(finding):
        return finding.key, evidence["id"], evidence.get("variant"), evidence["reason"]
    return finding.key, finding.facts.get("state"), finding.facts.get("other")


def _should_show(diagnosis: MemberDiagnosis, situation: Situation, *, has_failed: bool) -> bool:
    """Whether to show what a member's log says with this situation.

    After a failed repair, it is shown for the situation's members, or for all if it names none. Otherwise the member
    must be one of them and have a telling log line, and no question may be open.
    """
    # UNFORMED is a cluster whose first start has failed, and `variant` is the cause. Only three need the log.
    is_unformed = situation.id is SituationId.UNFORMED
    has_known_cause = is_unformed and situation.facts["variant"] not in ("error", "rejected", "apart")
    if situation.id is SituationId.CLONE or has_known_cause:  # its log shows only symptoms, and their advice leads away
        return False
    if situation.id is SituationId.BLOCKED and not has_failed:  # its host has shown more than a line's explanation
        return False
    is_involved = diagnosis.member in situation.members
    if has_failed:
        return is_involved or not situation.members
    return is_involved and bool(diagnosis.log_line) and not situation.question
