"""Traces by OpenTelemetry: a span for each sampled gRPC call, sent to a collector.

`open_tracing` sets up the exporter at startup, and `Tracing.trace` creates a server's spans. If tracing is disabled,
neither is imported and requests have no overhead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.server.config.server_config import StartError
from balsad.server.observe.logs import get_logger

if TYPE_CHECKING:
    from balsad.server.api.tracing.calls import Tracing
    from balsad.server.config.server_config import ServerConfig


log = get_logger(__name__)


def open_tracing(config: ServerConfig) -> Tracing | None:
    """The traces for this configuration; None if tracing is disabled.

    Raises: StartError without the libraries for it.
    """
    if not config.enable_distributed_tracing:
        return None
    try:
        from balsad.server.api.tracing.calls import Tracing
        from balsad.server.api.tracing.collector import Collector
    except ImportError as error:
        if not (error.name or "").startswith(("opentelemetry", "grpc")):
            raise
        text = (
            "--enable-distributed-tracing needs OpenTelemetry's libraries: "
            "pip install opentelemetry-sdk opentelemetry-exporter-otlp-proto-grpc"
        )
        raise StartError(text) from None
    collector = Collector(config)
    fields = {
        "address": config.distributed_tracing_address,
        "service-name": config.distributed_tracing_service_name,
        "service-instance-id": config.distributed_tracing_instance_id,
        "sampling-rate": config.distributed_tracing_sampling_rate,
    }
    log.debug("distributed tracing enabled", extra=fields)
    log.info("distributed tracing setup enabled")
    return Tracing(collector)
