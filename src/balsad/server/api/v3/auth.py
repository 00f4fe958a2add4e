"""gRPC service etcdserverpb.Auth: users, roles, permissions, login.

All requests go through the log, reads too. Permission is checked when they are applied.

Source: etcd server/etcdserver/api/v3rpc/auth.go.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from balsad.server.proto import raft_internal_pb2, rpc_pb2

if TYPE_CHECKING:
    from collections.abc import Callable

    from balsad.server.api.v3.interceptor import Interceptor
    from balsad.server.auth.store import AuthStore
    from balsad.server.core.service import Service
    from balsad.server.transport.call import Call
    from balsad.server.transport.rpc_server import RpcServer

_ENTRY_FIELDS: Final = {
    field.message_type.name: field.name
    for field in raft_internal_pb2.InternalRaftRequest.DESCRIPTOR.fields
    if field.message_type is not None
}
"""Fields of an entry of the log by the requests that they hold."""


def register(server: RpcServer, service: Service, interceptor: Interceptor) -> None:
    """Serve all methods. Passwords are hashed first; other requests go into an entry as they are."""
    with_password: dict[str, Callable[[Call, Any], None]] = {
        "Authenticate": service.passwords.authenticate,
        "UserAdd": service.passwords.add_user,
        "UserChangePassword": service.passwords.change_password,
    }
    for method in rpc_pb2.DESCRIPTOR.services_by_name["Auth"].methods:
        request = method.input_type.name
        handler = with_password.get(method.name) or partial(service.submit, _ENTRY_FIELDS[request])
        if method.name in ("UserAdd", "RoleAdd"):
            handler = partial(_add, service.parts.auth, handler)
        interceptor.serve(server, f"/etcdserverpb.Auth/{method.name}", getattr(rpc_pb2, request), handler)


def _add(store: AuthStore, handler: Callable[[Call, Any], None], call: Call, request: Any) -> None:
    # It is checked again when it is applied, but such an entry would crash members that run etcd, at every start.
    store.check_new_name(request.name)
    handler(call, request)
