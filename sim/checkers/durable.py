"""Checker of durability: acknowledged writes survive all crashes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sim.checkers.linearizable import acknowledged_revisions
from sim.history import DONE, FinalState, History
from sim.requests import Put, Txn, TxnResult

if TYPE_CHECKING:
    from sim.checkers.linearizable import Truth

SHOWN_MAX = 5


def check_durable(history: History, truth: Truth) -> list[str]:
    acknowledged = _acknowledged(history)
    newest = max(acknowledged_revisions(history), default=1)
    violations: list[str] = []
    for final in history.finals:
        if final.revision < newest:
            violations.append(f"{final.machine} ended at revision {final.revision}, {newest} was acknowledged")
        violations += _missing(final, acknowledged, truth)
    return violations[:SHOWN_MAX]


def _acknowledged(history: History) -> dict[bytes, tuple[int, bytes]]:
    """The newest acknowledged put of every key: its revision and value."""
    writes: dict[bytes, tuple[int, bytes]] = {}
    for operation in history.operations:
        if operation.outcome != DONE:
            continue
        request, result = operation.request, operation.result
        puts: list[Put] = []
        if isinstance(request, Put):
            puts = [request]
        elif isinstance(request, Txn) and isinstance(result, TxnResult):
            branch = request.success if result.succeeded else request.failure
            puts = [op for op in branch if isinstance(op, Put)]
        for put in puts:
            if operation.revision > writes.get(put.key, (0, b""))[0]:
                writes[put.key] = operation.revision, put.value
    return writes


def _missing(final: FinalState, acknowledged: dict[bytes, tuple[int, bytes]], truth: Truth) -> list[str]:
    """The acknowledged puts that a member lacks at the end, although no later write has replaced or deleted them."""
    present = {kv.key: kv for kv in final.kvs}
    deleted: dict[bytes, int] = {}
    for revision, events in truth.events.items():
        for key, kv in events.items():
            if kv is None:
                deleted[key] = max(deleted.get(key, 0), revision)
    violations: list[str] = []
    for key, (revision, value) in acknowledged.items():
        kv = present.get(key)
        if kv is None:
            if deleted.get(key, 0) < revision:
                violations.append(f"{final.machine} lost {key!r} of revision {revision}")
        elif kv.mod < revision:
            violations.append(f"{final.machine} has {key!r} of revision {kv.mod}, {revision} was acknowledged")
        elif kv.mod == revision and kv.value != value:
            violations.append(f"{final.machine} has another value for {key!r} of revision {revision}")
    return violations
