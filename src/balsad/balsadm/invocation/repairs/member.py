"""Replaces one member's data."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence

from balsad.balsadm.base.next_command import Advice, chain
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.doctor.repair_checks import refuse_expired_certificates, report_hidden
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.installed_program import ProgramTooOld
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.wrong_keys import read_wrong_keys
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.operations.engine.gate import is_in_quorum, probe_after_election
from balsad.balsadm.operations.engine.steps import plan_of
from balsad.balsadm.operations.replacement.operation import ReplaceMember
from balsad.balsadm.operations.replacement.plan import MemberGoal, MemberPlan, reinstall_commands
from balsad.balsadm.operations.replacement.planner import MemberPlanner
from balsad.balsadm.operations.upgrade.records import upgraded_to
from balsad.balsadm.output.report import Item, NextStep, Report
from balsad.balsadm.survey.logs.member_log import describe_diagnoses, diagnose_member
from balsad.balsadm.survey.member_search.member_hosts import has_data
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.texts import Note, Texts


def recover_member(launcher: Launcher, action: RecoverMember) -> None:
    """Plan and carry out the replacement of the member that `action` names.

    `launcher.survey` is set if a diagnosis of the cluster has led here, and None otherwise.
    """
    context, runner = launcher.context, launcher.start()
    context.session.check_cluster()
    cluster = connect(context.session)
    script_dir = context.flags.text("print") and os.path.abspath(context.flags.text("print"))
    goal = MemberGoal(member=action.member, peer_url=action.peer_url, script_dir=script_dir)
    probes = _member_probes(launcher)

    # The runner calls this again under the lock, because the cluster may have changed since the first plan.
    def make_plan() -> MemberPlan:
        members = next(probes)
        planner = MemberPlanner(context.session, cluster, context.output, action, members)
        # `old` is the member to replace. If it is listed (it has an ID) but does not respond, first look for causes
        # that new data would not cure.
        if planner.old.status is None and planner.old.member.ID:
            refuse_expired_certificates(context, [planner.old])
            report_hidden(context, members)
        version = upgraded_to(context.session.connection.title, planner.old.name)
        plan = planner.plan(journal, version, script_dir, is_diagnosed=launcher.survey is not None)
        if launcher.survey is None:  # otherwise the diagnosis has described the member
            _report_member(context, planner.old, planner.others, plan.host)
        return plan

    with runner.prepared() as journal:
        try:
            runner.carry_out(cluster, journal, ReplaceMember, make_plan, goal)
        except ProgramTooOld as problem:
            raise problem.suggest(*_advise_on_old_program(context, plan_of(MemberPlan, journal))) from None


def _member_probes(launcher: Launcher) -> Iterator[Sequence[MemberStatus]]:
    """Yield the members for each plan: first those of the survey, and then fresh ones for the plan under the lock."""
    if launcher.survey is not None:
        yield launcher.survey.members
    while True:
        yield probe_after_election(launcher.context.session)


def _advise_on_old_program(context: Context, plan: MemberPlan) -> Sequence[Advice]:
    """Returns the next commands. `upgrade` is no option: it needs the member to be healthy."""
    commands = reinstall_commands(plan)
    if commands:
        both = context.output.advice(chain(*commands))
        context.output.note("member.reinstall", name=plan.member, command=both)
    # A member that starts again keeps the rollback of the upgrade possible.
    is_startable = plan.old_id and plan.host.is_certain and has_data(plan.host) and not supervisor_of(plan.host).pid()
    return [supervisor_of(plan.host).start_command(), *commands[:1]] if is_startable else commands[:1]


def _describe_member(texts: Texts, old: MemberStatus, host: MemberHost) -> list[Item]:
    """Describe the member to replace: it is not listed yet, or responds, or is silent.

    If a silent one has data but no process, add why it has exited, or else advise simply starting it.
    """
    if not old.member.ID:
        return [Note("member.new", {"name": old.name})]
    if old.status is not None:
        return [Note("member.answers", {"name": old.name})]
    text_id = "member.silent" if old.error else "member.not-probed"  # A member that never started has no client URL.
    items: list[Item] = [Note(text_id, {"name": old.name, "reason": old.error})]
    if host.is_certain and has_data(host) and not supervisor_of(host).pid():
        if (diagnosis := diagnose_member(host, texts)).is_fatal:
            items += [Note("member.exited", {}), *describe_diagnoses([diagnosis], has_way_out=True)]
        elif read_wrong_keys(host) is None:
            items.append(NextStep.of("member.startable", supervisor_of(host).start_command()))
    return items


def _report_member(context: Context, old: MemberStatus, others: Sequence[MemberStatus], host: MemberHost) -> None:
    """Show the state of the member to replace, and which of the other voters are in the quorum."""
    voters = [other.name for other in others if is_in_quorum(other) and not other.member.isLearner]
    context.output.show(
        Report(
            situation=_describe_member(context.text, old, host),
            cost=[Note("member.others", {"alive": ", ".join(voters)})],
        )
    )
