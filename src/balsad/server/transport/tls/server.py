"""TLS contexts of servers: certificates, trusted CAs, versions.

As in etcd, certificate and key are checked for each handshake, so renewed files are used for new connections without a
restart. Unlike in etcd, this includes the CA file.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from balsad.base.tls.context import TrustContext
from balsad.base.tls.files import (
    file_error,
    load_cas,
    load_pair,
    why_untrusted,
)
from balsad.base.tls.names import AllowedNames, PeerCertificate
from balsad.server.transport.tls.renewal import RenewedFiles
from balsad.server.transport.tls.suites import limit

if TYPE_CHECKING:
    from balsad.server.transport.tls.revocation import RevocationList


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerTls:
    """TLS settings of a listener. Files are PEM."""

    cert_file: str
    key_file: str
    trusted_ca_file: str = ""
    """The CAs of client certificates. With this file a client certificate is required."""
    client_cert_auth: bool = False
    """Whether a client certificate is required, issued by the system's CAs without `trusted_ca_file`."""
    revocations: RevocationList | None = None
    """Revoked client certificates, which are refused after the handshake."""
    min_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2
    max_version: ssl.TLSVersion | None = None
    cipher_suites: tuple[str, ...] = ()
    """Names of Go or OpenSSL; empty means the defaults."""
    allowed: AllowedNames | None = None
    """A client certificate must have one of these names; otherwise the handshake fails."""
    allows_peer: Callable[[PeerCertificate], bool] | None = None
    """A further check of a valid certificate, for example for allowed names."""


class _ListenerContext(TrustContext):
    """A context that keeps no sessions of closed connections.

    OpenSSL caches up to 20,480 TLS 1.2 sessions, with their clients' certificates, in the context that created the
    connection. Python can neither disable nor empty that cache. So connections are created by a blank context, which is
    replaced once it has a session, and is freed with its last connection. TLS 1.3 and tickets add no sessions.
    """

    _creator: TrustContext | None = None

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        if self._creator is None or self._creator.session_stats()["number"]:
            self._creator = self.blank_copy()
        connection = self._creator.wrap_bio(incoming, outgoing, server_side, server_hostname, session)
        connection.context = self
        return connection


class CertificateKeeper:
    """The context of a listener, replaced after each renewal of its files."""

    def __init__(self, tls: ServerTls) -> None:
        """Raises OSError, ssl.SSLError and ValueError if the files are not usable."""
        self.tls = tls
        self._files = RenewedFiles(tls.cert_file, tls.key_file, tls.trusted_ca_file)
        self.context = make_context(tls)
        self.context.sni_callback = self._on_hello
        self._current = self.context

    def _on_hello(self, handshake: ssl.SSLObject, name: str | None, context: ssl.SSLContext) -> None:
        """Switch to renewed files. Called early in every handshake, with or without a server name."""
        renewed = self._files.renew(lambda: make_context(self.tls))
        if renewed is not None:
            self._current = renewed
        if self._current is not self.context:
            handshake.context = self._current


def why_unusable(tls: ServerTls) -> str:
    """The reason why these files are not usable, with Go's text; empty if they are."""
    try:
        make_context(tls)
        return why_untrusted(tls.trusted_ca_file)
    except (OSError, ValueError) as error:
        return file_error(error)


def make_context(tls: ServerTls) -> ssl.SSLContext:
    """Make a context. Raises: OSError; ssl.SSLError with a file's error; ValueError for an unknown cipher suite."""
    context = _ListenerContext(ssl.PROTOCOL_TLS_SERVER)
    _prepare(context, tls)
    context.set_alpn_protocols(["h2", "http/1.1"])
    # As many as in Go: each takes a sixth of the handshake's time, and etcd's clients do not use them.
    context.num_tickets = 1
    if not tls.trusted_ca_file and not tls.client_cert_auth:
        return context
    if tls.trusted_ca_file:
        load_cas(context, tls.trusted_ca_file)
    else:
        context.load_default_certs(ssl.Purpose.CLIENT_AUTH)
    context.verify_mode = ssl.CERT_REQUIRED
    # A ticket lacks the client's intermediate CAs, so its chain could not be verified again.
    context.options |= ssl.OP_NO_TICKET
    context.num_tickets = 0
    context.trust(lambda: _plain(tls), tls.allowed)
    return context


def _plain(tls: ServerTls) -> ssl.SSLContext:
    """The context that continues a handshake after the client's certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    # During a renewal the files may not match, which RenewedFiles logs. Only RSA key exchange needs our key this late.
    with suppress(OSError, ValueError):
        _prepare(context, tls)
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def _prepare(context: ssl.SSLContext, tls: ServerTls) -> None:
    limit(context, tls.min_version, tls.max_version, tls.cipher_suites)
    load_pair(context, tls.cert_file, tls.key_file)
