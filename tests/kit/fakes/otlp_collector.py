"""An OpenTelemetry collector that receives spans by OTLP over gRPC and keeps them in a list."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import grpc
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc


@dataclass
class Span:
    scope: str
    name: str
    attributes: dict[str, Any]
    resource: dict[str, Any]
    raw: Any
    """The span as received: IDs, times, kind and status."""


@dataclass
class Collector(trace_service_pb2_grpc.TraceServiceServicer):
    address: str = ""
    spans: list[Span] = field(default_factory=list)
    came: threading.Condition = field(default_factory=threading.Condition)

    def Export(self, request: Any, context: Any) -> Any:
        with self.came:
            for of_resource in request.resource_spans:
                resource = _plain(of_resource.resource.attributes)
                for of_scope in of_resource.scope_spans:
                    for raw in of_scope.spans:
                        scope = of_scope.scope.name
                        self.spans.append(Span(scope, raw.name, _plain(raw.attributes), resource, raw))
            self.came.notify_all()
        return trace_service_pb2.ExportTraceServiceResponse()

    def wait_for(self, *names: str, count: int = 1, timeout_s: float = 120.0) -> list[Span]:
        """All spans so far, once there are `count` of each of these names."""
        with self.came:
            there = self.came.wait_for(
                lambda: all(sum(span.name == name for span in self.spans) >= count for name in names), timeout_s
            )
            assert there, f"no {names} among {[span.name for span in self.spans]}"
            return list(self.spans)


def _plain(attributes: Any) -> dict[str, Any]:
    return {
        attribute.key: getattr(attribute.value, attribute.value.WhichOneof("value") or "string_value")
        for attribute in attributes
    }


@contextmanager
def collector() -> Iterator[Collector]:
    """A collector on a free port of this machine, which accepts everything."""
    server = grpc.server(ThreadPoolExecutor(2))
    taking = Collector()
    trace_service_pb2_grpc.add_TraceServiceServicer_to_server(taking, server)
    taking.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    try:
        yield taking
    finally:
        server.stop(0).wait()
