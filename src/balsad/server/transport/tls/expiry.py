"""Expiry times of a member's certificates, for the metric `balsad_certificate_expiry_timestamp_seconds`."""

from __future__ import annotations

import calendar
import ssl
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from balsad.base.tls.der import DerError, children, enter
from balsad.base.tls.files import certificates_of, load_cas, load_pair
from balsad.server.transport.tls.renewal import RenewedFiles

if TYPE_CHECKING:
    from balsad.server.config.server_config import TlsConfig
    from balsad.server.observe.metrics import Metrics
    from balsad.server.transport.tls.server import ServerTls

# DER tags.
_VERSION: Final = 0xA0
_UTC_TIME: Final = 0x17


def export_expiry(metrics: Metrics, client: ServerTls | None, peer: TlsConfig | None) -> None:
    """Add the metric for all certificate and CA files of a member. A member without TLS does not have it."""
    files = []
    if client is not None:
        files += [("server", client.cert_file, client.key_file), ("client-ca", client.trusted_ca_file, "")]
    if peer is not None:
        files += [("peer", peer.cert_file, peer.key_file), ("peer-ca", peer.trusted_ca_file, "")]
        files.append(("peer-client", peer.client_cert_file, peer.client_key_file))
    watched = [WatchedExpiry(role, path, key_file) for role, path, key_file in files if path]
    if not watched:
        return
    gauge = metrics.add_gauge(
        "balsad_certificate_expiry_timestamp_seconds",
        "When a certificate in use expires; for a CA file, its first CA to expire.",
        "role",
        "path",
    )

    def update() -> None:
        for file in watched:
            if expiry := file.current():
                gauge.of(file.role, file.path).value = expiry

    metrics.on_scrape.append(update)


class WatchedExpiry:
    """The expiry of one file. Like a listener, it keeps the last usable version of a file that becomes unusable."""

    def __init__(self, role: str, path: str, key_file: str = "") -> None:
        """Without `key_file`, the file is a bundle of CAs."""
        self.role = role
        self.path = path
        self._key_file = key_file
        self._files = RenewedFiles(path, key_file)
        self._expiry = self._earliest()

    def current(self) -> int:
        """Seconds since the epoch; 0 if the file has never had a certificate."""
        self._expiry = self._files.renew(self._load) or self._expiry
        return self._expiry

    def _load(self) -> int:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        if self._key_file:
            load_pair(context, self.path, self._key_file)
        else:
            load_cas(context, self.path)
        return self._earliest()

    def _earliest(self) -> int:
        return min(expiry_by_key(self.path).values(), default=0)


def expiry_by_key(path: str) -> dict[bytes, int]:
    """For each public key in a file, the expiry of its latest certificate."""
    expiries: dict[bytes, int] = {}
    for der in certificates_of(path):
        with suppress(ValueError):
            key, expiry = _key_and_expiry(der)
            expiries[key] = max(expiry, expiries.get(key, 0))
    return expiries


def _key_and_expiry(der: bytes) -> tuple[bytes, int]:
    """The public key of a certificate, and its expiry in Unix time. Raises ValueError. Source: RFC 5280, 4.1."""
    start, end = enter(der, 0, len(der))
    start, end = enter(der, start, end)
    fields = (content for tag, content in children(der[start:end]) if tag != _VERSION)
    _serial, _algorithm, _issuer, validity, _subject, key, *_ = fields
    _, (tag, time) = children(validity)
    if tag == _UTC_TIME:
        century = b"19" if time >= b"50" else b"20"  # UTCTime has two digits for the years 1950 to 2049
        time = century + time
    if len(time) < len("YYYYMMDDhhmmss"):
        raise DerError("invalid time")
    month, day, hour, minute, second = (int(time[at : at + 2]) for at in range(4, 14, 2))
    return key, calendar.timegm((int(time[:4]), month, day, hour, minute, second))
