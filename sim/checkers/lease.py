"""Lease checker: leases never expire early, expire eventually, and their keys are deleted atomically.

A lease must live for the TTL in the response to its last renewal, counted from the request, less the lead of the
fastest clock. A revoked lease may end at any time. No renewal is confirmed after the lease has expired.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from sim.checkers.linearizable import acknowledged_revisions
from sim.history import DONE, REFUSED, UNKNOWN, History, LeaseStep
from sim.requests import Delete, KeyValue, Request, Txn, covers

if TYPE_CHECKING:
    from sim.checkers.linearizable import Truth

SHOWN_MAX = 5


def check_leases(history: History, truth: Truth) -> list[str]:
    """Return the first violations of the lease guarantees, as sentences; none if the history is correct."""
    wrong: list[str] = []
    by_lease: dict[int, list[LeaseStep]] = {}
    for step in history.leases:
        by_lease.setdefault(step.lease, []).append(step)
    ends = _ends(history, truth)
    for lease, steps in by_lease.items():
        wrong += _check_responses(lease, steps, truth)
        wrong += _check_renewals(history, lease, steps)
        if lease in ends:
            wrong += _check_end(history, lease, steps, ends[lease])
    wrong += _check_last(history)
    return wrong[:SHOWN_MAX]


Deletions = dict[bytes, tuple[int, float]]
"""For each key of a lease: the revision of its deletion, and when a watch first reported it."""


def _ends(history: History, truth: Truth) -> dict[int, Deletions]:
    """Return, by lease, the deletions of its keys that watches reported and that no client can have caused."""
    client_write_revisions = acknowledged_revisions(history)
    indeterminate = [operation.request for operation in history.operations if operation.outcome == UNKNOWN]
    changes_by_key: dict[bytes, dict[int, KeyValue | None]] = {}
    for revision in sorted(truth.events):
        for key, kv in truth.events[revision].items():
            changes_by_key.setdefault(key, {})[revision] = kv
    ends: dict[int, Deletions] = {}
    for watch in history.watches:
        for message in watch.messages:
            for event in message.events:
                if not event.is_delete:
                    continue
                key, revision = event.kv.key, event.kv.mod
                if revision in client_write_revisions or any(_may_delete(request, key) for request in indeterminate):
                    continue
                before = [kv for at, kv in changes_by_key.get(key, {}).items() if at < revision]
                kv = before[-1] if before else None
                if kv is None or not kv.lease:
                    continue
                gone = ends.setdefault(kv.lease, {})
                known = gone.get(key)
                if known is None or message.at < known[1]:
                    gone[key] = revision, message.at
    return ends


def _may_delete(request: Request, key: bytes) -> bool:
    match request:
        case Delete():
            return covers(request.key, request.end, key)
        case Txn():
            return any(_may_delete(op, key) for op in request.success + request.failure)
        case _:
            return False


def _check_end(history: History, lease: int, steps: list[LeaseStep], gone: Deletions) -> Iterator[str]:
    """Find a lease whose keys were not deleted at one revision, or that ended before its promised time."""
    revisions = sorted({revision for revision, _ in gone.values()})
    if len(revisions) > 1:
        yield f"lease {lease} lost its keys one after the other: {gone}"
    observed_at = min(at for _, at in gone.values())
    revocations = [step for step in steps if step.kind == "revoke" and step.outcome != REFUSED]
    if any(step.invoked <= observed_at for step in revocations):
        return
    for step in steps:
        if step.kind in ("grant", "renew") and step.outcome == DONE and step.reported_ttl > 0:
            lives_until = step.invoked + step.reported_ttl / history.clock_rate_max
            if observed_at < lives_until:
                yield (
                    f"lease {lease} was over at {observed_at:.3f}, but its {step.kind} at {step.invoked:.3f} "
                    f"promised {step.reported_ttl} s"
                )


def _check_renewals(history: History, lease: int, steps: list[LeaseStep]) -> Iterator[str]:
    """Find renewals that outlive the lease on any member, whether or not a watch reported its end."""
    ended_at = history.lease_ends.get(lease, float("inf"))
    is_revoked = any(step.kind == "revoke" and step.invoked <= ended_at for step in steps)
    for step in steps:
        if step.kind != "renew" or step.outcome != DONE or step.reported_ttl <= 0:
            continue
        promised_s = 0.0 if is_revoked else step.reported_ttl / history.clock_rate_max
        if ended_at < step.invoked + promised_s:
            yield f"the renewal at {step.invoked:.3f} outlives lease {lease}, which ended at {ended_at:.3f}"


def _check_responses(lease: int, steps: list[LeaseStep], truth: Truth) -> Iterator[str]:
    """Find wrong responses: too short a TTL, a lease that returns after its end, or keys that it never had."""
    reported_gone_at = float("inf")
    for step in sorted(steps, key=_by_call):
        if step.outcome != DONE:
            continue
        is_gone = (step.kind == "renew" and step.reported_ttl <= 0) or (step.kind == "ask" and not step.is_known)
        if step.kind == "grant" and step.reported_ttl < step.ttl:
            yield f"lease {lease} was granted {step.reported_ttl} s instead of {step.ttl}"
        if is_gone or step.kind == "revoke":
            reported_gone_at = min(reported_gone_at, step.returned)
        elif step.invoked > reported_gone_at:
            yield f"lease {lease} lives at {step.invoked:.3f}, after it was said to be gone at {reported_gone_at:.3f}"
        if step.kind == "ask" and not is_gone:
            held = _held(lease, truth)
            if tuple(sorted(step.keys)) not in held:
                yield f"lease {lease} was said to hold {step.keys}, it only ever held {held}"


def _held(lease: int, truth: Truth) -> list[tuple[bytes, ...]]:
    """Each successive set of keys that was attached to a lease.

    A response may carry any of them: a follower forwards the leader's current state under its own revision, and a
    deposed leader may still respond.
    """
    keys: set[bytes] = set()
    held: list[tuple[bytes, ...]] = [()]
    for revision in sorted(truth.events):
        for key, kv in truth.events[revision].items():
            if kv is not None and kv.lease == lease:
                keys.add(key)
            else:
                keys.discard(key)
        if tuple(sorted(keys)) != held[-1]:
            held.append(tuple(sorted(keys)))
    return held


def _by_call(step: LeaseStep) -> float:
    return step.invoked


def _check_last(history: History) -> Iterator[str]:
    """Find leases, and keys of leases, that are left at the end of the run."""
    for final in history.finals:
        if final.leases:
            yield f"{final.machine} still has leases {final.leases} at the end"
        left = [kv.key for kv in final.kvs if kv.lease]
        if left:
            yield f"{final.machine} still has keys of leases at the end: {left}"
