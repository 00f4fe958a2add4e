"""The commands that inspect keys and roll them back."""

from __future__ import annotations

from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import (
    change_flags,
    number,
    point,
    restore_point_flags,
    switch,
)
from balsad.balsadm.commands.shapes import DIFFERENCES, KEY_VERSION, POINT, PUT_BACK, TEXT, Maybe
from balsad.ctl.command import Command


def commands() -> list[Command]:
    back = [point("to"), point("until"), switch("deleted-only"), switch("undelete"), switch("prefix")]
    back += [switch("without-lease"), switch("restore-leases"), number("max-txn-ops", 128)]
    origin = {name: Maybe(str) for name in ("time", "time_after", "time_before", "timeline")}
    return [
        Subcommand(
            "get KEY",
            "keys.reading:get",
            point("at"),
            switch("hex"),
            *restore_point_flags(),
            changes=False,
            result={**POINT, "key": TEXT, "revision": int, "backup": str, **KEY_VERSION},
        ),
        Subcommand(
            "ls [KEY|PREFIX]",
            "keys.reading:ls",
            point("at"),
            switch("prefix"),
            number("limit"),
            *restore_point_flags(),
            changes=False,
            result={
                **POINT,
                "prefix": TEXT,
                "revision": int,
                "backup": str,
                "count": int,
                "keys": [{"key": TEXT, "mod_revision": int}],
            },
        ),
        Subcommand(
            "diff [KEY|PREFIX]",
            "keys.diff:diff",
            point("from"),
            point("to"),
            switch("prefix"),
            number("limit"),
            *restore_point_flags(),
            changes=False,
            result={**POINT, "prefix": TEXT, "from": int, "to": int, "backup": str, **DIFFERENCES},
        ),
        Subcommand(
            "history KEY|PREFIX",
            "keys.history:history",
            point("at"),
            switch("prefix"),
            number("limit", 20),
            *restore_point_flags(),
            changes=False,
            result={
                **POINT,
                "key": TEXT,
                "revision": int,
                "backup": str,
                "more": bool,
                "deletions": [
                    {
                        "first_revision": int,
                        "last_revision": int,
                        "count": int,
                        "prefix": TEXT,
                        "estimated": bool,
                        **origin,
                    }
                ],
                "versions": [{"revision": int, "deleted": bool, "point": Maybe(str), **origin, **KEY_VERSION}],
            },
        ),
        Subcommand(
            "rollback KEY|PREFIX",
            "keys.rollback:rollback",
            *back,
            *restore_point_flags(),
            *change_flags(),
            changes=True,
            result={**POINT, "path": TEXT, "backup": str, "written_since": [TEXT], **PUT_BACK},
        ),
    ]
