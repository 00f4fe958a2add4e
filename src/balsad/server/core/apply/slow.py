"""Log lines for slow applies, with their request.

Source: etcd server/etcdserver/txn/util.go.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from google.protobuf.message import DecodeError

from balsad.base.go.durations import format_seconds
from balsad.base.wire import read_uvarint
from balsad.errors import RequestError
from balsad.server.core.request_text import request_text
from balsad.server.observe.logs import WARN, get_logger, is_written
from balsad.server.proto import rpc_pb2
from balsad.server.proto.etcdserver_pb2 import Request
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.v2store.requests import is_request as is_v2_request

if TYPE_CHECKING:
    from balsad.server.core.log.propose import Result
    from balsad.server.raft.messages import Entry

log = get_logger(__name__)

TOO_LONG: Final = "apply request took too long"


def warn_of_slow_apply(took_s: float, limit_s: float, find: Callable[[], Mapping[str, object]]) -> None:
    """Log a slow apply. `find` returns the fields prefix, request, response and, for a refused one, error."""
    if is_written(log, WARN, TOO_LONG):
        times = {"took": format_seconds(took_s), "expected-duration": format_seconds(limit_s)}
        log.warning(TOO_LONG, extra={**times, **find()})


def slow_apply_teller(limit_s: float, minor: int) -> Callable[[float, Sequence[Entry], Result | None], None]:
    """A function that logs entries that took longer than `limit_s` each; a single entry is logged with its result."""

    def log_slow_apply(took_s: float, entries: Sequence[Entry], result: Result | None) -> None:
        for entry in entries:
            warn_of_slow_apply(took_s, limit_s, lambda data=entry.data: _facts(data, result, minor))  # type: ignore[misc]

    return log_slow_apply


def _facts(data: bytes, result: Result | None, minor: int) -> dict[str, object]:
    kind = Request if is_v2_request(data) else InternalRaftRequest
    try:
        text = request_text(kind.FromString(data), minor)
    except DecodeError:
        text = ""
    fields: dict[str, object] = {"prefix": "", "request": text, "response": ""}
    if isinstance(result, RequestError):
        fields["error"] = result.text.removeprefix("etcdserver: ")
    elif result:
        fields["response"] = f"size:{size_as_applied(result)}"
    return fields


def size_as_applied(response: bytes) -> int:
    """The size of a response whose header only has the revision yet."""
    if response[:1] != b"\x0a":
        return len(response)
    size, at = read_uvarint(response, 1)
    header = rpc_pb2.ResponseHeader.FromString(response[at : at + size])
    return len(response) - size + rpc_pb2.ResponseHeader(revision=header.revision).ByteSize()
