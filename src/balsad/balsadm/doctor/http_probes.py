"""Reads the members' metrics and certificates over HTTP and TLS, outside etcd's gRPC API.

`gather.py` and `member_certificates.py` run these probes through `map_concurrently`, which catches their errors.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from http.client import HTTPException
from ssl import SSLContext
from typing import TypeVar
from urllib.parse import urlsplit

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics
from balsad.balsadm.cluster.probing import why_unreachable
from balsad.balsadm.doctor.key_hashes import REQUEST_S
from balsad.balsadm.survey.readings.cluster import CertificateFacts, Server
from balsad.balsadm.texts import Texts
from balsad.base.small_files import read_small_file
from balsad.base.tls.names import is_for_host

S = TypeVar("S")
T = TypeVar("T")


def map_concurrently(items: Sequence[S], function: Callable[[S], T]) -> list[tuple[S, T | Unknown]]:
    """Call a function on all items at once. Returns each item with its result, or with the reason for its failure."""

    def attempt(item: S) -> T | Unknown:
        try:
            return function(item)
        except (OSError, HTTPException, ValueError) as error:
            return Unknown(why_unreachable(error))

    with ThreadPoolExecutor(max_workers=max(1, len(items))) as threads:
        return list(zip(items, threads.map(attempt, items), strict=True))


def read_metrics(
    member: Server, connection: Connection, tls: SSLContext | None, texts: Texts, *, uses_ssh: bool
) -> Server:
    """Add a member's metrics, clock and quota. Raises like `fetch_metrics`.

    If its URL does not serve them, they are read on its host, where they may have a listener of their own.
    """
    try:
        metrics, clock = fetch_metrics(connection.metrics_url(member.name, member.endpoint), tls)
    except TimeoutError:
        raise  # a member that hangs would also do so on its host
    except (OSError, HTTPException, ValueError) as error:
        # Imported late: `status` rarely needs it.
        from balsad.balsadm.performance.host_probe import probe_of, why_no_metrics

        may_use_ssh = uses_ssh and connection.cluster is not None
        try:
            probe = probe_of(member, connection, uses_ssh=may_use_ssh)
            if probe is None:  # its host may not be contacted
                raise Problem("top-host-skipped") from error
            metrics, clock = probe.read_metrics()
        except Problem as problem:
            raise ValueError(why_no_metrics(texts, why_unreachable(error), problem)) from problem

    # Before 3.6, only the metrics have the quota. A negative one is disabled.
    quota = metrics.value("etcd_server_quota_backend_bytes")
    if not member.quota and quota is not None and quota > 0:
        member = replace(member, quota=int(quota))
    return replace(member, metrics=metrics, clock=clock)


def connect(url: str) -> None:
    """Open and close a TCP connection. Raises OSError, ValueError."""
    parts = urlsplit(url)
    routes.connect(parts.hostname or "", parts.port or 0, REQUEST_S).close()


def presented_certificates(
    places: Sequence[tuple[str, str]], tls: SSLContext
) -> list[tuple[str, CertificateFacts | Unknown]]:
    """Connect to each (name, URL) with TLS. Returns the name with the certificate, or with the reason for a failure."""
    secure = [(about, url) for about, url in places if url.startswith("https://")]
    results = map_concurrently(secure, lambda place: _presented_certificate(*place, tls))
    return [(about, result) for (about, _url), result in results]


def _presented_certificate(about: str, endpoint: str, tls: SSLContext) -> CertificateFacts:
    """The certificate that a server presents. Raises OSError."""
    url = urlsplit(endpoint)
    host = url.hostname or ""
    with (
        routes.connect(host, url.port or 443, REQUEST_S) as plain,
        tls.wrap_socket(plain, server_hostname=host) as secure,
    ):
        return _parse_certificate(about, secure.getpeercert(binary_form=True) or b"", host)


def stored_certificate(path: str) -> CertificateFacts:
    """The certificate in a file. Raises OSError, ValueError."""
    return _parse_certificate(path, read_small_file(path))


def _parse_certificate(about: str, data: bytes, host: str = "") -> CertificateFacts:
    """Parse a certificate in DER or PEM, and check its names if a `host` has presented it. Raises ValueError."""
    from cryptography import x509

    from balsad.balsadm.base import pem

    is_pem = b"-----BEGIN" in data
    certificate = x509.load_pem_x509_certificate(data) if is_pem else x509.load_der_x509_certificate(data)
    names: list[tuple[str, str]] = []  # (kind, name), as in the result of `SSLSocket.getpeercert`
    try:
        for name in certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value:
            if isinstance(name, x509.DNSName):
                names.append(("DNS", str(name.value)))
            elif isinstance(name, x509.IPAddress):
                names.append(("IP Address", str(name.value)))
    except x509.ExtensionNotFound:
        pass
    return CertificateFacts(
        about=about,
        expires_at=certificate.not_valid_after_utc.timestamp(),
        starts_at=certificate.not_valid_before_utc.timestamp(),
        names=tuple(name for _, name in names),
        host=host,
        issuer=certificate.issuer.rfc4514_string(),
        usages=tuple(pem.usages(certificate)),
        is_for_host=not host or is_for_host({"subjectAltName": names}, host),
    )
