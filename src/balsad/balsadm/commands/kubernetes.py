"""The commands on Kubernetes' objects."""

from __future__ import annotations

from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import change_flags, point, restore_point_flags, switch, text
from balsad.balsadm.commands.shapes import POINT, TEXT, WRITTEN
from balsad.ctl.command import Command


def commands() -> list[Command]:
    shared = [text("namespace", "n"), text("etcd-prefix", default="/registry")]
    return [Command("k8s", persistent_flags=shared, commands=_k8s())]


def _k8s() -> list[Command]:
    get = [point("at"), text("output", "o", "yaml"), switch("show-managed-fields")]
    delete = [switch("finalizers-only"), switch("all"), switch("all-namespaces", "A")]
    return [
        Subcommand(
            "ls [KIND]",
            "kubernetes.k8s:ls",
            point("at"),
            switch("all-namespaces", "A"),
            *restore_point_flags(),
            changes=False,
            result={
                **POINT,
                "revision": int,
                "backup": str,
                "count": int,
                "objects": [{"kind": str, "namespace": str, "name": str, "key": TEXT}],
            },
        ),
        Subcommand(
            "get KIND NAME",
            "kubernetes.k8s:get",
            *get,
            *restore_point_flags(),
            changes=False,
            result={**POINT, "revision": int, "backup": str, "key": TEXT, "object": {}},
        ),
        Subcommand(
            "delete KIND [NAME]",
            "kubernetes.k8s_delete:delete",
            *delete,
            *change_flags(),
            changes=True,
            result={
                "kind": str,
                "namespace": str,
                "name": str,
                "inside": int,
                "waits_for": [str],
                "plan": [str],
                "copy": str,
                "path": str,
                "deleted": int,
                "freed": int,
                "remaining": int,
                "changed_meanwhile": [TEXT],
            },
        ),
        Subcommand(
            "undo ID|KIND [NAME]",
            "kubernetes.k8s_undo:undo",
            point("at"),
            switch("without-lease"),
            switch("restore-leases"),
            *restore_point_flags(),
            *change_flags(),
            changes=True,
            result={
                **POINT,
                "copy": str,
                "backup": str,
                "missing": int,
                "leased": int,
                "owners_unchecked": int,
                **WRITTEN,
                "commands": [str],
                "plan": [str],
                "changed_meanwhile": [TEXT],
            },
        ),
    ]
