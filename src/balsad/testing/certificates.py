"""Certificates for members under test, issued by a CA that is generated once per process."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.base.tls.generate import KeyPair

HOST_NAME_IN_CONTAINERS: Final = "host.docker.internal"
"""The name of this machine in containers that are started with it (docs/guides/python-tests.md)."""
_NAMES: Final = ("localhost", HOST_NAME_IN_CONTAINERS, "host.containers.internal")
_DAYS: Final = 30


@dataclass(frozen=True, slots=True)
class CertificateFiles:
    """Paths: the CA that clients trust, a server's certificate and its key."""

    ca: str
    cert: str
    key: str


def write_certificates(directory: str) -> CertificateFiles:
    """Write a new server certificate for this machine, and the CA's certificate, which is the same each time."""
    from balsad.base.tls.generate import issue  # It is slow to import, and few tests need TLS.

    server = issue(_ca(), "balsad test server", ("127.0.0.1", "::1", *_NAMES), days=_DAYS, for_client=False)
    files = CertificateFiles(*(os.path.join(directory, name) for name in ("ca.crt", "server.crt", "server.key")))
    for path, data in (
        (files.ca, _ca().certificate_pem),
        (files.cert, server.certificate_pem),
        (files.key, server.key_pem),
    ):
        with open(path, "wb") as file:
            file.write(data)
    return files


@cache
def _ca() -> KeyPair:
    from balsad.base.tls.generate import create_ca

    return create_ca("balsad test authority", days=_DAYS)
