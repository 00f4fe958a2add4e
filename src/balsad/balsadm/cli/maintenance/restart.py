"""`balsadm restart`: a rolling restart."""

from __future__ import annotations

import re
from functools import partial

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.operation import start
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.hosts.installed_program import require_not_newer
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.restart.restart import RestartGoal, RollingRestart, plan_restart
from balsad.balsadm.operations.upgrade.next_start import check_next_start
from balsad.balsadm.operations.upgrade.records import upgraded_to


def run(context: Context) -> None:
    settings, timeout_s = _settings(context), parse_duration(context.flags.text("timeout"))
    runner, cluster = start(context), connect(context.session, may_be_down=True)

    def next_version(member: Installation, running: str) -> str:
        if not running:  # only the others show which release it should start as
            versions = [other.status.version for other in cluster.probe_if_up() if other.is_alive and other.status]
            if versions:
                require_not_newer(member, [*versions, upgraded_to(context.session.connection.title, member.name)])
        return check_next_start(context.output, settings, member, running)

    plan = partial(
        plan_restart, context.session, context.output, cluster, context.args, settings, timeout_s, next_version
    )
    with runner.prepared() as journal:
        runner.carry_out(
            cluster, journal, RollingRestart, plan, RestartGoal(names=tuple(context.args), settings=settings)
        )


def _settings(context: Context) -> dict[str, str | None]:
    """The values of --set and --unset. Raises Problem."""
    settings: dict[str, str | None] = {}
    for flag, pattern in (("set", r"-*([a-z][a-z0-9-]*)=([^\x00-\x1f]*)"), ("unset", r"-*([a-z][a-z0-9-]*)()")):
        for text in context.flags.texts(flag):
            match = re.fullmatch(pattern, text)
            if match is None:
                raise Problem("setting-syntax", code=USAGE, text=text)
            value = match[2] if flag == "set" else None
            if settings.setdefault(match[1], value) != value:
                raise Problem("setting-conflict", code=USAGE, name=match[1])
    return settings
