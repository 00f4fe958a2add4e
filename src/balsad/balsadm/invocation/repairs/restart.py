"""Restarts members one at a time."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.hosts.installed_program import require_not_newer
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.operations.restart.restart import RestartGoal, RollingRestart, plan_restart
from balsad.balsadm.operations.upgrade.next_start import check_next_start
from balsad.balsadm.operations.upgrade.records import upgraded_to


def restart_members(launcher: Launcher, names: Sequence[str], settings: dict[str, str | None]) -> None:
    """Without `names`, all members are restarted. A setting whose value is None is removed."""
    context = launcher.context
    timeout_s = parse_duration(context.flags.text("timeout"))
    runner, cluster = launcher.start(), connect(context.session, may_be_down=True)

    def next_version(member: Installation, running: str) -> str:
        if not running:  # only the others show which release it should start as
            versions = [other.status.version for other in cluster.probe_if_up() if other.is_alive and other.status]
            if versions:
                require_not_newer(member, [*versions, upgraded_to(context.session.connection.title, member.name)])
        return check_next_start(context.output, settings, member, running)

    plan = partial(plan_restart, context.session, context.output, cluster, names, settings, timeout_s, next_version)
    with runner.prepared() as journal:
        runner.carry_out(cluster, journal, RollingRestart, plan, RestartGoal(names=tuple(names), settings=settings))
