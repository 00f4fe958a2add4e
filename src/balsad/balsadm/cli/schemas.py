"""Schemas of the JSON output of each command: `balsadm COMMAND --schema` prints them as JSON Schema.

A shape is written in Python's types: `{"revision": int}`, `[str]` for a list, `Maybe(int)` for a field that may be
missing, `{str: int}` for names that are data. Fields are added, never renamed.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final

from balsad.ctl.console import Console


@dataclass(frozen=True, slots=True)
class Maybe:
    """An optional field."""

    shape: Any


MEMBER: Final = {
    "name": str,
    "id": str,
    "endpoint": str,
    "answers": bool,
    "health": str,
    "role": Maybe(str),
    "version": Maybe(str),
    "size": Maybe(int),
    "in_use": Maybe(int),
    "quota": Maybe(int),
    "applied": Maybe(int),
    "error": Maybe(str),
}
TOP_MEMBER: Final = {
    "name": str,
    "leader": bool,
    "counts_load": bool,
    "stalled_s": float,
    "error": Maybe(str),
    **dict.fromkeys(("sync_p50_s", "sync_p99_s", "commit_p99_s", "apply_p99_s", "read_s"), Maybe(float)),
    **dict.fromkeys(("reads_per_s", "writes_per_s", "sent_bytes_per_s"), Maybe(float)),
    "round_trips_s": Maybe({str: float}),
    "slow_requests": Maybe(int),
    **dict.fromkeys(("watches", "slow_watchers", "memory", "db_size"), Maybe(int)),
    **dict.fromkeys(("cpu", "quorum_wait_p99_s"), Maybe(float)),
}
LOAD: Final = {
    "name": str,
    **dict.fromkeys(("reads_per_s", "read_bytes_per_s", "writes_per_s", "write_bytes_per_s"), float),
    "latency_s": Maybe(float),
    "watches": int,
}
LOGGED: Final = {"name": str, "reads": int, "read_bytes": int, "writes": int, "write_bytes": int}
DISK: Final = {
    **dict.fromkeys(("member", "host", "path"), str),
    **dict.fromkeys(("p50_s", "p99_s", "p999_s", "max_s"), float),
    "syncs": int,
    "fast_enough": bool,
}
CLUSTER: Final = {"name": str, "endpoints": [str], "id": str, "default": bool, "path": str}

MANIFEST: Final = {
    "kind": str,
    "taken": str,
    "cluster": {"name": str, "id": str},
    "member": {"name": str, "id": str, "version": str, "leader": bool, "behind": int, "alarms": [str]},
    "revision": int,
    "compacted": int,
    "auth_revision": int,
    "auth_enabled": bool,
    "hash": int,
    "keys": int,
    "stores": [str],
    "left_out": [str],
    "file": {"size": int, "sha256": str},
    "piece": int,
    "packed": [str],
    "recipients": [str],
    "proof": str,
    "source_fault": str,
    "contents": {"size": int, "sha256": str},
    "parts": [{"size": int, "sha256": str}],
    "timeline": {},
    "sequence": int,
    "is_continuous": bool,
    "replaces_changes": bool,
    "anchor": {},
    "taken_ms": int,
}
BACKUP: Final = {
    "name": str,
    "taken": str,
    "cluster": str,
    "revision": int,
    "size": int,
    "keys": int,
    "state": str,
    "encrypted": bool,
    "timeline": Maybe(str),
}
TIMELINE: Final = {
    "timeline": str,
    "id": str,
    "cluster": str,
    "cluster_id": str,
    "reason": str,
    "started": str,
    "current": bool,
    "reached": int,
    "times": [{"from": str, "to": str}],
    "ranges": [{"first": int, "last": int, "from": str, "to": str}],
}
CHANGES: Final = {"cluster": str, "first": int, "last": int, "from": str, "to": str, "behind_s": Maybe(float)}
"""Revisions of which each can be restored."""
TARGET: Final = {
    "target": str,
    "copy": bool,
    "encrypted": Maybe(bool),
    "last_proven_backup": Maybe(str),
    "changes": Maybe(CHANGES),
    "guards": Maybe([{"host": str, "role": str, "age_s": int, "tests": bool}]),
}
CERTIFICATE: Final = {
    **dict.fromkeys(("host", "path", "subject", "issuer", "expires"), str),
    **{name: [str] for name in ("members", "roles", "names", "usages", "problems")},
}
RENEWED: Final = {
    "files": [{"host": str, "path": str, "expires": str, "handshakes": int}],
    "restarted": [str],
    "client_files": [str],
}
POINT: Final = {
    "requested": {
        "latest": Maybe(bool),
        "revision": Maybe(int),
        **dict.fromkeys(("backup", "time", "timeline"), Maybe(str)),
    },
    "delivered": {"revision": int, "evidence": str, **dict.fromkeys(("backup", "time", "timeline"), Maybe(str))},
}
LOST_WRITES: Final = {
    "state": str,
    "count": int,
    "is_open": bool,
    "unexamined": [str],
    "keys_only": [str],
    "members": [
        {
            "member": str,
            "cluster_id": str,
            "count": int,
            "first_revision": int,
            "last_revision": int,
            "bound": str,
            "auth": bool,
            "leases": bool,
        }
    ],
}
REPAIR: Final = {"plan": [str], "repair": str, "path": str, "done": [str]}
TEXT: Final = bytes
"""A key or a value: a string, or {"base64": ...} where it is not valid UTF-8."""
RESPONSIBLE: Final = {"prefix": TEXT, "kind": str, "keys": int, "size": int}
KEY_VERSION: Final = {
    "create_revision": Maybe(int),
    "mod_revision": Maybe(int),
    "version": Maybe(int),
    "lease": Maybe(int),
    "value": Maybe(TEXT),
}
COUNTS: Final = {"missing": int, "changed": int, "added": int, "leased": int}
PUT_BACK: Final = {**COUNTS, "plan": [str], "changed_meanwhile": [TEXT]}
DIFFERENCES: Final = {"added": int, "changed": int, "deleted": int, "keys": [{"key": TEXT, "state": str}]}
DIFFS: Final = {"diffs": [{"member": str, "diff": str}]}
REBUILT: Final = {
    **POINT,
    **DIFFS,
    "timeline": str,
    "lost_writes": LOST_WRITES,
    "survivors": [{"name": str, "cluster_id": str, "term": int, "index": int}],
    "source": str,
    "tail": int,
    "salvage": {
        "base": str,
        "replayed": int,
        "index": int,
        "revision": int,
        "stray_rows": int,
        "damage": [str],
        "is_complete": bool,
        "lost": {
            "entries": [[int]],
            "unapplied": [int],
            "is_end_unknown": bool,
            "revisions": [[int]],
            "buckets": [str],
        },
    },
    "revision": int,
    "members": [str],
    "cluster_id": str,
    "backup": str,
}
REPLACED: Final = {"member": str, "id": str, "aside": str}

ALERT: Final = {"id": str, "about": str, "severity": str, "text": str, "remedy": str, "since": Maybe(str)}
DECISION: Final = {"action": str, "about": str, "state": str, "need": str, "wait": str}
"""`state`: acts, waits or rests."""
ENTRY: Final = {
    "time": str,
    "event": str,
    "host": str,
    "action": Maybe(str),
    "about": Maybe(str),
    "reason": Maybe(str),
    "result": Maybe(str),
    "detail": Maybe(str),
}

RESULTS: Final[dict[str, Any]] = {
    "balsadm": {},
    "status": {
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
    "doctor": {
        "checks": [str],
        "not_checked": [str],
        "members": [str],
        "unread": [{"source": str, "about": str, "reason": str}],
        "diagnoses": [
            dict.fromkeys(("member", "host", "state", "log_line", "message_id", "log_command", "error"), str)
            | {"running": bool, "is_fatal": bool}
        ],
    },
    "du": {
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
    },
    "explain": {
        "messages": [
            {"id": str, "message": str, "means": str, "do": str, "count": int, "last_seen": str, "past": bool}
        ],
        "logged_prefixes": [LOGGED],
        "logged_clients": [LOGGED],
    },
    "top": {
        "from": str,
        "to": str,
        "summary": str,
        "members": [TOP_MEMBER],
        "methods": [{"name": str, "calls_per_s": float, "failed_per_s": float, "latency_s": Maybe(float)}],
        "leases_per_s": dict.fromkeys(("granted", "renewed", "expired"), float),
        "prefixes": [LOAD],
        "clients": [LOAD],
        "logged_prefixes": [LOGGED],
        "logged_clients": [LOGGED],
        "notes": [str],
        "unread": [{"source": str, "about": str, "reason": str}],
        "episodes": [{"from": str, "to": str, "id": str, "about": str}],
    },
    "check-disk": {"plan": [str], "disks": [DISK]},
    "protect": {
        **dict.fromkeys(("name", "path", "unit", "sheet"), str),
        "changed": bool,
        "plan": [str],
        "targets": [{"target": str, "backup": str, "encrypted": bool, "restored": bool, "standby": bool}],
        "ways": [str],
    },
    "backup run": {
        **MANIFEST,
        "name": str,
        "made_by": str,
        "target": str,
        "proven": bool,
        "sent_parts": int,
        "kept": int,
        "removed": [str],
        "seconds": {str: float},
    },
    "backup follow": {"revision": int},
    "backup check": {"target": str, "exclusive": bool, "removes": bool},
    "backup list": {
        "target": str,
        "backups": [BACKUP],
        "timelines": [TIMELINE],
        "changes": [CHANGES],
        "snapshots": [{"name": str, "modified": str, "size": int}],
    },
    "backup show": {**MANIFEST, "name": str, "target": str, "state": str, "verdicts": [str]},
    "backup verify": {
        "name": str,
        "drilled": bool,
        "parts": int,
        "keys": int,
        "changes": int,
        "revision": int,
        "backup": str,
    },
    "backup prune": {"kept": [str], "removed": [str], "leavings": int},
    "backup schedule": {"name": str, "every": str, "command": [str]},
    "restore": {**REPAIR, **REBUILT, "name": str, **PUT_BACK},
    "rollback": {**POINT, "path": TEXT, "backup": str, **PUT_BACK},
    "recover leader": {**REPAIR, "member": str},
    "recover space": {
        **REPAIR,
        "shares": [{"prefix": str, "bytes": int, "revisions": int, "keys": int}],
        "responsible": RESPONSIBLE,
        "auto_compaction_retention": str,
        "size_before": int,
        "size_after": int,
    },
    "get": {**POINT, "key": TEXT, "revision": int, "backup": str, **KEY_VERSION},
    "ls": {
        **POINT,
        "prefix": TEXT,
        "revision": int,
        "backup": str,
        "count": int,
        "keys": [{"key": TEXT, "mod_revision": int}],
    },
    "diff": {**POINT, "prefix": TEXT, "from": int, "to": int, "backup": str, **DIFFERENCES},
    "history": {
        **POINT,
        "key": TEXT,
        "revision": int,
        "backup": str,
        "more": bool,
        "versions": [{"revision": int, "deleted": bool, "time": Maybe(str), **KEY_VERSION}],
    },
    "restart": {**REPAIR, "diffs": [{"member": str, "diff": str}], "restarted": [str], "backup": str},
    "upgrade": {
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
    "certs": {"certificates": [CERTIFICATE]},
    "certs renew": {**REPAIR, **RENEWED, "requests": [str]},
    "certs install": {**REPAIR, **RENEWED},
    "member add": {**REPAIR, "member": str, "id": str, "client_urls": [str], "voters": int, "lost_writes": LOST_WRITES},
    "member remove": {**REPAIR, "member": str, "id": str, "aside": str, "voters": int, "lost_writes": LOST_WRITES},
    "member move": {**REPAIR, **DIFFS, "member": str, "id": str, "peer_urls": [str], "client_urls": [str]},
    "cluster create": {**REPAIR, "name": str, "id": str, "endpoints": [str], "pki": str},
    "recover": {"situation": str, "plan": [str], "steps": [{"command": str, "code": int, "result": {}}]},
    "recover member": {**REPAIR, **REPLACED, "lost_writes": LOST_WRITES},
    "recover quorum": {**REPAIR, **REBUILT},
    "recover data": {**REPAIR, **REBUILT},
    "recover reset": {**REPAIR, **REBUILT},
    "recover abandon": {**REPAIR, "steps": {str: str}},
    "recover clean": {"plan": [str], "leftovers": [{"host": str, "path": str, "bytes": int, "is_old": bool}]},
    "recover resume": {**REPAIR, **REPLACED, **REBUILT, "size_before": int, "size_after": int},
    "k8s ls": {
        **POINT,
        "revision": int,
        "backup": str,
        "count": int,
        "objects": [{"kind": str, "namespace": str, "name": str, "key": TEXT}],
    },
    "k8s get": {**POINT, "revision": int, "backup": str, "key": TEXT, "object": {}},
    "k8s delete": {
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
    "k8s undo": {
        **POINT,
        "copy": str,
        "backup": str,
        "missing": int,
        "leased": int,
        "plan": [str],
        "changed_meanwhile": [TEXT],
    },
    "guard": {"troubles": [ALERT], "actions": [DECISION]},
    "guard status": {
        "running": bool,
        "looked": str,
        "queued": [{"channel": str, "messages": int}],
        "troubles": [ALERT],
        "actions": [DECISION],
        "journal": [ENTRY],
    },
    "guard pause": {"until": str},
    "guard resume": {"plan": [str]},
    "guard test": {"ways": [str]},
    "guard install": {"name": str, "command": [str]},
    "audit": {"files": [str], "more": bool, "entries": [{}]},
    "ui": {},
    "cluster add": CLUSTER,
    "cluster list": {"clusters": [CLUSTER]},
    "cluster show": {**CLUSTER, "settings": {}},
    "cluster use": CLUSTER,
    "cluster remove": {"name": str, "file": str, "copy": str},
    "demo": {},
    "demo break": {"scenario": str, "repair": str},
    "completion": {"script": str},
    "version": {"version": str, "python": str, "commit": str, "compiled": bool},
}
"""Fields of `result` by command. A command that ended early may lack any of them."""

for _command in ("restart", "upgrade", "certs renew", "member add", "member move", "cluster create"):
    RESULTS["recover resume"] = RESULTS[_command] | RESULTS["recover resume"]
for _command in ("backup run", "backup check", "backup prune"):
    RESULTS[_command]["copy"] = {name: Maybe(shape) for name, shape in RESULTS[_command].items()}
FINDING: Final = {
    "id": str,
    "severity": str,
    "about": str,
    "facts": {},
    "remedy": str,
    "otherwise": Maybe(str),
    "cause": Maybe({"id": str, "about": str}),
}


def schema_of(command: str) -> dict[str, Any]:
    """The whole JSON object of a command, as JSON Schema."""
    envelope = {
        "format": int,
        "command": str,
        "cluster": str,
        "code": int,
        "result": RESULTS[command],
        "findings": [FINDING],
        "next": Maybe([str]),
        "next_details": Maybe([{"command": str, "description": str, "changes": bool}]),
    }
    schema = _schema(envelope)
    # A command that ended early reports fewer fields.
    schema["properties"]["result"].pop("required", None)
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", "title": f"balsadm {command}", **schema}


def _schema(shape: Any) -> dict[str, Any]:
    if isinstance(shape, Maybe):
        return _schema(shape.shape)
    if isinstance(shape, list):
        return {"type": "array", "items": _schema(shape[0])}
    if isinstance(shape, dict):
        if str in shape:
            return {"type": "object", "additionalProperties": _schema(shape[str])}
        schema: dict[str, Any] = {"type": "object"}
        if shape:
            schema["properties"] = {name: _schema(field) for name, field in shape.items()}
            schema["required"] = [name for name, field in shape.items() if not isinstance(field, Maybe)]
        return schema
    if shape is bytes:
        return {"type": ["string", "object"]}
    return {"type": {str: "string", int: "integer", float: "number", bool: "boolean"}[shape]}


def print_schema(console: Console, command: str) -> None:
    console.print(json.dumps(schema_of(command), indent=2))
