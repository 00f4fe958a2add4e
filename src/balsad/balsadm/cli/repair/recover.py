"""The subcommands of `balsadm recover` that keep the cluster: member, space, leader, resume, abandon and clean."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing
from datetime import UTC, datetime, timedelta

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import Journal, refuse_second
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cli.operation import launcher, make_runner, start
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import cluster_health
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import file_access
from balsad.balsadm.invocation.repairs.dispatch import carry_out
from balsad.balsadm.operations.engine.abandon import locked_hosts
from balsad.balsadm.operations.engine.host_lock import HostLock, Owner
from balsad.balsadm.operations.engine.leftovers import Leftover, journaled_stamps, of_journals, on_host
from balsad.balsadm.operations.engine.runner import run_action
from balsad.balsadm.operations.small_repairs.clean import removal
from balsad.balsadm.operations.small_repairs.move_leader import LeaderGoal, MoveLeader, plan_leader_move
from balsad.balsadm.survey.member_search.member_hosts import (
    list_members,
)
from balsad.balsadm.survey.table.actions import Abandon, RecoverMember, RecoverSpace, Resume
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.base.go.sizes import humanize_bytes


def member(context: Context) -> None:
    refuse_empty(context, "peer-url", "print")
    carry_out(launcher(context), RecoverMember(context.args[0], context.flags.text("peer-url")))


def space(context: Context) -> None:
    refuse_empty(context, "keep")
    carry_out(launcher(context), RecoverSpace(context.flags.text("keep")))


def leader(context: Context) -> None:
    name = context.args[0]
    runner, cluster = start(context), connect(context.session)
    with runner.prepared() as journal:
        goal = LeaderGoal(member=name)
        if not runner.carry_out(cluster, journal, MoveLeader, lambda: plan_leader_move(cluster, name), goal):
            context.output.say("leader.elsewhere", name=name)


def resume(context: Context) -> None:
    carry_out(launcher(context), Resume())


def abandon(context: Context) -> None:
    carry_out(launcher(context), Abandon())


# ---- recover clean


def clean(context: Context) -> None:
    """Remove the old files that operations have left behind.

    An interrupted operation keeps its own files. It may be waiting for the space that earlier ones take.
    """
    journal = make_runner(context).interrupted
    if journal is None:
        _clean(context, None)
        return
    with closing(journal):
        journal.resume(accepts_damage=True)  # so that it is not resumed meanwhile
        _clean(context, journal)


def _clean(context: Context, interrupted: Journal | None) -> None:
    """List the leftovers, and after a confirmation remove those that are older than --older-than."""
    repairs, now = state_dir(os.environ, "repairs"), datetime.now(UTC)
    age = context.flags.text("older-than")
    keep = timedelta(seconds=0 if age == "0s" else parse_duration(age))
    # The hosts are locked under this name. An interrupted operation already holds locks, so its name is used.
    owner = Owner.unique() if interrupted is None else Owner.of(interrupted)
    leftovers = _find_all_leftovers(context, repairs, owner, locked_hosts(interrupted) if interrupted else [])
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
    if not _serves_its_data(context):
        context.output.report(Finding(id="old-data-may-be-needed", remedy=RECOVER, is_risk=True))
    context.confirm([context.text("step.clean", count=len(old), size=total)])
    action = removal(old)
    # An operation may have been interrupted during the prompt. Taking over its locks would prevent its resumption.
    if interrupted is None:
        refuse_second(repairs, context.session.connection.title)
    on_all(action.hosts, lambda host: HostLock(host, owner).refuse_marked())
    run_action(context.session, action, interrupted)
    context.output.say("clean.done", size=total)


def _find_all_leftovers(context: Context, repairs: str, owner: Owner, hosts: Sequence[MemberHost]) -> list[Leftover]:
    """List the leftovers here and on `hosts`, or else on all members' hosts. Those of `owner` are still needed."""
    members: Sequence[KnownMember | MemberHost] = hosts or list_members(
        context.session, connect(context.session, may_be_down=True)
    )
    settings_of = context.session.connection.host_settings
    file_access(context).open_confirmed(
        [configured_host(member.name, member.peer_urls, settings_of(member.name)) for member in members]
    )
    leftovers = of_journals(repairs, context.session.connection.title)
    for found in on_all(members, lambda member: _leftovers(context, member, owner)):
        leftovers += [leftover for leftover in found if leftover.stamp != owner.stamp]
    return leftovers


def _serves_its_data(context: Context) -> bool:
    """Whether the cluster has a quorum and has not gone back. Otherwise the old data may be all that is left."""
    try:
        members = context.session.probe()
    except Problem:
        return False
    return cluster_health(members).has_quorum and context.session.setback is None


def _leftovers(context: Context, member: KnownMember | MemberHost, owner: Owner) -> list[Leftover]:
    """The leftovers on a member's host. A host that cannot be asked, or that another user repairs, only gets a note."""
    # Nothing is stopped, so no supervisor is needed.
    settings = {"stop": "true", "start": "true", **context.session.connection.host_settings(member.name)}
    try:
        host = member if isinstance(member, MemberHost) else find_host(member.name, member.peer_urls, settings)
        HostLock(host, owner).refuse_marked()
        return on_host(host, journaled_stamps(state_dir(os.environ, "repairs")))
    except Problem as problem:
        context.output.note(f"problem.{problem.id}", **problem.facts)
        return []
