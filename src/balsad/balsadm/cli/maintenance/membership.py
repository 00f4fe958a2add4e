"""`balsadm member add`, `member remove`, `member move` and `cluster create`."""

from __future__ import annotations

import os
from dataclasses import replace

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.next_command import balsadm, of_cluster
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.operation import launcher, start
from balsad.balsadm.cli.setup.clusters import name_taken, require_valid_name
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.config import cluster_file as config
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.repairs.membership import add_member, move_member, remove_member
from balsad.balsadm.operations.engine.gate import require_healthy
from balsad.balsadm.operations.engine.verification import verify_unchanged
from balsad.balsadm.operations.membership.create import CreateCluster, CreateGoal, CreatePlan, check_plan, parse_hosts
from balsad.balsadm.operations.upgrade.goal import UpgradeGoal
from balsad.balsadm.operations.upgrade.plan import Action
from balsad.balsadm.operations.upgrade.release import load_release
from balsad.balsadm.survey.table.actions import AddOnHost, MoveToAddress


def add(context: Context) -> None:
    add_member(launcher(context), AddOnHost(context.args[0], _required(context, "host")))


def remove(context: Context) -> None:
    remove_member(launcher(context), context.args[0], is_gone=context.flags.on("gone"))


def move(context: Context) -> None:
    move_member(launcher(context), MoveToAddress(context.args[0], _required(context, "to")))


def create(context: Context) -> None:
    name, release = context.args[0], os.path.abspath(_required(context, "release"))
    require_valid_name(name)
    if not context.flags.texts("hosts"):
        raise Problem("flag-required", code=USAGE, flag="hosts", example=context.text("example.cluster create"))
    plan = CreatePlan(
        name=name,
        restricts_peers=True,
        cluster_file=os.path.abspath(config.path_to_write(os.environ)),
        hosts=parse_hosts(context.flags.texts("hosts"), context.flags.text("program-dir")),
        timeout_s=parse_duration(context.flags.text("timeout")),
    )
    context.session.connection = plan.connection(has_certificates=False)
    runner = start(context)
    if saved := context.session.cluster_file.clusters.get(name):
        with runner.prepared() as journal:
            _require_created(context, plan, saved, release, journal)
        context.output.result.update(name=name, id=saved.text("id"), endpoints=saved.endpoints, pki=plan.pki_directory)
        context.output.say("create.already-done", name=name)
        return

    def make_plan() -> CreatePlan:
        check_plan(context.output, plan, release, journal)
        return plan

    with runner.prepared() as journal:
        goal = CreateGoal(name=name, members=tuple(host.name for host in plan.hosts))
        runner.carry_out(connect(context.session, may_be_down=True), journal, CreateCluster, make_plan, goal)


def _require_created(
    context: Context, plan: CreatePlan, saved: config.KnownCluster, release: str, journal: Journal
) -> None:
    """Raises Problem unless the saved cluster is the one that the plan would create, and is healthy."""
    session = context.session
    if not plan.is_recorded_as(saved):
        raise name_taken(saved)
    session.connection = replace(plan.connection(has_certificates=True), cluster=saved)
    session.check_cluster()
    members = session.probe()
    found = {(member.name, *member.member.peerURLs) for member in members}
    if found != {(host.name, *host.peer_urls) for host in plan.hosts}:
        raise name_taken(saved)
    if unhealthy := next((member for member in members if not member.is_healthy), None):
        problem = Problem("repeat-unhealthy", code=REFUSED, member=unhealthy.name, state=unhealthy.health.value)
        raise problem.suggest(of_cluster(balsadm("recover"), saved.name))
    require_healthy(members)  # refuses a learner
    if not os.path.exists(release):  # `load_release` would take it for an image
        raise name_taken(saved)
    wanted = load_release(release, journal)
    # A release of balsad runs at any level.
    goal = UpgradeGoal(action=Action.UPGRADE, release=replace(wanted, version="") if wanted.balsad else wanted)
    try:
        verify_unchanged(session, connect(session), context.output, lambda survey: goal.require(survey, None))
    except Problem as problem:
        if problem.id == "goal-not-upgraded":
            refusal = Problem("create-other-release", code=REFUSED, name=saved.name, **problem.facts)
            raise refusal.suggest(of_cluster(balsadm("upgrade", "--check", "--to", release), saved.name)) from problem
        raise


def _required(context: Context, flag: str) -> str:
    if not context.flags.text(flag):
        raise Problem("flag-required", code=USAGE, flag=flag, example=context.text(f"example.{context.name}"))
    return context.flags.text(flag)
