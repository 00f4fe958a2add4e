"""English: `balsadm audit`."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "help.audit": "Search the audit logs of balsad members: who changed a key, when and from where",
    "example.audit": "balsadm audit --prefix /registry/ --since 2h",
    "audit.none-of-guards": "No matching actions of guards. No audit log of a member was searched; to name one: --log FILE",
    "flag.audit.log": "Audit log files, separated by commas (if not set, that of the member on this machine)",
    "flag.audit.prefix": "Only calls that affect keys with this prefix",
    "flag.audit.user": "Only calls by this user or certificate common name",
    "flag.audit.address": "Only calls from this client address, with or without a port",
    "flag.audit.call": "Only calls whose name contains this text, such as put, delete, txn, auth or member",
    "flag.audit.since": "Only calls at or after this time, such as 2h, 15:00 or 2026-12-18T15:00",
    "flag.audit.until": "Only calls up to this time",
    "flag.audit.refused": "Only calls that were rejected or failed",
    "flag.audit.oldest-first": "Show the oldest entries first instead of the newest",
    "column.time": "time",
    "column.who": "client",
    "column.call": "call",
    "column.result": "result",
    "audit.chosen": "Reading {path}, the audit log of {name} on this machine ({source}). To read another: --log FILE",
    "audit.none": "No matching entries in {files}.",
    "audit.more": "Only the first {limit} matches are shown. Use --limit, --since or --until to see others.",
    "audit.expired": "(lease expired)",
    "audit.others": " and {count} more",
    "audit.lost": "{count} {count:entry was|entries were} lost here because the disk was full or too slow",
    "problem.audit-which": "No member with an audit log runs on this machine. Name the file, for example: --log /var/log/etcd/audit.log. A balsad member writes one when started with --audit-log-path.",
    "problem.audit-when": "`{text}` is not a valid time. Use, for example, 2h, 15:00 or 2026-12-18T15:00.",
    "problem.audit-unreadable": "Cannot read {path}: {reason}.",
    "column.subject": "keys or arguments",
    "audit.deleted": "deleted",
    "audit.deleted-none": "nothing deleted",
    "audit.deleted-in-range": "{count} {count:key|keys} of this range deleted",
    "audit.unlisted": "{count} more deleted {count:key|keys} that the log does not list",
    "audit.put-done": "written",
    "audit.read-done": "read",
    "audit.delete-done": "deletion, result not logged",
    "audit.put-requested": "write requested",
    "audit.read-requested": "read requested",
    "audit.delete-requested": "deletion requested",
}
