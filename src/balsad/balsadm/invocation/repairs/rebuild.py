"""Creates a new cluster from a surviving member, a member's damaged files, a backup or a file.

`rebuild_cluster` is the entry point. If the source is a member, it runs the planner at once. Any other source is
first opened as a db file by `restore_cluster`. `launcher.survey` is None unless `recover` has chosen this repair.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass

from balsad.balsadm.backup.catalog.restores import RestoreOrigin
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.doctor.repair_checks import refuse_different_keys, refuse_expired_certificates
from balsad.balsadm.history.opening.snapshot_file import SnapshotDamaged
from balsad.balsadm.history.opening.sources import OpenedSource
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.installers import SNAPSHOT_PATH
from balsad.balsadm.hosts.transport.reading import reading_hosts
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.invocation.copy_names import opened_copy
from balsad.balsadm.invocation.launcher import Launcher, file_access
from balsad.balsadm.invocation.repairs.damaged_data import salvage_member
from balsad.balsadm.operations.certs.keys import parse_key_file
from balsad.balsadm.operations.engine.runner import Runner
from balsad.balsadm.operations.member_data.db_metadata import members_and_zombies
from balsad.balsadm.operations.rebuild.planning.planner import RebuildPlanner, SalvagedFile, SnapshotSource
from balsad.balsadm.operations.rebuild.planning.request import RebuildRequest
from balsad.balsadm.operations.rebuild.refusals.quorum import refuse_serving
from balsad.balsadm.operations.rebuild.result.goal import RebuildGoal
from balsad.balsadm.operations.rebuild.steps.operation import NewCluster
from balsad.balsadm.output.report import Report
from balsad.balsadm.survey.cluster_survey import survey_members
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.table.actions import Rebuild, RecoverQuorum, RestoreCopy, SalvageData
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.texts import Note


def rebuild_cluster(launcher: Launcher, action: Rebuild) -> RestoreOrigin:
    """Plan, confirm and run a rebuild from the action's source. Returns where the new cluster's data came from.

    The source is a member's name, or a backup or file, which is handed to `restore_cluster`. If it is empty, the
    planner selects the member with the newest data. `launcher.start` first resumes this command if it was interrupted.
    """
    if action.gone:  # from now on, the whole command makes one short attempt to connect to a silent host
        routes.wait_only_once(expects_lost_hosts=True)
    context, runner = launcher.context, launcher.start()
    if isinstance(action, RestoreCopy):
        return restore_cluster(launcher, action)

    cluster = connect(context.session, may_be_down=True)
    if action.needs_outage:  # such a rebuild is only for a cluster without a quorum
        refuse_serving(context.session, cluster)
    elif not action.source:  # the members may serve; if their keys differ, the operator must name the source
        refuse_different_keys(context, cluster)
    if isinstance(action, RecoverQuorum) and launcher.survey is None:
        context.output.show(Report(situation=[Note("quorum.lost", {"name": context.session.connection.label})]))

    with runner.prepared() as journal:
        planner = _make_planner(launcher, action, cluster, journal, origin_of(context, None))
        if isinstance(action, SalvageData):
            return _run(runner, planner)
        with reading_hosts(runner.host_readings):
            is_from_member = not action.source or action.source in planner.found.membership.names
        if is_from_member:
            return _run(runner, planner)
    return restore_cluster(launcher, action)


def restore_cluster(launcher: Launcher, action: Rebuild, when: str = "") -> RestoreOrigin:
    """Give all members the keys of a backup, a file or a data dir. `when` selects a point in a backup."""
    try:
        with ExitStack() as files:
            with launcher.context.output.findings_as("cost"):  # what the source lacks belongs to the plan
                source = files.enter_context(opened_copy(launcher.context.sources, _copy_name(action), when))
            return _restore(launcher, action, source)
    except SnapshotDamaged as problem:
        problem.code = REFUSED  # like every source that does not restore
        raise


def _copy_name(action: Rebuild) -> str:
    return action.copy_name if isinstance(action, RestoreCopy) else action.source


def _restore(launcher: Launcher, action: Rebuild, source: OpenedSource) -> RestoreOrigin:
    """Rebuild the cluster from an opened db file.

    A cluster with another ID than the recorded one is refused, unless it is the backed-up one without its data, or
    `recover` has chosen this repair.
    """
    context = launcher.context
    in_snapshot = members_of_source(context, source.path)
    try:
        context.session.check_cluster()
    except Problem as problem:
        # If no member responds, that may be the reason for the rebuild.
        if problem.code == REFUSED:
            if _is_empty_successor(context, in_snapshot):
                reborn = Note(
                    "rebuild.reborn", {"name": context.session.connection.label, "id": problem.facts["found"]}
                )
                context.output.show(Report(situation=[reborn]))
            elif launcher.survey is None:  # otherwise `recover` has shown both, and the operator has chosen
                raise
    runner, cluster = launcher.make_runner(), connect(context.session, may_be_down=True)
    with runner.prepared() as journal:
        snapshot = SnapshotSource(
            source.path, source.description, in_snapshot, context.backups, source.stored_v2, source.time_s
        )
        planner = _make_planner(launcher, action, cluster, journal, origin_of(context, source), snapshot)
        return _run(runner, planner)


def _run(runner: Runner, planner: RebuildPlanner) -> RestoreOrigin:
    """Carry out the planner's rebuild, with the goal that the request implies. Returns the origin of the data."""
    request = planner.request
    goal = RebuildGoal(wanted=tuple(request.only or request.members.names), gone=request.action.gone)
    runner.carry_out(planner.cluster, planner.journal, NewCluster, planner.make_plan, goal)
    return request.origin


def _make_planner(
    launcher: Launcher,
    action: Rebuild,
    cluster: ClusterClient,
    journal: Journal,
    origin: RestoreOrigin,
    snapshot: SnapshotSource | None = None,
) -> RebuildPlanner:
    context = launcher.context
    request = RebuildRequest(
        action=action,
        only=context.flags.texts("only"),
        origin=origin,
        ca_keys=[parse_key_file(text) for text in context.flags.texts("ca-key")],
        export="" if snapshot is None else _export_command(context, action, origin),
        is_diagnosed=launcher.survey is not None,
        restores_leases=bool(context.requested.get("restore-leases")),
    )
    return RebuildPlanner(
        session=context.session,
        output=context.output,
        cluster=cluster,
        journal=journal,
        request=request,
        snapshot=snapshot,
        access=file_access(context),
        services=_Services(context, journal, action),
    )


@dataclass(frozen=True, slots=True)
class _Services:
    """Implements the planner's `CommandServices`."""

    context: Context
    journal: Journal
    action: Rebuild

    def refuse_expired_certificates(self, members: Sequence[MemberStatus]) -> None:
        refuse_expired_certificates(self.context, members)

    def salvage(self, host: HostWork) -> SalvagedFile:
        return salvage_member(self.context, host, self.journal)

    def is_start_enough(self) -> bool:
        """Whether starting the members would let the cluster serve, according to the table of situations.

        A survey changes the endpoints of its session, so it gets one of its own.
        """
        gone = frozenset(self.action.gone)
        with closing(SilentContext(self.context)) as silent:
            try:
                facts = survey_members(silent, Depth.ALL_HOSTS, gone=gone).facts
            except Problem:  # The answer only adds a hint to a plan that the operator has asked for.
                return False
        return Case(facts, Answers(gone=gone)).can_serve


def _export_command(context: Context, action: Rebuild, origin: RestoreOrigin) -> str:
    """Return the command that writes the source as a snapshot file."""
    point = [_copy_name(action)]
    if origin.backup and context.flag("at"):  # a time such as `2h` would mean another point by then
        point = [origin.backup, f"--at={origin.revision}"]
    flags = context.given("target", "target-option", "identity", "timeline")
    return context.session.for_this_cluster(balsadm("restore", *point, *flags, "--to-file", SNAPSHOT_PATH))


def origin_of(context: Context, source: OpenedSource | None) -> RestoreOrigin:
    """Where the new cluster's data comes from. Without a source, that is a member."""
    point = source.point if source else None
    return RestoreOrigin(
        target=context.backups.target().url if context.flag("target") else "",
        target_options=tuple(context.flags.texts("target-option")) if context.flag("target") else (),
        backup=point.chain.users_base.name if point else "",
        revision=point.revision if point else 0,
        is_member=source is None,
    )


def members_of_source(context: Context, path: str) -> Membership:
    """Return the members of a db file. Its *zombies*, listed members that Raft has removed, are only reported."""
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
