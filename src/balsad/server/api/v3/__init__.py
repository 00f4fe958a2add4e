"""The gRPC services of etcd, one file for each."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from balsad.server.api.v3 import auth
from balsad.server.api.v3.cluster import ClusterApi
from balsad.server.api.v3.health import Health
from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.kv import KvApi
from balsad.server.api.v3.lease import LeaseApi
from balsad.server.api.v3.maintenance import MaintenanceApi
from balsad.server.api.v3.priorities import set_priorities
from balsad.server.api.v3.watch import WatchApi

if TYPE_CHECKING:
    from balsad.server.core.service import Service
    from balsad.server.transport.rpc_server import RpcServer


@dataclass(frozen=True, slots=True)
class GrpcServices:
    """Registered services that other parts use."""

    interceptor: Interceptor
    kv: KvApi
    watch: WatchApi


def register_services(server: RpcServer, service: Service) -> GrpcServices:
    """Register all gRPC services on `server`."""
    interceptor = Interceptor(service)
    kv = KvApi(service, interceptor)
    kv.register(server)
    watch = WatchApi(service, interceptor)
    watch.register(server)
    LeaseApi(service, interceptor).register(server)
    ClusterApi(service, interceptor).register(server)
    health = Health()
    MaintenanceApi(service, interceptor, health).register(server)
    auth.register(server, service, interceptor)
    health.register(server, interceptor)
    set_priorities(server)
    return GrpcServices(interceptor, kv, watch)
