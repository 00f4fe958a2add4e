"""The commands that check health.

Each `Subcommand` has its usage, the `MODULE:FUNCTION` below `cli` that runs it, its flags, and the shape of its JSON
result. declaration.py describes the other arguments, and shapes.py the notation of `result`.
"""

from __future__ import annotations

from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import (
    backup_flags,
    change_flags,
    lists,
    number,
    point,
    restore_point_flags,
    switch,
    text,
    texts,
)
from balsad.balsadm.commands.shapes import (
    ADDRESS,
    CHANGES,
    DISK,
    LOAD,
    LOGGED,
    MEMBER,
    POINT,
    POSSIBLE_LOSS,
    RESPONSIBLE,
    TARGET,
    TEXT,
    TOP_MEMBER,
    VOLUME,
    Maybe,
    OrNull,
)
from balsad.ctl.command import Command


def commands() -> list[Command]:
    return [
        Subcommand(
            "status",
            "diagnosis.status:run",
            switch("watch"),
            changes=False,
            result={
                "members": [MEMBER],
                "leader": str,
                "state": str,
                "may_fail": int,
                "revision": int,
                "alarms": [str],
                "last_proven_backup": str,
                "targets": [TARGET],
                "changes": [CHANGES],
            },
        ),
        Subcommand(
            "doctor [CHECK...]",
            "diagnosis.doctor:run",
            switch("skip-hosts"),
            text("root", default="/"),
            *backup_flags(),
            changes=False,
            result={
                "checks": [str],
                "not_checked": [str],
                "possible_losses": [POSSIBLE_LOSS],
                "situation": str,
                "members": [str],
                "unread": [{"source": str, "about": str, "reason": str}],
                "diagnoses": [
                    dict.fromkeys(("member", "host", "state", "log_line", "message_id", "log_command", "error"), str)
                    | dict.fromkeys(("running", "is_fatal", "is_from_peer"), bool)
                    | {"settings": [str], "setting_places": str}
                ],
            },
        ),
        Subcommand(
            "settings [SETTING...]",
            "diagnosis.settings:run",
            changes=False,
            result={
                "settings": [
                    {
                        "name": str,
                        "differs": bool,
                        "members": [
                            {
                                "member": str,
                                "running": Maybe(OrNull(str)),
                                "stored": Maybe(OrNull(str)),
                                "is_unapplied": bool,
                                "path": Maybe(str),
                                "line": Maybe(int),
                            }
                        ],
                    }
                ]
            },
        ),
        Subcommand(
            "top",
            "diagnosis.top:run",
            *texts("at", "window"),
            number("limit", 10),
            switch("once"),
            switch("skip-hosts"),
            changes=False,
            result={
                "from": str,
                "to": str,
                "summary": str,
                "members": [TOP_MEMBER],
                "methods": [{"name": str, "calls_per_s": float, "failed_per_s": float, "latency_s": Maybe(float)}],
                "leases_per_s": dict.fromkeys(("granted", "renewed", "expired"), float),
                "prefixes": [LOAD],
                "clients": [LOAD],
                "addresses": [ADDRESS],
                "logged_prefixes": [LOGGED],
                "logged_clients": [LOGGED],
                "notes": [str],
                "unread": [{"source": str, "about": str, "reason": str}],
                "episodes": [{"from": str, "to": str, "id": str, "about": str}],
            },
        ),
        Subcommand(
            "explain [TEXT...]",
            "diagnosis.explain:run",
            changes=False,
            result={
                "messages": [
                    {"id": str, "message": str, "means": str, "do": str, "count": int, "last_seen": str, "past": bool}
                ],
                "logged_prefixes": [LOGGED],
                "logged_clients": [LOGGED],
            },
        ),
        Subcommand(
            "du [PREFIX]",
            "diagnosis.du:run",
            point("at"),
            number("depth", 2),
            number("limit", 20),
            *restore_point_flags(),
            changes=False,
            result={
                **POINT,
                "timeline": str,
                "backup": str,
                "revision": int,
                "recent_revisions": int,
                "file": {"size": int, "current": Maybe(int), "free": Maybe(int), "history": Maybe(int), "other": int},
                "keys": int,
                "size": int,
                "complete": bool,
                "responsible": RESPONSIBLE,
                "prefixes": [{"prefix": TEXT, "keys": int, "size": int, "written": int}],
                "members": [{"name": str, "size": int, "in_use": int}],
                "volumes": [{"member": str, **VOLUME}],
                "v2": {"keys": int, "size": int, "prefixes": [str]},
            },
        ),
        Subcommand(
            "check-disk [DIR]",
            "diagnosis.check_disk:run",
            text("duration", default="10s"),
            *lists("only"),
            *change_flags(),
            changes=True,
            result={"plan": [str], "disks": [DISK]},
        ),
    ]
