"""The ranges and deletes of a long write, with a checkpoint (`base.slices`) after each few keys.

No other write runs meanwhile, so the index does not change between two slices.
"""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from typing import TYPE_CHECKING, Any, Final

from balsad.base.merge_sort import MergeSort
from balsad.base.slices import checkpoint
from balsad.server.core.kv.ranges import BY_KEY, DESCEND, fetched, order_of, pass_filters, sort_keys_of
from balsad.server.core.kv.responses import delete_response, delete_rows, inner_header, range_response, range_rows
from balsad.server.mvcc.key_value import without_value
from balsad.server.mvcc.range_job import slice_end
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.mvcc.revision import KeyMeta
    from balsad.server.mvcc.store import Store
    from balsad.server.mvcc.write_txn import WriteTxn

KEYS_AT_ONCE: Final = 1000
VALUES_AT_ONCE: Final = 16


def scan(store: Store, key: bytes, end: bytes, revision: int) -> Iterator[tuple[list[bytes], list[KeyMeta]]]:
    """The keys of a range at a revision, with their metas, in pieces that may be empty."""
    index = store.index
    end = end or key + b"\0"
    is_last = False
    while not is_last:
        # The newest state is in `index.live`. An older revision needs each key's history.
        if revision >= store.head:
            keys = index.keys(key, end, KEYS_AT_ONCE)
            metas = list(map(index.live.__getitem__, keys))
            is_last = len(keys) < KEYS_AT_ONCE
            key = end if is_last else keys[-1] + b"\0"
        else:
            stop, is_last = slice_end(index, key, end, KEYS_AT_ONCE)
            keys, metas, _ = index.select(key, stop, revision, 0)
            key = stop
        yield keys, metas
        checkpoint()


def load(store: Store, keys: list[bytes], metas: list[KeyMeta]) -> Iterator[list[bytes]]:
    """The KeyValues of these changes, in pieces."""
    for start in range(0, len(keys), VALUES_AT_ONCE):
        stop = start + VALUES_AT_ONCE
        yield list(map(store.look_up, keys[start:stop], metas[start:stop]))
        checkpoint()


def join(parts: list[bytes]) -> bytes:
    """Join the parts, and empty the list."""
    joined = BytesIO()
    parts.reverse()
    while parts:
        joined.write(parts.pop())
        if not len(parts) % VALUES_AT_ONCE:
            checkpoint()
    return joined.getvalue()


def delete_range(store: Store, txn: WriteTxn, key: bytes, end: bytes, wants_previous: bool) -> list[bytes]:
    """Delete a range; returns the parts of the DeleteRangeResponse."""
    parts = [b""]
    if wants_previous:
        for keys, metas in scan(store, key, end, txn.revision):
            parts += [delete_rows(kvs) for kvs in load(store, keys, metas)]
    deleted = 0
    while count := len(txn.delete_first(key, end, KEYS_AT_ONCE)):
        deleted += count
        checkpoint()
    parts[0] = delete_response(inner_header(txn.revision), deleted, ())
    return parts


def read_range(store: Store, txn: WriteTxn, request: rpc_pb2.RangeRequest) -> list[bytes]:
    """The parts of the response that `execute_range` would give. The request's revision must be readable."""
    revision = request.revision if request.revision > 0 else txn.revision
    limit = fetched(request)
    keys: list[bytes] = []
    metas: list[KeyMeta] = []
    count = 0
    for found_keys, found_metas in scan(store, request.key, request.range_end, revision):
        count += len(found_keys)
        has_enough = 0 < limit <= len(keys)
        if not request.count_only and not has_enough:
            found_keys, found_metas = pass_filters(request, found_keys, found_metas)
            keys += found_keys
            metas += found_metas
        elif revision >= store.head:
            # No more rows are needed, and the index can count its live keys without a scan.
            count = store.index.count(request.key, request.range_end)
            break
    if limit:
        del keys[limit:], metas[limit:]
    if request.sort_target != BY_KEY:
        keys, metas = _sort(store, request, keys, metas)
    elif order_of(request) == DESCEND:
        keys.reverse()
        metas.reverse()
    more = 0 < request.limit < len(keys)
    if more:
        del keys[request.limit :], metas[request.limit :]
    parts = [inner_header(txn.revision)]
    for kvs in load(store, keys, metas):
        parts.append(range_rows(list(map(without_value, kvs)) if request.keys_only else kvs))
    parts.append(range_response(b"", [], more=more, count=count))
    return parts


def _sort(
    store: Store, request: rpc_pb2.RangeRequest, keys: list[bytes], metas: list[KeyMeta]
) -> tuple[list[bytes], list[KeyMeta]]:
    """Sort the rows as the request asks. Equal rows stay in the order of their keys, in both directions."""
    target = request.sort_target
    direction = -1 if order_of(request) == DESCEND else 1
    rows: list[tuple[Any, int]] = []
    for at, meta in enumerate(metas):
        kvs = [store.look_up(keys[at], meta)] if target == rpc_pb2.RangeRequest.VALUE else []
        sort_keys = sort_keys_of(target, kvs, [meta])
        sort_key: Any = sort_keys[0] if sort_keys else 0
        rows.append((sort_key, direction * at))  # the signed position breaks ties
        if not at % VALUES_AT_ONCE:
            checkpoint()
    sort = MergeSort(rows)
    while not sort.step(KEYS_AT_ONCE):
        checkpoint()
    sorted_keys: list[bytes] = []
    sorted_metas: list[KeyMeta] = []
    for chunk in sort.chunks[::direction]:
        for _, place in chunk[::direction]:
            sorted_keys.append(keys[abs(place)])
            sorted_metas.append(metas[abs(place)])
        checkpoint()
    return sorted_keys, sorted_metas
