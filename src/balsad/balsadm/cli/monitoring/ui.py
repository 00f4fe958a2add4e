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
from balsad.balsadm.base.urls import bracketed
from balsad.balsadm.cluster.cluster_client import read_quota_bytes
from balsad.balsadm.cluster.connection import Connection, make_client
from balsad.balsadm.cluster.members import without_foreign_endpoints
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.survey.member_search.silent_cluster import recorded_members
from balsad.balsadm.ui.cluster_file_changes import ClusterFileChanges
from balsad.balsadm.ui.cluster_samples import ClusterSamples
from balsad.balsadm.ui.data_source import ClusterDataSource
from balsad.balsadm.ui.shared_login import SharedLogin
from balsad.balsadm.ui.site import Site
from balsad.balsadm.ui.visitor import Plans, Visitor
from balsad.client import Client
from balsad.ctl.console import Exit
from balsad.errors import RequestError
from balsad.server.config.urls import is_loopback
from balsad.server.transport.limits import Limits
from balsad.server.transport.rpc_server import RpcServer
from balsad.server.transport.tls.server import ServerTls, why_unusable

TABS: Final = ("overview", "keys", "changes", "charts", "backups", "findings")
TABS_OF_USERS: Final = ("overview", "keys", "changes", "charts")
"""Backups are decrypted with the operator's keys, and etcd's users do not apply to them."""
POLL_S: Final = 2.0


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
    url_host = bracketed(host)
    address = f"{url_host}:{port}"
    is_open = not is_loopback(host)
    if is_open and tls is None:
        raise Problem("ui-open", code=REFUSED, address=address)
    client = make_client(context.session.connection, asyncio.get_running_loop(), context.output.console)
    client = await without_foreign_endpoints(client, context.session.connection.endpoints, context.session.recorded_id)
    source = ClusterDataSource(context, client)
    # On a local address the visitor is the operator; on any other, visitors log in and get their user's permissions.
    shared = SharedLogin(client, address, context.session.timeout_s, partial(_make_visitor, context))
    access = shared if is_open else _operator(context, client)
    try:
        is_connected = await _connect(context, client, shared if is_open else None)
        server = RpcServer(limits=Limits(), scheduler=asyncio.get_running_loop())
        server.serves_grpc = False
        with os_errors_as("ui-listen", code=USAGE, address=address):
            listener = await server.listen(host, port, tls)
        port = listener.addresses[0][1]
        samples = ClusterSamples(context.session.connection, client, context.text)
        site = _site(context, access, source, samples, f"balsadm-{port}")
        server.http = site.handle
        if not is_connected:
            context.output.note("ui.silent-start")
        scheme = "https" if tls else "http"
        _announce(context, site, f"{scheme}://{url_host}:{port}/", is_open=is_open)
        try:
            changes = ClusterFileChanges(context.session.cluster_file, context.session.connection)
            while True:
                # Nothing may be changed before the cluster is known to be the right one.
                site.may_change = is_connected and context.flags.on("allow-changes")
                await asyncio.sleep(POLL_S)
                if await _follow_file(context, changes, client):
                    _forget_cluster(site, access)
                is_connected = is_connected or await _connect(context, client, None)
        finally:
            samples.close()
            listener.close()
            site.close()
            await server.drain(0)
    finally:
        source.close()
        await client.close()


async def _follow_file(context: Context, changes: ClusterFileChanges, client: Client) -> bool:
    """Apply a change of the cluster file. Returns whether the cluster has another ID or other endpoints now."""
    session = context.session
    former_id, former_endpoints = session.recorded_id, session.connection.endpoints
    session.connection = await asyncio.to_thread(changes.apply, session.connection)
    if has_moved := session.connection.endpoints != former_endpoints:
        client.channel.set_endpoints(session.connection.endpoints)
    return has_moved or former_id not in ("", session.recorded_id)


def _forget_cluster(site: Site, access: Visitor | SharedLogin) -> None:
    """Drop the keys and the plans that were read from what may have been another cluster."""
    if isinstance(access, Visitor):
        access.close()
        access.plans = Plans()
    else:
        site.end_sessions()


async def _connect(context: Context, client: Client, shared: SharedLogin | None) -> bool:
    """Whether the cluster responds. The operator's pages need not wait for it.

    `shared` is None unless other machines can reach the UI.
    Raises Problem, also if the cluster is not the recorded one, or has no users while others could reach the UI.
    """
    try:
        await client.connect()
        listed = await client.cluster.members(linearizable=False, timeout=context.session.timeout_s)
        context.session.check_cluster(f"{listed.header.cluster_id:x}")
        if shared is not None:
            await shared.require_users()
    except RequestError as error:
        problem = context.session.problem_of(error)
        if shared is not None or problem.code != FAILED:
            raise problem from error
        return False
    return True


def _site(
    context: Context, access: Visitor | SharedLogin, source: ClusterDataSource, samples: ClusterSamples, cookie: str
) -> Site:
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
    if isinstance(access, SharedLogin):
        return site(tabs=TABS_OF_USERS, log_in=access.log_in, has_valid_login=access.is_valid)
    return site(tabs=TABS, operator=access, source=source, selection=context.session.selection())


def _operator(context: Context, client: Client) -> Visitor:
    connection = context.session.connection
    operator = _with_checks(context, connection, Visitor(client, etcd_user=connection.user_name))
    operator.seen = tuple(recorded_members(context, ""))
    return operator


async def _make_visitor(context: Context, user: str, password: str) -> Visitor:
    connection = context.session.connection.of_user(user, password)
    client = make_client(connection, asyncio.get_running_loop(), context.output.console)
    client = await without_foreign_endpoints(client, connection.endpoints, context.session.recorded_id)
    return _with_checks(context, connection, Visitor(client, user))


def _with_checks(context: Context, connection: Connection, visitor: Visitor) -> Visitor:
    visitor.check_write_target = partial(_check_write_target, context, connection, visitor.client)
    visitor.read_quota = partial(read_quota_bytes, connection)
    return visitor


def _check_write_target(context: Context, login: Connection, client: Client) -> None:
    """Apply the commands' rule to a visitor's client, whose endpoints may have been selected before a split."""
    with closing(SilentContext(context)) as silent:
        silent.session.reconnect(context.session.connection.of_user(login.user, login.password))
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
