"""`balsadm member add`, `member remove`, `member move` and `cluster create`."""

from __future__ import annotations

import os
from functools import partial

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.operation import start
from balsad.balsadm.cli.setup.clusters import require_new_name, require_valid_name
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.config import cluster_file as config
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.certs.keys import KeyFile, parse_key_file
from balsad.balsadm.operations.membership.add import AddGoal, AddMember, AddRequest, plan_add
from balsad.balsadm.operations.membership.addresses import parse_address, parse_destination, parse_member_name
from balsad.balsadm.operations.membership.create import CreateCluster, CreateGoal, CreatePlan, check_plan, parse_hosts
from balsad.balsadm.operations.membership.move import MoveGoal, MoveMember, plan_move
from balsad.balsadm.operations.membership.remove import RemoveGoal, RemoveMember, plan_remove


def add(context: Context) -> None:
    ssh, address = parse_destination(_required(context, "host"))
    request = AddRequest(
        name=parse_member_name(context.args[0]),
        ssh=ssh,
        address=parse_address(context.flags.text("address") or address),
        ca_keys=_ca_keys(context),
        timeout_s=parse_duration(context.flags.text("timeout")),
    )
    runner, cluster = start(context), _connect(context)
    with runner.prepared() as journal:
        plan = partial(plan_add, context.session, context.output, cluster, journal, request)
        runner.carry_out(cluster, journal, AddMember, plan, AddGoal(name=request.name, address=request.address))


def remove(context: Context) -> None:
    is_gone = context.flags.on("gone")  # an interrupted operation cannot finish without that host
    runner, cluster = start(context, supersedes=is_gone), _connect(context)
    with runner.prepared(supersedes=is_gone) as journal:
        plan = partial(plan_remove, context.session, context.output, context.args[0], is_gone=is_gone)
        if not runner.carry_out(cluster, journal, RemoveMember, plan, RemoveGoal(member=context.args[0])):
            context.output.result["member"] = context.args[0]
            context.output.say("membership.already-removed", member=context.args[0])


def move(context: Context) -> None:
    address, timeout_s = parse_address(_required(context, "to")), parse_duration(context.flags.text("timeout"))
    runner, cluster = start(context), _connect(context)
    with runner.prepared() as journal:
        plan = partial(
            plan_move, context.session, context.output, context.args[0], address, _ca_keys(context), timeout_s
        )
        runner.carry_out(cluster, journal, MoveMember, plan, MoveGoal(member=context.args[0], address=address))


def create(context: Context) -> None:
    name, release = context.args[0], os.path.abspath(_required(context, "release"))
    require_valid_name(name)
    if not context.flags.texts("hosts"):
        raise Problem("flag-required", code=USAGE, flag="hosts", example=context.text("example.cluster create"))
    plan = CreatePlan(
        name=name,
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


def _connect(context: Context) -> ClusterClient:
    context.session.check_cluster()
    return connect(context.session)


def _required(context: Context, flag: str) -> str:
    if not context.flags.text(flag):
        raise Problem("flag-required", code=USAGE, flag=flag, example=context.text(f"example.{context.name}"))
    return context.flags.text(flag)


def _ca_keys(context: Context) -> list[KeyFile]:
    return [parse_key_file(text) for text in context.flags.texts("ca-key")]
