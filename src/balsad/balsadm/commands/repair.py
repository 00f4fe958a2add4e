"""The commands that repair and restore a cluster.

Each `Subcommand` has its usage, the `MODULE:FUNCTION` below `cli` that runs it, its flags, and the shape of its JSON
result. declaration.py describes the other arguments, and shapes.py the notation of `result`.
"""

from __future__ import annotations

from typing import Final

from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import (
    change_flags,
    lists,
    point,
    repeated,
    restore_point_flags,
    switch,
    text,
    texts,
)
from balsad.balsadm.commands.shapes import (
    COPY,
    LOST_WRITES,
    POSSIBLE_LOSS,
    PUT_BACK,
    REBUILT,
    REPAIR,
    REPLACED,
    RESPONSIBLE,
    TEXT,
    Maybe,
    OrNull,
)
from balsad.ctl.command import Command
from balsad.ctl.flags import Flag

_MERGED: Final = {
    "merged": int,
    "merge": {
        "common_revision": int,
        **{kind: [TEXT] for kind in ("missing", "changed", "conflicts", "deletions", "leased")},
        **{kind: [TEXT] for kind in ("estimated", "undecided", "absent")},
        "users": Maybe([str]),
        "roles": Maybe([str]),
    },
}


def commands() -> list[Command]:
    restore = [
        point("at"),
        *texts("to-dir", "to-file", "name", "prefix", "print"),
        switch("merge"),
        switch("delete-new"),
        switch("without-lease"),
    ]
    return [
        Subcommand(
            "recover",
            "repair.recover_dispatch:run",
            *lists("gone", "address", "members", "only"),
            text("from"),
            *repeated("open-election"),
            switch("new-cluster"),
            *restore_point_flags(),
            *repeated("ca-key"),
            *change_flags(),
            changes=True,
            result={
                "situation": str,
                "unverified": [str],
                "possible_losses": [POSSIBLE_LOSS],
                "plan": [str],
                "steps": [{"command": str, "action": Maybe(OrNull({})), "code": int, "result": {}}],
                "copies": [COPY],
            },
            commands=_recover(),
        ),
        Subcommand(
            "restore [BACKUP]",
            "repair.restore:run",
            *restore,
            *_new_cluster_flags(),
            changes=True,
            result={**REPAIR, **REBUILT, "name": str, **PUT_BACK, **_MERGED},
        ),
    ]


def _recover() -> list[Command]:
    return [
        Subcommand(
            "member NAME",
            "repair.recover:member",
            *texts("peer-url", "print"),
            *change_flags(),
            changes=True,
            operations={"member": "replacement.operation:ReplaceMember"},
            result={**REPAIR, **REPLACED, "lost_writes": LOST_WRITES},
            part_of="recover",
        ),
        Subcommand(
            "quorum",
            "repair.rebuild:quorum",
            *texts("from", "print"),
            *_new_cluster_flags(),
            changes=True,
            operations={"rebuild": "rebuild.steps.operation:NewCluster"},
            result={**REPAIR, **REBUILT},
            part_of="recover",
        ),
        Subcommand(
            "reset",
            "repair.rebuild:reset",
            *texts("from", "print"),
            *_new_cluster_flags(),
            changes=True,
            result={**REPAIR, **REBUILT},
            part_of="recover",
        ),
        Subcommand(
            "data",
            "repair.rebuild:data",
            text("from"),
            switch("accept-loss"),
            *_new_cluster_flags(),
            changes=True,
            result={**REPAIR, **REBUILT},
            part_of="recover",
        ),
        Subcommand(
            "space",
            "repair.recover:space",
            text("keep"),
            *change_flags(),
            changes=True,
            operations={"space": "space.operation:FreeSpace"},
            result={
                **REPAIR,
                "shares": [{"prefix": str, "bytes": int, "revisions": int, "keys": int}],
                "responsible": RESPONSIBLE,
                "auto_compaction_retention": str,
                "size_before": int,
                "size_after": int,
            },
            part_of="recover",
        ),
        Subcommand(
            "leader NAME",
            "repair.recover:leader",
            *change_flags(),
            changes=True,
            operations={"leader": "small_repairs.move_leader:MoveLeader"},
            result={**REPAIR, "member": str},
        ),
        Subcommand(
            "resume",
            "repair.recover:resume",
            text("timeout"),
            text("observe"),
            *change_flags(),
            changes=True,
            result={**REPAIR, **REPLACED, **REBUILT, "size_before": int, "size_after": int},
            part_of="recover",
        ),
        Subcommand(
            "abandon", "repair.recover:abandon", *change_flags(), changes=True, result={**REPAIR, "steps": {str: str}}
        ),
        Subcommand(
            "clean",
            "repair.recover:clean",
            text("older-than", default="7d"),
            *change_flags(),
            changes=True,
            result={"plan": [str], "leftovers": [{"host": str, "path": str, "bytes": int, "is_old": bool}]},
        ),
    ]


def _new_cluster_flags() -> list[Flag]:
    """Flags of commands that make a new cluster: its backups, its members, and those that cannot come back."""
    leases = [switch("restore-leases")]
    return restore_point_flags() + lists("members", "only", "gone") + repeated("ca-key") + leases + change_flags()
