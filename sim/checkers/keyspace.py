"""Model of etcd's keys as plain values: a subset of the keys at one revision, and the effect of a request on it.

The linearizability checker searches through these states. An example:

put a=1 at revision 2, put a=2 at 3: value 2, create 2, mod 3, version 2. Delete at 4: None. put a=3
at 5: value 3, create 5, mod 5, version 1.
"""

from __future__ import annotations

from typing import NamedTuple, assert_never

from sim.requests import (
    CREATE,
    VALUE,
    VERSION,
    Compare,
    Delete,
    DeleteResult,
    KeyValue,
    Put,
    PutResult,
    Range,
    RangeResult,
    Request,
    Result,
    Txn,
    TxnResult,
    covers,
)

Kvs = tuple[KeyValue | None, ...]
"""One item for each key of a `Part`, in the order of `Part.keys`; None if the key does not exist."""


class State(NamedTuple):
    """The keys of a `Part` at one point of a linear order."""

    written: int
    """The revision of the last write to these keys."""
    reached: int
    """The highest revision that the whole store is known to have reached."""
    kvs: Kvs
    deleted: tuple[int, ...]
    """For each key, the revision of its last deletion; 0 if there was none."""
    previous: Kvs
    """Each key as it was before its last change."""
    ended: frozenset[int] = frozenset()
    """Leases that are known to have expired or been revoked."""

    def write(self, revision: int, kvs: Kvs, ended: frozenset[int] | None = None) -> State:
        """The state after a write made `revision`."""
        deleted, previous = list(self.deleted), list(self.previous)
        for at, (was, now) in enumerate(zip(self.kvs, kvs, strict=True)):
            if was != now:
                previous[at] = was
                if now is None:
                    deleted[at] = revision
        return State(revision, revision, kvs, tuple(deleted), tuple(previous), self.ended if ended is None else ended)

    def reach(self, revision: int) -> State:
        """The state when `revision` is known to have been reached."""
        return self._replace(reached=revision)


class Part:
    """A subset of the keys that no request links to any key outside it."""

    def __init__(self, keys: list[bytes]) -> None:
        self.keys = sorted(keys)
        self._place = {key: at for at, key in enumerate(self.keys)}

    def __contains__(self, key: bytes) -> bool:
        return key in self._place

    def empty(self) -> State:
        nothing = (None,) * len(self.keys)
        return State(1, 1, nothing, (0,) * len(self.keys), nothing)

    def touches(self, key: bytes, end: bytes) -> bool:
        return any(covers(key, end, candidate) for candidate in self.keys)

    def get(self, state: State, key: bytes) -> tuple[KeyValue | None, int, KeyValue | None]:
        """The key, the revision of its last deletion, and the key before its last change."""
        at = self._place[key]
        return state.kvs[at], state.deleted[at], state.previous[at]

    # The effect of a request.

    def apply(self, kvs: Kvs, revision: int, request: Request) -> tuple[Kvs, Result]:
        """The keys after `request` took effect at `revision`, and its result."""
        changed = list(kvs)
        result = self._apply(changed, revision, request)
        return tuple(changed), result

    def _apply(self, kvs: list[KeyValue | None], revision: int, request: Request) -> Result:
        match request:
            case Put():
                at = self._place[request.key]
                before = kvs[at]
                kvs[at] = KeyValue(
                    request.key,
                    request.value,
                    revision if before is None else before.create,
                    revision,
                    1 if before is None else before.version + 1,
                    request.lease,
                )
                return PutResult(before if request.wants_previous else None)
            case Delete():
                gone = self._covered(kvs, request.key, request.end)
                for kv in gone:
                    kvs[self._place[kv.key]] = None
                return DeleteResult(len(gone), gone if request.wants_previous else ())
            case Range():
                matched = self._covered(kvs, request.key, request.end)
                return RangeResult(matched, len(matched))
            case Txn():
                succeeded = all(self._holds(kvs, compare) for compare in request.compares)
                results: list[PutResult | DeleteResult | RangeResult] = []
                for op in request.success if succeeded else request.failure:
                    op_result = self._apply(kvs, revision, op)
                    assert not isinstance(op_result, TxnResult)
                    results.append(op_result)
                return TxnResult(succeeded, tuple(results))
        assert_never(request)

    def _covered(self, kvs: list[KeyValue | None], key: bytes, end: bytes) -> tuple[KeyValue, ...]:
        return tuple(kv for kv in kvs if kv is not None and covers(key, end, kv.key))

    def _holds(self, kvs: list[KeyValue | None], compare: Compare) -> bool:
        kv = kvs[self._place[compare.key]]
        if compare.target == VALUE:
            return kv is not None and kv.value == compare.operand
        if kv is None:
            return compare.operand == 0
        if compare.target == VERSION:
            return kv.version == compare.operand
        if compare.target == CREATE:
            return kv.create == compare.operand
        return kv.mod == compare.operand

    def expire(self, kvs: Kvs, lease: int) -> Kvs:
        """The keys without those of a lease."""
        return tuple(None if kv is not None and kv.lease == lease else kv for kv in kvs)

    # Results, reduced to these keys.

    def project(self, result: Result) -> Result:
        """The result with only those keys in its ranges that belong to this part."""
        match result:
            case PutResult():
                return result
            case DeleteResult():
                return result
            case RangeResult():
                kvs = tuple(kv for kv in result.kvs if kv.key in self._place)
                return RangeResult(kvs, len(kvs))
            case TxnResult():
                return TxnResult(
                    result.succeeded,
                    tuple(
                        self.project(op) if isinstance(op, RangeResult) else op  # type: ignore[misc]
                        for op in result.results
                    ),
                )
        assert_never(result)


def written_keys(request: Request, universe: list[bytes]) -> set[bytes]:
    """The keys that this request ties together: those it may write, and those it compares before."""
    match request:
        case Put():
            return {request.key}
        case Delete():
            return {key for key in universe if covers(request.key, request.end, key)}
        case Range():
            return set()
        case Txn():
            keys: set[bytes] = set()
            for op in request.success + request.failure:
                keys |= written_keys(op, universe)
            if keys:
                keys |= {compare.key for compare in request.compares}
            return keys
    assert_never(request)


def is_write(request: Request, result: Result) -> bool:
    """Whether the request changed anything, in which case it created a revision."""
    match request, result:
        case Put(), _:
            return True
        case Delete(), DeleteResult():
            return result.deleted > 0
        case Txn(), TxnResult():
            branch = request.success if result.succeeded else request.failure
            return any(is_write(op, op_result) for op, op_result in zip(branch, result.results, strict=True))
        case _:
            return False


def named_keys(request: Request, result: Result | None) -> set[bytes]:
    """All keys that occur in a request or its result."""
    keys: set[bytes] = set()
    match request:
        case Put():
            keys.add(request.key)
        case Delete() | Range():
            if not request.end:
                keys.add(request.key)
        case Txn():
            keys |= {compare.key for compare in request.compares}
            for op in request.success + request.failure:
                keys |= named_keys(op, None)
    match result:
        case RangeResult():
            keys |= {kv.key for kv in result.kvs}
        case DeleteResult():
            keys |= {kv.key for kv in result.previous}
        case TxnResult():
            for op_result in result.results:
                if isinstance(op_result, RangeResult):
                    keys |= {kv.key for kv in op_result.kvs}
    return keys
