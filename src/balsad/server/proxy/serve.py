"""Startup and shutdown of a gRPC proxy."""

from __future__ import annotations

import asyncio
import random
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from balsad.client import Client
from balsad.client.channel import Channel
from balsad.errors import RequestError
from balsad.server.env.descriptors import descriptor_limit
from balsad.server.env.systemd import notify
from balsad.server.observe.logs import get_logger
from balsad.server.observe.metrics import Metrics
from balsad.server.proxy.broadcasts import Ranges
from balsad.server.proxy.http_handlers import ProxyHandlers
from balsad.server.proxy.kv import KvProxy
from balsad.server.proxy.member_watches import METHOD as WATCH
from balsad.server.proxy.namespace import Namespace
from balsad.server.proxy.registry import Registry
from balsad.server.proxy.services import MEMBER_LIST, MemberList, register
from balsad.server.proxy.settings import RECEIVED_BYTES_MAX, Settings
from balsad.server.proxy.upstream import Upstream
from balsad.server.proxy.watch import WatchStream
from balsad.server.transport.limits import DESCRIPTORS_RESERVED, Limits
from balsad.server.transport.ports import bind, listen
from balsad.server.transport.rpc_server import RpcServer

if TYPE_CHECKING:
    from balsad.server.api.web.mux import Mux
    from balsad.server.proxy.leasing import Leasing

BACKOFF_MAX_S: Final = 5.0
"""Maximum time between attempts to reach a member: clients of the proxy wait for it."""
_SYNC_TIMEOUT_S: Final = 5.0
_log = get_logger(__name__)


async def serve(settings: Settings) -> None:
    """Serve until cancelled. Raises: StartError."""
    loop = asyncio.get_running_loop()
    server = RpcServer(limits=_limits(settings), scheduler=loop)
    monitoring = RpcServer(limits=_limits(settings), scheduler=loop)
    monitoring.serves_grpc = False
    bound = listen(bind(settings.listen_address))
    _log.info("listening for gRPC proxy client requests", extra={"address": settings.listen_address})
    channel = _member_channel(loop, settings)
    upstream = Upstream(channel, send_bytes_max=settings.send_bytes_max, receive_bytes_max=settings.receive_bytes_max)
    proxy_client: Client | None = None
    if settings.advertise_client_url:
        proxy_client = Client([settings.advertise_client_url], tls=settings.proxy_tls, allows_plain=True)
        _log.info("create proxy client", extra={"grpcProxyAdvertiseClientURL": settings.advertise_client_url})
    metrics = Metrics()
    metrics.methods = lambda: server.methods
    client = Client(settings.endpoints, channel=channel)
    handlers = ProxyHandlers(settings, metrics, client, proxy_client)
    server.http = monitoring.http = mux = handlers.mux()
    if settings.enable_pprof:
        _add_pprof(mux)
    register(server, upstream)
    namespace = Namespace(settings.namespace)
    leasing: Leasing | None = None
    if settings.leasing_prefix:
        from balsad.server.proxy.leasing import Leasing

        leasing = Leasing(upstream, client, namespace, settings.leasing_prefix)
    KvProxy(upstream, namespace, metrics, is_ordered=settings.is_ordered, leasing=leasing).register(server)
    ranges = Ranges(upstream, namespace, metrics)
    server.stream(WATCH, lambda call: WatchStream(call, upstream, ranges))
    registry = Registry(
        client, namespace, settings.resolver_prefix, settings.advertise_client_url, settings.resolver_ttl_s
    )
    server.unary(MEMBER_LIST, MemberList(upstream, settings.advertise_client_url, lambda: registry.members))
    channel.start()
    syncing = asyncio.ensure_future(_sync(client, settings.sync_interval_s))
    if settings.resolver_prefix:
        registry.start()
    if leasing is not None:
        leasing.start()
    try:
        if settings.is_ordered:
            await _recover_order(client)
        await server.listen_bound(bound, settings.tls)
        if settings.metrics_url:
            await _listen_for_metrics(monitoring, settings)
        _log.info("started gRPC proxy", extra={"address": settings.listen_address})
        notify()
        await loop.create_future()  # never completes
    finally:
        syncing.cancel()
        handlers.close()
        registry.close()
        for listener in (*server.listeners, *monitoring.listeners):
            listener.close()
        await server.drain(0)
        await monitoring.drain(0)
        ranges.close()
        if leasing is not None:
            await leasing.close()
        upstream.close()
        await client.close()
        if proxy_client is not None:
            await proxy_client.close()


def _member_channel(loop: asyncio.AbstractEventLoop, settings: Settings) -> Channel:
    """The connection to the cluster, not started yet."""
    return Channel(
        loop,
        settings.endpoints,
        tls=settings.client_tls,
        random=random.random,
        backoff_max_s=BACKOFF_MAX_S,
        keepalive_time_s=settings.member_keepalive_time_s,
        keepalive_timeout_s=settings.member_keepalive_timeout_s,
        pings_idle=settings.pings_idle_members,
    )


def _add_pprof(mux: Mux) -> None:
    from balsad.server.api.web.pprof.handlers import pprof_handlers

    for path, handler in pprof_handlers().items():
        mux.add(path, handler)
    _log.info("gRPC proxy enabled pprof", extra={"path": "/debug/pprof"})


async def _sync(client: Client, interval_s: float) -> None:
    """Regularly read the members' client URLs, and use them as endpoints."""
    while interval_s > 0:
        await asyncio.sleep(interval_s)
        before = client.endpoints
        try:
            await client.sync(timeout=_SYNC_TIMEOUT_S)
            if client.endpoints != before:
                _log.info("endpoints of the cluster have changed", extra={"endpoints": client.endpoints})
        except RequestError as error:
            _log.info("Auto sync endpoints failed.", extra={"error": error})


async def _recover_order(client: Client) -> None:
    """Return when a linearizable read has succeeded."""
    _log.info("waiting for linearized read from cluster to recover ordering")
    while True:
        try:
            await client.kv.get("_", keys_only=True)
            return
        except RequestError as error:
            _log.warning("ordering recovery failed, retrying in 1s", extra={"error": error})
        await asyncio.sleep(1.0)


async def _listen_for_metrics(monitoring: RpcServer, settings: Settings) -> None:
    url = urlsplit(settings.metrics_url)
    await monitoring.listen_bound(listen(bind(url.netloc)), settings.tls if url.scheme == "https" else None)
    _log.info("gRPC proxy listening for metrics", extra={"address": settings.metrics_url})


def _limits(settings: Settings) -> Limits:
    return Limits(
        connections_max=max(16, descriptor_limit() - DESCRIPTORS_RESERVED),
        message_bytes_max=RECEIVED_BYTES_MAX,
        ping_interval_s_min=settings.keepalive_min_time_s,
        streams_max=settings.streams_max,
        keepalive_time_s=settings.keepalive_interval_s,
        keepalive_timeout_s=settings.keepalive_timeout_s,
    )
