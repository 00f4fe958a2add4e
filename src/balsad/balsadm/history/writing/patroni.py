"""Which keys of Patroni may go back in time, so that PostgreSQL loses no committed row. It is pure.

The keys of one *scope*, such as /service/pg/, decide who is promoted. Their old values name the wrong nodes:

    leader               the node that finds its name here promotes itself, however far it lags
    sync                 the standby that is named here ignores a primary that is ahead of it
    failover, failsafe   only the nodes that are named here can be elected

So these keep their present values, and are left out if those are unknown. Without a leader, however, the first node to
respond wins the election, and the primary is restarting because it has lost etcd. A *barrier*, a key with a lease that
no process renews, therefore delays the election until all nodes can compare their positions:

    usually              `leader` with an empty value, which no node can acquire
    with failsafe_mode   `status` with a position that no standby has reached. The primary may still be running: it
                         takes the leader key and rewrites `status`, whereas an empty `leader` would demote it
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

LEADER: Final = b"leader"
SYNC: Final = b"sync"
INITIALIZE: Final = b"initialize"
_CONFIG: Final = b"config"
_STATUS: Final = b"status"
_MEMBERS: Final = b"/members/"
_NAMING_NODES: Final = (LEADER, SYNC, b"failover", b"failsafe")
_PROGRESS: Final = (_STATUS, b"history", INITIALIZE)
"""They describe the databases, which do not go back in time. An old value is better than none."""
NAMES: Final = (*_NAMING_NODES, *_PROGRESS, _CONFIG)
_SUFFIXES: Final = tuple(b"/" + name for name in NAMES)
_DEFAULT_TTL_S: Final = 30
_BARRIER_TTLS: Final = 2
"""A primary has one TTL to shut down, as in any outage, and another to start as a standby."""
_UNREACHED_LSN: Final = 1 << 62


class Barrier(NamedTuple):
    key: bytes
    value: bytes
    ttl_s: int


class ScopeChanges(NamedTuple):
    """How the restored keys of a scope differ from the old ones."""

    present: list[bytes]
    """The keys that keep their present values."""
    left_out: list[bytes]
    barrier: Barrier | None


def may_belong(key: bytes) -> bool:
    """Whether the functions below need this key."""
    return key.endswith(_SUFFIXES) or _MEMBERS in key


def find_scopes(values: Mapping[bytes, bytes]) -> set[bytes]:
    """The prefixes, each with its last slash, below which these keys show a Patroni cluster."""
    scopes = set()
    for key, value in values.items():
        directory, separator, _ = key.rpartition(_MEMBERS)
        if separator and "api_url" in _json_object(value):
            scopes.add(directory + b"/")
        elif key.endswith(b"/" + INITIALIZE) and value.isdigit():  # PostgreSQL's system identifier
            scope = key.removesuffix(INITIALIZE)
            if _json_object(values.get(scope + _CONFIG, b"")):
                scopes.add(scope)
    return scopes


def restore_scope(scope: bytes, old: Mapping[bytes, bytes], present: Mapping[bytes, bytes]) -> ScopeChanges:
    """`present` is empty if the cluster cannot be read."""
    barrier = None if present.get(scope + LEADER) else _barrier(scope, {**old, **present})
    changes = ScopeChanges([], [], barrier)
    for name in (*_NAMING_NODES, *_PROGRESS):
        key = scope + name
        is_outdated_barrier = barrier is not None and key in (barrier.key, scope + LEADER)
        if key in present and not is_outdated_barrier:
            changes.present.append(key)
        elif key in old and name in _NAMING_NODES:
            changes.left_out.append(key)
    return changes


def _barrier(scope: bytes, values: Mapping[bytes, bytes]) -> Barrier:
    config = _json_object(values.get(scope + _CONFIG, b""))
    configured = str(config.get("ttl"))
    ttl_s = _BARRIER_TTLS * (int(configured) if configured.isdecimal() else _DEFAULT_TTL_S)
    if str(config.get("failsafe_mode")).lower() in ("true", "on", "yes", "1"):
        status = _json_object(values.get(scope + _STATUS, b"")) | {"optime": _UNREACHED_LSN}
        return Barrier(scope + _STATUS, json.dumps(status).encode(), ttl_s)
    return Barrier(scope + LEADER, b"", ttl_s)


def _json_object(value: bytes) -> dict[str, Any]:
    """Empty for any other value."""
    try:
        parsed = json.loads(value)
    except (ValueError, RecursionError):
        return {}
    return parsed if isinstance(parsed, dict) else {}
