"""Long writes: deletions of very many keys and large txns, applied a slice at a time between event-loop iterations.

    apply(k-1) -> begin k -> slice -> slice -> ... -> end: rows, revision, consistent index, events -> apply(k+1) ...
                  readers: the revision before k                  |  the one of k

None of it is visible or committed before its end. After a kill the old state is there, and the log has the entry. Later
entries and linearizable reads wait. On a sole voter, reads are served from the old state: no client has seen another
one yet.

Source: our own. In etcd, too, puts and linearizable reads wait for one long apply; other work continues in threads.
"""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from typing import TYPE_CHECKING, Any, Final

from balsad.base.merge_sort import MergeSort
from balsad.errors import LeaseNotFoundError, RequestError
from balsad.server.core.apply.large_txn import apply_large_txn
from balsad.server.core.apply.tally import go_name
from balsad.server.core.kv.execute import reads_values
from balsad.server.core.kv.ranges import fetched
from balsad.server.core.kv.requests import DELETE, RANGE, TXN, Txn, delete_of
from balsad.server.core.kv.responses import HeaderBytes, delete_response, delete_rows
from balsad.server.raft.messages import EntryType

if TYPE_CHECKING:
    from balsad.server.auth.identity import Identity
    from balsad.server.core.apply.auth import AuthApplier
    from balsad.server.core.apply.tally import Tally
    from balsad.server.core.log.propose import Pending
    from balsad.server.core.parts import Parts
    from balsad.server.lease.lessor import Lease, Lessor
    from balsad.server.mvcc.store import Store
    from balsad.server.proto import rpc_pb2
    from balsad.server.raft.messages import Entry

KEYS_MIN: Final = 5000
"""A write of this many keys is long; fewer take less than 10 ms."""
AT_ONCE: Final = 4000
"""The number of keys that one slice deletes."""

PREVIOUS_BYTES_AT_ONCE: Final = 4 << 20
_ROW_BYTES: Final = 2048
"""Reading this much of a value counts as one key."""
_DEPTH_MAX: Final = 50
"""Deeper txns, which only etcd members accept, need a raised recursion limit. So they are applied at once."""

Work = Iterator[bytes | RequestError]
"""Yields b"" after each slice and the response, if any, at the end.

Raises a RequestError before anything is changed.
"""


class LongWrite:
    """An entry that is being applied over several event-loop iterations."""

    __slots__ = ("api", "began", "entry", "operation", "pending", "rest", "work")

    def __init__(self, entry: Entry, field: str, work: Work, pending: Pending | None, began: float) -> None:
        self.entry = entry
        self.api = "v2" if field == "SYNC" else "v3"
        self.operation = field if field == "SYNC" else go_name(field)
        self.work = work
        self.pending = pending
        self.began = began
        self.rest: list[Entry] = []  # later entries, which wait

    @property
    def only_requests_wait(self) -> bool:
        """Whether none of the waiting entries is a change of membership."""
        return all(entry.type == EntryType.NORMAL for entry in self.rest)

    def queue(self, entries: list[Entry]) -> None:
        """Add those of `entries` to `rest` that come after the long entry and are not queued yet."""
        known = self.rest[-1].index if self.rest else self.entry.index
        self.rest += [entry for entry in entries if entry.index > known]


class LongWrites:
    """Finds the long requests, and applies `at_once` keys in a slice.

    A request is long if it brings the keys of its batch to `keys_min`: many leases may expire together.
    """

    def __init__(self, parts: Parts, auth: AuthApplier, counts: Tally) -> None:
        self.keys_min = KEYS_MIN
        self.txn_keys_min = KEYS_MIN
        self.at_once = AT_ONCE
        self.batch_keys = 0
        """Keys that ranges, deletes and revocations have touched since the applier has reset this."""
        self._store = parts.store
        self._backend = parts.booted.backend
        self._lessor = parts.lessor
        self._header = parts.header
        self._minor = parts.config.level.minor
        self._auth = auth
        self._counts = counts

    def txn(self, request: Any, who: Identity, is_awaited: bool) -> Work:
        """The slices of a large txn, given as a Txn or as a message."""
        return apply_large_txn(
            self._store, self._lessor, self._auth, self._header, self._counts, request, who, self._minor, is_awaited
        )

    def is_long_txn(self, txn: Txn) -> bool:
        """Whether the txn must be applied in slices. Adds its keys, of all branches, to `batch_keys`.

        It visits the nested txns one depth at a time. A txn that is deeper than _DEPTH_MAX is never long.
        """
        keys = 0
        txns_at_depth = [txn]
        for _ in range(_DEPTH_MAX):
            nested: list[Txn] = []
            for inner in txns_at_depth:
                for compare in inner.compares:
                    _, _, key, _, _, end = compare
                    keys += self._cost(key, end, reads_values(compare))
                for kind, key, end, _, _, wants_previous, request in inner.success + inner.failure:
                    if kind == DELETE:
                        keys += self._cost(key, end, wants_previous)
                    elif kind == RANGE:
                        keys += self._range_cost(request)
                    elif kind == TXN:
                        nested.append(request)
            if not nested:
                return self._exceeds(keys, self.txn_keys_min)
            txns_at_depth = nested
        return False

    def _exceeds(self, keys: int, keys_min: int) -> bool:
        """Add `keys` to the batch; returns whether the batch has reached `keys_min` with them."""
        self.batch_keys += keys
        return keys > 0 and self.batch_keys >= keys_min

    def _cost(self, key: bytes, end: bytes, with_values: bool) -> int:
        """The work for the live keys of a range, in keys with small values."""
        if not end:
            return 0
        return self._store.index.count(key, end) * (self._value_cost() if with_values else 1)

    def _range_cost(self, request: rpc_pb2.RangeRequest) -> int:
        """Estimate the work for a range in a txn, in keys with small values."""
        store = self._store
        if request.revision > 0:
            return store.size_of(request.key, request.range_end, 1) * self._value_cost()
        keys = 0 if request.count_only else store.index.count(request.key, request.range_end)
        return min(keys, fetched(request) or keys) * self._value_cost()

    def _value_cost(self) -> int:
        """The work for reading one value, in keys with small values: an estimate from the average size of a row."""
        store = self._store
        rows = store.key_count + store.current_revision - max(0, store.compact_revision)
        return 1 + self._backend.size // (max(rows, 1) * _ROW_BYTES)

    def work(self, field: str, request: Any, who: Identity, is_awaited: bool) -> Work | None:
        """The slices of a long request; None for any other. Raises: RequestError."""
        store = self._store
        auth = self._auth
        if field == "delete_range":
            if not self._exceeds(self._cost(request.key, request.range_end, request.prev_kv), self.keys_min):
                return None
            if auth.store.enabled:
                auth.check_operation(who, delete_of(request))
            self._counts.add(int(request.prev_kv), deletes=1)
            return delete_range(store, self._lessor, self._header, request, self.at_once, is_awaited)
        if field == "lease_revoke":
            lease = self._lessor.lookup(request.ID)
            if lease is None or not self._exceeds(len(lease.keys), self.keys_min):
                return None
            return self._revoke(lease, who)
        return None

    def _revoke(self, lease: Lease, who: Identity) -> Work:
        """Check in slices that the user may write every key of the lease, then revoke it. Raises: RequestError."""
        users = self._auth.store
        if users.enabled and not users.is_admin(who):
            for count, key in enumerate(lease.keys, 1):
                users.check_put(who, key)
                if not count % self.at_once:
                    yield b""
        self._counts.leases_revoked += 1
        self._counts.add(0, deletes=len(lease.keys))
        yield from revoke(self._store, self._lessor, self._header, lease.id, self.at_once)


def delete_range(
    store: Store,
    lessor: Lessor,
    header: HeaderBytes,
    request: rpc_pb2.DeleteRangeRequest,
    at_once: int,
    is_awaited: bool,
) -> Work:
    """Delete a range, `at_once` keys in each slice. Previous values are read only if the response `is_awaited`."""
    key, end = request.key, request.range_end
    write = store.write_apart()
    lessor.begin_long_write()
    response = BytesIO()
    # The revision and the count are known in advance, so the previous values can be appended slice by slice.
    response.write(delete_response(header.at(store.current_revision + 1), store.index.count(key, end), ()))
    while True:
        count = at_once
        if request.prev_kv and is_awaited:
            previous = _first_values(store, key, end, (at_once + 3) // 4)
            response.write(delete_rows(previous))
            count = max(len(previous), 1)
        if len(write.delete_first(key, end, count)) < count:
            break
        yield b""
    while not write.prepare_end(at_once):
        yield b""
    write.end()
    lessor.end_long_write()
    yield response.getvalue()


def _first_values(store: Store, key: bytes, end: bytes, count: int) -> list[bytes]:
    """The first KeyValues of a range: up to `count`, and fewer if they are large."""
    kvs: list[bytes] = []
    size = 0
    for found in store.index.keys(key, end, count):
        kvs.append(store.look_up(found, store.index.live[found]))
        size += len(kvs[-1])
        if size >= PREVIOUS_BYTES_AT_ONCE:
            break
    return kvs


def revoke(store: Store, lessor: Lessor, header: HeaderBytes, lease_id: int, at_once: int) -> Work:
    """Revoke a lease and delete its keys in order, `at_once` in each slice."""
    lease = lessor.lookup(lease_id)
    if lease is None:
        raise LeaseNotFoundError
    sort = MergeSort(lease.keys)
    while not sort.step(at_once):
        yield b""
    write = store.write_apart()
    lessor.begin_long_write()
    keys: list[bytes] = []
    for chunk in sort.chunks:
        keys += chunk
        for start in range(0, len(chunk), at_once):
            write.delete_keys(chunk[start : start + at_once])
            yield b""
    while not write.prepare_end(at_once):
        yield b""
    # The lease and its keys are deleted in one commit.
    lessor.revoke(lease_id, deleted=keys)
    revision = write.end()
    lessor.end_long_write()
    yield header.at(revision)
