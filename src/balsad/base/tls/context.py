"""SSL context that accepts the certificates that Go accepts, and sends an alert when it refuses one.

    ┌ OpenSSL ──────────────────────────────────────────────────────────────────────────┐
    │ hello .. Certificate arrives ─────> verify by the context's trust store ─> finished │
    └───────────────────│────────────────────────^──────────────────────────────────────┘
                        v                        │ the same context: OpenSSL verifies the signatures
             TrustContext inspects it ───────────┤ one that trusts this leaf: it is accepted
                                                 └ one that rejects this leaf: it is refused, with an alert

Python's `ssl` has no setting for custom certificate checks. But it has a callback for each handshake message, before
OpenSSL processes it, and a connection may change its context, as servers do for SNI. So the decision is passed on as a
trust store, and OpenSSL does the rest: verifying key possession, the alert, the end of the handshake.

A connection that passed no Certificate message to the callback, as in a resumed session, is checked by the same rule at
the end of its handshake.

Names are compared here, too: OpenSSL requires two dots after a wildcard, Go accepts `*.local`.
"""

from __future__ import annotations

import _ssl
import os
import ssl
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from balsad.base.tls.algorithms import relies_on_sha1
from balsad.base.tls.certificate import Certificate, readable
from balsad.base.tls.chain import EXPIRED, UNKNOWN_AUTHORITY, WRONG_PURPOSE
from balsad.base.tls.der import DerError
from balsad.base.tls.files import (
    RSA_BITS_SAFE,
    as_file,
    certificates_in_directories,
    certificates_of,
    key_bits,
    lower_security_level,
    system_trust_file,
    to_pem,
)
from balsad.base.tls.names import NAME_REFUSED, AllowedNames, host_refusal, is_for_host
from balsad.base.tls.verifier import Verdict, Verifier

if TYPE_CHECKING:
    import socket

ACCEPTED: Final[ContextVar[socket.socket | None]] = ContextVar("ACCEPTED", default=None)
"""The socket of a connection that is being accepted. Alerts are written to it directly, as event loops drop them."""

DIALED: Final[ContextVar[list[socket.socket] | None]] = ContextVar("DIALED", default=None)
"""The socket of a connection that is being made. The first handshake removes it: later connections in the same
context have other sockets."""

HAS_MESSAGES: Final = hasattr(ssl.SSLContext, "_msg_callback")
"""Whether this Python has the callback for handshake messages; without it OpenSSL must accept a chain too."""
SHA1_WARNING: Final = "accepting insecure SHA-1 signatures, because the certificate {} has one: have it reissued"

_NATIVE: Final = vars(_ssl._SSLContext)
"""The attribute descriptors of the C class, through which the Python properties of `ssl.SSLContext` are bypassed."""
_NATIVE_SETTINGS: Final = ("options", "verify_flags", "verify_mode", "minimum_version", "maximum_version")

_HANDSHAKE: Final = 22
_CERTIFICATE: Final = 11
_TLS_13: Final = 0x0304
_NO_COMPRESSION: Final = 1 << 32 | 1 << 33
"""OpenSSL's SSL_OP_NO_TX_CERTIFICATE_COMPRESSION and _RX_: compressed certificates cannot be read here."""
# Values of `SSLCertVerificationError.verify_code`.
_HOSTNAME_MISMATCH: Final = 62
_NO_REASON: Final = 1
_REJECTED: Final = 28
_COMMON_REFUSALS: Final = (UNKNOWN_AUTHORITY, EXPIRED, WRONG_PURPOSE)
"""OpenSSL has a specific alert and error for these. If it does not object, the end of the handshake fails."""
_DER: Final = 2  # _ssl.ENCODING_DER
_TRUSTING_MAX: Final = 200
"""The size limit of the cache of `_context_trusting`."""
_CLIENT_AND_SERVER: Final = b"\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x02\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01"
# OpenSSL's appendix to a certificate: purposes for which it is trusted or rejected. Source: X509_CERT_AUX.
_TRUST: Final = b"\x30\x16\x30\x14" + _CLIENT_AND_SERVER
_REJECT: Final = b"\x30\x16\xa0\x14" + _CLIENT_AND_SERVER


class _CertificateCheck:
    """The result of checking the certificate that the peer presented."""

    is_checked = False
    refusal = ""
    refusal_code = _REJECTED


class TlsObject(_CertificateCheck, ssl.SSLObject):
    """A connection on an event loop."""

    outgoing: ssl.MemoryBIO | None = None
    socket: socket.socket | None = None

    def do_handshake(self) -> None:
        """Continue the handshake. On failure, send the alert; on success, apply our own verdict too."""
        try:
            super().do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except ssl.SSLError as error:
            self._send_alert()
            _explain(error, self)
            raise
        self.socket = self.outgoing = None
        _require_trust(self)
        if self.version() == "TLSv1.3":
            # OpenSSL would call `_on_message` twice for each record.
            self.context = _established_context()

    def bypass_wrappers(self) -> None:
        """Let the event loop call the C methods directly. Those of `SSLObject` only pass their arguments on."""
        native = vars(self)["_sslobj"]
        vars(self).update(read=native.read, write=native.write, pending=native.pending)

    def _send_alert(self) -> None:
        """Write OpenSSL's pending output, which has the alert, directly to the socket."""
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
            _explain(error, self)
            raise
        _require_trust(self)


class TrustContext(ssl.SSLContext):
    """The context; see the module docstring. `trust` enables the checks."""

    sslobject_class = TlsObject
    sslsocket_class = TlsSocket
    allows_sha1 = False
    """Whether our own certificate is signed with SHA-1. Then those of the rest of its cluster probably are, too."""
    _is_enabled = False
    _has_callback = False
    _verifier: Verifier | None = None
    _roots: tuple[bytes, ...] = ()
    _root_directories = ""
    _plain: Callable[[], ssl.SSLContext]
    _names_count = False  # `check_hostname`, while this class compares the names instead of OpenSSL
    _allowed: AllowedNames | None = None

    def trust(self, plain: Callable[[], ssl.SSLContext], allowed: AllowedNames | None = None) -> None:
        """Enable the checks. `plain` makes a context like this one that trusts no CA yet.

        `allowed`: the names of which a certificate must have one.
        """
        self.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        self.options |= ssl.OP_NO_RENEGOTIATION
        # Otherwise OpenSSL also applies the DNS constraints of a CA to a common name such as jane.doe.
        self.hostname_checks_common_name = False
        self._is_enabled = True
        self._allowed = allowed
        if any(0 < key_bits(root) < RSA_BITS_SAFE for root in self._roots):
            lower_security_level(self, 1)  # OpenSSL would not present our own certificate if such a CA issued it.
        if not HAS_MESSAGES:
            return
        if ssl.OPENSSL_VERSION_INFO >= (3, 2):
            self.options |= _NO_COMPRESSION
        self._names_count = super().check_hostname
        ssl.SSLContext.check_hostname.__set__(self, False)  # type: ignore[attr-defined]
        self._has_callback = True
        self._plain = plain
        self._trusting: dict[tuple[bytes, ...], ssl.SSLContext] = {}
        # Not through the property of `ssl`, which converts the numbers of each message to enum members.
        _NATIVE["_msg_callback"].__set__(self, self._on_message)

    # The verifier trusts what is loaded into the context, whoever loads it.

    def load_verify_locations(self, cafile: Any = None, capath: Any = None, cadata: Any = None) -> None:
        super().load_verify_locations(cafile, capath, cadata)
        self._add_roots(os.fsdecode(cafile or ""), os.fsdecode(capath or ""))

    def set_default_verify_paths(self) -> None:
        super().set_default_verify_paths()
        paths = ssl.get_default_verify_paths()
        self._add_roots(system_trust_file(), os.environ.get(paths.openssl_capath_env, paths.openssl_capath))

    def _add_roots(self, file: str, directories: str) -> None:
        self._roots += tuple(certificates_of(file))
        self._root_directories += os.pathsep + directories
        self._verifier = None

    def load_cert_chain(self, certfile: Any, keyfile: Any = None, password: Any = None) -> None:
        super().load_cert_chain(certfile, keyfile, password)
        self.allows_sha1 = relies_on_sha1(readable(certificates_of(certfile)))
        self._verifier = None

    def blank_copy(self) -> TrustContext:
        """A context with only the settings that a connection keeps when it changes its context."""
        blank = TrustContext(self.protocol)
        for name in (*_NATIVE_SETTINGS, "_host_flags", "num_tickets"):
            _NATIVE[name].__set__(blank, _NATIVE[name].__get__(self))
        return blank

    def __setattr__(self, name: str, value: object) -> None:
        # The setters of `ssl` recurse without end once gevent or eventlet has replaced `ssl.SSLContext`.
        if name in _NATIVE_SETTINGS:
            _NATIVE[name].__set__(self, value)
        else:
            super().__setattr__(name, value)

    @property
    def check_hostname(self) -> bool:
        return self._names_count if self._has_callback else super().check_hostname

    @check_hostname.setter
    def check_hostname(self, wanted: bool) -> None:
        if self._has_callback:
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
        """Create a connection for an event loop, and give it its socket and output buffer, so that it can send an
        alert.
        """
        ssl_object = super().wrap_bio(incoming, outgoing, server_side, server_hostname, session)
        if isinstance(ssl_object, TlsObject):
            ssl_object.outgoing = outgoing
            ssl_object.bypass_wrappers()
            dialed = DIALED.get()
            if server_side:
                ssl_object.socket = ACCEPTED.get()
            else:
                ssl_object.socket = dialed.pop() if dialed else None
        return ssl_object

    def _on_message(self, connection: Any, direction: str, version: int, kind: int, message: int, data: bytes) -> None:
        """OpenSSL's callback for each message: check the peer's certificates, and switch to a context that agrees."""
        if message != _CERTIFICATE or kind != _HANDSHAKE or direction != "read" or connection is None:
            return
        if self.verify_mode == ssl.CERT_NONE:
            return
        # After an error OpenSSL continues by its own rules, and `_require_trust` has the last word.
        with suppress(DerError, IndexError, OSError):
            shown = _certificates(data, version >= _TLS_13)
            if not shown:
                return
            verdict = self._check(connection, shown)
            # In the two other cases, an incomplete verdict and a common refusal, OpenSSL decides with this same
            # context.
            if not verdict.refusal and verdict.is_complete:
                connection.context = self._context_trusting(verdict.anchors)
            elif verdict.refusal and verdict.refusal not in _COMMON_REFUSALS:
                connection.context = rejecting = TrustContext(self.protocol)
                _add(rejecting, shown[0], _REJECT)

    def _check(self, connection: Any, shown: tuple[bytes, ...], *, needs_signatures: bool = False) -> Verdict:
        """Decide on the peer's names and chain, and record the result in the connection. Raises: DerError."""
        host = connection.server_hostname if self._names_count else ""
        names = Certificate(shown[0]).names if host or self._allowed else {}
        if host and not is_for_host(names, host):
            verdict, connection.refusal_code = Verdict(host_refusal(names, host)), _HOSTNAME_MISMATCH
        elif self._allowed and not self._allowed.has(names):
            verdict, connection.refusal_code = Verdict(NAME_REFUSED), _NO_REASON
        else:
            if self._verifier is None:
                roots = [*self._roots, *self.get_ca_certs(True), *certificates_in_directories(self._root_directories)]
                self._verifier = Verifier(roots, of_clients=connection.server_side, allows_sha1=self.allows_sha1)
            verdict = self._verifier.verify(shown, needs_signatures=needs_signatures)
        connection.is_checked, connection.refusal = True, verdict.refusal
        return verdict

    def check_established(self, connection: Any) -> None:
        """Check a connection whose certificates the callback has not seen."""
        if not self._is_enabled or self.verify_mode == ssl.CERT_NONE:
            return
        shown = presented_chain(connection)
        if not shown and self.verify_mode == ssl.CERT_OPTIONAL:
            return
        connection.refusal = "malformed certificate"
        with suppress(DerError, IndexError):
            verdict = self._check(connection, shown, needs_signatures=connection.session_reused)
            if connection.session_reused and connection.server_side and not verdict.is_complete:
                connection.refusal = "a resumed session cannot be verified without the package cryptography"

    def _context_trusting(self, anchors: tuple[bytes, ...]) -> ssl.SSLContext:
        """A context that trusts only these. In a shared store, OpenSSL would take one leaf for another's issuer."""
        context = self._trusting.get(anchors)
        if context is None:
            context = self._plain()
            lower_security_level(context, min(self.security_level, 1))  # Level 2 refuses RSA keys that Go accepts.
            for anchor in anchors:
                _add(context, anchor, _TRUST)
            if len(self._trusting) >= _TRUSTING_MAX:
                self._trusting.clear()
            self._trusting[anchors] = context
        return context


@cache
def _established_context() -> ssl.SSLContext:
    """The context of connections after their handshake. It has no callback, and trusts no certificate."""
    return TrustContext(ssl.PROTOCOL_TLS_CLIENT)


def _add(context: ssl.SSLContext, certificate: bytes, mark: bytes) -> None:
    """Add a certificate to a context's trust store, with the `mark` _TRUST or _REJECT."""
    with as_file(to_pem(certificate + mark, "TRUSTED CERTIFICATE")) as path:
        context.load_verify_locations(path)


def _certificates(message: bytes, has_extensions: bool) -> tuple[bytes, ...]:
    """The certificates in a Certificate message. Raises: DerError. Source: RFC 8446, 4.4.2; RFC 5246, 7.4.2."""
    at = 4  # after the message's type and length
    if has_extensions:
        at += 1 + message[at]  # the context of a request after the handshake
    at += 3  # the length of the list; each certificate has such a length, too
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


def presented_chain(connection: Any) -> tuple[bytes, ...]:
    """All certificates that the other side has sent, its own first."""
    # Public in Python only since 3.13.
    get_chain = getattr(getattr(connection, "_sslobj", None), "get_unverified_chain", None)
    if get_chain is not None and (chain := get_chain()):
        return tuple(certificate.public_bytes(_DER) for certificate in chain)
    leaf = connection.getpeercert(True)
    return (leaf,) if leaf else ()


def _explain(error: ssl.SSLError, check: _CertificateCheck) -> None:
    """Put the real reason into the error of a certificate that was rejected here."""
    if check.refusal and check.refusal not in _COMMON_REFUSALS and isinstance(error, ssl.SSLCertVerificationError):
        _with_refusal(error, check)


def _with_refusal(error: ssl.SSLCertVerificationError, check: _CertificateCheck) -> ssl.SSLCertVerificationError:
    """Rewrite an error so that it has the code and text of our refusal, and return it."""
    error.library, error.reason = "SSL", "CERTIFICATE_VERIFY_FAILED"
    error.verify_code, error.verify_message = check.refusal_code, check.refusal
    error.strerror = f"[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: {check.refusal}"
    return error


def _require_trust(connection: TlsObject | TlsSocket) -> None:
    """Fail a handshake that OpenSSL has completed, unless the rule accepts it too. Raises: SSLCertVerificationError."""
    if not connection.is_checked and isinstance(connection.context, TrustContext):
        connection.context.check_established(connection)
    if connection.refusal:
        raise _with_refusal(ssl.SSLCertVerificationError(1, connection.refusal), connection)
