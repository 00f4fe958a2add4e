"""Linearizability checker: the operations must have a sequential order that is consistent with real time.

Responses have revisions, so the order of completed operations is known. The search only has to place indeterminate
writes (those without a response) and the ends of leases, each at a revision that no completed write has claimed. Reads
of the past, serializable reads and watch events show the state at a revision, whatever their own time.

A revision is claimed if a completed write has reported it, and free otherwise. The keys are divided into parts that no
write connects, and each part is searched on its own (`search`).

An observation whose revision is known has a rank, which is its position in the order: twice the revision for a write,
and one more for a read.

The result is the ground truth for the other checkers: every event of every revision.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from typing import Final, NamedTuple

from sim.checkers.keyspace import Part, State, is_write, named_keys, written_keys
from sim.checkers.search import NEVER, Item, search
from sim.history import DONE, REFUSED, History, LeaseStep, Operation
from sim.requests import KeyValue, Put, Range, RangeResult, Request, Result, Txn, TxnResult

SHOWN_MAX: Final = 5


class Known(NamedTuple):
    """A completed request for these keys: its revision, and the part of its result that concerns them."""

    source: str
    request: Request
    revision: int
    reported: Result
    is_write: bool


class Lost(NamedTuple):
    """An indeterminate write: it got no response, and may or may not have been applied."""

    source: str
    request: Request


class Found(NamedTuple):
    """An indeterminate write whose value was observed at this revision."""

    source: str
    request: Request
    revision: int


class Ended(NamedTuple):
    """A lease expired, or was revoked; at a known revision or at some free one."""

    lease: int
    revision: int = 0


class Seen(NamedTuple):
    """A key's value at a revision, None if deleted; `previous` is the value before, if it is known."""

    source: str
    revision: int
    key: bytes
    kv: KeyValue | None
    previous: KeyValue | None = None


Observation = Known | Lost | Found | Ended | Seen


class Truth:
    """All changes of keys, by revision.

    `sure` holds the writes that were acknowledged or observed. A write with an unknown outcome may be only one of
    several that explain the history.
    """

    def __init__(self) -> None:
        self.events: dict[int, dict[bytes, KeyValue | None]] = {}
        self.sure: set[tuple[int, bytes]] = set()
        self.keys: set[bytes] = set()  # the keys for which an order was found

    def add(self, revision: int, key: bytes, kv: KeyValue | None) -> None:
        self.events.setdefault(revision, {})[key] = kv

    def last(self) -> int:
        return max(self.events, default=1)


def check_linearizable(history: History) -> tuple[Truth, list[str]]:
    """Return the changes of every revision, and the violations as sentences; none if the history is linearizable."""
    truth = Truth()
    wrong = _check_order(history)
    claimed = acknowledged_revisions(history)
    last = _last_observed_revision(history)
    free = [revision for revision in range(2, last + 1) if revision not in claimed]
    wrong += _check_free(history, free)
    values, writes = _values(history)
    for part in _parts(history):
        # At a revision where keys of another part changed, none of this part did.
        own = [at for at in free if at not in writes or any(key in part for key in writes[at])]
        wrong += _check_part(history, part, claimed, own, values, truth)
    return truth, wrong


# ---- the whole keyspace


def acknowledged_revisions(history: History) -> set[int]:
    """The revisions that completed writes have reported."""
    return {
        operation.revision
        for operation in history.operations
        if operation.outcome == DONE and operation.result is not None and is_write(operation.request, operation.result)
    }


def _last_observed_revision(history: History) -> int:
    """The highest revision of any response or watch event; 1 for an empty store."""
    revisions = [operation.revision for operation in history.operations if operation.outcome == DONE]
    for watch in history.watches:
        for message in watch.messages:
            revisions += [event.kv.mod for event in message.events]
    return max([1, *revisions])


def _check_order(history: History) -> list[str]:
    """A request sees the revisions that were acknowledged before it was sent, and a write makes a newer one."""
    done = [
        operation for operation in history.operations if operation.outcome == DONE and not _is_stale(operation.request)
    ]
    # At equal times, returns sort before calls.
    calls = [(operation.invoked, True, operation.number, operation) for operation in done]
    returns = [(operation.returned, False, operation.number, operation) for operation in done]
    moments = sorted(calls + returns)
    wrong: list[str] = []
    highest: Operation | None = None
    writers: dict[int, Operation] = {}
    for _, is_call, _, operation in moments:
        if not is_call:
            if highest is None or operation.revision > highest.revision:
                highest = operation
            continue
        assert operation.result is not None
        writes = is_write(operation.request, operation.result)
        new_revisions = 1 if writes else 0
        if highest is not None and operation.revision < highest.revision + new_revisions:
            wrong.append(f"{operation} is behind {highest}, which had returned")
        if writes:
            other = writers.setdefault(operation.revision, operation)
            if other is not operation:
                wrong.append(f"one revision for two: {other} and {operation}")
    return wrong[:SHOWN_MAX]


def _is_stale(request: Request) -> bool:
    return isinstance(request, Range) and request.serializable


def _check_free(history: History, free: list[int]) -> list[str]:
    """A revision that no completed write claims was created by an indeterminate write, or by the end of a lease."""
    makers = sum(1 for operation in history.operations if operation.outcome not in (DONE, REFUSED))
    makers += len({step.lease for step in history.leases if step.kind == "grant" and step.outcome != REFUSED})
    if len(free) > makers:
        return [f"{len(free)} revisions that only {makers} unanswered writes and leases can have made: {free}"]
    return []


def _parts(history: History) -> list[Part]:
    """The keys, divided so that no write concerns more than one part."""
    keys: set[bytes] = set()
    for operation in history.operations:
        keys |= named_keys(operation.request, operation.result)
    for watch in history.watches:
        for message in watch.messages:
            keys.update(event.kv.key for event in message.events)
    universe = sorted(keys)
    group = {key: {key} for key in universe}
    by_lease: dict[int, set[bytes]] = {}
    for operation in history.operations:
        if isinstance(operation.request, Put) and operation.request.lease:
            by_lease.setdefault(operation.request.lease, set()).add(operation.request.key)
    ties = [written_keys(operation.request, universe) for operation in history.operations]
    ties += by_lease.values()
    # Merge the groups of the keys that one write or one lease ties together.
    for keys_tied in ties:
        tied = sorted(keys_tied)
        for other in tied[1:]:
            if group[other] is not group[tied[0]]:
                group[tied[0]] |= group[other]
                for key in sorted(group[tied[0]]):
                    group[key] = group[tied[0]]
    parts = []
    for key in universe:
        if key == min(group[key]):
            parts.append(Part(sorted(group[key])))
    return parts


def _values(history: History) -> tuple[dict[tuple[bytes, bytes], set[int]], dict[int, set[bytes]]]:
    """The revisions at which unique values were seen, and the keys that were seen to change at each.

    The first result maps (key, value) to its revisions, for pairs that only one put has written. It places an
    indeterminate put. The second result maps a revision to keys.
    """
    values: dict[tuple[bytes, bytes], set[int]] = {}
    writes: dict[int, set[bytes]] = {}

    def note(kv: KeyValue) -> None:
        values.setdefault((kv.key, kv.value), set()).add(kv.mod)
        writes.setdefault(kv.mod, set()).add(kv.key)

    for watch in history.watches:
        for message in watch.messages:
            for event in message.events:
                if event.is_delete:
                    writes.setdefault(event.kv.mod, set()).add(event.kv.key)
                else:
                    note(event.kv)
                if event.previous is not None:
                    note(event.previous)
    for operation in history.operations:
        results = operation.result.results if isinstance(operation.result, TxnResult) else (operation.result,)
        for result in results:
            if isinstance(result, RangeResult):
                for kv in result.kvs:
                    note(kv)
    put_counts = Counter((put.key, put.value) for operation in history.operations for put in _puts(operation.request))
    return {pair: at for pair, at in values.items() if put_counts[pair] == 1}, writes


# ---- one partition of the keys


def _check_part(
    history: History,
    part: Part,
    claimed: set[int],
    free: list[int],
    values: dict[tuple[bytes, bytes], set[int]],
    truth: Truth,
) -> list[str]:
    """Search for an order of all that concerns these keys, and add it to `truth`. Returns the violations."""
    items: list[Item[Observation]] = []
    leases = {
        operation.request.lease
        for operation in history.operations
        if isinstance(operation.request, Put) and operation.request.key in part
    }
    for lease_step in history.leases:
        if lease_step.lease in leases:
            items += _lease_items(lease_step, claimed)
    for operation in history.operations:
        items += _items(operation, part, values)
    items += _seen_items(history, part)

    def step(state: State, what: Observation, next_rank: int | None) -> Iterable[State]:
        return _step(part, free, state, what, next_rank)

    verdict = search(items, part.empty(), step)
    if verdict.is_linearizable:
        _record_order(truth, part, verdict.order)
        return []
    names = b", ".join(part.keys).decode("latin-1")
    if verdict.gave_up:
        return [f"no order found for {names} in a reasonable time; stuck at {_name(verdict.stuck)}"]
    return [f"no order explains what was seen of {names}; stuck at {_name(verdict.stuck)}"]


def _record_order(truth: Truth, part: Part, order: list[tuple[Item[Observation], Hashable]]) -> None:
    """Add the changes of a valid order to `truth`, and mark those that a client has observed as sure."""
    truth.keys.update(part.keys)
    before = part.empty().kvs
    for item, state in order:
        assert isinstance(state, State)
        what = item.operation
        for key, was, now in zip(part.keys, before, state.kvs, strict=True):
            if was != now:
                truth.add(state.written, key, now)
                if isinstance(what, Known):
                    truth.sure.add((state.written, key))
            if isinstance(what, Known) and now is not None and _is_shown(what, key):
                truth.sure.add((now.mod, key))
        if isinstance(what, Seen):
            truth.sure.add((what.revision, what.key))
        before = state.kvs


def _write_rank(revision: int) -> int:
    """The position of a write in the known order: before the reads of its revision."""
    return 2 * revision


def _read_rank(revision: int) -> int:
    return 2 * revision + 1


def _name(item: Item[Observation] | None) -> str:
    if item is None:
        return "nothing"
    what = item.operation
    return what.source if isinstance(what, Known | Lost | Found) else str(what)


def _is_shown(known: Known, key: bytes) -> bool:
    """Whether a read returned the key."""
    return isinstance(known.reported, RangeResult) and any(kv.key == key for kv in known.reported.kvs)


def _items(
    operation: Operation, part: Part, values: dict[tuple[bytes, bytes], set[int]]
) -> Iterator[Item[Observation]]:
    """The search items of one operation for these keys. A read that may be stale counts as invoked at time 0."""
    request, result = operation.request, operation.result
    if operation.outcome == REFUSED:
        return
    tied = written_keys(request, part.keys)
    if operation.outcome != DONE:
        if any(key in part for key in tied):
            seen = {at for put in _puts(request) for at in values.get((put.key, put.value), ())}
            if len(seen) == 1:
                revision = min(seen)
                yield Item(Found(str(operation), request, revision), operation.invoked, NEVER, _write_rank(revision))
            else:
                yield Item(Lost(str(operation), request), operation.invoked, NEVER, must_be=False)
        return
    assert result is not None
    revision = operation.revision
    if isinstance(request, Range):
        if not part.touches(request.key, request.end):
            return
        assert isinstance(result, RangeResult)
        projected = part.project(result)
        if request.revision:
            known = Known(str(operation), request, request.revision, projected, is_write=False)
            yield Item(known, 0.0, operation.returned, _read_rank(request.revision))
        else:
            known = Known(str(operation), request, revision, projected, is_write=False)
            called = 0.0 if request.serializable else operation.invoked
            yield Item(known, called, operation.returned, _read_rank(revision))
        return
    if isinstance(request, Txn) and not written_keys(request, list(_all_keys(request))):
        assert isinstance(result, TxnResult)
        yield from _read_only_txn_items(operation, request, result, part)
        return
    if any(key in part for key in tied):
        writes = is_write(request, result)
        known = Known(str(operation), request, revision, part.project(result), writes)
        rank = _write_rank(revision) if writes else _read_rank(revision)
        yield Item(known, operation.invoked, operation.returned, rank)


def _read_only_txn_items(operation: Operation, txn: Txn, result: TxnResult, part: Part) -> Iterator[Item[Observation]]:
    """An item for each of the transaction's ranges that concerns these keys: its ranges may span several parts."""
    branch = txn.success if result.succeeded else txn.failure
    for request, response in zip(branch, result.results, strict=True):
        if isinstance(request, Range) and isinstance(response, RangeResult) and part.touches(request.key, request.end):
            known = Known(str(operation), request, operation.revision, part.project(response), is_write=False)
            yield Item(known, operation.invoked, operation.returned, _read_rank(operation.revision))


def _puts(request: Request) -> list[Put]:
    """The puts that this request may have done."""
    requests = request.success + request.failure if isinstance(request, Txn) else (request,)
    return [op for op in requests if isinstance(op, Put)]


def _all_keys(request: Request) -> set[bytes]:
    return named_keys(request, None)


def _lease_items(step: LeaseStep, claimed: set[int]) -> Iterator[Item[Observation]]:
    """Yield the end of a lease that this step allows: an optional expiry after a grant, or a completed revocation."""
    if step.kind == "grant" and step.outcome != REFUSED:
        yield Item(Ended(step.lease), step.invoked, NEVER, must_be=False)
    elif step.kind == "revoke" and step.outcome == DONE and step.revision not in claimed:
        # If the lease had keys, they were deleted at the reported revision. Otherwise that revision belongs to another
        # operation, possibly another revocation, so this one has no rank.
        yield Item(Ended(step.lease, step.revision), step.invoked, step.returned)


def _seen_items(history: History, part: Part) -> Iterator[Item[Observation]]:
    """The events that watches reported. Where watches disagree, the first counts: the watch checker compares them."""
    seen: dict[tuple[int, bytes], Seen] = {}
    earliest: dict[tuple[int, bytes], float] = {}
    for watch in history.watches:
        for message in watch.messages:
            for event in message.events:
                kv, previous = event.kv, event.previous
                if kv.key not in part:
                    continue
                place = kv.mod, kv.key
                earliest[place] = min(earliest.get(place, NEVER), message.at)
                known = seen.get(place)
                if known is None or known.previous is None:
                    seen[place] = Seen(str(watch), kv.mod, kv.key, None if event.is_delete else kv, previous)
                if previous is not None:
                    place = previous.mod, previous.key
                    earliest[place] = min(earliest.get(place, NEVER), message.at)
                    seen.setdefault(place, Seen(str(watch), previous.mod, previous.key, previous))
    for place, what in seen.items():
        yield Item(what, 0.0, earliest[place], _read_rank(what.revision))


def _step(part: Part, free: list[int], state: State, what: Observation, next_rank: int | None) -> Iterator[State]:
    """The states that can follow if `what` takes effect next; none if it contradicts `state`."""
    match what:
        case Known():
            revision = what.revision
            if revision < state.reached or (what.is_write and revision <= state.written):
                return
            kvs, expected = part.apply(state.kvs, revision, what.request)
            if expected == what.reported:
                yield state.write(revision, kvs) if what.is_write else state.reach(revision)
        case Seen():
            kv, deleted, previous = part.get(state, what.key)
            fits = kv == what.kv and (kv is not None or deleted == what.revision)
            if fits and state.reached <= what.revision and what.previous in (None, previous):
                yield state.reach(what.revision)
        case Found():
            if max(state.written + 1, state.reached) <= what.revision:
                yield state.write(what.revision, part.apply(state.kvs, what.revision, what.request)[0])
        case Ended() if what.revision:
            # This is a revocation. If the lease has keys here, it deletes them at its revision. Otherwise it only shows
            # that the store has reached that revision.
            ended = state.ended | {what.lease}
            kvs = part.expire(state.kvs, what.lease)
            if kvs != state.kvs:
                if what.revision in _free_for(free, state, next_rank):
                    yield state.write(what.revision, kvs, ended)
            elif state.reached <= what.revision and (next_rank is None or next_rank > _write_rank(what.revision)):
                yield state.reach(what.revision)._replace(ended=ended)
        # This is an expiry, which may have happened at any free revision.
        case Ended():
            kvs = part.expire(state.kvs, what.lease)
            if kvs != state.kvs:
                for revision in _free_for(free, state, next_rank):
                    yield state.write(revision, kvs, state.ended | {what.lease})
        case Lost():
            # A put with a lease that has ended is refused, so it cannot have taken effect now.
            if isinstance(what.request, Put) and what.request.lease in state.ended:
                return
            for revision in _free_for(free, state, next_rank):
                kvs, expected = part.apply(state.kvs, revision, what.request)
                if is_write(what.request, expected):
                    yield state.write(revision, kvs)


def _free_for(free: list[int], state: State, next_rank: int | None) -> list[int]:
    """The unclaimed revisions that a write between this state and what follows can have made."""
    first = bisect_right(free, max(state.written, state.reached))
    last = len(free) if next_rank is None else bisect_right(free, next_rank // 2)
    return free[first:last]
