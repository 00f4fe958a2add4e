"""Which clients of a member use plain HTTP, at a port that also serves TLS. All functions raise Problem.

etcd does not report that, so the host watches the packets that arrive for a few seconds. An address is:

    plain      if a connection sends something other than TLS, or has sent less in all than a handshake takes
    unknown    otherwise, if none of its connections sends anything
"""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.hosts.usage import UsageQuery, read_usage, socket_name

_SCRIPT: Final = load_script(__name__, "client_traffic.sh")
_WATCH_S: Final = 5
_HANDSHAKE_BYTES_MIN: Final = 700
"""What a client with a certificate has sent before its first request."""


@dataclass(frozen=True, slots=True)
class ClientAddresses:
    plain: frozenset[str] = frozenset()
    unknown: frozenset[str] = frozenset()
    tls: frozenset[str] = frozenset()


def watch_clients(host: MemberHost, server: EtcdServer) -> ClientAddresses | None:
    """None if the host cannot list the connections or watch them, for which it needs `ss` and `python3`."""
    ports = {urlsplit(url).port for url in server.endpoints} - {None}
    printed = machine_of(host).run(_SCRIPT.call("watch_client_packets", _WATCH_S, *ports)).splitlines()
    sockets = read_usage(host, server, UsageQuery(sockets=True)).sockets
    if printed[-1:] != ["done"] or sockets is None:
        return None
    active = {socket_name(place): kind == "tls" for place, kind in map(str.split, printed[:-1])}
    own = sockets.own | own_sockets()
    received = {name: state.received_bytes for name, state in sockets.open.items() if name not in own}
    return classify({name: is_tls for name, is_tls in active.items() if name not in own}, received)


def own_sockets() -> set[str]:
    """The local ends of this process's connections. balsadm must not take itself for a client that would be cut off."""
    names = set()
    for descriptor in os.listdir("/dev/fd"):
        with suppress(OSError):
            if isinstance(place := _local_address(int(descriptor)), tuple):
                names.add(socket_name(f"{place[0]}:{place[1]}"))
    return names


def _local_address(descriptor: int) -> object:
    """Raises OSError unless it is a socket. `socket.fromfd` would then leak its copy, and keep a shell's input open."""
    copy = os.dup(descriptor)
    try:
        opened = socket.socket(fileno=copy)
    except OSError:
        os.close(copy)
        raise
    with opened:
        return opened.getsockname()


def classify(active: Mapping[str, bool], received: Mapping[str, int]) -> ClientAddresses:
    """`active` says of each connection with traffic whether that is TLS. `received` has the bytes of each open one."""
    idle = {name: size for name, size in received.items() if name not in active and size}
    plain = {_address(name) for name, is_tls in active.items() if not is_tls}
    plain |= {_address(name) for name, size in idle.items() if size < _HANDSHAKE_BYTES_MIN}
    tls = {_address(name) for name, is_tls in active.items() if is_tls}
    return ClientAddresses(frozenset(plain), frozenset(map(_address, idle)) - plain - tls, frozenset(tls))


def _address(name: str) -> str:
    return name.rpartition(":")[0]
