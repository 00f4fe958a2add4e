"""The commands `recover quorum`, `recover reset` and `recover data`, which rebuild a cluster from one source of data.

The *source* is a member, a file or a backup. Normally `rebuild_cluster` does the work on the hosts. With `--print DIR`,
no host is changed: `print_hosts` writes an archive of new data and a script for each member, which the operator runs by
hand. `restore` shares that function and the other public helpers.
"""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.backup.catalog.restores import RestoreOrigin
from balsad.balsadm.backup.schedule.installed import installed_jobs
from balsad.balsadm.base.files import make_private_directory
from balsad.balsadm.base.journal import new_stamp
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cli.operation import launcher, make_runner
from balsad.balsadm.cli.repair.reporting import say_backups
from balsad.balsadm.cli.repair.restore_report import written_scripts
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.cluster.member_records import Membership, lists_of, newest
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.guard import state
from balsad.balsadm.history.opening.sources import OpenedSource
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.history.opening.verifier import verify_source
from balsad.balsadm.hosts.host_script import archive_name, script_name, write_script
from balsad.balsadm.hosts.inspection import host_for_script
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import opened_copy
from balsad.balsadm.invocation.launcher import refuse_for_pods
from balsad.balsadm.invocation.repairs.rebuild import members_of_source, origin_of, rebuild_cluster
from balsad.balsadm.operations.member_data.archives import NEW_DB, NewData, write_archives
from balsad.balsadm.operations.member_data.db_metadata import members_and_zombies
from balsad.balsadm.operations.rebuild.planning.request import parse_members, wanted_members
from balsad.balsadm.operations.rebuild.refusals.quorum import refuse_serving
from balsad.balsadm.operations.rebuild.sources.file import SourceFile, make_db
from balsad.balsadm.operations.rebuild.sources.present_auth import UserSearch
from balsad.balsadm.operations.rebuild.sources.v2_data import can_start_with_v2
from balsad.balsadm.operations.rebuild.sources.way_back import WayBack
from balsad.balsadm.operations.rebuild.succession import read_past
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.survey.table.actions import Rebuild, RecoverQuorum, Reset, SalvageData


def quorum(context: Context) -> None:
    """`recover quorum`: rebuild a cluster that has lost its majority."""
    _rebuild(context, RecoverQuorum)


def reset(context: Context) -> None:
    """`recover reset`: rebuild the cluster, even if it has a quorum."""
    _rebuild(context, Reset)


def data(context: Context) -> None:
    """`recover data`: rebuild the cluster from what can be salvaged of a damaged member's data."""
    _rebuild(context, SalvageData)


def _rebuild(context: Context, kind: type[Rebuild]) -> None:
    """Run the rebuild of this kind and say what it means for the backups, or only write the files for --print."""
    refuse_empty(context, "from", "only", "members", "print")
    action = action_of_flags(context, kind, context.flags.text("from"))
    if context.flag("print"):
        _print_rebuild(context, action)
        return
    began = time.time()
    origin = rebuild_cluster(launcher(context), action)
    if origin.is_member:  # the data is a member's own, not that of a file or a backup
        say_backups(context, began)
    else:
        advise_protection(context, origin)


def action_of_flags(context: Context, kind: type[Rebuild], source: str) -> Rebuild:
    """Build the action for `source` with the values of --gone and --members."""
    return kind(source, gone=tuple(context.flags.texts("gone")), members=tuple(context.flags.texts("members")))


def advise_protection(context: Context, origin: RestoreOrigin) -> None:
    """After a restore, say how to set up backups, unless this machine has them."""
    connection = context.session.connection
    if connection.cluster is not None:
        has_running_guard = state.is_locked(state.path_of(state.AlertState, connection.title))
        if has_running_guard or any(installed_jobs(connection.cluster)):
            return
    context.output.say("protect.after-restore" if origin.backup else "recover.backups-unknown")


def members_flag(context: Context) -> Membership:
    """Parse --members. The result has no members if the flag is absent."""
    return parse_members(context.flags.texts("members"))


# ---- --print


def _print_rebuild(context: Context, action: Rebuild) -> None:
    """Handle --print: check that the rebuild is allowed, open the source that --from names, and write the files."""
    if not action.source:
        raise Problem("print-without-source", code=USAGE)
    make_runner(context)  # only for its side effect: a refusal below then names the commands to run next
    cluster = connect(context.session, may_be_down=True)
    if action.needs_outage:  # `quorum` and `data` must not replace a cluster that has a quorum
        refuse_serving(context.session, cluster)
    with opened_copy(context.sources, action.source) as source:
        print_hosts(context, source)


def _members_to_print(context: Context, cluster: ClusterClient | None, path: str) -> Membership:
    """Choose the member list of the new cluster if --members is absent. `path` is the source's db file.

    It is the cluster's current list, which may have changed since the backup. If that is unknown, or the source is
    another cluster's, it is the list that is saved in the source.
    """
    saved = members_of_source(context, path)
    current = _current_members(context.session, cluster)
    if current is None:
        return saved
    # The source is this cluster's if both lists share a member ID, or a *place*: a name with its peer URLs.
    shared_ids = {member.id for member in current.members if member.id} & {member.id for member in saved.members}
    if not (shared_ids or current.places & saved.places):
        return saved
    # Leave out the members that have never started, and so have no name, and zombies: removed ones that are still
    # listed.
    _, zombies = members_and_zombies(path)
    zombie_ids = {member.id for member in zombies}
    started = (member for member in current.members if member.name and member.id not in zombie_ids)
    return replace(current, members=tuple(started))


def _current_members(session: ClusterSession, cluster: ClusterClient | None) -> Membership | None:
    """Return the newest member list that is reported or recorded. It reads no host."""
    recorded = lists_of(session.recorded, session.recorded_id)
    responses = [] if cluster is None else cluster.memberships([*session.connection.endpoints, *session.other_urls])
    return newest([*responses, *recorded[-1:]], session.recorded_id)


def named_cluster(context: Context) -> ClusterClient | None:
    """A client for the cluster that the command names; None if it names none, or if connecting fails.

    It is for commands that only write files, which also work for a cluster that this machine cannot reach.
    """
    session = context.session
    if session.connection.cluster is not None or session.connection.is_named:
        with suppress(Problem):
            return connect(session, may_be_down=True)
    return None


def known_revision(context: Context, cluster: ClusterClient | None, source: OpenedSource) -> int:
    """Return a lower bound of the revision that the cluster had reached, by its members, backups and journals."""
    return read_past(context.session, context.output, cluster, origin_of(context, source)).revision


def _can_start_with_v2(cluster: ClusterClient | None, hosts: list[MemberHost]) -> bool:
    """Whether the members can start with v2 keys, judged by those that respond and the hosts that were inspected.

    v2 keys are those of etcd's old API, which are stored outside the db file.
    """
    versions = []
    with suppress(Problem):
        members = [] if cluster is None else cluster.probe_if_up()
        versions = [member.status.version for member in members if member.status]
    return can_start_with_v2([host for host in hosts if host.is_certain], versions)


def print_hosts(context: Context, source: OpenedSource) -> None:
    """--print: write a script and an archive for each member, with which the operator restores its host by hand."""
    refuse_for_pods(context)
    directory = os.path.abspath(context.flags.text("print"))
    # Choose the members. `named` is the list of --members, and `known` is the full list. `wanted` are the names that
    # remain after --only and --gone.
    named = members_flag(context)
    stamp, cluster = new_stamp(), named_cluster(context)
    known = named if named.members else _members_to_print(context, cluster, source.path)
    wanted = wanted_members(context.output, known, only=context.flags.texts("only"), gone=context.flags.texts("gone"))
    members = [member for member in known.members if member.name in wanted]
    if os.path.exists(directory) and os.listdir(directory):
        raise Problem("folder-not-empty", code=USAGE, path=directory)
    # Writing a new directory needs no confirmation, except of a risk. Here, `confirm` only shows the plan and ends.
    steps = [context.text("step.print-data", member=member.name, path=directory) for member in members]
    if context.flags.on("dry-run"):
        context.confirm(steps)
    settings = context.session.connection.host_settings
    hosts = on_all(members, lambda member: host_for_script(member, settings(member.name), Task.RESTORE))
    # The new data gets a revision above this one, so that clients never see the revision go back.
    reached = known_revision(context, cluster, source)
    v2 = source.read_v2()
    if v2.saved and not _can_start_with_v2(cluster, hosts):
        context.output.find("v2-stored-only", about=source.name)
        v2 = V2State()
    way_back = WayBack(
        time_s=source.time_s,
        cluster=cluster,
        users=UserSearch((), context.backups),
        restores_leases=bool(context.requested.get("restore-leases")),
        is_deferred=True,
    )
    verify_source(source.path, source.name)
    with scratch_dir(os.environ, "restores") as scratch:
        db = os.path.join(scratch, NEW_DB)
        applied = make_db(SourceFile(source.path, source.name, way_back), db, v2)
        context.output.report(*applied.risks)
        if applied.risks:
            context.confirm(steps)
        make_private_directory(directory)
        v2, token = applied.v2, f"restored-{stamp}"
        restored = write_archives(
            db, hosts, directory, token, reached, includes_db=True, v2_tree=v2.saved, added=applied.added
        )
    context.output.add_cost(*applied.cost)
    if applied.leased_count:
        context.output.result["leased"] = applied.leased_count
    for host in hosts:
        write_script(host, directory, stamp)
    context.output.result.update(
        path=directory, revision=restored.revision, members=[member.name for member in members]
    )
    _report_scripts(context, directory, hosts, restored, has_v2_keys=bool(v2.saved))


def _report_scripts(
    context: Context, directory: str, hosts: Sequence[MemberHost], restored: NewData, *, has_v2_keys: bool
) -> None:
    """List each host's files, and advise the new cluster ID if the cluster file has one."""
    unknown_dir = context.text("restore.data-there")
    files = [
        (
            host.name,
            ", ".join(host.peer_urls),
            host.data_dir or unknown_dir,
            f"{script_name(host.name)}, {archive_name(host.name)}",
        )
        for host in hosts
    ]
    context.output.show(written_scripts(directory, files, restored.revision, has_v2_keys=has_v2_keys))
    config = context.session.connection.cluster
    if config is not None and config.text("id"):
        setting = f'id = "{restored.cluster_id:x}"'
        context.output.show(Report(next_steps=[NextStep.of("restore.printed-id", setting, path=config.path)]))
