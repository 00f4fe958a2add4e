"""The rule for Patroni's keys: balsadm never causes a promotion that Patroni would have refused. It is pure.

The keys of one *scope*, such as /service/pg/, describe PostgreSQL, which does not go back in time. Old values mislead:

    leader               the node that finds its name here promotes itself, however far it lags
    sync                 the standby that is named here ignores a primary that is ahead of it
    failover, failsafe   only the nodes that are named here can be elected
    status               a standby is refused if it is far behind this position, so an old one admits any standby
    members/NAME         the position of a node

If the present keys are known, all of them stay. Otherwise the keys that name nodes are left out, and the election is
*closed*: `status` gets a position that no standby can reach, and a record of the nodes that the old keys name.

    {"optime": 36893488147419103232, "balsadm": {"nodes": ["db1", "db2"], "optime": 50331648}}

That has no expiry, because a node may be away for any time. A primary that has kept running is not affected: it takes
the leader key, and rewrites `status`. Otherwise each node *reports* its position by writing its member key again. Once
all have, `status` gets a position that only the newest node passes, and Patroni holds its own election.

Source: Patroni ha.py, `is_healthiest_node`, `is_lagging` and `process_unhealthy_cluster`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

LEADER: Final = b"leader"
STATUS: Final = b"status"
INITIALIZE: Final = b"initialize"
CONFIG: Final = b"config"
MEMBERS: Final = b"members/"
_SYNC: Final = b"sync"
_FAILSAFE: Final = b"failsafe"
_OPTIME: Final = b"optime/leader"
"""What Patroni has in place of `status` before release 2.1."""
DECIDING: Final = (LEADER, _SYNC, b"failover", _FAILSAFE, CONFIG)
"""The keys that change only when the roles of the nodes, or the rules for them, do."""
_HARMLESS: Final = (CONFIG, INITIALIZE, b"history")
"""An old value of these is better than none."""
NAMES: Final = (_OPTIME, STATUS, *DECIDING, INITIALIZE, b"history")
_SUFFIXES: Final = tuple(b"/" + name for name in NAMES)
_KUBERNETES: Final = b"/registry/"
_RECORD: Final = "balsadm"
_UNREACHED: Final = 1 << 65
"""Above every position, even with the highest `maximum_lag_on_failover`."""
_POSITION_MAX: Final = 1 << 61
_DEFAULT_TTL_S: Final = 30
_DEFAULT_LAG_BYTES: Final = 1 << 20
_LEADING_ROLES: Final = ("primary", "master", "standby_leader")
Values = Mapping[bytes, bytes]


def scope_of(key: bytes) -> bytes | None:
    """The scope, with its last slash, of a key that is named like one of Patroni's; None for any other."""
    if key.startswith(_KUBERNETES):
        return None
    directory, separator, name = key.rpartition(b"/" + MEMBERS)
    if separator and b"/" not in name:
        return directory + b"/"
    if key.endswith(_SUFFIXES):
        return next(key.removesuffix(suffix) + b"/" for suffix in _SUFFIXES if key.endswith(suffix))
    return None


def find_scopes(values: Values) -> set[bytes]:
    """The scopes in which these keys show a Patroni cluster."""
    scopes = set()
    for key, value in values.items():
        if (scope := scope_of(key)) is None:
            continue
        is_node = key.startswith(scope + MEMBERS) and "api_url" in _json_object(value)
        is_system_id = key == scope + INITIALIZE and value.isdigit()
        if is_node or (is_system_id and _json_object(values.get(scope + CONFIG, b""))):
            scopes.add(scope)
    return scopes


# ---- going back in time


class ScopeVerdict(NamedTuple):
    """The keys of a scope that do not get their old values."""

    kept: frozenset[bytes]
    """They stay as they are at present: with their values, or absent."""
    closing: dict[bytes, bytes]
    """The values that close the election; empty if the present keys stay."""
    awaited: tuple[str, ...] | None
    """The nodes for which the election then waits; None if it is open. It may have been closed before."""


def judge_scope(scope: bytes, old: Values, present: Values) -> ScopeVerdict:
    """`present` is empty if it is unknown."""
    keys = frozenset(key for key in (*old, *present) if scope_of(key) == scope)
    # Only a leader writes these. Without any, the keys were lost, even if the standbys have registered again.
    if any(present.get(scope + name) for name in (LEADER, STATUS, _OPTIME)):
        record = _record(scope, present)
        return ScopeVerdict(keys, {}, None if record is None else record.nodes)

    earlier = _record(scope, old)
    nodes = _distinct([*_named_nodes(scope, old), *_named_nodes(scope, present), *(earlier.nodes if earlier else ())])
    status = _json_object(old.get(scope + STATUS, b""))
    position = earlier.position if earlier else _number(status.get("optime", old.get(scope + _OPTIME)), 0)
    stored = {"nodes": nodes, "optime": position if position < _POSITION_MAX else 0}
    closing = {scope + STATUS: json.dumps(status | {"optime": _UNREACHED, _RECORD: stored}).encode()}
    if scope + _OPTIME in old:
        closing[scope + _OPTIME] = b"%d" % _UNREACHED
    returning = {scope + name for name in _HARMLESS} - present.keys()
    return ScopeVerdict(keys - returning - closing.keys(), closing, nodes)


def _named_nodes(scope: bytes, values: Values) -> Iterator[str]:
    yield from _members(scope, values)
    yield values.get(scope + LEADER, b"").decode(errors="replace")
    sync = _json_object(values.get(scope + _SYNC, b""))
    for names in (sync.get("leader"), sync.get("sync_standby")):
        if isinstance(names, str):
            yield from (name.strip() for name in names.split(",") if name.strip() != "*")
    yield from _json_object(values.get(scope + _FAILSAFE, b""))
    # The leader retains the replication slot of a node for a while after its member key has expired.
    yield from _strings(_json_object(values.get(scope + STATUS, b"")).get("retain_slots"))


def _distinct(names: list[str]) -> tuple[str, ...]:
    """Sort the names. Of those that mean one node, the first is kept."""
    return tuple(sorted({_slot_name(name): name for name in reversed(names) if name}.values()))


def _slot_name(node: str) -> str:
    """The name of a node's replication slot, which is the same for all spellings in Patroni's keys."""
    return re.sub(r"[^a-z0-9_]", lambda match: "_" if match[0] in "-." else f"u{ord(match[0]):04d}", node.lower())[:63]


# ---- opening the election


class Write(NamedTuple):
    key: bytes
    expected: bytes | None
    """The value that the key must still have; None if it must be absent."""
    value: bytes
    ttl_s: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ClosedElection:
    absent: tuple[str, ...]
    """The nodes that have not reported."""
    is_starting: bool
    """Whether Patroni runs on all of those, and only PostgreSQL does not yet."""
    is_ready: bool
    """Whether it can be opened without a loss. If not, and no node is absent, the old keys miss a node."""
    has_reports: bool
    opening: tuple[Write, ...]
    """The writes, in their order, that let the newest of the nodes that have reported become the primary."""


class _Record(NamedTuple):
    nodes: tuple[str, ...]
    position: int
    """The primary's last position in the old keys."""


class _Report(NamedTuple):
    name: str
    position: int
    timeline: int
    """0 if the node could not read it."""
    is_leading: bool
    may_be_promoted: bool


def closed_election(scope: bytes, values: Values) -> ClosedElection | None:
    """Describe the election from the present keys; None if it is open."""
    if (record := _record(scope, values)) is None:
        return None
    members = _members(scope, values)
    reports = [report for name, fields in members.items() if (report := _report(name, fields))]
    lag_bytes = _number(_config(scope, values).get("maximum_lag_on_failover"), _DEFAULT_LAG_BYTES)

    # A node that the old keys do not name counts too, unless it has no data.
    registered = [name for name, fields in members.items() if fields.get("role") != "uninitialized"]
    reported = {_slot_name(report.name) for report in reports}
    absent = tuple(name for name in _distinct([*registered, *record.nodes]) if _slot_name(name) not in reported)
    has_old_rows = any(report.position + lag_bytes >= record.position for report in reports)
    is_ready = bool(record.nodes) and not absent and has_old_rows

    if name := leader(scope, values):  # it has kept running, or was chosen by `_opening` or by the operator
        positions = [report.position for report in reports if report.name == name and report.is_leading]
        is_ready, opening = bool(positions), _set_position(scope, values, max(positions, default=record.position))
    elif reports:
        opening = _opening(scope, values, reports, lag_bytes)
    else:
        opening = _set_position(scope, values, record.position)
    is_starting = bool(absent) and all(name in members for name in absent)
    return ClosedElection(
        absent=absent, is_starting=is_starting, is_ready=is_ready, has_reports=bool(reports), opening=opening
    )


def _opening(scope: bytes, values: Values, reports: list[_Report], lag_bytes: int) -> tuple[Write, ...]:
    last_timeline = max(report.timeline for report in reports)
    current = [report for report in reports if report.timeline in (0, last_timeline)]
    newest = max(current, key=lambda report: (report.may_be_promoted, report.position))
    last_position = max(report.position for report in current)
    # Patroni compares only positions. A former primary can have the highest, with rows that were given up in a
    # failover, so the newest node then gets the leader key. If it does not take over, the election is still closed.
    is_outbid = any(report.position >= newest.position for report in reports if report not in current)
    if is_outbid and not any(report.is_leading for report in current):
        if not newest.may_be_promoted or newest.position + lag_bytes < last_position:
            return ()
        return (Write(scope + LEADER, None, newest.name.encode(), ttl_s(scope, values)),)
    # Patroni admits a node that is up to `lag_bytes` behind this position.
    return _set_position(scope, values, max(newest.position + lag_bytes, last_position))


def catching_up(scope: bytes, values: Values, last: Values) -> Write | None:
    """The write that gives kept keys the `last` position that the old cluster had; None if they are not behind it."""
    key = scope + STATUS
    own, wanted = (_number(_json_object(keys.get(key, b"")).get("optime"), 0) for keys in (values, last))
    return Write(key, values.get(key), last[key]) if own < wanted < _POSITION_MAX else None


def _set_position(scope: bytes, values: Values, position: int) -> tuple[Write, ...]:
    status = _json_object(values[scope + STATUS]) | {"optime": position}
    del status[_RECORD]
    write = Write(scope + STATUS, values[scope + STATUS], json.dumps(status).encode())
    if values.get(scope + _OPTIME) == b"%d" % _UNREACHED:
        return Write(scope + _OPTIME, values[scope + _OPTIME], b"%d" % position), write
    return (write,)


def _report(name: str, fields: Mapping[str, Any]) -> _Report | None:
    """None until the node's PostgreSQL runs."""
    position = fields.get("xlog_location")
    if fields.get("state") != "running" or not isinstance(position, int) or position <= 0:
        return None
    tags = fields["tags"] if isinstance(fields.get("tags"), dict) else {}
    is_excluded = bool(tags.get("nofailover")) or _number(tags.get("failover_priority"), 1) <= 0
    return _Report(
        name, position, _number(fields.get("timeline"), 0), fields.get("role") in _LEADING_ROLES, not is_excluded
    )


# ---- reading values


def leader(scope: bytes, values: Values) -> str:
    """Empty without one."""
    return values.get(scope + LEADER, b"").decode(errors="replace")


def ttl_s(scope: bytes, values: Values) -> int:
    """The time within which a running node renews its keys."""
    return max(1, _number(_config(scope, values).get("ttl"), _DEFAULT_TTL_S))


def _config(scope: bytes, values: Values) -> dict[str, Any]:
    return _json_object(values.get(scope + CONFIG, b""))


def _members(scope: bytes, values: Values) -> dict[str, dict[str, Any]]:
    prefix = scope + MEMBERS
    return {
        key.removeprefix(prefix).decode(errors="replace"): _json_object(value)
        for key, value in values.items()
        if key.startswith(prefix) and scope_of(key) == scope
    }


def _record(scope: bytes, values: Values) -> _Record | None:
    stored = _json_object(values.get(scope + STATUS, b"")).get(_RECORD)
    if not isinstance(stored, dict):
        return None
    return _Record(tuple(_strings(stored.get("nodes"))), _number(stored.get("optime"), 0))


def _strings(value: object) -> list[str]:
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []


def _number(value: Any, default: int) -> int:
    try:
        return int(value)
    except (ValueError, TypeError, OverflowError):
        return default


def _json_object(value: bytes) -> dict[str, Any]:
    """Empty for any other value."""
    try:
        parsed = json.loads(value)
    except (ValueError, RecursionError):
        return {}
    return parsed if isinstance(parsed, dict) else {}
