"""`balsadm ui`: the web interface."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from contextlib import closing, suppress
from functools import partial
from typing import Final

from balsad.balsadm.base.problem import FAILED, REFUSED, USAGE, Problem, os_errors_as
from balsad.balsadm.cluster.cluster_client import read_quota_bytes
from balsad.balsadm.cluster.connection import Connection, make_client
from balsad.balsadm.cluster.members import without_foreign_endpoints
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.survey.member_search.silent_cluster import recorded_members
from balsad.balsadm.ui.cluster_samples import ClusterSamples
from balsad.balsadm.ui.data_source import ClusterDataSource
from balsad.balsadm.ui.site import Site
from balsad.balsadm.ui.visitor import Visitor
from balsad.client import Client
from balsad.ctl.console import Exit
from balsad.errors import AuthFailedError, RequestError
from balsad.server.config.urls import is_loopback
from balsad.server.transport.limits import Limits
from balsad.server.transport.rpc_server import RpcServer
from balsad.server.transport.tls.server import ServerTls, why_unusable

TABS: Final = ("overview", "keys", "changes", "charts", "backups", "findings")
TABS_OF_USERS: Final = ("overview", "keys", "changes", "charts")
"""Backups are decrypted with the operator's keys, and etcd's users do not apply to them."""
RETRY_S: Final = 2.0


def run(context: Context) -> None:
    host, port = _address(context.flags.text("listen"))
    with suppress(KeyboardInterrupt, asyncio.CancelledError):
        asyncio.run(_serve_until_signal(context, host, port))


async def _serve_until_signal(context: Context, host: str, port: int) -> None:
    """SIGTERM and SIGHUP end it like Ctrl+C, so that the databases that it has restored are removed."""
    serving = asyncio.create_task(_serve(context, host, port))
    if threading.current_thread() is threading.main_thread():
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is signal.SIG_DFL:
                asyncio.get_running_loop().add_signal_handler(number, serving.cancel)
    await serving


def _address(text: str) -> tuple[str, int]:
    host, colon, port = text.rpartition(":")
    if not colon or not port.isdecimal() or int(port) > 65535:
        raise Problem("ui-address", code=USAGE, address=text)
    return host.strip("[]") or "0.0.0.0", int(port)


def _tls(context: Context) -> ServerTls | None:
    cert, key = context.flags.text("ui-cert"), context.flags.text("ui-key")
    if not cert and not key:
        return None
    tls = ServerTls(cert_file=cert, key_file=key)
    fault = why_unusable(tls)
    if fault:
        raise Problem("ui-tls", code=USAGE, cert=cert or "-", key=key or "-", reason=fault)
    return tls


async def _serve(context: Context, host: str, port: int) -> None:
    tls = _tls(context)
    url_host = f"[{host}]" if ":" in host else host
    address = f"{url_host}:{port}"
    is_open = not is_loopback(host)
    if is_open and tls is None:
        raise Problem("ui-open", code=REFUSED, address=address)
    client = make_client(context.session.connection, asyncio.get_running_loop(), context.output.console)
    client = await without_foreign_endpoints(client, context.session.connection.endpoints, context.session.recorded_id)
    source = ClusterDataSource(context, client)
    try:
        is_connected = await _connect(context, client, address if is_open else "")
        server = RpcServer(limits=Limits(), scheduler=asyncio.get_running_loop())
        server.serves_grpc = False
        with os_errors_as("ui-listen", code=USAGE, address=address):
            listener = await server.listen(host, port, tls)
        port = listener.addresses[0][1]
        samples = ClusterSamples(context.session.connection, client, context.text)
        site = _site(context, client, source, samples, f"balsadm-{port}", is_open=is_open)
        server.http = site.handle
        if not is_connected:
            context.output.note("ui.silent-start")
        scheme = "https" if tls else "http"
        _announce(context, site, f"{scheme}://{url_host}:{port}/", is_open=is_open)
        try:
            while not is_connected:
                await asyncio.sleep(RETRY_S)
                is_connected = await _connect(context, client, "")
            # Nothing may be changed before the cluster is known to be the right one.
            site.may_change = context.flags.on("allow-changes")
            await asyncio.Event().wait()
        finally:
            samples.close()
            listener.close()
            site.close()
            await server.drain(0)
    finally:
        source.close()
        await client.close()


async def _connect(context: Context, client: Client, open_address: str) -> bool:
    """Whether the cluster responds. The operator's pages need not wait for it.

    `open_address` is the UI's address if other machines can reach it, and otherwise empty.
    Raises Problem, also if the cluster is not the recorded one, or has no users while others could reach the UI.
    """
    try:
        await client.connect()
        listed = await client.cluster.members(linearizable=False, timeout=context.session.timeout_s)
        context.session.check_cluster(f"{listed.header.cluster_id:x}")
        if open_address and not (await client.auth.status(timeout=context.session.timeout_s)).enabled:
            raise Problem("ui-no-users", code=REFUSED, address=open_address)
    except RequestError as error:
        problem = context.session.problem_of(error)
        if open_address or problem.code != FAILED:
            raise problem from error
        return False
    return True


def _site(
    context: Context, client: Client, source: ClusterDataSource, samples: ClusterSamples, cookie: str, *, is_open: bool
) -> Site:
    """On a local address the visitor is the operator; on any other, visitors log in and get their user's
    permissions."""
    site = partial(
        Site,
        title=context.session.connection.title,
        # An explicit language applies to all visitors; otherwise each browser gets its own.
        language=context.text.language if context.flags.text("lang") or os.environ.get("BALSAD_LANG") else "",
        other_language=context.text.language,
        samples=samples.rings,
        recorded=samples.recorded,
        cookie=cookie,
    )
    if not is_open:
        operator = Visitor(client, etcd_user=context.session.connection.user_name)
        operator.seen = tuple(recorded_members(context, ""))
        operator.check_write_target = partial(_check_write_target, context, context.session.connection, client)
        operator.read_quota = partial(read_quota_bytes, context.session.connection)
        return site(tabs=TABS, operator=operator, source=source, selection=context.session.selection())

    async def log_in(user: str, password: str) -> Visitor | None:
        if not user or not password:
            return None
        connection = context.session.connection.of_user(user, password)
        own = make_client(connection, asyncio.get_running_loop(), context.output.console)
        own = await without_foreign_endpoints(own, context.session.connection.endpoints, context.session.recorded_id)
        try:
            visitor = Visitor(await own.connect(), user)
        except AuthFailedError:
            await own.close()
            return None
        visitor.check_write_target = partial(_check_write_target, context, connection, own)
        visitor.read_quota = partial(read_quota_bytes, connection)
        return visitor

    return site(tabs=TABS_OF_USERS, log_in=log_in)


def _check_write_target(context: Context, connection: Connection, client: Client) -> None:
    """Apply the commands' rule to a visitor's client, whose endpoints may have been selected before a split."""
    with closing(SilentContext(context)) as silent:
        silent.session.reconnect(connection)
        require_one_cluster(silent, client.endpoints)


def _announce(context: Context, site: Site, base: str, *, is_open: bool) -> None:
    def announce(text_id: str, **facts: object) -> None:
        with suppress(Exit):  # a log on a full disk does not end the pages
            if context.output.format == "json":
                context.output.console.error(context.text(text_id, **facts))  # `note` would mask the token.
            context.output.say(text_id, **facts)
            context.output.console.flush()

    if is_open:
        announce("ui.open-login", address=base)
    else:
        announce("ui.open", address=f"{base}?token={site.token.text}")
        site.on_token_used = lambda: announce("ui.open-again", address=f"{base}?token={site.token.text}")
    announce("ui.end")
