"""Restarts members, with the operator's settings or with corrected ones."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.base.urls import urls_of
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.installed_program import require_not_newer
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.settings import Changes
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.operations.restart.operation import RollingRestart
from balsad.balsadm.operations.restart.plan import RestartGoal
from balsad.balsadm.operations.restart.planner import plan_corrections, plan_restart
from balsad.balsadm.operations.upgrade.next_start import check_next_start
from balsad.balsadm.operations.upgrade.records import upgraded_to
from balsad.balsadm.survey.table.actions import CorrectSettings


def restart_members(launcher: Launcher, names: Sequence[str], settings: dict[str, str | None]) -> None:
    """Without `names`, all members are restarted. A setting whose value is None is removed."""
    context = launcher.context
    timeout_s = parse_duration(context.flags.text("timeout"))
    runner, cluster = launcher.start(), connect(context.session, may_be_down=True)

    def next_version(member: Installation, running: str) -> str:
        return _next_version(context, cluster, member, settings, running)

    plan = partial(plan_restart, context.session, context.output, cluster, names, settings, timeout_s, next_version)
    goal = RestartGoal(names=tuple(names), settings=settings)
    with runner.prepared() as journal:
        if not runner.carry_out(cluster, journal, RollingRestart, plan, goal):
            context.output.result.update(restarted=[], backup="")
            context.output.say("restart.nothing")


def correct_settings(launcher: Launcher, action: CorrectSettings) -> None:
    """Give members the settings that a survey has found to be wanted."""
    context = launcher.context
    timeout_s = parse_duration(context.flags.text("timeout"))
    wanted = {correction.name: dict(correction.settings) for correction in action.corrections}
    runner = launcher.start()
    for correction in action.corrections:  # the endpoints may come from the wrong settings
        if (stored := reinspect(correction.host).next_start) is not None and correction.name in action.started:
            values = {**stored.flags, **wanted[correction.name]}
            context.session.add_endpoints(urls_of(values, "advertise-client-urls")[:1])
    cluster = connect(context.session, may_be_down=True)
    plan = partial(
        plan_corrections, context.output, cluster, action, timeout_s, partial(_next_version, context, cluster)
    )
    with runner.prepared() as journal:
        runner.carry_out(cluster, journal, RollingRestart, plan, RestartGoal(by_member=wanted))


def _next_version(
    context: Context, cluster: ClusterClient, member: Installation, settings: Changes, running: str
) -> str:
    """Check a member's next start, and return the version that it must then report. `running` is its present one."""
    if not running:  # only the others show which release it should start as
        versions = [other.status.version for other in cluster.probe_if_up() if other.is_alive and other.status]
        if versions:
            require_not_newer(member, [*versions, upgraded_to(context.session.connection.title, member.name)])
    return check_next_start(context.output, settings, member, running)
