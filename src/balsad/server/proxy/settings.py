"""Settings of a proxy."""

from __future__ import annotations

from dataclasses import dataclass
from ssl import SSLContext

from balsad.server.transport.tls.server import ServerTls

RECEIVED_BYTES_MAX = 4 << 20
"""Maximum size of a client's message: gRPC's default, as in etcd's proxy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    listen_address: str  # host:port, as given
    endpoints: tuple[str, ...]
    advertise_client_url: str
    resolver_prefix: str = ""
    resolver_ttl_s: int = 0
    namespace: bytes = b""
    metrics_url: str = ""
    send_bytes_max: int = 1536 << 10
    receive_bytes_max: int = 0x7FFFFFFF
    keepalive_min_time_s: float = 5.0
    keepalive_interval_s: float = 7200.0
    keepalive_timeout_s: float = 20.0
    streams_max: int = 0xFFFFFFFF  # of one client at a time
    # Towards members; 0 is never.
    member_keepalive_time_s: float = 0.0
    member_keepalive_timeout_s: float = 20.0
    pings_idle_members: bool = False
    sync_interval_s: float = 0.0  # how often the cluster is asked for its endpoints
    tls: ServerTls | None = None  # towards clients
    client_tls: SSLContext | None = None  # towards members
    scrape_tls: SSLContext | None = None  # the same, for their HTTP endpoints
    proxy_tls: SSLContext | None = None  # of the proxy as its own client, for /proxy/health
    enable_pprof: bool = False
    is_ordered: bool = False
    leasing_prefix: bytes = b""
