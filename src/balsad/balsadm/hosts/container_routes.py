"""Reaches members in containers of this machine that publish no port, as on a bridge network of Docker Compose.

Such a member advertises a name that only the other containers resolve, or its own loopback address. Its URLs stay as
they are, so that certificates are verified against them; only the connection goes to the container's address. That
address is looked up again when the container has restarted.
"""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.containers import own_addresses, shares_namespace
from balsad.balsadm.hosts.local_clusters import find_installed, listen_addresses
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.servers import EtcdServer

_CONNECT_S: Final = 0.5
_RESCAN_S: Final = 0.5


class ContainerRoutes:
    """The routes to one cluster's members, as `routes.Containers`. It may be used from several threads."""

    def __init__(self, members: Sequence[EtcdServer]) -> None:
        self._containers = {place: member.container for member in members for place in _places(member)}
        """The container's name for each host and port of a member; empty if no runtime lists its process."""
        self._processes = {member.container: member for member in members if member.pid}
        """The running etcd process in each container, by the container's name."""
        self._scanned_at = time.monotonic()
        self._mutex = threading.Lock()

    @property
    def hosts(self) -> frozenset[str]:
        """The names and addresses that lead to these members."""
        return frozenset(host for host, _ in self._containers)

    def route(self, host: str, port: int) -> tuple[str, int]:
        """Return the container's address and port for a connection to this host and port.

        They are unchanged if the member has no network of its own, or if only a published port leads to it.
        """
        container = self._containers.get((host, port))
        if container is None or (process := self._process_in(container)) is None:
            return host, port
        # A port at which the process does not listen is a published one, with another number inside. It needs no route.
        ports = [number for _, number in listen_addresses(process)]
        if port not in ports:
            return host, port
        # Take the first of the container's addresses that this machine can reach.
        for address in own_addresses(process.pid):
            try:
                socket.create_connection((address, port), _CONNECT_S).close()
            except ConnectionRefusedError:
                pass  # the container is reachable, and the member does not listen yet
            except OSError:
                continue  # the address cannot be reached from here, as with rootless podman
            return address, port
        return host, port

    def _process_in(self, container: str) -> EtcdServer | None:
        """Return the etcd process in a container. If it has ended, search again, at most once in `_RESCAN_S`."""
        with self._mutex:
            process = self._processes.get(container)
            if process is not None and os.path.exists(f"/proc/{process.pid}"):
                return process
            if container and time.monotonic() - self._scanned_at > _RESCAN_S:
                with suppress(Problem):
                    running = (member for member in find_installed() if member.pid)
                    self._processes = {server.container: server for server in running if server.container}
                self._scanned_at = time.monotonic()
                return self._processes.get(container)
            return None


def is_isolated(server: EtcdServer) -> bool:
    """Whether a running member has its own network namespace. A stopped one is assumed to if it is in a container."""
    return not shares_namespace(server.pid, "net") if server.pid else bool(server.container)


def listens_only_inside(member: EtcdServer) -> bool:
    """Whether a running member accepts clients only at the loopback address of its own network."""
    urls = member.flags.get("listen-client-urls", "http://localhost:2379").split(",")
    is_inside = all(is_loopback(host) and host not in ("0.0.0.0", "::") for host in map(hostname_of, urls))
    return is_inside and bool(member.pid) and is_isolated(member)


def endpoints_from_here(server: EtcdServer) -> list[str]:
    """Return a member's client URLs as this machine can use them.

    In an http URL, a container's loopback address is replaced by the container's name or address. An https URL stays as
    it is, because the certificate is verified against its host.
    """
    addresses = own_addresses(server.pid)
    if not addresses:
        return list(server.endpoints)
    endpoints = []
    for url in server.endpoints:
        if url.startswith("http://") and is_loopback(hostname_of(url)):
            endpoints.append(f"http://{server.container or addresses[0]}:{urlsplit(url).port}")
        else:
            endpoints.append(url)
    return endpoints


def _places(server: EtcdServer) -> Iterator[tuple[str, int]]:
    """Yield every host and port by which a connection to this server may be addressed.

    For each client and peer URL, those are its own host, the container's name and addresses, and for a loopback URL the
    other names of the loopback address.
    """
    aliases = [server.container.lower(), *own_addresses(server.pid)]
    for url in (*server.endpoints, *(server.peer_urls or ("http://localhost:2380",))):
        with suppress(ValueError):
            if port := urlsplit(url).port:
                hosts = [hostname_of(url), *aliases]
                if is_loopback(hostname_of(url)):
                    hosts += ["127.0.0.1", "localhost", "0.0.0.0"]
                yield from ((host, port) for host in hosts if host)
