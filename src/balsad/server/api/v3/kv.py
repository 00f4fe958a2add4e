"""gRPC service etcdserverpb.KV: range, put, delete, txn, compaction.

A read is served by the first of these paths that fits:

    `range_now`, `txn_now`   the transport's fast path, without a Call: the read needs no quorum and is small
    `range`, `txn`           wait for the read index unless the read is serializable, check permissions, respond
    `core/reads`             a long read, with many keys or bytes, is read in slices and sent in pieces

Writes are checked here, and proposed by `Service`. `raw` is always the encoded request.

The fast path needs `headers.memo`, the `Caller` that the interceptor has cached for an earlier request with the same
headers. If `txn_now` cannot respond, the `Txn` that it returns reaches `txn` as `call.prepared`.

`read_get`, `read_put` and `read_txn` parse the common, *plain* forms of a request directly from its bytes. For other
forms they return nothing, and protobuf decodes it. A plain get asks for one key. `interceptor.admit` counts a request,
and refuses it without a leader if the client requires one, or on a learner unless its second argument is true.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias

from balsad.errors import AuthOldRevisionError, RequestError
from balsad.server.api.v3.interceptor import Caller, Interceptor, decode
from balsad.server.api.v3.large_txns import LargeTxns
from balsad.server.api.v3.range_stream import RangeStreamCall
from balsad.server.api.v3.txn_decoding import decode_txn
from balsad.server.core.kv import execute
from balsad.server.core.kv.checks import check_key, check_operation, check_sorting, check_txn
from balsad.server.core.kv.ranges import LargeResponseCache
from balsad.server.core.kv.read import LARGE_BYTES, is_serializable_get, known_bytes, read_get, read_put, read_txn
from balsad.server.core.kv.requests import PUT, Txn, put_of, txn_of
from balsad.server.core.kv.responses import get_response
from balsad.server.core.reads.long_ranges import LongRanges
from balsad.server.core.reads.long_reads import CROWDED_WHOLE_BYTES_MAX
from balsad.server.core.reads.long_txns import LongTxns
from balsad.server.mvcc.store import NO_READ_LIMIT, ReadLimitError
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.auth.identity import Identity
    from balsad.server.core.service import Service
    from balsad.server.transport.call import Call
    from balsad.server.transport.methods import Headers
    from balsad.server.transport.protocols import StreamHandler
    from balsad.server.transport.rpc_server import RpcServer

_Read: TypeAlias = "bytes | rpc_pb2.RangeRequest | Txn"
"""A read: the key of a plain get, any other range, or a txn without writes."""


class KvApi:
    """The handlers of the KV service. `register` adds them to a server."""

    def __init__(self, service: Service, interceptor: Interceptor) -> None:
        parts, applier = service.parts, service.driver.applier
        self._service = service
        self._interceptor = interceptor
        self._proposals = service.proposals
        self._access = service.access
        self._auth = parts.auth
        self._permission = applier.auth  # checks a whole txn; `_auth` checks single ranges
        self._store = parts.store
        self._header_at = parts.header.at
        self._tally = applier.counts  # the counts of operations, for the metrics
        self._large = LargeResponseCache(parts.store, parts.header)
        self._long = LongRanges(service, self._large)
        self._reads = self._long.reads
        self._long_txns = LongTxns(parts.store, self._header_at, self._tally, self._long)
        self._operations_max = parts.config.max_txn_ops
        self._checks_sorting = parts.config.level.has_new_errors  # etcd refuses invalid sort options from 3.6 on
        self._large_txns = LargeTxns(service, self._check_txn, self._serve_txn)
        self.ranges = 0
        """Number of range requests, for the metrics."""

    def register(self, server: RpcServer) -> None:
        self._reads.server = server
        server.unary("/etcdserverpb.KV/Range", self.range, self.range_now)
        server.stream("/etcdserverpb.KV/RangeStream", self.range_stream)
        server.unary("/etcdserverpb.KV/Put", self.put)
        server.unary("/etcdserverpb.KV/DeleteRange", self.delete_range)
        server.unary("/etcdserverpb.KV/Txn", self.txn, self.txn_now)
        server.unary("/etcdserverpb.KV/Compact", self.compact)

    # Reads.

    def range_now(self, headers: Headers, certificate_name: str | None, raw: bytes) -> bytes | None:
        """The response to a range, if it needs no quorum and the user is known; otherwise None."""
        caller: Caller | None = headers.memo
        if caller is None or not self._proposals.reads_are_local:
            return None
        try:
            key = read_get(raw)
            if key:
                if self._auth.enabled:
                    self._auth.check_range(self._known(headers, certificate_name), key, b"")
                response = self._get(key)
            # A cached large response is used here only without authentication, because the request is not even decoded.
            elif self._auth.enabled or (response := self._large.find(raw)) is None:
                request = decode(rpc_pb2.RangeRequest, raw)
                self._check_range(request)
                if self._auth.enabled:
                    self._auth.check_range(self._known(headers, certificate_name), request.key, request.range_end)
                response = self._read_at_once(raw, request)
        except RequestError:
            return None  # `range` reports the error
        if response is not None:
            caller.requests.value += 1
            self.ranges += 1
        return response

    def _get(self, key: bytes) -> bytes | None:
        """The response for one key; None if it has to be sent in pieces."""
        store = self._store
        kv = store.get(key)
        # The constant is the lowest that the limit can be, so comparing it first saves a call for small values.
        if kv is not None and len(kv) > CROWDED_WHOLE_BYTES_MAX and len(kv) > self._reads.whole_bytes_max():
            return None
        return get_response(self._header_at(store.current_revision), kv)

    def _read_at_once(self, raw: bytes, read: rpc_pb2.RangeRequest | Txn) -> bytes | None:
        """The response; None if the read is long, or turns out to be large. Raises: CompactedError, FutureRevError."""
        store = self._store
        # Limit the bytes read and the keys scanned. Beyond that, the store raises ReadLimitError.
        store.read_bytes_left = self._reads.whole_bytes_max()
        store.scan_keys_left = self._long.keys_min
        try:
            if not isinstance(read, Txn):
                return None if self._long.is_long(read) else self._large.execute(raw, read)
            return None if self._long_txns.is_long(read) else execute.read(store, read, self._header_at, self._tally)
        except ReadLimitError:
            return None
        finally:
            store.read_bytes_left = NO_READ_LIMIT

    def _known(self, headers: Headers, certificate_name: str | None) -> Identity:
        """Return the caller's cached identity.

        Without one, it raises AuthOldRevisionError. The fast path catches that, and leaves the request to the normal
        path.
        """
        who = self._access.known(headers, certificate_name)
        if who is None:
            raise AuthOldRevisionError
        return who

    def _check_range(self, request: rpc_pb2.RangeRequest) -> None:
        check_key(request)
        if self._checks_sorting:
            check_sorting(request)

    def range(self, call: Call, raw: bytes) -> None:
        """Check a range request, and serve it: at once if it is serializable, otherwise after the read index."""
        key = read_get(raw)
        if key:
            read: _Read = key
            is_serializable = is_serializable_get(raw, key)
            self._interceptor.admit(call.headers, is_serializable)
        else:
            read = request = decode(rpc_pb2.RangeRequest, raw)
            is_serializable = request.serializable
            self._interceptor.admit(call.headers, is_serializable)
            self._check_range(request)
        self.ranges += 1
        if is_serializable:
            self._serve(call, raw, read, None)
        else:
            self._proposals.linearize(partial(self._serve, call, raw, read))

    def range_stream(self, call: Call) -> StreamHandler:
        handler = self._interceptor.open_stream(call, lambda: RangeStreamCall(self._service, call))
        self.ranges += 1
        return handler

    def _serve(self, call: Call, raw: bytes, read: _Read, error: RequestError | None) -> None:
        """Serve a read from this member's state, or with the `error` that ended its wait for a quorum."""
        if error is not None:
            call.fail(error.code, error.text)
            return
        try:
            if self._auth.enabled:
                self._access.read(call, partial(self._permit, read), partial(self._respond, call, raw, read))
            elif (response := self._respond(call, raw, read)) is not None:
                call.respond(response)
        except RequestError as refusal:
            call.fail(refusal.code, refusal.text)

    def _permit(self, read: _Read, who: Identity) -> None:
        """Raise a RequestError unless the user may make this read."""
        if isinstance(read, bytes):
            self._auth.check_range(who, read, b"")
        elif isinstance(read, Txn):
            self._permission.check_txn(who, read)
        else:
            self._auth.check_range(who, read.key, read.range_end)

    def _respond(self, call: Call, raw: bytes, read: _Read) -> bytes | None:
        """The response; None for a long read, which responds later itself."""
        if isinstance(read, bytes):
            response = self._get(read)
            if response is None:
                self._long.begin(call, raw, rpc_pb2.RangeRequest(key=read))
        elif isinstance(read, Txn):
            response = self._read_at_once(raw, read)
            if response is None:
                self._long_txns.begin(call, read)
        else:
            response = self._large.find(raw) or self._read_at_once(raw, read)
            if response is None:
                self._long.begin(call, raw, read)
        return response

    # Writes.

    def put(self, call: Call, raw: bytes) -> None:
        """Propose a put. A plain one is parsed from its bytes; any other is decoded by protobuf and checked."""
        self._interceptor.admit(call.headers)
        put: Any = read_put(raw)  # an Operation; `Service.put` says why it has no type
        # A kind other than PUT keeps the key's previous value or lease, which needs the checks.
        if put is None or put[0] != PUT:
            request = decode(rpc_pb2.PutRequest, raw)
            raw = known_bytes(request)
            put = put_of(request)
            check_operation(put)
        # `put` is (kind, key, key field, value field, lease, prev_kv, detail). `call.asked` is set if the call's end is
        # reported, as to the audit log. That needs only the key of a put without a lease and without prev_kv.
        if call.asked is not None and put[0] == PUT and not put[4] and not put[5]:
            call.plain_key = put[1]
        self._service.put(call, raw, put)

    def delete_range(self, call: Call, raw: bytes) -> None:
        self._interceptor.admit(call.headers)
        request = decode(rpc_pb2.DeleteRangeRequest, raw)
        check_key(request)
        self._service.delete_range(call, request)

    def txn_now(self, headers: Headers, certificate_name: str | None, raw: bytes) -> bytes | Txn | None:
        """The response to a read-only txn, under the conditions of `range_now`; else the Txn, if it could be read."""
        caller: Caller | None = headers.memo
        if caller is None or not self._proposals.reads_are_local:
            return None
        txn = read_txn(raw)
        if txn is None or not txn.is_readonly:
            return txn
        try:
            check_txn(txn, self._operations_max, self._checks_sorting)
            if self._auth.enabled:
                self._permission.check_txn(self._known(headers, certificate_name), txn)
            response = self._read_at_once(raw, txn)
            if response is None:
                return txn
        except RequestError:
            return txn  # `txn` reports the error
        caller.requests.value += 1
        return response

    def txn(self, call: Call, raw: bytes) -> None:
        """Check a txn, then propose it or serve it as a read. A large one is passed to `LargeTxns` for decoding."""
        self._interceptor.admit(call.headers)
        txn: Txn | None = call.prepared or read_txn(raw)
        if txn is None:
            if len(raw) > LARGE_BYTES:
                self._large_txns.submit(call, raw)
                return
            request = decode_txn(raw)
            raw = known_bytes(request)
            txn = txn_of(request)
        check_txn(txn, self._operations_max, self._checks_sorting)
        if not txn.is_readonly:
            self._service.txn(call, raw, txn)
        else:
            self._serve_txn(call, raw, txn)

    def _check_txn(self, txn: Txn) -> None:
        check_txn(txn, self._operations_max, self._checks_sorting)

    def _serve_txn(self, call: Call, raw: bytes, txn: Txn) -> None:
        """Serve a txn without writes."""
        if txn.is_serializable:
            self._serve(call, raw, txn, None)
        else:
            self._proposals.linearize(partial(self._serve, call, raw, txn))

    def compact(self, call: Call, raw: bytes) -> None:
        self._interceptor.admit(call.headers)
        self._service.compact(call, decode(rpc_pb2.CompactionRequest, raw))
