"""The guard, the audit log and the web UI."""

from __future__ import annotations

from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import backup_flags, change_flags, follow_flags, lists, number, switch, text, texts
from balsad.balsadm.commands.shapes import ALERT, DECISION, ENTRY
from balsad.ctl.command import Command


def commands() -> list[Command]:
    audit = [*texts("prefix", "address", "call", "since", "until"), *lists("log")]
    audit += [switch("refused"), switch("oldest-first"), number("limit", 100)]
    ui = [text("listen", default="127.0.0.1:2390"), switch("allow-changes"), *texts("ui-cert", "ui-key")]
    return [
        Subcommand(
            "guard",
            "monitoring.guard:run",
            switch("dry-run"),
            *backup_flags(),
            *follow_flags(),
            changes=True,
            result={"troubles": [ALERT], "actions": [DECISION]},
            part_of="protect",
            commands=_guard(),
        ),
        Subcommand(
            "audit [KEY]",
            "monitoring.audit:run",
            *audit,
            changes=False,
            result={"files": [str], "more": bool, "entries": [{}]},
        ),
        Subcommand("ui", "monitoring.ui:run", *ui, *backup_flags(), changes=True, result={}),
    ]


def _guard() -> list[Command]:
    return [
        Subcommand(
            "status",
            "monitoring.guard:status",
            changes=False,
            result={
                "running": bool,
                "looked": str,
                "queued": [{"channel": str, "messages": int}],
                "troubles": [ALERT],
                "actions": [DECISION],
                "journal": [ENTRY],
            },
        ),
        Subcommand("pause DURATION", "monitoring.guard:pause", changes=True, result={"until": str}),
        Subcommand("resume", "monitoring.guard:resume", *change_flags(), changes=True, result={"plan": [str]}),
        Subcommand("test", "monitoring.guard:test", changes=True, result={"ways": [str]}),
        Subcommand(
            "install",
            "monitoring.guard:install",
            *texts("print", "secret"),
            switch("remove"),
            changes=True,
            result={"name": str, "command": [str]},
            part_of="protect",
        ),
    ]
