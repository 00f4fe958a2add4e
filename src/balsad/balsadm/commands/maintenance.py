"""The commands that change the certificates, the members, their settings and their release."""

from __future__ import annotations

from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import change_flags, lists, number, repeated, roll_flags, switch, text, texts
from balsad.balsadm.commands.shapes import CERTIFICATE, DIFFS, LOST_WRITES, RENEWED, REPAIR
from balsad.ctl.command import Command


def commands() -> list[Command]:
    upgrade = [text("to"), switch("check"), switch("finalize"), switch("rollback"), *lists("only"), text("level")]
    return [
        Subcommand(
            "certs",
            "maintenance.certs:list_all",
            changes=False,
            result={"certificates": [CERTIFICATE]},
            commands=_certs(),
        ),
        Command("member", commands=_member()),
        Subcommand(
            "restart [MEMBER...]",
            "maintenance.restart:run",
            *repeated("set", "unset"),
            text("observe"),
            *roll_flags(),
            changes=True,
            operations={"restart": "restart.operation:RollingRestart"},
            result={**REPAIR, "diffs": [{"member": str, "diff": str}], "restarted": [str], "backup": str},
        ),
        Subcommand(
            "secure",
            "maintenance.secure:run",
            switch("close"),
            text("ca-cert"),
            *repeated("ca-key"),
            text("observe"),
            *roll_flags(),
            changes=True,
            operations={"secure": "secure.operation:Secure"},
            result={
                **REPAIR,
                **DIFFS,
                "restarted": [str],
                "backup": str,
                "is_open": bool,
                "plain_clients": [str],
                "unknown_clients": [str],
            },
        ),
        Subcommand(
            "upgrade",
            "maintenance.upgrade:run",
            *upgrade,
            text("observe"),
            *roll_flags(),
            changes=True,
            operations={"upgrade": "upgrade.rollout:Rollout"},
            result={
                **REPAIR,
                **DIFFS,
                "release": str,
                "ready": bool,
                "members": [{"name": str, "version": str, "release": str, "program": str}],
                "switched": [{"member": str, "from": str, "to": str}],
                "held": str,
                "downgraded_to": str,
                "backup": str,
            },
        ),
    ]


def _certs() -> list[Command]:
    renew = [switch("ca"), *repeated("ca-key"), number("days"), number("ca-days"), *texts("within", "csr")]
    return [
        Subcommand(
            "renew",
            "maintenance.certs:renew",
            *renew,
            text("observe"),
            *roll_flags(),
            changes=True,
            operations={"certificates": "certs.renewal:Renewal"},
            result={**REPAIR, **RENEWED, "requests": [str]},
        ),
        Subcommand(
            "issue NAME",
            "maintenance.certs:issue",
            text("to-dir"),
            *repeated("ca-key"),
            number("days"),
            changes=True,
            result={"name": str, "cert": str, "key": str, "cacert": str, "expires": str},
        ),
        Subcommand(
            "install DIR",
            "maintenance.certs:install",
            text("observe"),
            *roll_flags(),
            changes=True,
            result={**REPAIR, **RENEWED},
        ),
    ]


def _member() -> list[Command]:
    return [
        Subcommand(
            "add NAME",
            "maintenance.membership:add",
            *texts("host", "address"),
            *repeated("ca-key"),
            *roll_flags(),
            changes=True,
            operations={"member-add": "membership.add:AddMember"},
            result={
                **REPAIR,
                "member": str,
                "id": str,
                "client_urls": [str],
                "voters": int,
                "lost_writes": LOST_WRITES,
            },
        ),
        Subcommand(
            "remove NAME",
            "maintenance.membership:remove",
            switch("gone"),
            *change_flags(),
            changes=True,
            operations={"member-remove": "membership.remove:RemoveMember"},
            result={**REPAIR, "member": str, "id": str, "aside": str, "voters": int, "lost_writes": LOST_WRITES},
        ),
        Subcommand(
            "move NAME",
            "maintenance.membership:move",
            text("to"),
            *repeated("ca-key"),
            *roll_flags(),
            changes=True,
            operations={"member-move": "membership.move:MoveMember"},
            result={**REPAIR, **DIFFS, "member": str, "id": str, "peer_urls": [str], "client_urls": [str]},
        ),
    ]
