"""SSL context that accepts the certificates that Go accepts, and sends an alert when it refuses one.

    ┌ OpenSSL ──────────────────────────────────────────────────────────────────────────┐
    │ hello .. Certificate arrives ─────> verify by the context's trust store ─> finished │
    └───────────────────│────────────────────────^──────────────────────────────────────┘
                        v                        │ the same context: OpenSSL decides
             TrustContext inspects it ───────────┤ one that trusts this leaf: it is accepted
                                                 └ one that rejects this leaf: it is refused, with an alert

Python's `ssl` has no setting for custom certificate checks. But it has a callback for each handshake message, before
OpenSSL processes it, and a connection may change its context, as servers do for SNI. So the decision is passed on as a
trust store, and OpenSSL does the rest: verifying key possession, the alert, the end of the handshake.

Names are compared here, too: OpenSSL requires two dots after a wildcard, Go accepts `*.local`.
"""

from __future__ import annotations

import _ssl
import ssl
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from balsad.base.tls.certificate import Certificate
from balsad.base.tls.der import DerError
from balsad.base.tls.files import as_file, to_pem
from balsad.base.tls.names import NAME_REFUSED, AllowedNames, host_refusal, is_for_host

if TYPE_CHECKING:
    import socket

    from balsad.base.tls.verifier import Verifier

ACCEPTED: Final[ContextVar[socket.socket | None]] = ContextVar("ACCEPTED", default=None)
"""The socket of a connection that is being accepted. Alerts are written to it directly, as event loops drop them."""

DIALED: Final[ContextVar[list[socket.socket] | None]] = ContextVar("DIALED", default=None)
"""The socket of a connection that is being made. The first handshake removes it: later connections in the same
context have other sockets."""

HAS_MESSAGES: Final = hasattr(ssl.SSLContext, "_msg_callback")
"""Whether this Python has the callback for handshake messages; without it OpenSSL decides."""

_NATIVE: Final = vars(_ssl._SSLContext)
_NATIVE_SETTINGS: Final = ("options", "verify_flags", "verify_mode", "minimum_version", "maximum_version")

_HANDSHAKE: Final = 22
_CERTIFICATE: Final = 11
_TLS_13: Final = 0x0304
_NO_COMPRESSION: Final = 1 << 32 | 1 << 33
"""OpenSSL's SSL_OP_NO_TX_CERTIFICATE_COMPRESSION and _RX_: compressed certificates cannot be read here."""
_HOSTNAME_MISMATCH: Final = 62
_NO_REASON: Final = 1
_TRUSTED_MAX: Final = 200
_CLIENT_AND_SERVER: Final = b"\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x02\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01"
# OpenSSL's appendix to a certificate: purposes for which it is trusted or rejected. Source: X509_CERT_AUX.
_TRUST: Final = b"\x30\x16\x30\x14" + _CLIENT_AND_SERVER
_REJECT: Final = b"\x30\x16\xa0\x14" + _CLIENT_AND_SERVER


class _CertificateCheck:
    """The result of checking the certificate that the peer presented."""

    is_checked = False
    refusal = ""


class TlsObject(_CertificateCheck, ssl.SSLObject):
    """A connection on an event loop."""

    outgoing: ssl.MemoryBIO | None = None
    socket: socket.socket | None = None

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except ssl.SSLError as error:
            self._send_alert()
            _explain(error, self.refusal)
            raise
        self.socket = self.outgoing = None
        _require_check(self, self.context)
        if self.version() == "TLSv1.3":
            # OpenSSL would call `_on_message` twice for each record. Only older versions can renegotiate, and so
            # present another certificate.
            self.context = _established_context()

    def bypass_wrappers(self) -> None:
        """Let the event loop call the C methods directly. Those of `SSLObject` only pass their arguments on."""
        native = vars(self)["_sslobj"]
        vars(self).update(read=native.read, write=native.write, pending=native.pending)

    def _send_alert(self) -> None:
        if self.socket is None or self.outgoing is None:
            return
        try:
            self.socket.send(self.outgoing.read())
        except OSError:
            pass  # the client has gone


class TlsSocket(_CertificateCheck, ssl.SSLSocket):
    """A connection on a socket of its own."""

    def do_handshake(self, block: bool = False) -> None:
        try:
            super().do_handshake(block)
        except ssl.SSLError as error:
            _explain(error, self.refusal)
            raise
        _require_check(self, self.context)


class TrustContext(ssl.SSLContext):
    """The context; see the module docstring. `trust` enables the checks."""

    sslobject_class = TlsObject
    sslsocket_class = TlsSocket
    _verifier: Verifier | None = None
    _plain: Callable[[], ssl.SSLContext]
    _names_count = False
    _allowed: AllowedNames | None = None
    _trusting: ssl.SSLContext | None = None

    def trust(
        self, verifier: Verifier, plain: Callable[[], ssl.SSLContext], allowed: AllowedNames | None = None
    ) -> None:
        """Have certificates checked by this verifier; `plain` makes a context like this one that trusts no CA yet.

        `allowed`: the names of which a certificate must have one.
        """
        self.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if not HAS_MESSAGES:
            return
        if ssl.OPENSSL_VERSION_INFO >= (3, 2):
            self.options |= _NO_COMPRESSION
        self._names_count = super().check_hostname
        ssl.SSLContext.check_hostname.__set__(self, False)  # type: ignore[attr-defined]
        self._verifier = verifier
        self._plain = plain
        self._allowed = allowed
        self._trusted: set[bytes] = set()
        # Not through the property of `ssl`, which converts the numbers of each message to enum members.
        _NATIVE["_msg_callback"].__set__(self, self._on_message)

    def __setattr__(self, name: str, value: object) -> None:
        # The setters of `ssl` recurse without end once gevent or eventlet has replaced `ssl.SSLContext`.
        if name in _NATIVE_SETTINGS:
            _NATIVE[name].__set__(self, value)
        else:
            super().__setattr__(name, value)

    def prepare(self) -> None:
        """Load the files for special certificates now: later, during a renewal, they may not fit together."""
        if self._verifier is not None:
            self._trusting = self._plain()

    @property
    def check_hostname(self) -> bool:
        return self._names_count if self._verifier is not None else super().check_hostname

    @check_hostname.setter
    def check_hostname(self, wanted: bool) -> None:
        if self._verifier is not None:
            self._names_count = wanted
            if wanted and self.verify_mode == ssl.CERT_NONE:
                self.verify_mode = ssl.CERT_REQUIRED  # as in the standard library
        else:
            ssl.SSLContext.check_hostname.__set__(self, wanted)  # type: ignore[attr-defined]

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        ssl_object = super().wrap_bio(incoming, outgoing, server_side, server_hostname, session)
        if isinstance(ssl_object, TlsObject):
            ssl_object.outgoing = outgoing
            ssl_object.bypass_wrappers()
            dialed = DIALED.get()
            ssl_object.socket = ACCEPTED.get() if server_side else dialed.pop() if dialed else None
        return ssl_object

    def _on_message(self, connection: Any, direction: str, version: int, kind: int, message: int, data: bytes) -> None:
        if message != _CERTIFICATE or kind != _HANDSHAKE or direction != "read" or connection is None:
            return
        connection.is_checked = True
        if self.verify_mode == ssl.CERT_NONE:
            return
        try:
            shown = _certificates(data, version >= _TLS_13)
            host = connection.server_hostname if self._names_count else ""
            names = Certificate(shown[0]).names if shown and (host or self._allowed) else {}
            if names and host and not is_for_host(names, host):
                connection.refusal = host_refusal(names, host)
            elif names and self._allowed and not self._allowed.has(names):
                connection.refusal = NAME_REFUSED
            if connection.refusal:
                connection.context = self._with(shown[0], _REJECT)
            elif shown and self._verifier is not None and self._verifier.accepts(shown):
                connection.context = self._context_trusting(shown[0])
        except (DerError, IndexError, OSError):
            # OpenSSL will report the error, or accept it by its own rules. The name must have been compared anyway.
            connection.is_checked = not self._names_count

    def _context_trusting(self, leaf: bytes) -> ssl.SSLContext:
        """A context whose trust store holds the leaves that the verifier has accepted, and nothing else."""
        if self._trusting is None or len(self._trusted) >= _TRUSTED_MAX:
            self._trusting = self._plain()
            self._trusted.clear()
        if leaf not in self._trusted:
            _add(self._trusting, leaf, _TRUST)
            self._trusted.add(leaf)
        return self._trusting

    def _with(self, leaf: bytes, mark: bytes) -> ssl.SSLContext:
        context = self._plain()
        _add(context, leaf, mark)
        return context


@cache
def _established_context() -> ssl.SSLContext:
    """The context of connections after their handshake. It has no callback, and trusts no certificate."""
    return TrustContext(ssl.PROTOCOL_TLS_CLIENT)


def _add(context: ssl.SSLContext, leaf: bytes, mark: bytes) -> None:
    with as_file(to_pem(leaf + mark, "TRUSTED CERTIFICATE")) as path:
        context.load_verify_locations(path)


def _certificates(message: bytes, has_extensions: bool) -> tuple[bytes, ...]:
    """The certificates in a Certificate message. Raises: DerError. Source: RFC 8446, 4.4.2; RFC 5246, 7.4.2."""
    at = 4
    if has_extensions:
        at += 1 + message[at]  # the context of a request after the handshake
    at += 3
    encoded = []
    while at < len(message):
        end = at + 3 + int.from_bytes(message[at : at + 3], "big")
        if end > len(message):
            raise DerError("cut off")
        encoded.append(message[at + 3 : end])
        at = end
        if has_extensions:
            at += 2 + int.from_bytes(message[at : at + 2], "big")
    return tuple(encoded)


def _explain(error: ssl.SSLError, refusal: str) -> None:
    """Put the real reason into the error of a certificate that was rejected here."""
    if refusal and isinstance(error, ssl.SSLCertVerificationError):
        error.verify_code = _NO_REASON if refusal == NAME_REFUSED else _HOSTNAME_MISMATCH
        error.verify_message = refusal
        error.strerror = f"[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: {refusal}"


def _require_check(connection: Any, context: ssl.SSLContext) -> None:
    """Refuse a server whose name was not compared, whatever the reason. Raises: SSLCertVerificationError."""
    if (
        isinstance(context, TrustContext)
        and context.check_hostname
        and context.verify_mode != ssl.CERT_NONE
        and not connection.server_side
        and not connection.is_checked
        and not connection.session_reused
    ):
        raise ssl.SSLCertVerificationError(1, "certificate verify failed: it could not be compared with the name")
