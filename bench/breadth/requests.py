"""Sends requests to a server with grpcio, and leaves the responses encoded."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Any, Final

import grpc
from google.protobuf.message import Message

from balsad.server.proto import rpc_pb2

PREFIX: Final = b"/k/"
END: Final = b"/k0"
_TXN_OPS: Final = 128
_IN_FLIGHT: Final = 50


class Connection:
    def __init__(self, channel: Any) -> None:
        self.channel = channel

    def begin(self, method: str, request: Message) -> Any:
        """Start a call, and return its future. `method` is a whole path, or one below /etcdserverpb."""
        path = method if method.startswith("/") else f"/etcdserverpb.{method}"
        return self.channel.unary_unary(path).future(request.SerializeToString())

    def call(self, method: str, request: Message) -> bytes:
        return bytes(self.begin(method, request).result())

    def call_all(self, method: str, requests: Iterable[Message]) -> None:
        remaining = iter(requests)
        while calls := [self.begin(method, request) for request in islice(remaining, _IN_FLIGHT)]:
            for call in calls:
                call.result()

    def stream(self, method: str, requests: Iterable[Message]) -> Any:
        encoded = (request.SerializeToString() for request in requests)
        return self.channel.stream_stream(f"/etcdserverpb.{method}")(encoded)

    def write(self, items: Sequence[tuple[bytes, bytes]], lease: int = 0) -> None:
        """Put keys in transactions."""
        puts = [rpc_pb2.RequestOp(request_put={"key": key, "value": value, "lease": lease}) for key, value in items]
        starts = range(0, len(puts), _TXN_OPS)
        self.call_all("KV/Txn", (rpc_pb2.TxnRequest(success=puts[start : start + _TXN_OPS]) for start in starts))

    def grant(self, lease: int) -> None:
        self.call("Lease/LeaseGrant", rpc_pb2.LeaseGrantRequest(ID=lease, TTL=3600))

    def revision(self) -> int:
        return rpc_pb2.RangeResponse.FromString(self.call("KV/Range", rpc_pb2.RangeRequest(key=b"k"))).header.revision


@contextmanager
def connected(address: str) -> Iterator[Connection]:
    options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
    with grpc.insecure_channel(address, options=options) as channel:
        yield Connection(channel)


def sample_items(count: int, prefix: bytes = PREFIX) -> list[tuple[bytes, bytes]]:
    """Keys in order, with values of 100 bytes in another order."""
    return [(prefix + b"%08d" % number, b"%010d" % (number * 2654435761 % 2**32) * 10) for number in range(count)]
