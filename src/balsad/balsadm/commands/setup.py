"""The demo, the cluster file, and commands about balsadm itself."""

from __future__ import annotations

from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import lists, roll_flags, text
from balsad.balsadm.commands.shapes import CLUSTER, REPAIR
from balsad.ctl.command import Command


def commands() -> list[Command]:
    disaster = Subcommand(
        "break SCENARIO", "setup.demo:cause_disaster", changes=True, result={"scenario": str, "repair": str}
    )
    return [
        Subcommand("demo", "setup.demo:run", text("etcd"), changes=True, result={}, commands=[disaster]),
        Command("cluster", commands=_cluster()),
        Subcommand("completion SHELL", "setup.completion:run", changes=False, result={"script": str}),
        Subcommand(
            "version",
            "setup.version:run",
            changes=False,
            result={"version": str, "python": str, "commit": str, "compiled": bool},
        ),
    ]


def _cluster() -> list[Command]:
    create = [*lists("hosts"), text("release"), text("program-dir", default="/opt")]
    return [
        Subcommand(
            "add NAME",
            "setup.clusters:add",
            changes=True,
            result=CLUSTER,
        ),
        Subcommand(
            "create NAME",
            "maintenance.membership:create",
            *create,
            *roll_flags(),
            changes=True,
            operations={"cluster-create": "membership.create:CreateCluster"},
            result={**REPAIR, "name": str, "id": str, "endpoints": [str], "pki": str},
        ),
        Subcommand("list", "setup.clusters:list_all", changes=False, result={"clusters": [CLUSTER]}),
        Subcommand("show [NAME]", "setup.clusters:show", changes=False, result={**CLUSTER, "settings": {}}),
        Subcommand("use NAME", "setup.clusters:use", changes=True, result=CLUSTER),
        Subcommand(
            "remove NAME", "setup.clusters:remove", changes=True, result={"name": str, "file": str, "copy": str}
        ),
    ]
