"""Shapes of JSON results that several commands share.

A shape is written in Python's types: `{"revision": int}`, `[str]` for a list, `Maybe(int)` for a field that may be
missing, `{str: int}` for names that are data. Fields are added, never renamed.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

Shape = dict[Any, Any]


class Maybe(NamedTuple):
    """An optional field."""

    shape: Any


class OrNull(NamedTuple):
    """A value that may be null."""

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
VOLUME: Final = {"path": str, "size": int, "free": int, "parts": {str: int}}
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
    **dict.fromkeys(("calls_per_s", "logins_per_s", "new_watches_per_s", "cpu_limit", "throttled"), Maybe(float)),
    **dict.fromkeys(("connections", "keys", "raft_log_bytes", "memory_limit"), Maybe(int)),
    "volumes": Maybe([VOLUME]),
}
ADDRESS: Final = {
    "address": str,
    "connections": int,
    **dict.fromkeys(("new_connections_per_s", "packets_per_s", "received_bytes_per_s", "sent_bytes_per_s"), float),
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
    "v2_index": int,
    "v2_lacks": [str],
    "v2": {"size": int, "sha256": str},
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
    "times": Maybe([{"from": str, "to": str}]),
    "left_out": Maybe([str]),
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
    "delivered": {
        "revision": int,
        "evidence": str,
        **dict.fromkeys(("backup", "time", "time_after", "time_before", "timeline", "target"), Maybe(str)),
    },
}
_PREFIXES: Final = [{"prefix": str, "count": int}]
COPY: Final = {
    "name": str,
    "kind": str,
    "revision": int,
    "is_damaged": bool,
    "owner": str,
    "continued_by": str,
    "judgement": Maybe(str),
    "keys": Maybe(int),
    "own_keys": Maybe(int),
    "prefixes": Maybe(_PREFIXES),
}
_KEY_LIST: Final = {"count": int, "summary": str, "names": [str]}
POSSIBLE_LOSS: Final = {
    "name": str,
    "kind": str,
    "revision": int,
    "is_damaged": bool,
    "keys": _KEY_LIST,
    "command": str,
}
LOST_WRITES: Final = {
    "keys": [
        {
            "members": [str],
            "own": _KEY_LIST,
            "conflicts": _KEY_LIST,
            "deleted": _KEY_LIST,
            "may_be_deleted": bool,
            "judgement": Maybe(str),
        }
    ],
    "state": str,
    "count": int,
    "is_open": bool,
    "unexamined": [str],
    "keys_only": [str],
    "v2": [{"member": str, "count": Maybe(int), "prefixes": [str]}],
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
WRITTEN: Final = {"written": int, "unconfirmed": [TEXT], "undo": str}
"""`unconfirmed` is present if the writes were cut off. Those keys may have been written too."""
PUT_BACK: Final = {
    **COUNTS,
    **WRITTEN,
    "plan": [str],
    "changed_meanwhile": [TEXT],
    "owners_unchecked": int,
    "commands": [str],
}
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
    "leased": int,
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
