"""The applier: committed entries change the v3 store, the v2 tree and the membership, in the order of the log.

The backend already holds the changes of entries up to `consistent_index`, so after a restart they are not applied to it
again. The v2 tree is kept in memory and needs every entry again. Checks, in this order: alarm CORRUPT, alarm NOSPACE,
permission, quota.

`Applier.apply` takes an entry by one of three paths:

    `_apply_run`     consecutive puts, or txns, while no alarm is enforced: the fast path
    `_apply_entry`   any other entry, one at a time
    `step`           a *long* entry (`long_writes`), one slice in each event-loop iteration

Throughout, `field` names the request's field in InternalRaftRequest, `is_new` means that the backend lacks the entry,
and `is_awaited` that a client of this member waits for the response. `waiting` maps request IDs to the `Pending` of
such clients. An entry that was proposed here may also carry its `Pending` as `entry.context`, which saves decoding it.

Source: etcd server/etcdserver/server.go (applyEntryNormal), apply.go.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError

from balsad.base.error_values import without_frames
from balsad.base.mypyc_compat import mypyc_attr
from balsad.errors import (
    CompactedError,
    CorruptError,
    NoSpaceError,
    RequestError,
    RequestTimedOutError,
    UnknownError,
)
from balsad.server.auth.identity import ANONYMOUS, Identity
from balsad.server.core.apply import alarm
from balsad.server.core.apply.auth import AuthApplier
from balsad.server.core.apply.cluster import ClusterApplier
from balsad.server.core.apply.long_writes import LongWrite, LongWrites, Work
from balsad.server.core.apply.put_entry import PUT_TAG, TXN_TAG, WriteReader
from balsad.server.core.apply.tally import Tally, go_name
from balsad.server.core.kv import execute
from balsad.server.core.kv.read import LARGE_BYTES, read_txn, txn_in
from balsad.server.core.kv.requests import COST_MAX, Operation, Txn, delete_of, put_cost, put_of, txn_of
from balsad.server.core.kv.responses import delete_response
from balsad.server.core.log.propose import LARGE_TXN, PLAIN, PLAIN_PUT, PLAIN_TXN, ResolveLater
from balsad.server.core.maintenance.alarms import REFUSED_WHEN_CORRUPT
from balsad.server.core.maintenance.quota import LEASE_COST, Quota
from balsad.server.proto import raft_internal_pb2, rpc_pb2
from balsad.server.proto.entries import Originals, decode_leniently, recursion_limit_for, with_originals
from balsad.server.raft import codec
from balsad.server.raft.kinds import ENTRY_CONF_CHANGE, ENTRY_NORMAL
from balsad.server.raft.messages import ConfChange, ConfChangeV2, ConfState, Entry, Snapshot
from balsad.server.storage import schema
from balsad.server.v2store.requests import is_request as is_v2_request

if TYPE_CHECKING:
    from balsad.server.core.log.propose import Pending, Result
    from balsad.server.core.parts import Parts
    from balsad.server.core.protocols import ApplyListener

_WITHOUT_EFFECT: Final = frozenset(("range", "auth_user_get", "auth_role_get", "auth_status"))
"""Requests that change nothing, so only the member that has to respond applies them."""
# First bytes of puts, deletes and transactions: those that the backend holds already need not be decoded. At a start
# these may be a hundred thousand.
_IN_THE_BACKEND: Final = b"\x22\x2a\x32"


@mypyc_attr(allow_interpreted_subclasses=True)
class Applier:
    """Applies entries to this member's state."""

    def __init__(
        self,
        parts: Parts,
        listener: ApplyListener,
        *,
        apply_conf_change: Callable[[ConfChange | ConfChangeV2], ConfState],
        on_applied: Callable[[str, str, bool, float, int], None],
        on_slow: Callable[[float, Sequence[Entry], Result | None], None],
        slow_s: float,
    ) -> None:
        """`apply_conf_change` applies a change to raft.

        `on_applied` gets the API's version, the operation, whether it succeeded, its seconds, and the number of
        requests.
        `on_slow` gets entries that took more than `slow_s` seconds each, and the result of a single one.
        """
        booted, clock = parts.booted, parts.env.clock
        self._backend = booted.backend
        self.store = parts.store
        self.lessor = parts.lessor
        self.alarms = parts.alarms
        self.quota = Quota(booted.backend, parts.alarms, parts.config.quota_backend_bytes)
        self.cluster = ClusterApplier(parts.config, booted, clock, listener)
        self.auth = AuthApplier(parts.auth, parts.lessor, clock, parts.config.level)
        self._minor = parts.config.level.minor
        self.header = parts.header
        self.consistent_index, self.consistent_term = schema.read_consistent_index(booted.backend)
        self.applied_index = booted.snapshot_index
        self.applied_term = self.consistent_term
        self.conf_state = booted.log_storage.snapshot().conf_state or ConfState()
        self.counts = Tally()
        self.long_writes = LongWrites(parts, self.auth, self.counts)
        self._long: LongWrite | None = None
        """The entry that is being applied in slices, if any."""
        self._entry: Entry | None = None
        """The entry that `_apply_entry` received last."""
        self._term_before = self.consistent_term
        self.apply_conf_change = apply_conf_change
        self._listener = listener
        self._start_compaction = parts.compactions.start
        self._observe_ttl = parts.metrics.lease_ttl_s.observe
        self.on_applied = on_applied
        self._on_slow = on_slow
        self._slow_s = slow_s
        self._clock = clock.monotonic
        self._reader = WriteReader()
        """Reads a put or txn from the bytes of an entry, for `_apply_run`."""

    def resume_after_snapshot(self, snapshot: Snapshot) -> None:
        """Continue after a snapshot: the backend was replaced, and entries after it are applied next."""
        index, term = schema.read_consistent_index(self._backend)
        self.consistent_index = max(index, snapshot.index)
        self.consistent_term = max(term, snapshot.term)
        self.applied_index = snapshot.index
        self.applied_term = snapshot.term
        self.conf_state = snapshot.conf_state

    def set_term(self, term: int) -> None:
        self.header.set_term(term)

    # A batch.

    def apply(self, entries: list[Entry], waiting: dict[int, Pending]) -> None:
        """Apply those of `entries` that are not applied yet, and resolve their requests in `waiting`.

        While an entry takes several event-loop iterations (`is_long`), later ones wait: `step` continues.
        """
        long = self._long
        if long is not None:
            long.queue(entries)
            return
        at = self.applied_index + 1 - entries[0].index
        if at < 0:
            raise AssertionError(f"entries start at {entries[0].index}, but {self.applied_index} was applied last")
        self.long_writes.batch_keys = 0
        count = len(entries)
        while at < count:
            entry = entries[at]
            end = at
            if entry.index > self.consistent_index and not self._may_refuse:
                pending = entry.context
                if pending is None or pending.field in PLAIN:
                    end = self._apply_run(entries, at, waiting)
            if end > at:
                at = end
                continue
            self._apply_entry(entry, waiting)
            at += 1
            long = self._long
            if long is not None:
                if long.pending is not None:
                    waiting[long.pending.id] = long.pending
                long.queue(entries)
                return

    @property
    def is_long(self) -> bool:
        """Whether an entry is being applied in slices; later entries may wait for it."""
        return self._long is not None

    @property
    def only_requests_wait(self) -> bool:
        """Whether no change of membership is queued behind a long entry."""
        return self._long is None or self._long.only_requests_wait

    def _begin_long(self, work: Work, field: str, pending: Pending | None, began: float) -> None:
        """Let `step` apply the entry that was just marked."""
        entry = self._entry
        assert entry is not None and entry.index == self.applied_index
        # It counts as applied only after its last slice.
        # `_term_before` is the consistent term before `_mark`, which is undone here.
        self.applied_index = self.consistent_index = entry.index - 1
        self.applied_term = self.consistent_term = self._term_before
        self._long = LongWrite(entry, field, work, pending, began)

    def step(self, waiting: dict[int, Pending]) -> None:
        """Apply one slice of the long entry; after the last slice, also the entries that waited for it."""
        long = self._long
        assert long is not None
        try:
            result: Result | None = next(long.work, None)
        except RequestError as refusal:
            result = without_frames(refusal)
        # An empty result means that more slices follow. None means that the work ended without a response.
        if result == b"":
            return
        self._long = None
        self._mark(long.entry)
        pending = long.pending
        self._report_one(long.api, long.operation, not isinstance(result, RequestError), long.began, long.entry, result)
        if pending is not None and waiting.pop(pending.id, None) is not None:
            pending.resolve(result or b"")
        if long.rest:
            self.apply(long.rest, waiting)

    def finish(self, waiting: dict[int, Pending]) -> None:
        """Apply the rest of the long entry, and what waits for it, at once."""
        while self._long is not None:
            self.step(waiting)

    # Puts and transactions, run by run.

    @property
    def _may_refuse(self) -> bool:
        """Whether an alarm is raised: then each request has to be checked by itself."""
        return bool(self.alarms.corrupt or self.alarms.nospace)

    def _apply_run(self, entries: list[Entry], at: int, waiting: dict[int, Pending]) -> int:
        """Apply the run of puts, or of txns, that starts at `at`; returns the position after it.

        The run ends at the first entry of another kind, near the quota, or with a long txn. If that is the first entry,
        `at` is returned unchanged, and the caller uses `_apply_entry`.

        This is the hot loop of the member. Requests of other members, and those that the leader sent back, are read
        from the entry's bytes.
        """
        read = self._reader.read
        store = self.store
        lessor = self.lessor
        header = self.header
        header_at = header.at
        counts = self.counts
        auth = self.auth
        headroom = self.quota.bytes_left
        first: Pending | None = entries[at].context
        data = entries[at].data
        is_put = (len(data) > 0 and data[0] == PUT_TAG) if first is None else first.field == PLAIN_PUT
        field, tag = (PLAIN_PUT, PUT_TAG) if is_put else (PLAIN_TXN, TXN_TAG)
        users = auth.store
        count = len(entries)
        start = at
        refused = 0
        began = self._clock()
        while at < count:
            entry = entries[at]
            if len(entry.data) * COST_MAX >= headroom:
                break  # applied alone, it gets its own quota check
            proposed: Pending | None = entry.context
            request: Any = None
            who: Identity | None
            if proposed is not None:
                if proposed.field != field:
                    break
                request_id, request, who = proposed.id, proposed.request, proposed.identity
            if request is None:
                if entry.type != ENTRY_NORMAL or (parsed := read(entry.data, tag)) is None:
                    break
                request_id, request, who = parsed
            if not is_put and request.may_scan and self.long_writes.is_long_txn(request):
                break
            # The log keeps the entry for a long time, but the request is no longer needed.
            entry.context = None
            at += 1
            # Set before the write, so that a backend commit cannot include one without the other.
            self.consistent_index = self.applied_index = entry.index
            pending = waiting.pop(request_id, None)
            response: Result
            try:
                if is_put:
                    if users.enabled:
                        auth.check_operation(who or ANONYMOUS, request)
                    response = execute.put(store, lessor, request, header, counts)
                else:
                    if users.enabled:
                        auth.check_txn(who or ANONYMOUS, request)
                    response = execute.apply(store, lessor, request, header_at, counts, None, pending is not None)
            except RequestError as refusal:
                refused += 1
                without_frames(refusal)
                response = refusal if is_put else execute.first_error(store, lessor, request, refusal, self._minor)
            if pending is not None:
                pending.resolve(response)
        if at > start:
            self._report_applied("Put" if is_put else "Txn", began, entries, start, at, refused)
            self.consistent_term = self.applied_term = entries[at - 1].term
        return at

    def _report_applied(
        self, operation: str, began: float, entries: list[Entry], start: int, end: int, refused: int
    ) -> None:
        """Report an applied run: each request counts with an equal share of the time."""
        count = end - start
        seconds = (self._clock() - began) / count
        if count > refused:
            self.on_applied("v3", operation, True, seconds, count - refused)
        if refused:
            self.on_applied("v3", operation, False, seconds, refused)
        if seconds > self._slow_s:
            self._on_slow(seconds, entries[start:end], None)

    def _report_one(
        self, api: str, operation: str, succeeded: bool, began: float, entry: Entry | None, result: Result | None
    ) -> None:
        seconds = self._clock() - began
        self.on_applied(api, operation, succeeded, seconds, 1)
        if seconds > self._slow_s and entry is not None:
            self._on_slow(seconds, [entry], result)

    def _mark(self, entry: Entry) -> bool:
        """Mark `entry` as applied; False if the backend holds its changes already."""
        self.applied_index = entry.index
        self.applied_term = entry.term
        if entry.index > self.consistent_index:
            self._term_before = self.consistent_term
            self.consistent_index = entry.index
            self.consistent_term = entry.term
            return True
        return False

    # One entry.

    def _apply_entry(self, entry: Entry, waiting: dict[int, Pending]) -> None:
        """Decode one entry of any kind, and pass it to the method that applies that kind."""
        is_new = self._mark(entry)
        self._entry = entry
        if entry.type != ENTRY_NORMAL:
            self._apply_conf_change(entry, is_new, waiting)
            return
        carried: Pending | None = entry.context
        entry.context = None
        if carried is not None and carried.request is not None:
            # This member proposed the entry and still has the decoded request.
            # The request may have timed out meanwhile: it must not get two responses.
            who = carried.identity or ANONYMOUS
            field = carried.field.removeprefix("plain ")
            self._apply_request(field, carried.request, who, is_new, waiting.pop(carried.id, None))
            return
        data = entry.data
        if not data:
            # A new leader's first entry.
            self._listener.on_empty_entry()
            return
        if is_v2_request(data):
            self._apply_v2(data, is_new, waiting)
            return
        if not is_new and data[0] in _IN_THE_BACKEND:
            return  # A request that still waits for this entry times out, as in etcd.
        # `originals` is set only for an entry that had to be decoded leniently. It has the invalid strings, which
        # `with_originals` puts back.
        originals: Originals | None = None
        try:
            request = raft_internal_pb2.InternalRaftRequest.FromString(data)
        except DecodeError:
            # etcd accepts more than the protobuf library: deeper txns, and strings that are not UTF-8.
            try:
                request, originals = decode_leniently(data)
            except DecodeError as error:
                raise AssertionError(f"entry {entry.index} cannot be read: {error}") from error
        if request.HasField("v2"):
            self._apply_v2(request.v2.SerializeToString(), is_new, waiting)
            return
        request_id = request.ID or request.header.ID
        pending = waiting.pop(request_id, None)
        header = with_originals(request.header, "header", originals) if originals else request.header
        who = Identity(header.username, header.auth_revision)
        if originals is not None and request.HasField("txn"):
            with recursion_limit_for(data):
                self._apply_request("txn", txn_of(request.txn), who, is_new, pending)
            return
        # Besides the header and ID, one field is set: the request.
        for descriptor, message in request.ListFields():
            field = descriptor.name
            if field in ("header", "ID"):
                continue
            if pending is None and field in _WITHOUT_EFFECT:
                return
            if originals:
                message = with_originals(message, field, originals)
            if field == "put":
                message = put_of(message)
            elif field == "txn":
                raw = message.SerializeToString()
                txn = read_txn(raw)
                if txn is None and len(raw) > LARGE_BYTES:
                    field = LARGE_TXN
                else:
                    message = txn or txn_of(message)
            self._apply_request(field, message, who, is_new, pending)
            return

    def _apply_request(self, field: str, request: Any, who: Identity, is_new: bool, pending: Pending | None) -> None:
        """Apply a decoded v3 request, or begin it as a long write. Then record its duration and resolve `pending`.

        For LARGE_TXN, `request` is a Txn if this member proposed it, and otherwise a TxnRequest that is not converted
        yet. A refusal for lack of space is sent only after the alarm NOSPACE was raised.
        """
        result: Result | None
        began = self._clock()
        if field == LARGE_TXN:
            entry = self._entry
            assert entry is not None
            if is_new and not self._may_refuse and len(entry.data) * COST_MAX < self.quota.bytes_left:
                self._begin_long(self.long_writes.txn(request, who, pending is not None), "txn", pending, began)
                return
            # The txn is replayed, or an alarm or the quota may refuse it: treat it like any other txn.
            field, request = "txn", request if isinstance(request, Txn) else txn_in(request)
        try:
            if is_new and not self.alarms.corrupt:
                work = self.long_writes.work(field, request, who, pending is not None)
                if field == "txn" and self._is_long_txn(request):
                    work = self.long_writes.txn(request, who, pending is not None)
                if work is not None:
                    self._begin_long(work, field, pending, began)
                    return
            result = self._dispatch(field, request, who, is_new, pending is not None)
        except RequestError as refusal:
            result = without_frames(refusal)
        if result is not None:
            succeeded = not isinstance(result, RequestError) or isinstance(result, CompactedError)
            self._report_one("v3", go_name(field), succeeded, began, self._entry, result)
        elif not is_new:
            # A received snapshot contained the entry's effect, but not its response.
            result = RequestTimedOutError()
        if result is None or pending is None:
            if isinstance(result, NoSpaceError) and not self.alarms.nospace:
                self._listener.on_no_space(_nothing)
            return
        if isinstance(result, NoSpaceError) and not self.alarms.nospace:
            self._listener.on_no_space(ResolveLater(pending, result))
            return
        pending.resolve(result)

    def _is_long_txn(self, txn: Txn) -> bool:
        """Whether to apply a txn in slices: it touches many keys, and neither the quota nor NOSPACE refuses it."""
        quota = self.quota
        return (
            txn.may_scan
            and quota.fits(txn.cost)
            and not quota.is_barred(txn.cost)
            and self.long_writes.is_long_txn(txn)
        )

    def _dispatch(self, field: str, request: Any, who: Identity, is_new: bool, is_awaited: bool) -> Result | None:
        """Apply a request in one step and return its result; None if the backend holds its effect already.

        A refusal may be returned or raised, as a RequestError.
        """
        cluster_effect = self.cluster.apply_request(field, request, is_new)
        if cluster_effect is not None:
            return cluster_effect
        if not is_new:
            return None
        if self.alarms.corrupt and field in REFUSED_WHEN_CORRUPT:
            return CorruptError()
        if field == "put":
            return self._put(request, who)
        if field == "txn":
            return self._txn(request, who, is_awaited)
        if field == "delete_range":
            return self._delete_range(request, who)
        if field == "compaction":
            return self._compact(request)
        if field == "lease_grant":
            return self._grant(request)
        if field == "lease_revoke":
            return self._revoke(request, who)
        if field == "lease_checkpoint":
            for checkpoint in request.checkpoints:
                self.lessor.checkpoint(checkpoint.ID, checkpoint.remaining_TTL, self._clock())
            return self.header.at(self.store.current_revision)
        if field == "alarm":
            return alarm.apply(self.alarms, self.header.at(self.store.current_revision), request)
        response = self.auth.apply(field, request, who, index=self.consistent_index)
        if response is not None:
            return self.header.at(self.store.current_revision) + response
        return UnknownError(f"etcdserver: request {field} is not served by this member")

    # Key-value requests.

    # A put, txn or lease grant that exceeds this member's quota is still applied, because the other members may have
    # space, and all must have the same data. Only its response becomes NoSpaceError. A request is skipped only if it
    # `is_barred` by the alarm, which all members see at the same position in the log.

    def _put(self, put: Operation, who: Identity) -> Result:
        cost = put_cost(put)
        if self.quota.is_barred(cost):
            return NoSpaceError()
        if self.auth.store.enabled:
            self.auth.check_operation(who, put)
        fits = self.quota.fits(cost)
        response = execute.put(self.store, self.lessor, put, self.header, self.counts)
        return response if fits else NoSpaceError()

    def _txn(self, request: Txn, who: Identity, is_awaited: bool) -> Result:
        if self.quota.is_barred(request.cost):
            return NoSpaceError()
        if self.auth.store.enabled:
            self.auth.check_txn(who, request)
        fits = self.quota.fits(request.cost)
        try:
            response = execute.apply(self.store, self.lessor, request, self.header.at, self.counts, None, is_awaited)
        except RequestError as refusal:
            return execute.first_error(self.store, self.lessor, request, refusal, self._minor)
        return response if fits else NoSpaceError()

    def _delete_range(self, request: rpc_pb2.DeleteRangeRequest, who: Identity) -> Result:
        delete = delete_of(request)
        if self.auth.store.enabled:
            self.auth.check_operation(who, delete)
        revision, deleted, previous = execute.delete(self.store, delete, self.counts)
        return delete_response(self.header.at(revision), deleted, previous)

    def _compact(self, request: rpc_pb2.CompactionRequest) -> Result:
        self._start_compaction(self.store.compact(request.revision))
        if request.physical:
            self.store.watchers.retention.stop_waiting(request.revision)
        return self.header.at(self.store.current_revision)

    # Leases.

    def _grant(self, request: rpc_pb2.LeaseGrantRequest) -> Result:
        if self.quota.is_barred(LEASE_COST):
            return NoSpaceError()
        fits = self.quota.fits(LEASE_COST)
        granted = self.lessor.grant(request.ID, request.TTL, self._clock())
        self.counts.leases_granted += 1
        self._observe_ttl(granted.ttl_s)
        if not fits:
            return NoSpaceError()
        response = rpc_pb2.LeaseGrantResponse(ID=granted.id, TTL=granted.ttl_s)
        return self.header.at(self.store.current_revision) + response.SerializeToString()

    def _revoke(self, request: rpc_pb2.LeaseRevokeRequest, who: Identity) -> Result:
        if self.auth.store.enabled:
            self.auth.check_revoke(who, request)
        keys = self.lessor.revoke(request.ID)
        self.counts.leases_revoked += 1
        self.counts.add(0, deletes=len(keys))
        if keys:
            write = self.store.write()
            try:
                write.delete_keys(keys)
            finally:
                write.end()
        return self.header.at(self.store.current_revision)

    # Everything else.

    def _apply_conf_change(self, entry: Entry, is_new: bool, waiting: dict[int, Pending]) -> None:
        change: ConfChange | ConfChangeV2
        if entry.type == ENTRY_CONF_CHANGE:
            change = codec.decode_conf_change(entry.data)
            request_id = change.id
        else:
            change = codec.decode_conf_change_v2(entry.data)
            request_id = 0
        outcome, self.conf_state = self.cluster.apply_conf_change(change, self.apply_conf_change, is_new)
        self._listener.on_voters()
        pending = waiting.pop(request_id, None) if request_id else None
        if pending is not None:
            pending.resolve(outcome)

    def _apply_v2(self, data: bytes, is_new: bool, waiting: dict[int, Pending]) -> None:
        began = self._clock()
        request_id, result = self.cluster.apply_v2(data, is_new)
        if (expiry := self.cluster.take_expiry()) is not None:
            self._begin_long(expiry, "SYNC", waiting.pop(request_id, None), began)
        else:
            cluster = self.cluster
            self._report_one("v2", cluster.last_v2_method, not cluster.last_v2_failed, began, self._entry, None)
        pending = waiting.pop(request_id, None)
        if pending is not None:
            pending.resolve(result)


def _nothing() -> None:
    pass
