"""`balsadm member add`, `member remove`, `member move` and `cluster create`."""

from __future__ import annotations

import os

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.operation import launcher, start
from balsad.balsadm.cli.setup.clusters import require_new_name, require_valid_name
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.config import cluster_file as config
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.repairs.membership import add_member, move_member, remove_member
from balsad.balsadm.operations.membership.create import CreateCluster, CreateGoal, CreatePlan, check_plan, parse_hosts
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
    require_new_name(context, name)

    def make_plan() -> CreatePlan:
        check_plan(context.output, plan, release, journal)
        return plan

    with runner.prepared() as journal:
        goal = CreateGoal(name=name, members=tuple(host.name for host in plan.hosts))
        runner.carry_out(connect(context.session, may_be_down=True), journal, CreateCluster, make_plan, goal)


def _required(context: Context, flag: str) -> str:
    if not context.flags.text(flag):
        raise Problem("flag-required", code=USAGE, flag=flag, example=context.text(f"example.{context.name}"))
    return context.flags.text(flag)
