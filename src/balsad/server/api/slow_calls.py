"""Slow calls: log lines for unary calls above the configured duration.

    call is read ──(`track_open_calls` runs: it is tracked)──> it ends ──(took longer than a limit)──> log line

`track_open_calls` runs every 100 ms, so it sees every call that takes longer, and faster calls cost nothing. At log
level debug, where all calls are logged, or with a lower limit, every call is tracked from its start.

Every slow call logs "request stats". Reads also log "apply request took too long", which has its own limit. For writes,
that line is logged when the entry is applied (`core.apply.slow`).

A call is *tracked* if the transport reports its end. `Method.note_ends` tracks every call of a method, and
`Method.notify_ends` only listens to the calls that are tracked anyway.

Source: etcd server/etcdserver/api/v3rpc/interceptor.go, logUnaryRequestStats; server/etcdserver/txn/util.go.
"""

from __future__ import annotations

import logging
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError

from balsad.base.go.durations import format_seconds
from balsad.base.wire import skip_field
from balsad.server.api.loopback import client_of
from balsad.server.core.apply.slow import size_as_applied, warn_of_slow_apply
from balsad.server.core.kv.read import LARGE_BYTES, read_txn
from balsad.server.core.kv.requests import Txn, txn_of
from balsad.server.core.request_text import request_text
from balsad.server.observe.logs import get_logger, is_written
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from balsad.server.config.server_config import ServerConfig
    from balsad.server.observe.cells import Counter
    from balsad.server.transport.call import Call
    from balsad.server.transport.rpc_server import RpcServer

log = get_logger(__name__)

CHECK_INTERVAL_S: Final = 0.1
WARN_S: Final = 0.3
STATS: Final = "request stats"

_RANGE: Final = "/etcdserverpb.KV/Range"
_ROWS_TAG: Final = 0x1A
"""Field 3: `prev_kvs` of a DeleteRangeResponse, `responses` of a TxnResponse."""
_TXN: Final = "/etcdserverpb.KV/Txn"
_KV: Final[dict[str, tuple[type[Message], type[Message]]]] = {
    _RANGE: (rpc_pb2.RangeRequest, rpc_pb2.RangeResponse),
    "/etcdserverpb.KV/Put": (rpc_pb2.PutRequest, rpc_pb2.PutResponse),
    "/etcdserverpb.KV/DeleteRange": (rpc_pb2.DeleteRangeRequest, rpc_pb2.DeleteRangeResponse),
    _TXN: (rpc_pb2.TxnRequest, rpc_pb2.TxnResponse),
}


class SlowCalls:
    """Logs the slow unary calls of a server."""

    def __init__(self, server: RpcServer, config: ServerConfig, slow_applies: Counter) -> None:
        self._server = server
        self._warn_s = config.warning_unary_request_duration_s or WARN_S  # as in etcd, 0 selects the default
        self._apply_warn_s = config.warning_apply_duration_s
        self._lowest_limit_s = min(self._warn_s, self._apply_warn_s)
        self._minor = config.level.minor
        self._slow_applies = slow_applies
        self._now = server.clock()
        self._checked_at = 0.0
        self._logs_all_stats = log.isEnabledFor(logging.DEBUG)
        self.notes_all = self._logs_all_stats or self._warn_s < CHECK_INTERVAL_S
        """Whether every call is tracked from its start, so that `track_open_calls` need not run."""
        self._unary = [method for method in server.methods if not method.is_stream]
        for method in self._unary:
            if self.notes_all:
                method.note_ends(self._ended, with_fast=True)
            else:
                method.notify_ends(self._ended)

    def track_open_calls(self) -> None:
        """Track the open calls, so that their end is reported."""
        since, self._checked_at = self._checked_at, self._now()
        if any(method.is_busy for method in self._unary):
            self._server.note_open_calls(since)

    def _ended(self, call: Call, code: int, text: str, response: bytes) -> None:
        """Log a tracked call that has ended, if it has exceeded a limit or all calls are logged."""
        # The loop's clock does not advance within an iteration.
        took_s = self._server.stopwatch() - call.read_at
        if took_s <= self._lowest_limit_s and not self._logs_all_stats:
            return  # tracked for others, such as the audit log
        successful = response if code == 0 else None
        if self._logs_all_stats or took_s > self._warn_s:
            level = logging.DEBUG if self._logs_all_stats else logging.WARNING
            if is_written(log, level, STATS):
                ended = _FinishedCall(call, took_s, successful, text, self._minor)
                log.log(level, STATS, extra=ended.stats(self._server.wall_clock() - took_s))
        if took_s > self._apply_warn_s and _is_read(call):
            self._slow_applies.inc()
            warn_of_slow_apply(
                took_s, self._apply_warn_s, _FinishedCall(call, took_s, successful, text, self._minor).as_applied
            )


def _is_read(call: Call) -> bool:
    """Whether a call read the store without an entry in the log."""
    path = call.headers.path
    if path != _TXN:
        return path == _RANGE
    txn: Txn | None = call.prepared or read_txn(call.message or b"")
    if txn is None and len(call.message or b"") <= LARGE_BYTES and (request := _decode_request(call)) is not None:
        txn = txn_of(request)
    return txn is not None and txn.is_readonly


def _decode_request(call: Call) -> Any:
    """Return the decoded request of a range, put, delete or txn; None for another call or invalid bytes."""
    kinds = _KV.get(call.headers.path)
    try:
        return None if kinds is None else kinds[0].FromString(call.message or b"")
    except DecodeError:
        return None


def _before_rows(response: bytes) -> bytes:
    """A DeleteRangeResponse or TxnResponse without its last field, which may take long to decode."""
    at = 0
    while at < len(response) and response[at] != _ROWS_TAG:
        at = skip_field(response, at + 1, response[at])
    return response[:at]


class _FinishedCall:
    """A finished call with its response, or without one if it was refused."""

    def __init__(self, call: Call, took_s: float, response: bytes | None, refusal: str, minor: int) -> None:
        self._call = call
        self._took_s = took_s
        self._raw_response = response
        self._refusal = refusal
        # For a response that was sent in pieces, `response` is only a summary without the keys.
        self._omitted_bytes, self._row_counts = call.omitted or (0, [])
        self._minor = minor

    @property
    def _response(self) -> Any:
        return _KV[self._call.headers.path][1].FromString(self._raw_response or b"")

    def stats(self, began: float) -> dict[str, object]:
        """The fields of the log line "request stats"; `began` is in seconds since 1970."""
        requests, request_bytes, responses, response_bytes, content = self._measure()
        start = datetime.fromtimestamp(began).astimezone().isoformat(timespec="microseconds")
        return {
            "start time": start.replace("+00:00", "Z"),
            "time spent": format_seconds(self._took_s),
            "remote": client_of(self._call)[0],
            "response type": self._call.headers.path,
            "request count": requests,
            "request size": request_bytes,
            "response count": responses,
            "response size": response_bytes,
            "request content": content,
        }

    def _measure(self) -> tuple[int, int, int, int, str]:
        """Count and size of the request, count and size of the response, and the request's text.

        The numbers are -1 for a call that is not a range, put, delete or txn, or cannot be decoded.
        """
        call = self._call
        if self._raw_response is None and call.headers.path == _TXN and len(call.message or b"") > LARGE_BYTES:
            return 0, 0, 0, 0, ""  # as for any rejected txn, without the time for decoding it
        request = _decode_request(call)
        if request is None:
            return -1, -1, -1, -1, ""
        reply = self._raw_response
        _, response_class = _KV[call.headers.path]
        encoded = reply or b""
        if call.headers.path != _RANGE:
            encoded = _before_rows(encoded)
        response: Any = response_class.FromString(encoded)
        size = len(reply or b"") + self._omitted_bytes
        if isinstance(request, rpc_pb2.TxnRequest):
            if reply is None:
                return 0, 0, 0, 0, ""
            done = request.success if response.succeeded else request.failure
            done_bytes = sum([part.ByteSize() for part in done])
            return len(done), done_bytes, 0, size, request_text(request, self._minor)
        key_count = getattr(response, "count", 0) or getattr(response, "deleted", 0)
        is_put = isinstance(request, rpc_pb2.PutRequest)
        return int(is_put), len(self._call.message or b""), key_count, size, request_text(request, self._minor)

    def as_applied(self) -> dict[str, object]:
        """The fields for the log line of a slow read."""
        request, response = _decode_request(self._call), self._response
        fields: dict[str, object] = {"prefix": "read-only range ", "request": request_text(request, self._minor)}
        is_range = self._call.headers.path == _RANGE
        ranges = [response] if is_range else [part.response_range for part in response.responses]
        row_counts = self._row_counts or [len(part.kvs) for part in ranges]
        counts = " ".join([f"range_response_count:{count}" for count in row_counts])
        if not is_range:
            fields["prefix"] = "read-only txn "
            counts = f"responses:<{counts}>"
        if self._raw_response is None:
            return {**fields, "response": "", "error": self._refusal.removeprefix("etcdserver: ")}
        return {**fields, "response": f"{counts} size:{size_as_applied(self._raw_response) + self._omitted_bytes}"}
