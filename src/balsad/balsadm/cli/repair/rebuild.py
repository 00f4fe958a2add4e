"""`recover quorum`, `recover reset`, `recover data` and `restore`: the commands that create a new cluster."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from balsad.balsadm.backup.schedule.installed import installed_jobs
from balsad.balsadm.backup.timelines.restores import RestoreOrigin
from balsad.balsadm.base.journal import Journal, new_stamp
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cli.operation import file_access, make_runner, refuse_for_pods, start
from balsad.balsadm.cli.repair.damaged_data import salvage_member
from balsad.balsadm.cli.repair.reporting import say_backups
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.cluster.member_records import KnownMember, Membership, is_peer_url
from balsad.balsadm.doctor.health import refuse_different_keys, refuse_expired_certificates
from balsad.balsadm.history.data_dir import data_dir_of
from balsad.balsadm.history.sources import OpenedSource
from balsad.balsadm.history.v2_keys import V2State, read_v2
from balsad.balsadm.history.verifier import prepared_source
from balsad.balsadm.hosts.host_script import archive_name, script_name, write_script
from balsad.balsadm.hosts.inspection import host_for_script
from balsad.balsadm.hosts.model.installers import SNAPSHOT_PATH, Task
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import opened_copy
from balsad.balsadm.invocation.delegation import DelegatedContext
from balsad.balsadm.operations.certs.keys import parse_key_file
from balsad.balsadm.operations.engine.runner import Runner
from balsad.balsadm.operations.recover.new_cluster import ClusterPlan, NewCluster
from balsad.balsadm.operations.recover.new_data import members_and_zombies, write_archives
from balsad.balsadm.operations.recover.rebuild import (
    RebuildPlanner,
    RebuildRequest,
    current_members,
    refuse_serving,
    wanted_members,
)
from balsad.balsadm.operations.recover.rebuild_goal import RebuildGoal
from balsad.balsadm.operations.recover.succession import reached_revision


def quorum(context: Context) -> None:
    """Make a new cluster of what is left of one without a majority. Raises Problem while there is one."""
    runner, cluster = _start(context), connect(context.session, may_be_down=True)
    refuse_serving(context.session, cluster)
    context.output.say("quorum.lost", name=context.session.connection.label)
    _from_survivors(context, runner, cluster)


def reset(context: Context) -> None:
    runner, cluster = _start(context), connect(context.session, may_be_down=True)
    if not context.flags.text("from"):
        refuse_different_keys(context, cluster)
    _from_survivors(context, runner, cluster)


def data(context: Context) -> None:
    """Salvage a damaged db or WAL when no healthy member and no backup has the data."""
    refuse_empty(context, "from", "only", "members")
    runner, cluster = start(context), connect(context.session, may_be_down=True)
    refuse_serving(context.session, cluster)
    with runner.prepared() as journal:
        planner = _planner(context, cluster, journal)
        _carry_out(context, runner, planner, planner.from_damaged_data)


def _carry_out(context: Context, runner: Runner, planner: RebuildPlanner, choose: Callable[[], ClusterPlan]) -> None:
    began = time.time()
    runner.carry_out(planner.cluster, planner.journal, NewCluster, planner.plans(choose).__next__, _goal(context))
    if not isinstance(context, DelegatedContext):  # `recover` says it after its last step
        say_backups(context, began)


def _start(context: Context) -> Runner:
    refuse_empty(context, "from", "only", "members", "print")
    if not context.flags.text("print"):
        return start(context)
    if not context.flags.text("from"):
        raise Problem("print-without-source", code=USAGE)
    return make_runner(context)


def _from_survivors(context: Context, runner: Runner, cluster: ClusterClient) -> None:
    """Rebuild from a surviving member, or from the source that --from names: a backup, a file or a data dir."""
    wanted = context.flags.text("from")
    if context.flags.text("print"):
        with opened_copy(context.sources, wanted) as source:
            print_hosts(context, source)
        return
    with runner.prepared() as journal:
        planner = _planner(context, cluster, journal)
        if not wanted or wanted in planner.find_members().names:
            _carry_out(context, runner, planner, planner.from_survivor)
            return
    rebuild(context, wanted)


def rebuild(context: Context, source: str, when: str = "") -> None:
    """All members get the keys of a backup, a file or a data dir. Raises Problem."""
    try:
        with opened_copy(context.sources, source, when) as opened:
            _from_snapshot(context, opened)
    except Problem as problem:
        if problem.id == "snapshot-damaged":
            problem.code = REFUSED  # like every source that does not restore
        raise


def _from_snapshot(context: Context, source: OpenedSource) -> None:
    """It is restored before anything is stopped. Raises Problem."""
    in_snapshot = _members_of_source(context, source.path)
    try:
        context.session.check_cluster()
    except Problem as problem:
        # If no member responds, that may be the reason for the rebuild.
        if problem.code == REFUSED:
            if _is_empty_successor(context, in_snapshot):
                context.output.say("rebuild.reborn", name=context.session.connection.label, id=problem.facts["found"])
            elif not isinstance(context, DelegatedContext):  # `recover` has shown both, and the operator has chosen
                raise
    runner, cluster = make_runner(context), connect(context.session, may_be_down=True)
    with runner.prepared() as journal:
        planner = _planner(context, cluster, journal, source)
        choose_source = partial(planner.from_snapshot, source.path, source.description, in_snapshot)
        runner.carry_out(cluster, journal, NewCluster, planner.plans(choose_source).__next__, _goal(context))
    known = context.session.connection.cluster
    if known is None or not any(installed_jobs(known)):
        context.output.say("protect.after-restore")


def _goal(context: Context) -> RebuildGoal:
    wanted = context.flags.texts("only") or members_flag(context).names
    return RebuildGoal(wanted=tuple(wanted), gone=tuple(context.flags.texts("gone")))


def _request(context: Context, source: OpenedSource | None) -> RebuildRequest:
    origin = _origin(context, source)
    return RebuildRequest(
        members=members_flag(context),
        only=context.flags.texts("only"),
        gone=context.flags.texts("gone"),
        source=context.flag("from"),
        origin=origin,
        ca_keys=[parse_key_file(text) for text in context.flags.texts("ca-key")],
        needs_outage=context.name in ("recover quorum", "recover data"),
        export=_export_command(context, origin),
    )


def _export_command(context: Context, origin: RestoreOrigin) -> str:
    """A time becomes its revision, because `2h` would mean another point by then."""
    source = context.flag("from") or "".join(context.args) or "latest"
    if origin.is_member:
        return ""
    point = [origin.backup, f"--at={origin.revision}"] if origin.backup and context.flag("at") else [source]
    flags = context.given("target", "target-option", "identity", "timeline")
    return context.session.for_this_cluster(
        command_line("balsadm", "restore", *point, *flags, "--to-file", SNAPSHOT_PATH)
    )


def _origin(context: Context, source: OpenedSource | None) -> RestoreOrigin:
    """Without a source, the cluster is made of a member's data."""
    point = source.point if source else None
    return RestoreOrigin(
        target=context.backups.target().url if context.flag("target") else "",
        target_options=tuple(context.flags.texts("target-option")) if context.flag("target") else (),
        backup=point.chain.users_base.name if point else "",
        revision=point.revision if point else 0,
        is_member=source is None,
    )


def _planner(
    context: Context, cluster: ClusterClient, journal: Journal, source: OpenedSource | None = None
) -> RebuildPlanner:
    return RebuildPlanner(
        session=context.session,
        output=context.output,
        cluster=cluster,
        journal=journal,
        request=_request(context, source),
        access=file_access(context),
        check_certificates=lambda members: refuse_expired_certificates(context, cluster.client, members),
        salvage=lambda host: salvage_member(context, host, journal),
    )


def _members_of_source(context: Context, path: str) -> Membership:
    members, zombies = members_and_zombies(path)
    for zombie in zombies:
        context.output.find("zombie-left-out", severity="info", about=zombie.name, member_id=zombie.id)
    return members


def _is_empty_successor(context: Context, known: Membership) -> bool:
    """Whether a cluster with a new id is the one that was backed up, without its data: the same members, no keys."""
    try:
        listed = context.session.call(context.session.client.cluster.members(timeout=context.session.timeout_s)).members
        keys = context.session.call(
            context.session.client.kv.get(b"\0", from_key=True, count_only=True, timeout=context.session.timeout_s)
        ).count
    except Problem:
        return False
    return keys == 0 and {(member.name, tuple(member.peerURLs)) for member in listed} == known.places


def members_flag(context: Context) -> Membership:
    """--members NAME=URL,..., several URLs of one under its name again; no members if not given. Raises Problem."""
    members: dict[str, list[str]] = {}
    for entry in context.flags.texts("members"):
        name, equals, url = entry.partition("=")
        if not name or not equals or not is_peer_url(url):
            raise Problem("members-flag", code=USAGE, text=entry)
        members.setdefault(name, []).append(url)
    known = (KnownMember(name=name, peer_urls=tuple(urls)) for name, urls in members.items())
    return Membership(members=tuple(known), source="--members")


def _members_to_print(context: Context, cluster: ClusterClient | None, path: str) -> Membership:
    """The cluster's members, which may have changed since the backup; for another cluster's data, its own members."""
    saved = _members_of_source(context, path)
    current, _ = current_members(context.session, cluster)
    if current is None:
        return saved
    shared_ids = {member.id for member in current.members if member.id} & {member.id for member in saved.members}
    if not (shared_ids or current.places & saved.places):
        return saved
    zombie_ids = {member.id for member in members_and_zombies(path)[1]}
    started = (member for member in current.members if member.name and member.id not in zombie_ids)
    return replace(current, members=tuple(started))


def named_cluster(context: Context) -> ClusterClient | None:
    """For a command that only writes files, and so also works for a cluster that this machine cannot reach."""
    session = context.session
    if session.connection.cluster is not None or session.connection.is_named:
        with suppress(Problem):
            return connect(session, may_be_down=True)
    return None


def known_revision(context: Context, cluster: ClusterClient | None, source: OpenedSource) -> int:
    return reached_revision(context.session, context.output, cluster, _origin(context, source))


def print_hosts(context: Context, source: OpenedSource) -> None:
    refuse_for_pods(context)
    directory = os.path.abspath(context.flags.text("print"))
    named = members_flag(context)
    stamp, cluster = new_stamp(), named_cluster(context)
    known = named if named.members else _members_to_print(context, cluster, source.path)
    wanted = wanted_members(context.output, _request(context, source), known)
    members = [member for member in known.members if member.name in wanted]
    if os.path.exists(directory) and os.listdir(directory):
        raise Problem("folder-not-empty", code=USAGE, path=directory)
    if context.flags.on("dry-run"):  # a new directory needs no confirmation
        context.confirm([context.text("step.print-data", member=member.name, path=directory) for member in members])
    settings = context.session.connection.host_settings
    hosts = on_all(members, lambda member: host_for_script(member, settings(member.name), Task.RESTORE))
    reached = known_revision(context, cluster, source)
    v2 = read_v2(data_dir) if (data_dir := data_dir_of(source.path)) else V2State()
    with prepared_source(source.path, source.name) as prepared:
        os.makedirs(directory, mode=0o700, exist_ok=True)
        restored = write_archives(
            prepared, hosts, directory, f"restored-{stamp}", reached, includes_db=True, v2_tree=v2.saved
        )
    for host in hosts:
        write_script(host, directory, stamp)
    context.output.result.update(
        path=directory, revision=restored.revision, members=[member.name for member in members]
    )
    context.output.say("restore.printed", count=len(hosts), path=directory, revision=restored.revision)
    unknown_dir = context.text("restore.data-there")
    files = [
        (host.name, ", ".join(host.peer_urls), host.data_dir or unknown_dir)
        + (f"{script_name(host.name)}, {archive_name(host.name)}",)
        for host in hosts
    ]
    context.output.table(("member", "peer-urls", "data-dir", "file"), files)
    context.output.say("restore.printed-next")
    config = context.session.connection.cluster
    if config is not None and config.text("id"):
        context.output.say("restore.printed-id", path=config.path, id=f"{restored.cluster_id:x}")
