"""`etcd --proxy on` and `--proxy readonly`: HTTP of v2 clients is passed on to the members; gRPC is not.

Source: etcd server/etcdmain/etcd.go startProxy.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

from balsad.base.go.errors import reason as reason_of
from balsad.server.api.web.access import AccessController
from balsad.server.api.web.info_handlers import metrics_page
from balsad.server.api.web.mux import Mux
from balsad.server.config.server_config import ServerConfig, StartError
from balsad.server.discovery.find import find_initial_cluster, find_members
from balsad.server.env.systemd import notify
from balsad.server.observe.logs import get_logger
from balsad.server.observe.metrics import Metrics
from balsad.server.peer.peer_client import PeerClient
from balsad.server.proxy.v2_director import ClusterFile, Director
from balsad.server.proxy.v2_forward import Forwarder
from balsad.server.transport.http1_client import Dialer
from balsad.server.transport.ports import bind, listen
from balsad.server.transport.rpc_server import RpcServer
from balsad.server.transport.tls.peer import PeerTls
from balsad.server.transport.tls.server import ServerTls

if TYPE_CHECKING:
    from balsad.server.env.protocols import Env

_log = get_logger(__name__)


async def serve_v2(config: ServerConfig, env: Env, tls: ServerTls | None) -> None:
    """Serve until cancelled. Raises: StartError."""
    _log.info("v2 API proxy starting")
    loop = asyncio.get_running_loop()
    directory = os.path.join(config.data_dir, "proxy")
    try:
        env.disk.makedirs(directory)
    except OSError as error:
        raise StartError(f"mkdir {directory}: {reason_of(error)}") from None
    peer_tls = PeerTls.from_config(config, env)
    # Without client certificates those for peers are used for clients, too, as in etcd.
    client_tls = PeerTls(config.client_tls) if not config.client_tls.is_empty else peer_tls
    file = ClusterFile(env.disk, directory)
    peer_urls = file.read()
    if peer_urls is None:
        if config.discovery_endpoints:
            raise StartError(
                f"--proxy={config.proxy} does not support v3 discovery: list the members in "
                "--initial-cluster, or use v2 discovery with --discovery"
            )
        config = await (find_members(config) if config.discovery else find_initial_cluster(config))
        urls = config.initial_cluster_urls()
        peer_urls = sorted(str(url) for member_urls in urls.values() for url in member_urls)
        _log.info("proxy using peer URLS", extra={"peer-urls": peer_urls})
    else:
        fields = {"peer-urls": peer_urls, "cluster-file": file.path}
        _log.info("proxy using peer URLS from cluster file", extra=fields)
    dial_timeout_s = config.proxy_dial_timeout_ms / 1000
    peer_client = PeerClient(peer_tls, dial_timeout_s=dial_timeout_s)
    director = Director(config, peer_client, file, peer_urls)
    metrics = Metrics()
    forwarder = Forwarder(
        director,
        Dialer(client_tls, dial_timeout_s),
        metrics,
        read_timeout_s=config.proxy_read_timeout_ms / 1000,
        write_timeout_s=config.proxy_write_timeout_ms / 1000,
        is_readonly=config.proxy == "readonly",
    )
    mux = Mux()
    mux.add("/metrics", metrics_page(metrics))
    mux.add("/v2/config/local/proxy", forwarder.config)
    mux.add("/", forwarder)
    server = RpcServer(scheduler=loop)
    server.serves_grpc = False
    server.http = AccessController(config, mux, refuses_names=lambda: False)
    bound = [(url, listen(bind(url.address, is_unix=url.is_unix))) for url in config.listen_client_urls]
    directing = loop.create_task(director.run(), name="director")
    try:
        for url, sock in bound:
            await server.listen_bound(sock, tls if url.is_secure else None)
            _log.info("v2 proxy started listening on client requests", extra={"host": str(url)})
        notify()
        await directing
    finally:
        directing.cancel()
        forwarder.close()
        for listener in server.listeners:
            listener.close()
        await server.drain(0)
        peer_client.close()
