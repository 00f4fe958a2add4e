"""Execution of key requests on the store, with the same result on every member.

    compares, on the state before -> one branch -> checks of all its operations -> run in order, at one revision ->
    response

`put` and `delete` run single requests, `read` a txn without writes, and `apply` any other txn. Every request passes
through here, so operations and compares are plain tuples (`requests.py`), and responses are built as lists of bytes:

    Operation   (kind, key, key field or range end, value field, lease, prev_kv, detail)
    KeyMeta     [0] mod revision, [2] create revision, [3] version

A KEEP is a put with `ignore_value` or `ignore_lease`. A txn is *flat* if it has no nested txn. The `Tally` counts
what was done, for the metrics.

Source: etcd server/etcdserver/apply.go (compareToPath, checkRequests, applyTxn, Put, DeleteRange).
"""

from __future__ import annotations

from collections.abc import Callable
from operator import itemgetter
from typing import TYPE_CHECKING, Final

from balsad.base.error_values import without_frames
from balsad.base.slices import checkpoint
from balsad.base.wire import uvarint
from balsad.errors import CompactedError, FutureRevError, KeyNotFoundError, LeaseNotFoundError, RequestError
from balsad.server.core.kv import sliced
from balsad.server.core.kv.ranges import execute_range
from balsad.server.core.kv.requests import (
    DELETE,
    GET,
    KEEP,
    KEEPS_LEASE,
    KEEPS_VALUE,
    LEASE,
    MOD,
    NOTHING,
    PUT,
    RANGE,
    TXN,
    VALUE,
    VERSION,
    Compare,
    Operation,
    Txn,
    value_size,
)
from balsad.server.core.kv.responses import (
    DELETE_TAG,
    EMPTY_HEADER,
    RANGE_TAG,
    TXN_TAG,
    HeaderBytes,
    add_found,
    add_put,
    add_response,
    delete_response,
    inner_header,
    put_response,
    response_head,
    txn_head,
)
from balsad.server.mvcc.key_value import lease_of, value_of
from balsad.server.mvcc.revision import KeyMeta

if TYPE_CHECKING:
    from balsad.server.core.apply.tally import Tally
    from balsad.server.lease.lessor import Lessor
    from balsad.server.mvcc.store import Store
    from balsad.server.mvcc.write_txn import WriteTxn


def begin_read(store: Store, txn: Txn, tally: Tally) -> tuple[bool, list[Operation]]:
    """Whether a read-only txn succeeds, and the operations of that branch. Raises: CompactedError, FutureRevError."""
    compared = _evaluate_compares(store, txn.compares)
    operations = txn.success if compared >= 0 else txn.failure
    _check_revisions(store, operations)
    tally.add(abs(compared) + len(operations))
    return compared >= 0, operations


def check_revisions(store: Store, txn: Txn) -> None:
    """Check the revisions of all ranges that the txn would run now. Raises: CompactedError, FutureRevError."""
    flat: list[Operation] = []
    _choose(store, [(TXN, b"", b"", b"", 0, False, txn)], flat)
    _check_revisions(store, flat)


def first_error(store: Store, lessor: Lessor, txn: Txn, found: RequestError, minor: int) -> RequestError:
    """The error that etcd 3.`minor` reports for a txn that was refused with `found`, and may have further errors.

    3.5 checks all puts before the ranges, later releases check in order. 3.7 checks a put's lease before its key.
    """
    if not isinstance(found, (KeyNotFoundError, LeaseNotFoundError, CompactedError, FutureRevError)):
        return found
    flat: list[Operation] = []
    _choose(store, [(TXN, b"", b"", b"", 0, False, txn)], flat)
    try:
        for operation in flat:
            kind, lease = operation[0], operation[4]
            if minor >= 6:
                _check_revisions(store, [operation])
            if lease and minor >= 7:
                check_lease(lessor, lease)
            if kind == KEEP and store.meta(operation[1]) is None:
                return KeyNotFoundError()
            if lease:
                check_lease(lessor, lease)
    except RequestError as error:
        return without_frames(error)
    return found


def read(store: Store, txn: Txn, header: Callable[[int], bytes], tally: Tally) -> bytes:
    """Run a read-only txn; returns the TxnResponse. Raises: CompactedError, FutureRevError."""
    succeeded, operations = begin_read(store, txn, tally)
    revision = store.current_revision
    parts = [txn_head(header(revision), succeeded)]
    _read_all(store, operations, inner_header(revision), parts)
    return b"".join(parts)


def apply(
    store: Store,
    lessor: Lessor,
    txn: Txn,
    header: Callable[[int], bytes],
    tally: Tally,
    write: WriteTxn | None = None,
    is_awaited: bool = True,
) -> bytes:
    """Run a txn with writes; returns the TxnResponse. If `write` is given, it gets the changes and stays open.

    Unless a client of this member awaits the response, the txn's own ranges are checked but not read, and the
    response may be empty.
    Raises: KeyNotFoundError, LeaseNotFoundError, CompactedError, FutureRevError; then nothing was changed.
    """
    compared = _evaluate_compares(store, txn.compares)
    succeeded = compared >= 0
    operations = txn.success if succeeded else txn.failure
    if compared < 0:
        compared = -compared
    # `flat` lists every operation that will run, including those of nested txns. The positions in an operation are: 0
    # kind, 1 key, 4 lease, 5 prev_kv, 6 detail (for a PUT its size, for a RANGE its request).
    flat = operations
    if not txn.is_flat:
        flat = []
        operations, nested_compared = _choose(store, operations, flat)
        compared += nested_compared
    # Check and count all operations first, so that a refused txn changes nothing.
    puts = deletes = previous_reads = put_bytes = 0
    for operation in flat:
        kind = operation[0]
        if kind == PUT:
            puts += 1
            if operation[4]:
                check_lease(lessor, operation[4])
            size: int = operation[6]
            put_bytes += size
        elif kind == DELETE:
            deletes += 1
        elif kind == KEEP:
            if store.meta(operation[1]) is None:
                raise KeyNotFoundError
            if operation[4]:
                check_lease(lessor, operation[4])
            # Counts twice: the put, and the read of the value or lease that it keeps.
            puts += 1
            compared += 1
            previous_reads += 1
            continue
        else:
            continue
        if operation[5]:
            previous_reads += 1
    # The remaining operations are reads, which may name a revision that is not available.
    if len(flat) > puts + deletes:
        _check_revisions(store, flat)
        if not is_awaited:
            operations = [operation for operation in operations if operation[0] != GET and operation[0] != RANGE]
    # The same as two calls of `tally.add`. Compares read the state before, which counts as a txn of its own.
    accesses = len(flat) + previous_reads
    tally.ranges += compared + accesses - puts - deletes
    if puts:
        tally.puts += puts
        tally.put_bytes += put_bytes
    if deletes:
        tally.deletes += deletes
    if compared > 1:
        tally.txns += 1
    if accesses > 1:
        tally.txns += 1
    # Run them. A flat txn with at most one put, the usual case, needs no `WriteTxn`.
    parts = [b""]  # The first part becomes the head, once the revision is known.
    if write is not None:
        _write_all(store, write, operations, parts, tally)
        parts[0] = txn_head(header(write.revision), succeeded)
        return sliced.join(parts)
    if txn.is_flat and not deletes and puts <= 1:
        if not is_awaited:
            for _, key, key_field, value_field, lease, _, _ in operations:
                store.put(key, key_field, value_field, lease)
            return b""
        if puts:
            _put_one(store, operations, parts)
        else:
            _read_all(store, operations, inner_header(store.current_revision), parts)
    else:
        write = store.write()
        try:
            _write_all(store, write, operations, parts, tally)
        finally:
            write.end()
    parts[0] = txn_head(header(store.current_revision), succeeded)
    return b"".join(parts)


def check_lease(lessor: Lessor, lease_id: int) -> None:
    """Raises: LeaseNotFoundError."""
    if not lessor.exists(lease_id):
        raise LeaseNotFoundError


def put(store: Store, lessor: Lessor, operation: Operation, header: HeaderBytes, tally: Tally) -> bytes:
    """Run a single put; returns the PutResponse.

    Raises: LeaseNotFoundError, KeyNotFoundError; then nothing was changed.
    """
    kind, key, key_field, value_field, lease, wants_previous, size = operation
    if lease:
        check_lease(lessor, lease)
    previous: bytes | None = None
    if wants_previous or kind != PUT:
        previous = store.get(key)
        if kind == KEEP:
            if previous is None:
                raise KeyNotFoundError
            value_field, lease = _kept(operation, previous)
            size = len(key) + value_size(value_field)
        tally.ranges += 1
        tally.txns += 1
    tally.puts += 1
    tally.put_bytes += size
    head = header.at(store.put(key, key_field, value_field, lease))
    return put_response(head, previous) if wants_previous else head


def delete(store: Store, operation: Operation, tally: Tally) -> tuple[int, int, list[bytes]]:
    """Run a single deletion; returns its revision, the number of deleted keys, and their KeyValues if requested."""
    _, key, end, _, _, wants_previous, _ = operation
    tally.add(int(wants_previous), deletes=1)
    write = store.write()
    try:
        previous = write.range(key, end).kvs if wants_previous else []
        deleted = write.delete_range(key, end)
    finally:
        revision = write.end()
    return revision, deleted, previous


_HOLDS: Final[tuple[tuple[bool, ...], ...]] = (
    (True, False, False),  # EQUAL
    (False, True, False),  # GREATER
    (False, False, True),  # LESS
    (False, True, True),  # NOT_EQUAL
    (True, True, True),  # ANY
)
"""Whether a compare holds, indexed by its result and then by the order of the stored and given values (0, 1 or -1)."""
_META_POSITIONS: Final = (3, 2, 0)
"""The position in a KeyMeta of the number that a compare reads, indexed by its target: VERSION, CREATE, MOD."""


def _number(meta: KeyMeta, target: int) -> int:
    """The number that a compare of MOD, VERSION or CREATE reads."""
    mod_revision, _, create_revision, version = meta
    if target == MOD:
        return mod_revision
    return version if target == VERSION else create_revision


def _evaluate_compares(store: Store, compares: list[Compare]) -> int:
    """Evaluate compares until one fails. Returns how many were evaluated, negated if one failed.

    One number carries both results, which saves a tuple for each txn: `>= 0` selects the success branch.
    """
    scanned = 0
    for target, result, key, number, value, end in compares:
        scanned += 1
        if end:
            if not _holds_for_all(store, (target, result, key, number, value, end)):
                return -scanned
            continue
        if target == VALUE:
            kv = store.get(key)
            if kv is None:
                # A missing value equals nothing, not even the empty one.
                return -scanned
            actual = value_of(kv)
            order = (actual > value) - (actual < value)
        else:
            have = 0
            if target < VALUE:
                meta = store.meta(key)
                if meta is not None:
                    have = _number(meta, target)
            elif target == LEASE:
                kv = store.get(key)
                if kv is not None:
                    have = lease_of(kv)
            order = (have > number) - (have < number)
        if not _HOLDS[result][order]:
            return -scanned
    return scanned


def _holds_for_all(store: Store, compare: Compare) -> bool:
    """Whether a compare with a range end holds for every key of its range."""
    is_empty = True
    for keys, metas in sliced.scan(store, compare[2], compare[5], store.current_revision):
        if not keys:
            continue
        is_empty = False
        if not reads_values(compare):
            if not holds_for(compare, [], metas):
                return False
            continue
        # A few values at a time, until the first that fails: the range may be larger than memory.
        for kvs in sliced.load(store, keys, metas):
            if not holds_for(compare, kvs, []):
                return False
    return not is_empty or holds_for(compare, [], [])


def reads_values(compare: Compare) -> bool:
    return compare[0] in (VALUE, LEASE)


def holds_for(compare: Compare, kvs: list[bytes], metas: list[KeyMeta]) -> bool:
    """Whether a compare holds for some keys of its range, or, without any, for an empty range.

    It needs the `kvs` of the keys if it `reads_values`, else their `metas`.
    """
    target, result, _, number, value, _ = compare
    holds = _HOLDS[result]
    if target == VALUE:
        return bool(kvs) and all(holds[(actual > value) - (actual < value)] for actual in map(value_of, kvs))
    numbers: set[int] = set()
    if target == LEASE:
        numbers = set(map(lease_of, kvs))
    elif target < VALUE:
        numbers = set(map(itemgetter(_META_POSITIONS[target]), metas))
    # For a range without keys all numbers are 0.
    numbers = numbers or {0}
    # Each order (equal, greater, less) must either be allowed or not occur.
    return (
        (holds[0] or number not in numbers)
        and (holds[1] or max(numbers) <= number)
        and (holds[-1] or min(numbers) >= number)
    )


def _choose(store: Store, operations: list[Operation], flat: list[Operation]) -> tuple[list[Operation], int]:
    """Choose the branches of all nested txns, by the state before.

    Returns the operations, with (TXN, ..., succeeded, chosen operations) for nested txns, and the number of compares.
    `flat` gets every operation that will run.
    """
    chosen: list[Operation] = []
    compared = 0
    for operation in operations:
        kind = operation[0]
        if kind == NOTHING:
            continue
        if kind != TXN:
            flat.append(operation)
            chosen.append(operation)
            continue
        checkpoint()
        txn: Txn = operation[6]
        scanned = _evaluate_compares(store, txn.compares)
        inside, inner = _choose(store, txn.success if scanned >= 0 else txn.failure, flat)
        compared += abs(scanned) + inner
        chosen.append((TXN, b"", b"", b"", 0, scanned >= 0, inside))
    return chosen, compared


def _check_revisions(store: Store, operations: list[Operation]) -> None:
    """Check that every revision that a range names can be read. Raises: CompactedError, FutureRevError."""
    for operation in operations:
        if operation[0] == RANGE:
            revision = operation[6].revision
            if revision:
                store.check_readable(revision)


def _read_all(view: Store, operations: list[Operation], inner: bytes, parts: list[bytes]) -> None:
    """Run gets and ranges, and append their responses to `parts`. `inner` is the header of each get's response."""
    for operation in operations:
        if operation[0] == GET:
            kv = view.get(operation[1])
            if kv is not None:
                view.count_read(len(kv))
            add_found(parts, inner, kv)
        else:
            add_response(parts, RANGE_TAG, execute_range(view, operation[6], inner_header))


def _put_one(store: Store, operations: list[Operation], parts: list[bytes]) -> None:
    """Run operations of which one is a put and all others are reads."""
    inner = b""
    for kind, key, key_field, value_field, lease, wants_previous, request in operations:
        if kind == PUT:
            previous = store.get(key) if wants_previous else None
            inner = inner_header(store.put(key, key_field, value_field, lease))
            add_put(parts, inner, previous)
            continue
        if kind == GET:
            add_found(parts, inner or inner_header(store.current_revision), store.get(key))
        else:
            add_response(parts, RANGE_TAG, execute_range(store, request, inner_header))


def _write_all(store: Store, txn: WriteTxn, operations: list[Operation], parts: list[bytes], tally: Tally) -> None:
    """Run any operations at one revision, and append their responses to `parts`.

    `store.is_apart` is set during a long write, which readers do not see yet. Ranges then run in slices, so that other
    requests are served meanwhile.
    """
    # `inner` caches the response header for `revision`; it is empty until the first put.
    revision = -1
    inner = b""
    for operation in operations:
        # For a nested txn, `flag` is whether it succeeded and `request` its chosen operations: see `_choose`.
        # Otherwise `flag` is prev_kv. `field` is the key field of a put, or the range end of a delete.
        kind, key, field, value_field, lease, flag, request = operation
        if kind == PUT:
            previous = txn.get(key) if flag else None
            main = txn.put_fields(key, field, value_field, lease)
            if main != revision:
                revision = main
                inner = inner_header(main)
            add_put(parts, inner, previous)
        elif kind == GET:
            add_found(parts, inner or inner_header(txn.revision), txn.get(key))
        elif kind == DELETE and field and store.is_apart:
            _add_parts(parts, DELETE_TAG, sliced.delete_range(store, txn, key, field, flag))
        elif kind == RANGE and store.is_apart:
            _add_parts(parts, RANGE_TAG, sliced.read_range(store, txn, request))
        elif kind == DELETE:
            gone = txn.range(key, field).kvs if flag else []
            deleted = txn.delete_range(key, field)
            add_response(parts, DELETE_TAG, delete_response(inner_header(txn.revision), deleted, gone))
        elif kind == RANGE:
            add_response(parts, RANGE_TAG, execute_range(txn, request, inner_header))
        elif kind == KEEP:
            previous = txn.get(key)
            if previous is not None:  # unless this very txn has deleted it
                value_field, lease = _kept(operation, previous)
            tally.put_bytes += len(key) + value_size(value_field)
            kept = inner_header(txn.put_fields(key, field, value_field, lease))
            add_put(parts, kept, previous if flag else None)
        else:
            checkpoint()
            nested = [txn_head(EMPTY_HEADER, flag)]
            _write_all(store, txn, request, nested, tally)
            _add_parts(parts, TXN_TAG, nested)


def _add_parts(parts: list[bytes], tag: int, response: list[bytes]) -> None:
    """Append a response that is given in pieces, as a ResponseOp of the kind `tag`."""
    parts.append(response_head(tag, sum(map(len, response))))
    parts += response


def _kept(operation: Operation, previous: bytes) -> tuple[bytes, int]:
    """The value with its length, and the lease, for a put that keeps the previous value, lease or both."""
    keeps = operation[6]
    value_field = operation[3]
    if keeps & KEEPS_VALUE:
        value = value_of(previous)
        value_field = uvarint(len(value)) + value if value else b""
    return value_field, lease_of(previous) if keeps & KEEPS_LEASE else operation[4]
