"""`balsadm demo` and `balsadm demo break`."""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence

from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.demo.cluster import BALSAD, demo_cluster, write_forever
from balsad.balsadm.demo.scenarios import cause
from balsad.balsadm.invocation.context import Context


def run(context: Context) -> None:
    output, server = context.output, _server(context.flags.text("etcd"))
    try:
        with demo_cluster(context.text.language) as demo:
            output.note("demo.starting-members")
            client = demo.start_members(server)
            output.note("demo.starting-guard")
            demo.start_guard(client)
            demo.directory.write_env_file()
            output.say("demo.ready", env=quote(str(demo.directory.env_file)), log=demo.directory.log_of("guard"))
            output.console.flush()
            demo.start_web_ui()
            write_forever(client)
    except KeyboardInterrupt:
        output.note("demo.stopped")


def _server(etcd: str) -> Sequence[str]:
    if not etcd:
        return BALSAD
    path = os.path.expanduser(etcd)
    program = shutil.which(os.path.join(path, "etcd") if os.path.isdir(path) else path)
    if program is None:
        raise Problem("demo-no-etcd", code=USAGE, path=etcd)
    return (os.path.abspath(program),)


def cause_disaster(context: Context) -> None:
    scenario = context.args[0]
    repair = cause(scenario)
    mark_changed()
    context.output.result.update(scenario=scenario, repair=repair)
    context.output.say(f"demo.{scenario}")
    context.output.say("demo.diagnose" if scenario == "slow-cluster" else "demo.repair", command=repair)
