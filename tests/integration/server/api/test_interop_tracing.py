"""The traces that a member exports, compared with real etcd."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import pytest

pytest.importorskip("opentelemetry.sdk")  # the extra `tracing`

import grpc

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.fakes.otlp_collector import Span, collector
from tests.kit.processes.servers import Member, Program, balsad, newest, start

pytestmark = pytest.mark.real

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-"
LAST = "etcdserverpb.Cluster/MemberList"


def ask(member: Member) -> None:
    """Calls of all kinds, with and without a trace of the caller; those that end late come first."""
    with grpc.insecure_channel(member.address) as channel:

        def unary(method: str, request: Any, **metadata: str) -> None:
            call = channel.unary_unary(f"/etcdserverpb.{method}", request_serializer=type(request).SerializeToString)
            try:
                call(request, timeout=120, metadata=tuple(metadata.items()))
            except grpc.RpcError as error:
                assert error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)

        def stream(method: str, requests: Iterator[Any], response_type: Any) -> Any:
            return channel.stream_stream(
                f"/etcdserverpb.{method}",
                request_serializer=lambda request: request.SerializeToString(),
                response_deserializer=response_type.FromString,
            )(requests, timeout=120)

        watch_requests: SimpleQueue[rpc.WatchRequest | None] = SimpleQueue()
        watch = stream("Watch/Watch", iter(watch_requests.get, None), rpc.WatchResponse)
        watch_requests.put(rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=b"a", prev_kv=True)))
        created = next(watch)
        watch_requests.put(rpc.WatchRequest(cancel_request=rpc.WatchCancelRequest(watch_id=created.watch_id)))
        next(watch)
        watch_requests.put(rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=b"a", range_end=b"b")))
        next(watch)
        watch.cancel()
        watch_requests.put(None)

        unary("KV/Put", rpc.PutRequest(key=b"a", value=b"1"))
        unary("KV/Put", rpc.PutRequest(value=b"1"))
        unary("KV/Range", rpc.RangeRequest(key=b"a", limit=3), traceparent=PARENT + "01", tracestate="x=1")
        unary("KV/Range", rpc.RangeRequest(key=b"a"), traceparent=PARENT + "00")
        unary("KV/Range", rpc.RangeRequest(key=b"a", revision=1000))
        put = rpc.RequestOp(request_put=rpc.PutRequest(key=b"b", value=b"2"))
        get = rpc.RequestOp(request_range=rpc.RangeRequest(key=b"a"))
        unary("KV/Txn", rpc.TxnRequest(compare=[rpc.Compare(key=b"a", version=1)], success=[put], failure=[get]))
        unary("KV/Txn", rpc.TxnRequest(success=[get]))
        unary("KV/DeleteRange", rpc.DeleteRangeRequest(key=b"b"))
        unary("KV/Compact", rpc.CompactionRequest(revision=2))
        unary("Lease/LeaseGrant", rpc.LeaseGrantRequest(ID=7, TTL=60))
        renewals = stream("Lease/LeaseKeepAlive", iter([rpc.LeaseKeepAliveRequest(ID=7)]), rpc.LeaseKeepAliveResponse)
        assert len(list(renewals)) == 1
        unary("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=7))
        unary("Auth/AuthEnable", rpc.AuthEnableRequest())
        unary("Cluster/MemberList", rpc.MemberListRequest())


def shown(spans: list[Span]) -> list[str]:
    """The spans of calls, without the values that differ between members."""
    names = {span.raw.span_id: span.name for span in spans}
    lines = []
    for span in spans:
        parent = span.raw.parent_span_id
        if span.scope == "go.etcd.io/etcd" and not parent:
            continue  # etcd's internal request for /health
        attributes = {name: 0 if name.endswith(".port") else value for name, value in span.attributes.items()}
        status = (span.raw.status.code, span.raw.status.message)
        fields = (span.name, span.scope, span.raw.kind, status, names.get(parent, parent.hex()), span.raw.trace_state)
        lines.append(json.dumps((*fields, attributes, span.resource), sort_keys=True))
    return sorted(lines)


@pytest.mark.long
@pytest.mark.parametrize("release", ["3.5", "3.6", "3.7"])
def test_spans_are_those_of_etcd(release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "50")  # milliseconds until spans are sent
    prefix = "" if release == "3.7" else "experimental-"
    spans = []
    for who in (newest(release), Program("balsad", (*balsad().command, f"--etcd-level={release}"))):
        with (
            collector() as receiver,
            start(
                who,
                tmp_path / who.name.replace(" ", "-"),
                f"--{prefix}enable-distributed-tracing",
                f"--{prefix}distributed-tracing-address={receiver.address}",
                f"--{prefix}distributed-tracing-instance-id=one",
                f"--{prefix}distributed-tracing-sampling-rate=1000000",
            ) as member,
        ):
            ask(member)
            spans.append(shown(receiver.wait_for("etcdserverpb.Watch/Watch", LAST)))
    assert spans[1] == spans[0]
