"""`etcd gateway start`: a TCP proxy in front of the members, so that clients need one address only.

Source: etcd server/etcdmain/gateway.go, util.go (discoverEndpoints).
"""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING, NoReturn
from urllib.parse import unquote, urlsplit

from balsad.base.go.quote import quote_go
from balsad.base.go.strings import trim_space
from balsad.client.endpoints import port_number
from balsad.ctl.command import Command
from balsad.ctl.console import EXIT_ERROR, Console, Exit
from balsad.ctl.etcd_command import GATEWAY, run
from balsad.ctl.flags import FlagSet
from balsad.server.observe import logs
from balsad.server.observe.logs import get_logger

if TYPE_CHECKING:
    from balsad.ctl.tcp_proxy import Remote

_log = get_logger("balsad.main")


def main(arguments: Sequence[str]) -> None:
    """Run `etcd gateway ...` and end the process."""
    run(GATEWAY, arguments, lambda command, console: _start(command, console, arguments))


def _start(command: Command, console: Console, arguments: Sequence[str]) -> None:
    """Determine the endpoints, check them and the listen address, and run the proxy."""
    logs.set_up(epoch_times=True)
    _log.info("Running: ", extra={"args": list(arguments)})
    flags = command.merged_flags
    remotes = _discovered(command, console) or _named(flags.texts("endpoints"), console)
    listen_address = flags.text("listen-addr")
    where = _split(listen_address)
    if where is None:
        _fail(console, f"failed to validate listen address: {listen_address}")
    host, port = where
    _refuse_loop(console, remotes, host, port, listen_address)
    if not remotes:
        _fail(console, "no endpoints found")
    asyncio.run(_serve(console, remotes, host, port, flags.seconds("retry-delay")))


def _refuse_loop(console: Console, remotes: list[Remote], host: str, port: str, listen_address: str) -> None:
    """End the command if an endpoint is the gateway itself, or if a host cannot be resolved."""
    own = _addresses(host)
    if own is None:
        _fail(console, f"failed to resolve listen host: {host}")
    for remote in remotes:
        addresses = _addresses(remote.host)
        if addresses is None:
            _fail(console, f"failed to resolve endpoint host: {remote.host}")
        if str(remote.port) != port:
            continue
        for address in addresses:
            if address in own:
                _fail(
                    console,
                    f"SRV or endpoint ({remote.address}->{address}:{remote.port}) should not resolve to the gateway "
                    f"listen addr ({listen_address})",
                )


def _fail(console: Console, text: str, *, end: str = "\n") -> NoReturn:
    """Print an error on standard output, and end the command."""
    console.write(f"{text}{end}".encode("utf-8", "surrogateescape"))
    raise Exit(EXIT_ERROR)


async def _serve(console: Console, remotes: list[Remote], host: str, port: str, retry_s: float) -> None:
    """Listen, notify systemd, and proxy clients until the process ends."""
    from balsad.ctl.tcp_proxy import CHUNK_BYTES, Remotes, TcpProxy
    from balsad.server.config.urls import listen_port
    from balsad.server.env.systemd import notify

    proxy = TcpProxy(Remotes(remotes, random.Random()), retry_s=retry_s)
    try:
        number = listen_port(port)
    except ValueError as error:
        console.error(str(error))
        raise Exit(EXIT_ERROR) from error
    try:
        listener = await asyncio.start_server(
            proxy.on_client, host or None, number, limit=CHUNK_BYTES, start_serving=False
        )
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        if isinstance(error, OSError) and "address already in use" in str(error).lower():
            why = "bind: address already in use"
        console.error(f"listen tcp {host}:{port}: {why.lower()}")
        raise Exit(EXIT_ERROR) from error
    notify()
    await proxy.serve(listener)


def _split(address: str) -> tuple[str, str] | None:
    """Host and port, as Go's net.SplitHostPort; None if one is missing."""
    host, colon, port = address.rpartition(":")
    if not colon or (":" in host and not (host.startswith("[") and host.endswith("]"))):
        return None
    return host.strip("[]"), port


def _addresses(host: str) -> set[str] | None:
    """The addresses of a host name; None if it cannot be resolved."""
    try:
        return {str(info[4][0]) for info in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)}
    except (OSError, UnicodeError):
        return None


def _named(endpoints: list[str], console: Console) -> list[Remote]:
    """Parse the endpoints of --endpoints, without their schemes. An invalid one ends the command."""
    from balsad.ctl.tcp_proxy import Remote

    remotes = []
    for endpoint in map(trim_space, endpoints):
        bare = unquote(urlsplit(endpoint).netloc) if "://" in endpoint else endpoint
        where = _split(bare)
        if where is None:
            _fail(console, f"error parsing endpoint {quote_go(bare)}", end="")
        host, port = where
        remotes.append(Remote(host=host, port=port_number(port)))
    return remotes


def _discovered(command: Command, console: Console) -> list[Remote]:
    """The endpoints that --discovery-srv finds."""
    flags = command.merged_flags
    return [remote for _, remote in _discovered_with_schemes(flags, console, flags.text("trusted-ca-file"))]


def discovered_endpoints(flags: FlagSet, console: Console, ca: str) -> list[str]:
    """The endpoints that --discovery-srv finds, as URLs."""
    return [f"{scheme}://{remote.address}" for scheme, remote in _discovered_with_schemes(flags, console, ca)]


def _discovered_with_schemes(flags: FlagSet, console: Console, ca: str) -> list[tuple[str, Remote]]:
    """The endpoints and their schemes; insecure ones are left out unless a flag allows them."""
    domain = flags.text("discovery-srv")
    if not domain:
        return []
    from balsad.base.dns_srv import LookupFailedError
    from balsad.ctl.discovery import look_up
    from balsad.ctl.tcp_proxy import Remote

    try:
        records = look_up(domain, flags.text("discovery-srv-name"))
    except LookupFailedError as error:
        console.error(str(error))
        raise Exit(EXIT_ERROR) from error
    remotes = [
        (scheme, Remote(host=record.target, port=record.port, priority=record.priority, weight=record.weight))
        for scheme, record in records
    ]
    fields = {"srv-server": domain, "endpoints": [f"{scheme}://{remote.address}" for scheme, remote in remotes]}
    _log.info("discovered cluster from SRV", extra=fields)
    if flags.on("insecure-discovery"):
        return remotes
    _log.info("validating discovered SRV endpoints", extra=fields)
    return [(scheme, remote) for scheme, remote in remotes if _is_trusted(scheme, remote, domain, ca)]


def _is_trusted(scheme: str, remote: Remote, domain: str, ca: str) -> bool:
    """Whether the endpoint has a certificate for the domain."""
    if scheme != "https":
        error = f'"{scheme}://{remote.address}" is insecure'
        _log.warning("failed to validate discovered endpoints", extra={"address": remote.address, "error": error})
        return False
    from balsad.client.tls import client_context

    try:
        context = client_context(cacert=ca)
        with (
            socket.create_connection((remote.host, remote.port), timeout=5.0) as plain,
            context.wrap_socket(plain, server_hostname=domain),
        ):
            return True
    except (OSError, ValueError) as error:
        fields = {"address": remote.address, "error": str(error)}
        _log.warning("failed to validate discovered endpoints", extra=fields)
        return False
