"""TLS between members: one side's certificates serve as a server and as a client.

    dial     the server's certificate must be valid and, if configured, have the allowed name
    accept   the same for the client's; and if it names addresses, the client's address must be among them

The files are checked for each connection, so renewed ones are used without a restart.
Source: etcd client/pkg/transport listener.go, listener_tls.go.
"""

from __future__ import annotations

import asyncio
import dataclasses
import socket
import ssl
from collections.abc import Iterable
from typing import TYPE_CHECKING

from balsad.base.go.quote import quote_go
from balsad.base.tls.client import dialing_context
from balsad.base.tls.files import file_error, load_pair
from balsad.base.tls.names import NAME_REFUSED, AllowedNames, PeerCertificate, alternative_names, is_for_host
from balsad.server.config.server_config import StartError, TlsConfig
from balsad.server.observe.logs import get_logger
from balsad.server.transport.tls.limits import warn_of_limits
from balsad.server.transport.tls.renewal import RenewedFiles
from balsad.server.transport.tls.revocation import RevocationList
from balsad.server.transport.tls.self_signed import apply_auto_tls
from balsad.server.transport.tls.server import CertificateKeeper, ServerTls, why_unusable
from balsad.server.transport.tls.suites import VERSIONS, limit

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.env.protocols import Env

log = get_logger(__name__)


class CertificateRefusedError(Exception):
    """The certificate is valid, but not allowed for this connection."""


class PeerTls:
    """TLS settings for both ends of connections between members."""

    def __init__(
        self,
        files: TlsConfig,
        *,
        cipher_suites: tuple[str, ...] = (),
        min_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2,
        max_version: ssl.TLSVersion | None = None,
        is_self_signed: bool = False,
    ) -> None:
        """Raises: StartError if the files are not usable."""
        self.files = files
        self.server_name = ""  # the name to expect in other members' certificates instead of their address
        self._cipher_suites = cipher_suites
        self._min_version = min_version
        self._max_version = max_version
        self._is_self_signed = is_self_signed
        self._client_pair = (files.client_cert_file or files.cert_file, files.client_key_file or files.key_file)
        self._client_files = RenewedFiles(*self._client_pair, files.trusted_ca_file)
        self._revocations = RevocationList(files.crl_file) if files.crl_file else None
        check_pair(files)
        self._allowed = allowed_names(files)
        unusable = why_unusable(self._server_files())
        if unusable:
            raise StartError(unusable)
        try:
            self._client = self._make_client()
        except (OSError, ValueError) as error:
            raise StartError(f"cannot use the peer certificates: {file_error(error)}") from error

    @staticmethod
    def from_config(config: ServerConfig, env: Env) -> PeerTls | None:
        """The settings from the flags; None without certificates. --peer-auto-tls makes some. Raises: StartError."""
        files = apply_auto_tls(config, env, "peer", [url.host for url in config.listen_peer_urls])
        for url in config.listen_peer_urls:
            if not url.is_secure and not files.is_empty:
                log.warning(
                    "scheme is HTTP while key and cert files are present; ignoring key and cert files",
                    extra={"peer-url": url.text},
                )
            if not url.is_secure and files.client_cert_auth:
                log.warning(
                    "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for this URL",
                    extra={"peer-url": url.text},
                )
        if files.is_empty:
            for url in config.listen_peer_urls:
                if url.is_secure:
                    raise StartError(f"cannot listen on TLS for {url.address}: KeyFile and CertFile are not presented")
            return None
        tls = PeerTls(
            files,
            cipher_suites=config.cipher_suites,
            min_version=VERSIONS[config.tls_min_version],
            max_version=VERSIONS.get(config.tls_max_version),
            is_self_signed=config.peer_tls.is_generated,
        )
        for cert, key in dict.fromkeys([(files.cert_file, files.key_file), tls._client_pair]):
            warn_of_limits(dataclasses.replace(tls._server_files(), cert_file=cert, key_file=key))
        return tls

    def server_context(self) -> ssl.SSLContext:
        """The context of a listener. Raises: OSError, ValueError."""
        return CertificateKeeper(self._server_files()).context

    def _server_files(self) -> ServerTls:
        files = self.files
        return ServerTls(
            cert_file=files.cert_file,
            key_file=files.key_file,
            trusted_ca_file=files.trusted_ca_file,
            client_cert_auth=files.client_cert_auth,
            min_version=self._min_version,
            max_version=self._max_version,
            cipher_suites=self._cipher_suites,
            allowed=self._allowed,
        )

    def client_context(self) -> ssl.SSLContext:
        """The context of clients."""
        self._client = self._client_files.renew(self._make_client) or self._client
        return self._client

    def _make_client(self) -> ssl.SSLContext:
        """Make the context for dialing other members from the current files. Raises: OSError, ValueError."""

        def prepare(ssl_context: ssl.SSLContext) -> None:
            limit(ssl_context, self._min_version, self._max_version, self._cipher_suites)
            load_pair(ssl_context, *self._client_pair)

        context = dialing_context(self.files.trusted_ca_file, prepare, self._allowed)
        if self._is_self_signed:
            # With --peer-auto-tls each member signs its own certificate, so there is no CA to verify it against.
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context

    def check_name(self, certificate: PeerCertificate) -> None:
        """Check the other side's certificate against the allowed names. Raises: CertificateRefusedError."""
        if self._allowed is not None and not self._allowed.has(certificate):
            raise CertificateRefusedError(NAME_REFUSED)

    async def check_client(self, certificate: PeerCertificate, remote_host: str, shown: Iterable[int] = ()) -> None:
        """Check a client that connected from `remote_host` and has `shown` certificates of these serial numbers.

        Raises: CertificateRefusedError.
        """
        if not certificate:
            return
        if self._revocations is not None and (refusal := self._revocations.refusal(certificate, shown)):
            raise CertificateRefusedError(refusal)
        self.check_name(certificate)
        if not self.files.skip_client_san_verification:
            await check_address(certificate, remote_host)


def make_client_context(trusted_ca_file: str) -> ssl.SSLContext:
    """A context that trusts this file's CAs, or the system's without one. Raises: OSError."""
    return dialing_context(trusted_ca_file, lambda _: None)


async def check_address(certificate: PeerCertificate, host: str) -> None:
    """Check that a certificate with addresses or hosts is also valid for `host`, an IP address.

    Raises: CertificateRefusedError. Source: etcd checkCertSAN.
    """
    addresses, names = alternative_names(certificate)
    if not addresses and not names:
        return
    if addresses and is_for_host(certificate, host):
        return
    if not names:
        listed = ", ".join(addresses)
        raise CertificateRefusedError(f"x509: certificate is valid for {listed}, not {host}")
    if not await _is_host_among(host, names):
        listed = " ".join(quote_go(name) for name in names)
        raise CertificateRefusedError(f"tls: {quote_go(host)} does not match any of DNSNames [{listed}]")


async def _is_host_among(host: str, names: list[str]) -> bool:
    """Ask DNS both ways whether the address `host` belongs to one of the names."""
    loop = asyncio.get_running_loop()
    wildcards = [name[1:] for name in names if name.startswith("*.")]
    plain = [name for name in names if not name.startswith("*.")]
    try:
        hostname, aliases, _ = await loop.run_in_executor(None, socket.gethostbyaddr, host)
        for known in (hostname, *aliases):
            if known in plain or any(known.endswith(wildcard) for wildcard in wildcards):
                return True
    except OSError:
        pass
    for name in plain:
        try:
            infos = await loop.getaddrinfo(name, None, type=socket.SOCK_STREAM)
        except OSError:
            continue
        if any(info[4][0] == host for info in infos):
            return True
    return False


def allowed_names(files: TlsConfig) -> AllowedNames | None:
    """The allowed names; None if any valid certificate is enough. Raises: StartError."""
    if files.allowed_cns and files.allowed_hostnames:
        raise StartError(
            f"AllowedCN and AllowedHostname are mutually exclusive (cn={quote_go(','.join(files.allowed_cns))}, "
            f"hostname={quote_go(','.join(files.allowed_hostnames))})"
        )
    if not files.allowed_cns and not files.allowed_hostnames:
        return None
    return AllowedNames(files.allowed_cns, files.allowed_hostnames)


def check_pair(files: TlsConfig) -> None:
    """Check that the client certificate and its key are either both set or both unset. Raises: StartError."""
    if bool(files.client_cert_file) != bool(files.client_key_file):
        raise StartError(
            "ClientKeyFile and ClientCertFile must both be present or both absent: "
            f"key: {files.client_key_file}, cert: {files.client_cert_file}]"
        )
