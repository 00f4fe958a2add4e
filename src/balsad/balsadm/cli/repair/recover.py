"""`balsadm recover`: each command builds a plan, which the runner confirms and runs."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Final

from balsad.balsadm.base.journal import Journal, refuse_second, unfinished
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration, parse_past_time
from balsad.balsadm.cli.diagnosis.space import advise_on_compaction, advising_if_stopped, report_contents
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cli.operation import file_access, make_runner, start
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.doctor.health import refuse_expired_certificates, report_hidden, report_removed_pods
from balsad.balsadm.history.moments import revision_at
from balsad.balsadm.history.objects import ROOT
from balsad.balsadm.hosts.detection import configured_host, supervisor_of
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.installed_program import ProgramTooOld
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.delegation import DelegatedContext
from balsad.balsadm.operations.engine.abandon import locked_hosts
from balsad.balsadm.operations.engine.gate import is_in_quorum
from balsad.balsadm.operations.engine.host_lock import HostLock, Owner
from balsad.balsadm.operations.engine.leftovers import Leftover, journaled_stamps, of_journals, on_host
from balsad.balsadm.operations.engine.runner import run_action
from balsad.balsadm.operations.engine.steps import plan_of
from balsad.balsadm.operations.recover.clean import removal
from balsad.balsadm.operations.recover.defrag_space import check_disks, compacted_bytes
from balsad.balsadm.operations.recover.free_space import (
    BACKUP,
    FreeSpace,
    SpaceGoal,
    SpacePlan,
    plan_space,
    save_history,
    voters_to_defragment,
)
from balsad.balsadm.operations.recover.member_planner import MemberPlanner
from balsad.balsadm.operations.recover.move_leader import LeaderGoal, MoveLeader, plan_leader_move
from balsad.balsadm.operations.recover.replace_member import (
    MemberGoal,
    MemberPlan,
    ReplaceMember,
    reinstall_commands,
)
from balsad.balsadm.operations.upgrade.records import upgraded_to
from balsad.balsadm.survey.logs.member_log import diagnose_member
from balsad.balsadm.survey.member_search.member_hosts import (
    has_data,
    list_members,
)
from balsad.ctl.go_text import humanize_bytes

_ALL: Final = "all"
"""As --keep: no history is dropped."""


def member(context: Context) -> None:
    refuse_empty(context, "peer-url", "print")
    runner = start(context)
    context.session.check_cluster()
    cluster = connect(context.session)
    script_dir = context.flags.text("print") and os.path.abspath(context.flags.text("print"))
    goal = MemberGoal(member=context.args[0], peer_url=context.flags.text("peer-url"), script_dir=script_dir)
    with runner.prepared() as journal:
        try:
            runner.carry_out(
                cluster, journal, ReplaceMember, lambda: _plan_member(context, cluster, journal, goal), goal
            )
        except ProgramTooOld as problem:
            raise problem.suggest(*_advise_on_old_program(context, plan_of(MemberPlan, journal))) from None


def _advise_on_old_program(context: Context, plan: MemberPlan) -> list[str]:
    """Returns the next commands. `upgrade` is no option: it needs the member to be healthy."""
    commands = reinstall_commands(plan)
    if commands:
        both = " && ".join(map(context.session.for_this_cluster, commands))
        context.output.note("member.reinstall", name=plan.member, command=both)
    # A member that starts again keeps the rollback of the upgrade possible.
    is_startable = plan.old_id and plan.host.is_certain and has_data(plan.host) and not supervisor_of(plan.host).pid()
    return [supervisor_of(plan.host).start_command(), *commands[:1]] if is_startable else commands[:1]


def _plan_member(context: Context, cluster: ClusterClient, journal: Journal, goal: MemberGoal) -> MemberPlan:
    planner = MemberPlanner(context.session, cluster, context.output, goal)
    if planner.old.status is None and planner.old.member.ID:
        refuse_expired_certificates(context, cluster.client, [planner.old])
        report_hidden(context, planner.members)
    plan = planner.plan(journal, upgraded_to(context.session.connection.title, planner.old.name))
    _report_member(context, planner.old, planner.others, plan.host)
    return plan


def _report_member(context: Context, old: MemberStatus, others: Sequence[MemberStatus], host: MemberHost) -> None:
    if not old.member.ID:
        context.output.say("member.new", name=old.name)
    elif old.status is None:
        context.output.say("member.silent", name=old.name, reason=old.error)
        is_surveyed = isinstance(context, DelegatedContext)  # and its data was found unusable
        if not is_surveyed and host.is_certain and has_data(host) and not supervisor_of(host).pid():
            if (diagnosis := diagnose_member(host, context.text)).is_fatal:
                context.output.say("member.exited")
                diagnosis.say(context.output)
            else:
                context.output.say("member.startable", command=supervisor_of(host).start_command())
    else:
        context.output.say("member.answers", name=old.name)
    voters = [other.name for other in others if is_in_quorum(other) and not other.member.isLearner]
    context.output.say("member.others", alive=", ".join(voters))


# ---- recover space


def space(context: Context) -> None:
    refuse_empty(context, "keep")
    runner, output = start(context), context.output
    with advising_if_stopped(context.session, output):
        context.session.check_cluster(context.session.cluster_id())
    cluster = connect(context.session)

    @cache  # the second plan compacts at the confirmed revision
    def history() -> tuple[str, int, int]:
        path = journal.path(BACKUP)
        source = save_history(cluster, path)
        found, revision = report_contents(context.session, output, path, source), _kept(context) or source.revision
        return source.name, revision, compacted_bytes(path, found, revision)

    def make_plan() -> SpacePlan:
        cluster.has_quorum()  # waits for an election
        members = cluster.probe()
        plan, is_full = plan_space(members), cluster_health(members).has_alarm("NOSPACE")
        if plan.left_out:
            output.say("space.left-out", members=", ".join(plan.left_out))
        output.say("space.full" if is_full else "space.not-full", name=context.session.connection.label)
        if context.flags.text("keep") != _ALL:
            source, revision, copy_bytes = history()
            plan = replace(plan, source=source, backup=journal.path(BACKUP), revision=revision, copy_bytes=copy_bytes)
        elif is_full:
            advise_on_compaction(context.session, output, cluster.leader(), has_read_keys=False)
        voters = voters_to_defragment(members, plan)
        return replace(plan, hosts=check_disks(context.session, output, voters, plan.copy_bytes))

    with runner.prepared() as journal:
        runner.carry_out(
            cluster, journal, FreeSpace, make_plan, SpaceGoal(keeps_history=context.flags.text("keep") == _ALL)
        )
    report_removed_pods(context)


def _kept(context: Context) -> int:
    """--keep 10m: the revision of that time; 0 without the flag. Raises Problem where the cluster cannot determine
    it.
    """
    if not context.flags.text("keep"):
        return 0
    at = parse_past_time(context.flags.text("keep"), datetime.now(UTC))
    revision = context.session.call(revision_at(context.session.client, at, ROOT.rstrip("/")))
    if not revision:
        raise Problem("no-clock", code=USAGE, name=context.session.connection.label)
    return revision


# ---- recover resume, recover abandon


def leader(context: Context) -> None:
    name = context.args[0]
    runner, cluster = start(context), connect(context.session)
    with runner.prepared() as journal:
        goal = LeaderGoal(member=name)
        if not runner.carry_out(cluster, journal, MoveLeader, lambda: plan_leader_move(cluster, name), goal):
            context.output.say("leader.elsewhere", name=name)


def resume(context: Context) -> None:
    runner, timeout = make_runner(context), context.flag("timeout")
    if (journal := runner.interrupted) is not None:
        runner.resume(
            journal, timeout_s=parse_duration(timeout) if timeout else None, is_dry_run=context.flags.on("dry-run")
        )
    else:
        _report_none(context)


def abandon(context: Context) -> None:
    runner = make_runner(context)
    if (journal := runner.interrupted) is not None:
        runner.abandon(journal)
    else:
        _report_none(context)


def _report_none(context: Context) -> None:
    directory = state_dir(os.environ, "repairs")
    others = sorted({journal.cluster for journal in unfinished(directory)})
    if others:
        raise Problem("repair-of-another", code=USAGE, name=context.session.connection.title, known=", ".join(others))
    context.output.say("recover.none")


# ---- recover clean


def clean(context: Context) -> None:
    """An interrupted operation keeps its own files. It may be waiting for the space that earlier ones take."""
    journal = make_runner(context).interrupted
    if journal is None:
        _clean(context, None)
        return
    with closing(journal):
        journal.resume(accepts_damage=True)  # so that it is not resumed meanwhile
        _clean(context, journal)


def _clean(context: Context, interrupted: Journal | None) -> None:
    repairs, now = state_dir(os.environ, "repairs"), datetime.now(UTC)
    age = context.flags.text("older-than")
    keep = timedelta(seconds=0 if age == "0s" else parse_duration(age))
    owner = Owner.unique() if interrupted is None else Owner.of(interrupted)
    hosts = locked_hosts(interrupted) if interrupted else []
    members: Sequence[KnownMember | MemberHost] = hosts or list_members(
        context.session, connect(context.session, may_be_down=True)
    )
    settings_of = context.session.connection.host_settings
    file_access(context).open_confirmed(
        [configured_host(old.name, old.peer_urls, settings_of(old.name)) for old in members]
    )
    leftovers = of_journals(repairs, context.session.connection.title)
    for found in on_all(members, lambda member: _leftovers(context, member, owner)):
        leftovers += [leftover for leftover in found if leftover.stamp != owner.stamp]
    old = [leftover for leftover in leftovers if now - leftover.at >= keep]
    context.output.result["leftovers"] = [
        {"host": leftover.place, "path": leftover.path, "bytes": leftover.size, "is_old": leftover in old}
        for leftover in leftovers
    ]
    if not leftovers:
        context.output.say("clean.nothing", name=context.session.connection.label)
        return
    rows = [
        (
            leftover.place,
            leftover.path,
            humanize_bytes(leftover.size),
            "" if leftover in old else context.text("clean.stays"),
        )
        for leftover in leftovers
    ]
    context.output.table(("host", "file", "bytes", "state"), rows, header=True)
    total = humanize_bytes(sum(leftover.size for leftover in old))
    if not old:
        context.output.say("clean.all-new", age=age)
        return
    context.confirm([context.text("step.clean", count=len(old), size=total)])
    action = removal(old)
    # An operation may have been interrupted during the prompt. Taking over its locks would prevent its resumption.
    if interrupted is None:
        refuse_second(repairs, context.session.connection.title)
    on_all(action.hosts, lambda host: HostLock(host, owner).refuse_marked())
    run_action(context.session, action, interrupted)
    context.output.say("clean.done", size=total)


def _leftovers(context: Context, member: KnownMember | MemberHost, owner: Owner) -> list[Leftover]:
    """A host that cannot be asked keeps what it has, and is named; so does one that another user repairs."""
    # Nothing is stopped, so no supervisor is needed.
    settings = {"stop": "true", "start": "true", **context.session.connection.host_settings(member.name)}
    try:
        host = member if isinstance(member, MemberHost) else find_host(member.name, member.peer_urls, settings)
        HostLock(host, owner).refuse_marked()
        return on_host(host, journaled_stamps(state_dir(os.environ, "repairs")))
    except Problem as problem:
        context.output.note(f"problem.{problem.id}", **problem.facts)
        return []
