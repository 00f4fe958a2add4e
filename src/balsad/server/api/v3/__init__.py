"""The gRPC services of etcd, one file for each."""

from __future__ import annotations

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
    from balsad.server.transport import RpcServer

__all__ = ["GrpcServices", "register_services"]


class GrpcServices:
    """Registered services that other parts use."""

    def __init__(
        self, interceptor: Interceptor | None = None, kv: KvApi | None = None, *, door: Interceptor | None = None
    ) -> None:
        """`door` is an alias of `interceptor`."""
        interceptor = interceptor or door
        if interceptor is None or kv is None:
            raise TypeError("GrpcServices() needs interceptor and kv")
        self.interceptor = self.door = interceptor
        self.kv = kv
        self.watch: WatchApi | None = None


def register_services(server: RpcServer, service: Service) -> GrpcServices:
    """Register all gRPC services on `server`."""
    interceptor = Interceptor(service)
    kv = KvApi(service, interceptor)
    kv.register(server)
    services = GrpcServices(interceptor, kv)
    services.watch = WatchApi(service, interceptor)
    services.watch.register(server)
    LeaseApi(service, interceptor).register(server)
    ClusterApi(service, interceptor).register(server)
    health = Health()
    MaintenanceApi(service, interceptor, health).register(server)
    auth.register(server, service, interceptor)
    health.register(server, interceptor)
    set_priorities(server)
    return services
