"""Opens every connection to a member. One in a pod, in a container or behind ssh is not reached at its own address.

A *route* is the address that is dialed instead: a port forward, a container's address, or the socket of an ssh tunnel.
The members' URLs stay as they are everywhere else, so certificates are verified against their real names. A process
works on one cluster, so the choice is global: `select`, `select_containers` and `offer_tunnels` set it.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, cast
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import command_line, etcdctl_command
from balsad.balsadm.cluster.silent_addresses import SilentAddresses

if TYPE_CHECKING:
    from concurrent.futures import Future
    from http.client import HTTPConnection
    from ssl import SSLContext

    from balsad.balsadm.kubectl.statefulset import StatefulSet
    from balsad.client.login import LoginHistory
    from balsad.client.loop_protocols import Loop

_POLL_S: Final = 0.005
_OPEN_S: Final = 15.0
_Route = tuple[str, int] | str
"""A TCP address, or the path of a socket."""


class Containers(Protocol):
    """The members that run in containers of this machine."""

    @property
    def hosts(self) -> frozenset[str]:
        """Their names and addresses."""

    def route(self, host: str, port: int) -> tuple[str, int]: ...


class Tunnels(Protocol):
    """The members that only ssh reaches."""

    def are_needed(self, endpoints: Sequence[tuple[str, int]]) -> bool: ...

    def prepare(self, addresses: Sequence[tuple[str, int]]) -> None: ...

    def route(self, host: str, port: int) -> _Route: ...


class _Selection:
    def __init__(self) -> None:
        self.containers: Containers | None = None
        self.tunnels: Tunnels | None = None
        self.statefulset: StatefulSet | None = None
        self.direct: set[tuple[str, int]] = set()
        """Endpoints from the operator that are no pods, such as a load balancer."""
        self.opened: list[StatefulSet] = []
        """All StatefulSets that were opened, so that each is reused, and `close` can clean up after it."""
        self.silent: SilentAddresses | None = None
        """The addresses that have not responded; None unless `wait_only_once` was called."""
        self.logins: LoginHistory | None = None


_selection: Final = _Selection()


def open_statefulset(settings: Mapping[str, Any], endpoints: Sequence[str] = ()) -> StatefulSet:
    """`settings` are a cluster's `kubernetes` table. Contacts nothing. Raises Problem."""
    from balsad.balsadm.kubectl.statefulset import StatefulSet

    statefulset = next((opened for opened in _selection.opened if opened.settings == settings), None)
    if statefulset is None:
        statefulset = StatefulSet(settings)
        _selection.opened.append(statefulset)
    _selection.direct |= {address for address in map(_split, endpoints) if not statefulset.pod_named_by(address[0])}
    return statefulset


def select(statefulset: StatefulSet | None) -> None:
    """Route connections to the pods of this StatefulSet; with None, to no pods.

    It is called when a cluster is used, not when it is read from the file: a service may reject a changed file.
    """
    _selection.statefulset = statefulset


def select_containers(containers: Containers) -> None:
    _selection.containers = containers


def offer_tunnels(tunnels: Tunnels, endpoints: Sequence[str]) -> None:
    """Route connections through ssh tunnels if no endpoint is reached otherwise."""
    if not (_selection.tunnels or _selection.containers) and tunnels.are_needed(list(map(_split, endpoints))):
        _selection.tunnels = tunnels


def wait_only_once(*, expects_lost_hosts: bool) -> None:
    """Let the clients that are made from now on wait only once for an address that does not respond."""
    _selection.silent = _selection.silent or SilentAddresses()
    _selection.silent.expects_lost_hosts |= expects_lost_hosts


def expect_members(client_urls: Sequence[str], voters: Sequence[Sequence[str]]) -> None:
    """Tell `wait_only_once` where the selected cluster is. `voters` has the peer URLs of each."""
    if _selection.silent is not None:
        _selection.silent.client_addresses = list(map(_split, client_urls))
        _selection.silent.voters = [list(map(_split, peer_urls)) for peer_urls in voters]


def is_unreachable(url: str) -> bool:
    """Whether this command has waited in vain for a connection to the URL, and its host still accepts none."""
    return _selection.silent is not None and _selection.silent.is_unreachable(*_split(url))


def login_history() -> LoginHistory:
    """The login history that all clients of the selected cluster share."""
    from balsad.client.login import LoginHistory

    _selection.logins = _selection.logins or LoginHistory()
    return _selection.logins


def prepare(urls: Sequence[str]) -> None:
    """Open the ssh tunnels to these URLs, if any are used, before the timeouts of requests begin. Raises Problem."""
    if _selection.tunnels is not None:
        _selection.tunnels.prepare(list(map(_split, urls)))


def is_local_container(host: str) -> bool:
    return _selection.containers is not None and host.lower() in _selection.containers.hosts


def selected() -> StatefulSet | None:
    return _selection.statefulset


def close() -> None:
    """End the port forwards and remove the helper pods. The end of the process does that too, but does not wait."""
    _selection.statefulset = _selection.containers = _selection.tunnels = _selection.logins = None
    _selection.direct.clear()
    if _selection.silent is not None:
        _selection.silent.close()
        _selection.silent = None
    while _selection.opened:
        _selection.opened.pop().cleanups.close()


def member_urls(urls: Sequence[str]) -> Sequence[str]:
    """A member's client URLs, without that of a Service which all pods advertise. Loopback addresses come last."""
    statefulset = selected()
    own = [url for url in urls if statefulset and statefulset.pod_named_by(_split(url)[0])]
    return own or sorted(urls, key=leads_to_caller)


def leads_to_caller(url: str) -> bool:
    """Whether the URL is a member's only on that member's host. Elsewhere, it leads to another server or to none."""
    return url.startswith(("unix:", "unixs:")) or is_loopback(_split(url)[0])


def file_name(path: str) -> str:
    """A local file's name in findings. The copy of a Secret has another path in each process."""
    statefulset = selected()
    return (statefulset and statefulset.reference_of(path)) or path


def etcdctl(endpoints: Sequence[str], credentials: Mapping[str, str], *arguments: str) -> str:
    """An etcdctl command for the operator. In a pod, it has placeholders for the certificate files there."""
    statefulset = selected()
    if statefulset is None or not (pod := statefulset.pod_named_by(_split(endpoints[0])[0])):
        return etcdctl_command(endpoints, credentials, *arguments)
    flags = [f"--endpoints={','.join(endpoints)}"]
    for variable, value in credentials.items():
        name = variable.removeprefix("ETCDCTL_").replace("_", "-")
        flags.append(f"--{name.lower()}={name if name in ('CACERT', 'CERT', 'KEY') else value}")
    container = ["-c", statefulset.settings["container"]] if "container" in statefulset.settings else []
    prefix = statefulset.kubectl.typed("exec", "-it", pod, *container, "--")
    return f"{prefix} {command_line('etcdctl', *flags, *arguments)}"


def connect(host: str, port: int, timeout_s: float) -> socket.socket:
    """Open a blocking socket to a member, by its route. Raises OSError."""
    if not isinstance(route := _route(host, port), str):
        if _selection.silent is not None:
            _selection.silent.require_not_silent(*route)
        return socket.create_connection(route, timeout=timeout_s)
    with socket.socket(socket.AF_UNIX) as tunnel:
        tunnel.settimeout(timeout_s)
        tunnel.connect(route)
        return tunnel.dup()


def connect_http(endpoint: str, tls: SSLContext | None, timeout_s: float) -> HTTPConnection:
    """An open connection for one request. Raises OSError, ValueError."""
    from http.client import HTTPConnection

    url = urlsplit(endpoint if "://" in endpoint else f"{'https' if tls else 'http'}://{endpoint}")
    host, port = url.hostname or "", url.port or (443 if url.scheme == "https" else 80)
    connection = HTTPConnection(host, port)
    connection.sock = connect(host, port, timeout_s)
    if url.scheme == "https" and tls is not None:
        with connection.sock as plain:
            connection.sock = tls.wrap_socket(plain, server_hostname=host)
    return connection


def routed_loop(loop: Loop, endpoints: Sequence[str]) -> Loop:
    """The event loop for a client. Raises Problem.

    The port forwards are opened now, because that may take longer than the timeout of a request.
    """
    if (statefulset := selected()) is None:
        prepare(endpoints)
        if _selection.containers or _selection.tunnels:
            return cast("Loop", _RoutedLoop(loop))
        return loop if _selection.silent is None else cast("Loop", _ImpatientLoop(loop, _selection.silent))
    from concurrent.futures import wait

    statefulset.pods()
    opening = [_route_in_thread(*_split(endpoint)) for endpoint in endpoints]
    has_failed = any(future.exception() for future in wait(opening, _OPEN_S).done)
    if has_failed and not statefulset.is_inside and not statefulset.api.is_allowed("create", "pods/portforward"):
        raise Problem(
            "pod-permissions", code=REFUSED, namespace=statefulset.namespace, missing="create pods/portforward"
        )
    return cast("Loop", _RoutedLoop(loop))


def _split(url: str) -> tuple[str, int]:
    with suppress(ValueError):
        parts = urlsplit(url if "//" in url else f"//{url}")
        return parts.hostname or "", parts.port or 0
    return "", 0


def _route(host: str, port: int) -> _Route:
    """The address to dial for a member's host and port. Raises OSError.

    No other address that a pod advertises is contacted: here, it would be another server's.
    """
    statefulset = selected()
    if statefulset is None:
        router = _selection.containers or _selection.tunnels
        return (host, port) if router is None else router.route(host, port)
    if (host, port) in _selection.direct:
        return host, port
    try:
        return statefulset.address(host, port)
    except Problem as problem:
        raise OSError(f"Kubernetes: {problem.facts.get('reason', problem.id)}") from problem


def _route_in_thread(host: str, port: int) -> Future[_Route]:
    """Find a route in a daemon thread.

    An executor would not do: the command must be able to end while kubectl waits for a lost node.
    """
    from concurrent.futures import Future

    future: Future[_Route] = Future()

    def run() -> None:
        try:
            future.set_result(_route(host, port))
        except OSError as error:
            future.set_exception(error)

    threading.Thread(target=run, name="route", daemon=True).start()
    return future


class _WrappedLoop:
    """Stands in for a client's event loop. Subclasses replace how it connects; all other calls are passed on."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loop, name)

    def _make_wire(self, factory: Callable[[], Any]) -> Any:
        """Create the client's protocol object (its *wire*), and bind its connection to the real loop."""
        wire = factory()
        wire.connection.loop = self._loop  # asyncio accepts a reply only if it names the task's own loop
        return wire


class _ImpatientLoop(_WrappedLoop):
    """An event loop whose TCP connections to silent addresses fail at once."""

    def __init__(self, loop: Loop, silent: SilentAddresses) -> None:
        super().__init__(loop)
        self._silent = silent

    async def create_connection(self, factory: Callable[[], Any], host: str, port: int, /, **options: Any) -> Any:
        from balsad.client.loops import sleep
        from balsad.client.socket_protocol import Wire

        protocol, has_failed = factory(), threading.Event()
        if isinstance(protocol, Wire):  # the test of a port has a short timeout of its own
            # Another connection to this address is slow. Await that result instead of starting a second wait.
            while self._silent.is_watched(host, port):
                self._silent.require_not_silent(host, port)
                await sleep(self._loop, _POLL_S)
            protocol.connection.loop = self._loop
            self._silent.watch_if_slow(host, port, lambda: protocol.connection.ready or has_failed.is_set())
        try:
            return await self._loop.create_connection(lambda: protocol, host, port, **options)
        except OSError:
            has_failed.set()
            raise


class _RoutedLoop(_WrappedLoop):
    """An event loop whose TCP connections lead to pods, containers or tunnels."""

    async def getaddrinfo(self, host: str, port: int, /, *, type: int = 0) -> list[Any]:
        """Return the name unresolved: it may be valid only at the far end of the route."""
        return [(socket.AF_INET, type, 0, "", (host, port))]

    async def create_connection(self, factory: Callable[[], Any], host: str, port: int, /, **options: Any) -> Any:
        """Find the route in a thread, because that may block, and connect to it."""
        from balsad.client.loops import sleep

        make_wire = partial(self._make_wire, factory)
        route = _route_in_thread(host, port)
        while not route.done():
            await sleep(self._loop, _POLL_S)
        if isinstance(address := route.result(), str):
            return await self._loop.create_unix_connection(make_wire, address, **options)
        return await self._loop.create_connection(make_wire, *address, **options)
