"""TLS of the client ports, by the flags: certificates given, made by --auto-tls, or none.

Source: etcd server/embed/etcd.go (configureClientListeners), client/pkg/transport (TLSInfo).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.server.config.server_config import StartError
from balsad.server.observe.logs import get_logger
from balsad.server.transport.tls.limits import warn_of_limits
from balsad.server.transport.tls.peer import allowed_names, check_pair
from balsad.server.transport.tls.revocation import RevocationList
from balsad.server.transport.tls.self_signed import apply_auto_tls
from balsad.server.transport.tls.server import ServerTls, why_unusable
from balsad.server.transport.tls.suites import VERSIONS

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig, TlsConfig
    from balsad.server.config.urls import Url
    from balsad.server.env.protocols import Env

log = get_logger(__name__)


def client_tls(config: ServerConfig, env: Env) -> ServerTls | None:
    """TLS settings of https listeners, if certificates are given or made by --auto-tls. Raises: StartError."""
    named_urls = (*config.listen_client_urls, *config.listen_client_http_urls, *config.listen_ui_urls)
    tls = apply_auto_tls(config, env, "client", [url.host for url in named_urls])
    for url in config.listen_client_urls:
        if not url.is_secure:
            _warn_of_plain(url, tls)
    urls = (
        *config.listen_client_urls,
        *config.listen_client_http_urls,
        *config.listen_metrics_urls,
        *config.listen_ui_urls,
    )
    secure = [url for url in urls if url.is_secure]
    if tls.is_empty:
        if secure and secure[0] in config.listen_metrics_urls:
            raise StartError("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url")
        if secure:
            raise StartError(f"cannot listen on TLS for {secure[0].address}: KeyFile and CertFile are not presented")
        return None
    try:
        if secure:
            check_pair(tls)
        allowed = allowed_names(tls)
    except StartError as error:
        raise StartError(str(error), "listener failed") from None
    server_tls = ServerTls(
        cert_file=tls.cert_file,
        key_file=tls.key_file,
        trusted_ca_file=tls.trusted_ca_file,
        client_cert_auth=tls.client_cert_auth,
        revocations=RevocationList(tls.crl_file) if tls.crl_file else None,
        min_version=VERSIONS[config.tls_min_version],
        max_version=VERSIONS.get(config.tls_max_version),
        cipher_suites=config.cipher_suites,
        allowed=allowed,
    )
    unusable = why_unusable(server_tls)
    if unusable and secure:
        raise StartError(unusable, "listener failed")
    if unusable:
        log.warning("the certificates cannot be used, so clients have no TLS", extra={"error": unusable})
        return None
    warn_of_limits(server_tls)
    return server_tls


def _warn_of_plain(url: Url, tls: TlsConfig) -> None:
    """Warn, with the message of etcd, that clients of this URL need no TLS."""
    where = {"client-url": url.text}
    if not tls.is_empty:
        log.warning(
            "scheme is http or unix while key and cert files are present; ignoring key and cert files", extra=where
        )
    if tls.client_cert_auth:
        log.warning(
            "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL",
            extra=where,
        )
