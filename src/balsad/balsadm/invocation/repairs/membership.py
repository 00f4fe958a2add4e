"""Adds, removes or moves a member.

Each function reads the flags, and hands a plan function and a goal to `Runner.carry_out`. That shows the plan, asks,
runs the steps and checks the goal. It returns False if there was nothing to do. All functions raise Problem.
"""

from __future__ import annotations

from functools import partial

from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.operations.certs.keys import KeyFile, parse_key_file
from balsad.balsadm.operations.engine.runner import Runner
from balsad.balsadm.operations.membership.add import AddGoal, AddMember, AddRequest, plan_add
from balsad.balsadm.operations.membership.addresses import parse_address, parse_destination, parse_member_name
from balsad.balsadm.operations.membership.move import MoveGoal, MoveMember, plan_move
from balsad.balsadm.operations.membership.remove import RemoveGoal, RemoveMember, plan_remove
from balsad.balsadm.operations.membership.waiting import StoppedServer, find_stopped_server, record_removal
from balsad.balsadm.output.report import Report
from balsad.balsadm.survey.member_search.member_hosts import select_member
from balsad.balsadm.survey.table.actions import AddOnHost, MoveToAddress
from balsad.balsadm.texts import Note


def add_member(launcher: Launcher, action: AddOnHost) -> None:
    """Install a new member on `action.host`, and add it. Its address is that of the host, or --address."""
    context = launcher.context
    ssh, address = parse_destination(action.host)
    request = AddRequest(
        name=parse_member_name(action.member),
        ssh=ssh,
        address=parse_address(context.flags.text("address") or address),
        ca_keys=_ca_keys(context),
        timeout_s=parse_duration(context.flags.text("timeout")),
    )
    runner, cluster = launcher.start(), _connect(context)
    with runner.prepared() as journal:
        plan = partial(plan_add, context.session, context.output, cluster, journal, request)
        if not runner.carry_out(cluster, journal, AddMember, plan, AddGoal(name=request.name, address=request.address)):
            members = context.session.probe()
            member = select_member(members, request.name).member
            voters = sum(not other.member.isLearner for other in members)
            context.output.result.update(
                member=member.name, id=f"{member.ID:x}", client_urls=list(member.clientURLs), voters=voters
            )
            context.output.say("membership.already-there", member=request.name, address=request.address)


def remove_member(launcher: Launcher, name: str, *, is_gone: bool) -> None:
    """Remove a member, given by its name or ID. `is_gone` says that its host is lost for good."""
    context = launcher.context
    # An interrupted operation cannot finish without a host that is gone, so the removal supersedes (abandons) it.
    runner, cluster = launcher.start(supersedes=is_gone), _connect(context)
    # The member list may lack this name because balsadm has stopped that server, as in a rebuild. If it has since been
    # added as a learner, which has no name yet, it is removed by its ID. Otherwise there is no member to remove.
    if (stopped := find_stopped_server(context.session, context.output, name, is_gone=is_gone)) is not None:
        if not stopped.learner_id:
            _remove_stopped(context, runner, stopped)
            return
        name = stopped.learner_id
    with runner.prepared(supersedes=is_gone) as journal:
        plan = partial(plan_remove, context.session, context.output, name, is_gone=is_gone)
        if not runner.carry_out(cluster, journal, RemoveMember, plan, RemoveGoal(member=name)):
            context.output.result["member"] = name
            context.output.say("membership.already-removed", member=name)


def _remove_stopped(context: Context, runner: Runner, server: StoppedServer) -> None:
    """Record on the hosts that a stopped, unlisted server is not to join. An interrupted operation is abandoned."""
    name = server.member.name
    if runner.interrupted is not None:
        runner.abandon(runner.interrupted)
    context.confirm([context.text("step.record-removal", member=name)])
    record_removal(context.session, server)
    context.output.result["member"] = name
    context.output.show(Report(result=[Note("membership.removal-recorded", {"member": name})]))


def move_member(launcher: Launcher, action: MoveToAddress) -> None:
    """Give a member a new address."""
    context = launcher.context
    address, timeout_s = parse_address(action.address), parse_duration(context.flags.text("timeout"))
    runner, cluster = launcher.start(), _connect(context)
    with runner.prepared() as journal:
        plan = partial(plan_move, context.session, context.output, action.member, address, _ca_keys(context), timeout_s)
        if not runner.carry_out(cluster, journal, MoveMember, plan, MoveGoal(member=action.member, address=address)):
            member = select_member(context.session.probe(), action.member).member
            urls = {"peer_urls": list(member.peerURLs), "client_urls": list(member.clientURLs)}
            context.output.result.update(urls, member=member.name, id=f"{member.ID:x}")
            context.output.say("membership.already-there", member=member.name, address=address)


def _connect(context: Context) -> ClusterClient:
    context.session.check_cluster()
    return connect(context.session)


def _ca_keys(context: Context) -> list[KeyFile]:
    return [parse_key_file(text) for text in context.flags.texts("ca-key")]
