"""Traces of calls: which are sampled, and what a collector gets."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

pytest.importorskip("opentelemetry.sdk")  # the extra `tracing`

import grpc

from balsad.server.api.tracing import open_tracing
from balsad.server.api.tracing.operations import operation
from balsad.server.config.server_config import ServerConfig, StartError
from balsad.server.config.versions import LEVEL_3_6
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.fakes.otlp_collector import Collector, collector
from tests.kit.processes.running_server import Running, wait_for

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-"


@pytest.fixture
def taking(monkeypatch: pytest.MonkeyPatch) -> Iterator[Collector]:
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "20")  # milliseconds until spans are sent
    with collector() as there:
        yield there


def call(running: Running, method: str, body: bytes, **metadata: str) -> bytes:
    with grpc.insecure_channel(f"127.0.0.1:{running.port}") as channel:
        response: bytes = channel.unary_unary(f"/toy.Toy/{method}")(body, metadata=tuple(metadata.items()), timeout=120)
        return response


def traced(running: Running, taking: Collector, millionths: int) -> None:
    """Trace the server's calls from now on."""
    tracing = open_tracing(
        ServerConfig(
            enable_distributed_tracing=True,
            distributed_tracing_address=taking.address,
            distributed_tracing_sampling_rate=millionths,
        )
    )
    assert tracing is not None
    tracing.trace(running.server, LEVEL_3_6)


@pytest.mark.parametrize("method", ["Echo", "Who"])  # with and without a way to answer at once
def test_the_caller_decides_whether_a_call_is_traced(method: str, taking: Collector) -> None:
    """Source: OpenTelemetry's parent-based sampler."""
    for millionths in (0, 1_000_000):
        with Running() as running:
            traced(running, taking, millionths)
            assert call(running, method, b"", traceparent=PARENT + "00") == b""
            assert call(running, method, b"", traceparent=PARENT + "01", tracestate="a=b") == b""
            taking.wait_for(f"toy.Toy/{method}", count=1 if not millionths else 2)
    assert [(span.raw.parent_span_id.hex(), span.raw.trace_state) for span in taking.spans] == [
        ("b7ad6b7169203331", "a=b")
    ] * 2


@pytest.mark.parametrize("metadata", [{}, {"traceparent": "nonsense"}])
def test_the_rate_decides_for_calls_without_a_parent(metadata: dict[str, str], taking: Collector) -> None:
    with Running() as running:
        traced(running, taking, 0)
        assert call(running, "Echo", b"untraced", **metadata) == b"untraced"
        call(running, "Who", b"", traceparent=PARENT + "01")
        taking.wait_for("toy.Toy/Who")
    with Running() as running:
        traced(running, taking, 1_000_000)
        assert call(running, "Echo", b"traced", **metadata) == b"traced"
        taking.wait_for("toy.Toy/Echo")
    _, span = taking.spans
    assert not span.raw.parent_span_id
    assert span.resource == {"service.name": "etcd"}


def test_a_call_whose_client_goes_away_has_a_span(taking: Collector) -> None:
    with Running() as running:
        traced(running, taking, 1_000_000)
        with grpc.insecure_channel(f"127.0.0.1:{running.port}") as channel:
            waiting = channel.unary_unary("/toy.Toy/Hold").future(b"", timeout=120)
            wait_for(lambda: bool(running.held))
            waiting.cancel()
            (span,) = taking.wait_for("toy.Toy/Hold")
    assert span.attributes["rpc.grpc.status_code"] == 1


def test_binary_keys_can_be_exported() -> None:
    """etcd's exporter loses the whole batch with them."""
    raw = rpc.PutRequest(key=b"a\xff").SerializeToString()
    assert operation("/etcdserverpb.KV/Put", raw, "", b"") == ("put", {"key": "a\ufffd"})


def test_a_request_that_the_store_never_saw_has_no_inner_span() -> None:
    assert operation("/etcdserverpb.KV/Put", b"", "etcdserver: key is not provided", b"") is None
    assert operation("/etcdserverpb.KV/Put", b"\x08", "grpc: error unmarshalling request", b"") is None


def test_startup_error_names_the_missing_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in sys.modules if name.startswith(("opentelemetry", "balsad.server.api.tracing."))]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "opentelemetry", None)
    with pytest.raises(StartError, match="pip install opentelemetry-sdk"):
        open_tracing(ServerConfig(enable_distributed_tracing=True))
    assert open_tracing(ServerConfig()) is None
