"""The commands that take and keep backups.

Each `Subcommand` has its usage, the `MODULE:FUNCTION` below `cli` that runs it, its flags, and the shape of its JSON
result. declaration.py describes the other arguments, and shapes.py the notation of `result`.
"""

from __future__ import annotations

from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import (
    backup_flags,
    change_flags,
    follow_flags,
    keep_flags,
    lists,
    repeated,
    switch,
    text,
    texts,
)
from balsad.balsadm.commands.shapes import BACKUP, CHANGES, MANIFEST, TIMELINE, Maybe, Shape
from balsad.ctl.command import Command


def commands() -> list[Command]:
    return [_protect(), Command("backup", persistent_flags=backup_flags(), commands=_backup())]


def _protect() -> Command:
    targets = [text("target"), *repeated("target-option"), text("copy"), *repeated("copy-option"), switch("no-copy")]
    encryption = [switch("encrypt"), switch("new-key"), *lists("recipient"), text("identity"), switch("unencrypted")]
    schedule = [*texts("every", "time", "max-lag", "metrics-file"), *keep_flags(), *lists("copy-keep")]
    return Subcommand(
        "protect [NAME]",
        "backup.protect:run",
        *targets,
        *encryption,
        *schedule,
        text("like"),
        *change_flags(),
        changes=True,
        result={
            **dict.fromkeys(("name", "path", "unit", "sheet"), str),
            "changed": bool,
            "plan": [str],
            "targets": [{"target": str, "backup": str, "encrypted": bool, "restored": bool, "standby": bool}],
            "ways": [str],
        },
    )


def _backup() -> list[Command]:
    once = [text("member"), *texts("every", "once-per", "metrics-file"), switch("read-all")]
    once += [switch("no-restore-test"), *lists("recipient"), switch("unencrypted")]
    verify = [switch("restore-test"), switch("read-all"), switch("changes"), text("timeline")]
    schedule = [*texts("every", "time", "print", "secret"), switch("remove"), switch("follow")]
    return [
        Subcommand(
            "run",
            "backup.backups:run",
            *once,
            *keep_flags(),
            changes=True,
            result=_with_copy(
                {
                    **MANIFEST,
                    "name": str,
                    "made_by": str,
                    "target": str,
                    "proven": bool,
                    "sent_parts": int,
                    "kept": int,
                    "removed": [str],
                    "seconds": {str: float},
                }
            ),
        ),
        Subcommand(
            "follow", "backup.follow:run", *follow_flags(), changes=True, result={"revision": int}, part_of="protect"
        ),
        Subcommand(
            "check",
            "backup.backup_place:check",
            changes=True,
            result=_with_copy({"target": str, "exclusive": bool, "removes": bool}),
            part_of="protect",
        ),
        Subcommand(
            "list",
            "backup.backups:list_all",
            text("max-age"),
            changes=False,
            result={
                "target": str,
                "backups": [BACKUP],
                "timelines": [TIMELINE],
                "changes": [CHANGES],
                "snapshots": [{"name": str, "modified": str, "size": int}],
            },
        ),
        Subcommand(
            "show BACKUP",
            "backup.backups:show",
            text("timeline"),
            changes=False,
            result={**MANIFEST, "name": str, "target": str, "state": str, "verdicts": [str]},
        ),
        Subcommand(
            "verify [BACKUP]",
            "backup.verify:verify",
            switch("all"),
            *verify,
            changes=True,
            result=_with_copy(
                {
                    "name": str,
                    "drilled": bool,
                    "parts": int,
                    "keys": int,
                    "changes": int,
                    "revision": int,
                    "backup": str,
                    "target": str,
                    "timelines": [TIMELINE],
                }
            ),
        ),
        Subcommand(
            "schedule",
            "backup.schedule:run",
            *schedule,
            changes=True,
            result={"name": str, "every": str, "command": [str]},
            part_of="protect",
        ),
        Subcommand(
            "prune",
            "backup.backups:prune",
            switch("dry-run"),
            *keep_flags(),
            changes=True,
            result=_with_copy({"kept": [str], "removed": [str], "leavings": int}),
        ),
    ]


def _with_copy(result: Shape) -> Shape:
    """The result of a command that also applies to the second target."""
    return {**result, "copy": {name: Maybe(shape) for name, shape in result.items()}}
