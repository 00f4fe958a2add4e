"""Sending of spans to a collector by OTLP over gRPC, with OpenTelemetry's SDK.

    span ends --> queue of 2048 --(each 5 s, or 512 spans)--> thread of the SDK --> collector

The event loop only adds to the queue. While the collector is unreachable, the oldest spans are lost, and this is logged
once.

Source: etcd server/embed/config_tracing.go.
"""

from __future__ import annotations

import logging
import random
import threading
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExportResult
from opentelemetry.sdk.trace.sampling import ALWAYS_OFF, ParentBased, TraceIdRatioBased

from balsad.server.observe.logs import get_logger

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig

log = get_logger(__name__)

END_S: Final = 0.5
"""Maximum time that the end of a member waits for the last spans."""
_NOISY: Final = ("opentelemetry.exporter.otlp.proto.grpc.exporter", "opentelemetry.sdk._shared_internal")
"""Loggers with a line for each lost batch, or even span."""


class Collector:
    """Creates tracers and exports their spans."""

    def __init__(self, config: ServerConfig) -> None:
        self.root_rate = config.distributed_tracing_sampling_rate / 1_000_000
        """The share of calls that are sampled if the caller has not decided."""
        for name in _NOISY:
            logging.getLogger(name).setLevel(logging.CRITICAL)
        self._sender = _Sender(config.distributed_tracing_address)
        names = {"service.name": config.distributed_tracing_service_name}
        if config.distributed_tracing_instance_id:
            names["service.instance.id"] = config.distributed_tracing_instance_id
        self._provider = TracerProvider(
            # Not Resource.create, which adds fields about the SDK that etcd does not send.
            resource=OTELResourceDetector().detect().merge(Resource(names)),
            sampler=ParentBased(TraceIdRatioBased(self.root_rate) if self.root_rate else ALWAYS_OFF),
            id_generator=_Ids(self.root_rate),
            shutdown_on_exit=False,
        )
        self._provider.add_span_processor(BatchSpanProcessor(self._sender))

    def tracer(self, scope: str) -> Any:
        return self._provider.get_tracer(scope)

    def close(self) -> None:
        """Send the last spans, unless the collector is unreachable or takes too long."""
        ending = threading.Thread(target=self._provider.shutdown, name="last spans", daemon=True)
        ending.start()
        if not self._sender.is_unreachable:
            ending.join(END_S)
        self._sender.shutdown()


class _Sender:
    """OTLPSpanExporter with two log lines: one when the collector becomes unreachable, and one when it is back."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._exporter = OTLPSpanExporter(endpoint=address, insecure=True)
        self._is_closed = False
        self.is_unreachable = False

    def export(self, spans: Sequence[Any]) -> Any:
        result = self._exporter.export(spans)
        is_unreachable = result is not SpanExportResult.SUCCESS
        if is_unreachable != self.is_unreachable and not self._is_closed:
            self.is_unreachable = is_unreachable
            if is_unreachable:
                log.warning("failed to export traces; dropping them", extra={"address": self._address})
            else:
                log.info("resumed exporting traces", extra={"address": self._address})
        return result

    def shutdown(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._exporter.shutdown()

    def force_flush(self, timeout_millis: int = 0) -> bool:
        """Nothing is kept here."""
        return True


class _Ids:
    """Ids of new traces that the sampler keeps: whether to begin one was decided before.

    The sampler keeps a trace by the lower half of its id, so that all services decide alike.
    """

    def __init__(self, rate: float) -> None:
        self._bound = TraceIdRatioBased.get_bound_for_rate(rate) or 1 << 64

    def generate_trace_id(self) -> int:
        upper, lower = random.getrandbits(64), random.randrange(self._bound)
        return (upper << 64 | lower) or 1  # 0 is not a valid ID

    def generate_span_id(self) -> int:
        return random.getrandbits(64) or 1

    def is_trace_id_random(self) -> bool:
        return True
