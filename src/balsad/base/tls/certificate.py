"""Minimal certificate parser. `link` adds the fields and checks that the verification of a chain needs.

    Certificate { TBSCertificate { [0] { version } serial algorithm issuer validity subject key ..
                                   [3] { extensions } } .. }

Tools need it for every connection, so it has to be faster than importing a library. It does not check signatures.

Source: RFC 5280, 4.1 and 4.2.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable
from typing import Final

from balsad.base.tls.der import (
    BIT_STRING,
    BOOLEAN,
    INTEGER,
    OCTET_STRING,
    SEQUENCE,
    DerError,
    content,
    element,
    enter,
    integer,
)
from balsad.base.tls.names import PeerCertificate

# Constants of type bytes are object identifiers, those of type int are DER tags.
ANY_PURPOSE: Final = b"\x55\x1d\x25\x00"
_VERSION: Final = 0xA0
_EXTENSIONS: Final = 0xA3
SUBJECT_KEY: Final = b"\x55\x1d\x0e"
KEY_USAGE: Final = b"\x55\x1d\x0f"
ALTERNATIVE_NAMES: Final = b"\x55\x1d\x11"
AUTHORITY_KEY: Final = b"\x55\x1d\x23"
PURPOSES: Final = b"\x55\x1d\x25"
_NETSCAPE_TYPE: Final = b"\x60\x86\x48\x01\x86\xf8\x42\x01\x01"
_RSA: Final = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01"
_COMMON_NAME: Final = b"\x06\x03\x55\x04\x03"
_DNS_NAME: Final = 0x82
_IP_ADDRESS: Final = 0x87
_KEY_ID: Final = 0x80
_AUTHORITY_SERIAL: Final = 0x82


class Certificate:
    """A certificate's names, number and extensions."""

    def __init__(self, der: bytes) -> None:
        """Raises: DerError."""
        self.der = der
        # `enter` and `element` return where an element's content starts and ends. The next element begins at that end.
        at, end = enter(der, 0, len(der))
        at, end = enter(der, at, end)
        tag, start, after = element(der, at, end)
        self.version = 1
        if tag == _VERSION:
            self.version += integer(der, *enter(der, start, after, INTEGER))
            start, after = enter(der, after, end, INTEGER)
        self.serial = integer(der, start, after)
        start, after = enter(der, after, end)
        self.algorithm = der[start:after]
        start, after = enter(der, after, end)
        self.issuer = der[start:after]
        start, after = enter(der, after, end)
        self.validity = der[start:after]
        start, after = enter(der, after, end)
        self.subject = der[start:after]
        start = after
        _, after = enter(der, start, end)
        self.public_key = der[start:after]
        self.critical: set[bytes] = set()
        self.has_duplicate_extension = False
        self.extensions: dict[bytes, bytes] = {}
        while after < end:
            tag, start, after = element(der, after, end)
            if tag == _EXTENSIONS and self.version >= 3:
                self._read_extensions(*enter(der, start, after))

    def _read_extensions(self, at: int, end: int) -> None:
        """Record the extensions between two offsets.

        Each is an object identifier, an optional critical flag and a value.
        """
        der = self.der
        while at < end:
            start, at = enter(der, at, end)
            tag, name, after = element(der, start, at)
            kind = der[name:after]
            tag, start, after = element(der, after, at)
            if tag == BOOLEAN:
                if any(der[start:after]):
                    self.critical.add(kind)
                start, after = enter(der, after, at, OCTET_STRING)
            self.has_duplicate_extension |= kind in self.extensions
            self.extensions[kind] = der[start:after]

    def signed_part_and_signature(self) -> tuple[bytes, bytes]:
        """Return the bytes that the issuer has signed (TBSCertificate), and the signature."""
        der = self.der
        signed_start, end = enter(der, 0, len(der))
        _, signed_end = enter(der, signed_start, end)
        _, after = enter(der, signed_end, end)
        start, after = enter(der, after, end, BIT_STRING)
        return der[signed_start:signed_end], der[start + 1 : after]

    @property
    def rsa_bits(self) -> int:
        """The length of its RSA key; 0 for a key of another kind."""
        key = content(self.public_key)
        start, after = enter(key, 0, len(key))
        if _RSA not in key[start:after]:
            return 0
        start, _ = enter(key, after, len(key), BIT_STRING)
        start, after = enter(key, start + 1, len(key))
        return integer(key, *enter(key, start, after, INTEGER)).bit_length()

    @property
    def key_usage(self) -> int | None:
        """The first eight bits of the key usage, digitalSignature highest; None without this extension."""
        extension = self.extensions.get(KEY_USAGE)
        if extension is None:
            return None
        start, after = enter(extension, 0, len(extension), BIT_STRING)
        return extension[start + 1] if after > start + 1 else 0

    @property
    def purposes(self) -> list[bytes]:
        """The extended key usage, as the bytes of object identifiers."""
        extension = self.extensions.get(PURPOSES, b"\x30\x00")
        at, end = enter(extension, 0, len(extension))
        purposes = []
        while at < end:
            _, start, at = element(extension, at, end)
            purposes.append(extension[start:at])
        return purposes

    @property
    def has_netscape_type(self) -> bool:
        return _NETSCAPE_TYPE in self.extensions

    @property
    def subject_key(self) -> bytes:
        """The subject key identifier; empty if there is none."""
        extension = self.extensions.get(SUBJECT_KEY, b"\x04\x00")
        start, after = enter(extension, 0, len(extension), OCTET_STRING)
        return extension[start:after]

    @property
    def authority_key(self) -> tuple[bytes, int | None]:
        """The authority key identifier: key id and serial number, as far as given."""
        extension = self.extensions.get(AUTHORITY_KEY, b"\x30\x00")
        at, end = enter(extension, 0, len(extension))
        key, serial = b"", None
        while at < end:
            tag, start, at = element(extension, at, end)
            if tag == _KEY_ID:
                key = extension[start:at]
            elif tag == _AUTHORITY_SERIAL:
                serial = integer(extension, start, at)
        return key, serial

    @property
    def names(self) -> PeerCertificate:
        """Common name and alternative names, in the form of `getpeercert`."""
        extension = self.extensions.get(ALTERNATIVE_NAMES, b"\x30\x00")
        at, end = enter(extension, 0, len(extension), SEQUENCE)
        names = []
        while at < end:
            tag, start, at = element(extension, at, end)
            value = extension[start:at]
            if tag == _DNS_NAME:
                names.append(("DNS", value.decode("latin-1")))
            elif tag == _IP_ADDRESS and len(value) in (4, 16):
                family = socket.AF_INET if len(value) == 4 else socket.AF_INET6
                names.append(("IP Address", socket.inet_ntop(family, value)))
        return {"subject": ((("commonName", self._common_name()),),), "subjectAltName": tuple(names)}

    def _common_name(self) -> str:
        subject = self.subject
        at = subject.rfind(_COMMON_NAME)
        if at < 0:
            return ""
        _, start, after = element(subject, at + len(_COMMON_NAME), len(subject))
        return subject[start:after].decode("utf-8", "replace")


def readable(certificates: Iterable[bytes]) -> list[Certificate]:
    """The certificates that can be parsed, from DER."""
    parsed = []
    for der in certificates:
        try:
            parsed.append(Certificate(der))
        except DerError:
            continue
    return parsed
