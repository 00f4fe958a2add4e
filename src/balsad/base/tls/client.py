"""TLS contexts of clients, from certificate files."""

from __future__ import annotations

import ssl
from collections.abc import Callable

from balsad.base.tls.context import SHA1_WARNING, TrustContext
from balsad.base.tls.files import load_cas, load_pair
from balsad.base.tls.names import AllowedNames


def client_context(
    *, cacert: str = "", cert: str = "", key: str = "", insecure_skip_verify: bool = False
) -> ssl.SSLContext:
    """A context for HTTP/2 that trusts `cacert` (default: the system's CAs) and presents `cert`.

    Raises: OSError for a file that cannot be read; ssl.SSLError, with the reason, for an unusable one.
    """
    context = dialing_context(cacert, lambda ssl_context: load_pair(ssl_context, cert, key) if cert or key else None)
    if context.allows_sha1:
        import logging

        logging.getLogger(__name__).warning(SHA1_WARNING.format(cert))
    if insecure_skip_verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    return context


def dialing_context(
    trusted_ca_file: str, prepare: Callable[[ssl.SSLContext], None], allowed: AllowedNames | None = None
) -> TrustContext:
    """A client context that trusts this file's CAs, or the system's without a file.

    `prepare` applies all other settings, also to contexts that continue a handshake for it.
    `allowed`: the names of which a server's certificate must have one. Raises: OSError.
    """

    def plain() -> ssl.SSLContext:
        ssl_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        ssl_context.check_hostname = False  # checked by the context with which the handshake began
        ssl_context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        prepare(ssl_context)
        return ssl_context

    # Not create_default_context: from Python 3.13 on it rejects CAs without a key usage, which Go accepts.
    context = TrustContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Like Go, use only the subject alternative names.
    context.hostname_checks_common_name = False
    if trusted_ca_file:
        load_cas(context, trusted_ca_file)
    else:
        context.load_default_certs(ssl.Purpose.SERVER_AUTH)
    prepare(context)
    context.trust(plain, allowed)
    return context
