"""Revocation lists: serial numbers of certificates that a CA has revoked, PEM or DER.

    CertificateList { TBSCertList { [version] algorithm issuer thisUpdate [nextUpdate]
                                    [revoked { { serial date .. } .. }] .. } .. }

Like etcd this checks every certificate that a client presents, only by its number, and ignores signature and age of the
list. OpenSSL would refuse all clients with an outdated list. Unlike etcd it reads all lists of a file, as each CA has
its own. Changes of the file count for the next connection.

Source: etcd client/pkg/transport/listener_tls.go (checkCRL); RFC 5280, 5.1.
"""

from __future__ import annotations

import base64
import binascii
import os
import re
from collections.abc import Iterable
from typing import Any, Final

from balsad.base.small_files import read_small_file
from balsad.base.tls.certificate import Certificate
from balsad.base.tls.context import presented_chain
from balsad.base.tls.der import INTEGER, SEQUENCE, DerError, element, enter, integer

_LIST_BYTES_MAX: Final = 256 << 20
"""The lists of large CAs have tens of megabytes."""
_PEM: Final = re.compile(rb"-----BEGIN X509 CRL-----(.*?)-----END X509 CRL-----", re.DOTALL)
_TIMES: Final = (0x17, 0x18)
"""The DER tags of UTCTime and GeneralizedTime."""


class RevocationList:
    """The lists in a file, which are read again when it changes."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._stamp: tuple[int, ...] | None = None
        self._serials: frozenset[int] = frozenset()

    def refusal(self, certificate: dict[str, Any], presented: Iterable[int] = ()) -> str:
        """The reason to refuse a client with this certificate (from getpeercert); empty if it is not revoked.

        `presented` are the serial numbers of all certificates that it sent, including those of its CAs.
        """
        if not certificate:
            return ""
        try:
            status = os.stat(self._path)
            stamp = (status.st_mtime_ns, status.st_size, status.st_ino)
            if stamp != self._stamp:
                self._serials = revoked_serials(read_small_file(self._path, _LIST_BYTES_MAX))
                self._stamp = stamp
            serial = int(str(certificate["serialNumber"]), 16)
        except (OSError, ValueError) as error:
            # Like etcd, refuse all clients if the list cannot be read.
            return f"{self._path}: {error.strerror if isinstance(error, OSError) else error}"
        for candidate in (serial, *presented):
            if candidate in self._serials:
                return f"transport: certificate serial {candidate:x} revoked"
        return ""


def presented_serials(ssl_object: Any) -> list[int]:
    """The serial numbers of all certificates that the other side has sent, its own first."""
    chain = presented_chain(ssl_object) if ssl_object is not None else ()
    return [Certificate(certificate).serial for certificate in chain]


def revoked_serials(data: bytes) -> frozenset[int]:
    """The serial numbers of all lists in a file. Raises ValueError if there is no list."""
    try:
        blocks = [base64.b64decode(b"".join(match.split()), validate=True) for match in _PEM.findall(data)]
        serials: set[int] = set()
        for block in blocks or [data]:
            at = 0
            # A DER file may have several lists in a row. Each begins with the tag of a sequence.
            while not at or block[at : at + 1] == bytes([SEQUENCE]):
                at = _read_list(block, at, serials)
    except (DerError, binascii.Error) as error:
        raise ValueError(f"not a certificate revocation list: {error}") from error
    return frozenset(serials)


def _read_list(data: bytes, at: int, serials: set[int]) -> int:
    """Add the numbers of the list that begins here; returns its end. Raises: DerError."""
    at, list_end = enter(data, at, len(data))
    at, end = enter(data, at, list_end)
    kind, start, after = element(data, at, end)
    if kind == INTEGER:  # the version
        kind, start, after = element(data, after, end)
    if kind != SEQUENCE:
        raise DerError("it names no algorithm")
    _, after = enter(data, after, end)  # the issuer
    kind, start, after = element(data, after, end)
    if kind not in _TIMES:
        raise DerError("it has no date")
    while after < end and kind in _TIMES:
        kind, start, after = element(data, after, end)
    if kind == SEQUENCE:
        while start < after:
            entry, start = enter(data, start, after)
            serials.add(integer(data, *enter(data, entry, start, INTEGER)))
    return list_end
