"""Registers the configured gRPC services, HTTP handlers and metrics on a member's servers."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from balsad.server.api.audit.recorder import Recorder, record_calls
from balsad.server.api.concurrency.services import register_concurrency
from balsad.server.api.gateway.handlers import Gateway, takes_open_body
from balsad.server.api.http_lanes import classify_http
from balsad.server.api.load_counters import ADJUST_INTERVAL_S, LoadCounters
from balsad.server.api.slow_calls import CHECK_INTERVAL_S, SlowCalls
from balsad.server.api.v2 import v2_mounts
from balsad.server.api.v3 import register_services
from balsad.server.api.web.call_traces import CallTraces
from balsad.server.api.web.handler import client_handler, monitoring_handler
from balsad.server.api.web.pprof.handlers import pprof_handlers
from balsad.server.api.web.responses import Handler
from balsad.server.api.web_backend import MemberWebBackend
from balsad.server.core.maintenance.metrics import observe_calls
from balsad.server.core.scrape import (
    copy_client_requests,
    copy_counts,
    copy_memory_use,
    copy_stream_failures,
    copy_v2_counts,
)
from balsad.server.observe.logs import get_logger

if TYPE_CHECKING:
    from balsad.server.core.member import Member
    from balsad.server.transport.rpc_server import RpcServer

log = get_logger("balsad.main")


def mount(
    member: Member,
    server: RpcServer,
    paged: RpcServer,
    monitoring: RpcServer,
    recorder: Recorder | None,
    append_counts: Callable[[], tuple[int, int]],
) -> None:
    """Connect a member's services to the three servers that listen for its clients.

    `server` gets the gRPC services. `paged` gets the clients' HTTP handlers, such as the JSON gateway and the v2 API.
    `monitoring` gets only the metrics and the health checks. `recorder` is None without an audit log.
    This is a separate step because the member needs `server` to be made, and the services need the member.
    `append_counts` returns the number of MsgApps that this member has sent and received.
    """
    config, service = member.config, member.service
    services = register_services(server, service)
    register_concurrency(server, services.interceptor)
    handlers = MemberWebBackend(service)
    metrics = member.metrics
    # The components keep plain counters, which the `on_scrape` functions copy into the metrics when those are read.
    metrics.methods = lambda: server.methods
    if metrics.grpc_handling_s is not None:  # calls are timed only if that histogram is enabled
        for method in server.methods:
            method.time_calls(observe_calls(metrics, method), server.stopwatch)
    metrics.on_scrape.append(lambda: copy_counts(member, services.kv.ranges))
    metrics.on_scrape.append(lambda: copy_stream_failures(metrics, server.methods))
    metrics.on_scrape.append(lambda: copy_v2_counts(metrics, member.v2.tree))
    metrics.on_scrape.append(lambda: copy_client_requests(metrics, services.interceptor.client_requests))
    # Connect the limits on waiting requests: how the member logs that it has reached one, how long a request may be
    # held back, and in which queue (lane) an HTTP request waits.
    member.driver.limit_log = server.limit_log
    server.budget.admission.hold_s = config.request_timeout_s
    server.budget.admission.classify_http = classify_http
    metrics.on_scrape.append(lambda: copy_memory_use(member, server.budget))
    # Collect the optional HTTP handlers, by path. A path that ends in a slash includes everything below it.
    mounts: dict[str, Handler] = {}
    if config.misses_v2:  # v2 was enabled explicitly, at a level that lacks it
        log.warning(
            "--enable-v2 has no effect: the v2 API was removed in etcd 3.6", extra={"etcd-level": config.level.name}
        )
    if config.serves_v2:
        mounts |= v2_mounts(service, member.v2, member.v2_auth, append_counts)
    if config.enable_grpc_gateway:
        mounts["/v3/"] = Gateway(server, has_new_errors=config.level.has_new_errors, names_clients=recorder is not None)
        # A request for a streaming method reaches the gateway before its body has ended.
        paged.takes_open_body = takes_open_body
    if config.enable_pprof or config.log_level == "debug":
        log.info("pprof is enabled", extra={"path": "/debug/pprof"})
        mounts |= pprof_handlers()
    if config.log_level == "debug":
        mounts |= CallTraces(server.methods, server.stopwatch).pages()
    if recorder is not None:
        # The audit log observes the gRPC methods, and wraps the v2 handlers.
        mounts = record_calls(recorder, member, server, mounts)
    slow_calls = SlowCalls(server, config, metrics.slow_apply)
    # To log a slow call, its end must be reported. Unless that is so for all calls, a timer marks those still open.
    if not slow_calls.notes_all:
        member.timers.every("slow calls", CHECK_INTERVAL_S, slow_calls.track_open_calls)
    assert services.watch is not None
    # The counters for `balsadm top` sample the calls. This adapts the sampling rate to the load.
    member.timers.every("load counters", ADJUST_INTERVAL_S, LoadCounters(server, services.watch).adjust)
    paged.http = client_handler(
        handlers,
        metrics,
        config,
        mounts=mounts,
        authenticates_by_certificate=config.client_tls.authenticates_clients and config.enable_grpc_gateway,
    )
    monitoring.http = monitoring_handler(handlers, metrics)
