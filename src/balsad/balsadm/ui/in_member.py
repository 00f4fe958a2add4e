"""The pages inside a member (`--listen-ui-urls`): they use its own API, and visitors log in as users of etcd.

    browser --> RpcServer (HTTP alone) --> Site --> Client --> api.loopback --> the member's gRPC methods

So every request passes the same checks as an external one: the pages have exactly the visitor's permissions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from ssl import SSLContext
from typing import Final
from weakref import WeakKeyDictionary

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.history.audit_log.audit import AuditFilter, Entry
from balsad.balsadm.history.audit_log.audit_process import search_in_subprocess
from balsad.balsadm.ui.listing import ReadRate
from balsad.balsadm.ui.samples import Samples
from balsad.balsadm.ui.site import Site
from balsad.balsadm.ui.visitor import Visitor
from balsad.base.tls.client import client_context
from balsad.client import Client
from balsad.errors import AuthFailedError, RequestError
from balsad.server.api.loopback import Loopback, LoopbackChannel
from balsad.server.auth.identity import Identity
from balsad.server.auth.store import AuthStore
from balsad.server.config.server_config import ServerConfig
from balsad.server.config.urls import is_loopback
from balsad.server.observe.metrics import Metrics
from balsad.server.transport.rpc_server import RpcServer

TABS: Final = ("overview", "keys", "changes", "charts")
IN_MEMBER_RATE: Final = ReadRate(250, pause_factor=3.0)
"""Requests of the member's clients wait while it reads keys for a page."""


def open_pages(
    ui_server: RpcServer,
    config: ServerConfig,
    server: RpcServer,
    metrics: Metrics,
    auth: AuthStore,
) -> Callable[[], None]:
    """Serve the pages of a member, whose gRPC methods `server` has; returns the function that ends them."""
    samples = Samples(metrics)
    audit = OwnAuditLog(config.audit_log_path, auth) if config.audit_log_path else None
    log_in = LogIn(config, server, auth)
    site = Site(
        title=config.name,
        cookie="etcd-" + "-".join(url.port for url in config.listen_ui_urls),
        tabs=TABS if audit is None else (*TABS, "audit"),
        log_in=log_in,
        samples={config.name: samples.ring},
        audit=audit,
        has_valid_login=log_in.is_valid,
    )
    ui_server.serves_grpc = False
    ui_server.http = site.handle
    samples.start()

    def end() -> None:
        samples.stop()
        site.close()

    return end


class LogIn:
    """Log a user in. Without authentication any local visitor has access. Raises Problem."""

    def __init__(self, config: ServerConfig, server: RpcServer, auth: AuthStore) -> None:
        self._config = config
        self._server = server
        self._auth = auth
        self._tls = _context(config)
        self._password_hashes: WeakKeyDictionary[Visitor, bytes] = WeakKeyDictionary()

    async def __call__(self, user: str, password: str) -> Visitor | None:
        if not self._auth.enabled:
            urls, tls = self._config.listen_ui_urls, self._config.client_tls
            # Data for which clients need a certificate must not be available here without one.
            if (tls.client_cert_auth or tls.trusted_ca_file) and not all(url.is_secure for url in urls):
                raise Problem("ui-no-certificate", code=REFUSED)
            if any(not is_loopback(url.host) for url in urls):
                raise Problem("ui-no-users", code=REFUSED, address=urls[0].address)
            return Visitor(self._client("", ""), read_rate=IN_MEMBER_RATE)
        if not user or not password:
            return None
        client, password_hash = self._client(user, password), self._password_hash(user)
        try:
            visitor = Visitor(await client.connect(), user, read_rate=IN_MEMBER_RATE)
        except AuthFailedError:
            await client.close()
            return None
        self._password_hashes[visitor] = password_hash
        return visitor

    async def is_valid(self, visitor: Visitor) -> bool:
        """Whether a session may continue. The audit log is read directly, so no request to etcd would check this."""
        if not (visitor.user and self._auth.enabled):
            # A change of that switch ends the session, and the next login decides who has access.
            return not visitor.user and not self._auth.enabled
        visitor.note_auth_revision(self._auth.revision)
        password_hash = self._password_hash(visitor.user)
        return bool(password_hash) and password_hash == self._password_hashes.get(visitor)

    def _password_hash(self, user: str) -> bytes:
        """Empty if the user cannot log in with a password."""
        try:
            return self._auth.password_of(user)[0]
        except RequestError:
            return b""

    def _client(self, user: str, password: str) -> Client:
        own = [url.text for url in self._config.advertise_client_urls]
        return InMemberClient(self._server, own, user, password, self._tls)


class OwnAuditLog:
    """The member's audit log. It has keys of all users, so only a user who may read all keys may read it."""

    def __init__(self, path: str, auth: AuthStore) -> None:
        self._path = path
        self._auth = auth
        self._one_at_a_time = asyncio.Lock()

    def may_read(self, user: str) -> bool:
        return self._auth.is_admin(Identity(user, self._auth.revision))

    async def search(self, wanted: AuditFilter, limit: int) -> Sequence[Entry]:
        async with self._one_at_a_time:
            return await search_in_subprocess(self._path, wanted, limit)


class InMemberClient(Client):
    """A client of this member without a socket; `only` reaches other members by the network."""

    def __init__(self, server: RpcServer, own: list[str], user: str, password: str, tls: SSLContext | None) -> None:
        channel = LoopbackChannel(Loopback(server))
        super().__init__(own or ["http://localhost"], user=user, password=password, tls=tls, channel=channel)
        self._server = server
        self._own = own

    def only(self, endpoint: str, *more: str) -> Client:
        if more or endpoint not in self._own:
            return super().only(endpoint, *more)
        return Client(channel=LoopbackChannel(Loopback(self._server), self.channel.token))


def _context(config: ServerConfig) -> SSLContext | None:
    """The TLS context for other members, with this member's certificate."""
    tls = config.client_tls
    if not any(url.is_secure for url in config.advertise_client_urls):
        return None
    return client_context(
        cacert=tls.trusted_ca_file,
        cert=tls.client_cert_file or tls.cert_file,
        key=tls.client_key_file or tls.key_file,
        insecure_skip_verify=tls.is_empty,
    )
