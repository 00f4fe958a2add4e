"""TLS versions and cipher suites, by their names in etcd's flags."""

from __future__ import annotations

import ssl
from typing import Final

from balsad.base.go.cipher_suites import CIPHER_SUITES, TLS13_SUITES

VERSIONS: Final = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}
"""Versions by their names in etcd's flags."""
_DEFAULT_CIPHERS: Final = "ECDHE+AESGCM:ECDHE+CHACHA20:ECDHE+AES+SHA1"
"""The suites of TLS 1.2 that Go enables by default."""


def limit(
    context: ssl.SSLContext,
    min_version: ssl.TLSVersion,
    max_version: ssl.TLSVersion | None = None,
    suites: tuple[str, ...] = (),
) -> None:
    """Limit a context to these versions and, up to TLS 1.2, to these suites.

    Raises: ValueError for an unknown suite, and if none is left.
    """
    context.minimum_version = min_version
    if max_version is not None:
        context.maximum_version = max_version
    if not suites:
        context.set_ciphers(_DEFAULT_CIPHERS)
        return
    if all(name in TLS13_SUITES for name in suites):
        if max_version is not None and max_version < ssl.TLSVersion.TLSv1_3:
            raise ValueError(f"the cipher suites {', '.join(suites)} are of TLS 1.3, above the maximum version")
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        return
    try:
        context.set_ciphers(openssl_ciphers(suites))
    except ssl.SSLError as error:
        raise ValueError(f"{ssl.OPENSSL_VERSION} has none of the cipher suites {', '.join(suites)}") from error


def lacking(suites: tuple[str, ...]) -> list[str]:
    """The suites that this OpenSSL does not have. Raises: ValueError for an unknown one."""
    missing = []
    for name in suites:
        try:
            if name not in TLS13_SUITES:
                ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).set_ciphers(openssl_ciphers((name,)))
        except ssl.SSLError:
            missing.append(name)
    return missing


def openssl_ciphers(names: tuple[str, ...]) -> str:
    """OpenSSL's list of these suites. Raises ValueError for an unknown one."""
    ciphers = []
    for name in names:
        if name in TLS13_SUITES:
            continue
        if name.startswith("TLS_") and name not in CIPHER_SUITES:
            raise ValueError(f"unexpected TLS cipher suite {name!r}")
        ciphers.append(CIPHER_SUITES.get(name, name))
    return ":".join(ciphers) if ciphers else "DEFAULT"
