"""Attributes of a server span, which differ between the releases of etcd.

    3.5   rpc.system, rpc.service, rpc.method, net.sock.peer.addr, net.sock.peer.port, rpc.grpc.status_code
    3.6   the same, without the peer where only a refusal was sent
    3.7   rpc.system.name, rpc.method (with its service), server.address, server.port, rpc.response.status_code (a name)

Source: otelgrpc 0.46, 0.59 and 0.68.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.errors import Code

if TYPE_CHECKING:
    from balsad.server.config.versions import Level
    from balsad.server.transport.call import Call

Attributes = dict[str, str | int | bool]

SCOPE: Final = "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
"""Collectors filter by the scope's name, so etcd's name is kept."""


def attributes_for(level: Level) -> Callable[[Call, int], Attributes]:
    """The function that gives the attributes of an ended call by its status code."""
    return {5: _attributes_3_5, 6: _attributes_3_6}.get(level.minor, _attributes_3_7)


def _attributes_3_5(call: Call, code: int) -> Attributes:
    service, _, method = call.headers.path.lstrip("/").rpartition("/")
    host, colon, port = call.peer_address.rpartition(":")
    has_port = colon and port.isdecimal()  # not on a unix socket
    return {
        "rpc.system": "grpc",
        "rpc.service": service,
        "rpc.method": method,
        **({"net.sock.peer.addr": host.strip("[]"), "net.sock.peer.port": int(port)} if has_port else {}),
        "rpc.grpc.status_code": code,
    }


def _attributes_3_6(call: Call, code: int) -> Attributes:
    attributes = _attributes_3_5(call, code)
    if code and not call.headers_sent:
        attributes.pop("net.sock.peer.addr", None)
        attributes.pop("net.sock.peer.port", None)
    return attributes


def _attributes_3_7(call: Call, code: int) -> Attributes:
    return {
        "rpc.method": call.headers.path.lstrip("/"),
        "rpc.system.name": "grpc",
        **_server_address(call),
        "rpc.response.status_code": "CANCELLED" if code == Code.CANCELED else Code(code).name,
    }


def _server_address(call: Call) -> Attributes:
    """The address at which the client reached this server; for the JSON gateway, the first listening address."""
    connection = call.connection
    address = connection.sink.get_extra_info("sockname")
    if address is None:
        address = next((bound for listener in connection.server.listeners for bound in listener.addresses), None)
    if isinstance(address, tuple):
        return {"server.address": address[0], "server.port": address[1]}
    return {"server.address": str(address)} if address else {}
