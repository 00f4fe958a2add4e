"""A minimal parser of X.509 certificates. The module `link` adds what the verification of a chain needs.

Tools need it for every connection, so it has to be faster than importing a library. It does not check signatures.

A certificate is in DER: nested elements, each with a tag, a length and content. Below, braces are a SEQUENCE, and a
number in brackets is the tag of an optional element:

    Certificate { TBSCertificate signatureAlgorithm signature }
    TBSCertificate { [0] version, serial, algorithm, issuer, validity, subject, publicKey, ..., [3] extensions }

The code walks them by offsets. Both helpers read the element at `at`, which must not reach beyond `end`:

    element(data, at, end)       returns its tag, and the start and the end of its content
    enter(data, at, end, tag)    returns only the two offsets, and requires the tag (by default SEQUENCE)

To descend into an element, continue at the start of its content. To get to the next element, continue at its end.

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
# This identifier includes its tag and length, because it is searched for in the subject's bytes.
_COMMON_NAME: Final = b"\x06\x03\x55\x04\x03"
# Tags inside the extension ALTERNATIVE_NAMES.
_DNS_NAME: Final = 0x82
_IP_ADDRESS: Final = 0x87
# Tags inside the extension AUTHORITY_KEY.
_KEY_ID: Final = 0x80
_AUTHORITY_SERIAL: Final = 0x82


class Certificate:
    """A parsed certificate. `algorithm`, `issuer`, `validity`, `subject` and `public_key` remain DER bytes.

    For a missing extension, some properties parse an empty default: 30 00 is an empty SEQUENCE, and 04 00 an empty
    OCTET STRING.
    """

    def __init__(self, der: bytes) -> None:
        """Read the fields of the TBSCertificate in their order. Raises: DerError."""
        self.der = der
        at, end = enter(der, 0, len(der))  # into Certificate
        at, end = enter(der, at, end)  # into TBSCertificate
        # `start:after` is the content of the current field, and the next field begins at `after`.
        tag, start, after = element(der, at, end)
        self.version = 1
        if tag == _VERSION:  # stored as the version minus 1; without it, the first field is the serial number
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
        # Unlike the other fields, the key keeps its tag and length.
        start = after
        _, after = enter(der, start, end)
        self.public_key = der[start:after]
        self.critical: set[bytes] = set()
        """The object identifiers of the extensions that are marked as critical."""
        self.has_duplicate_extension = False
        self.extensions: dict[bytes, bytes] = {}
        """The DER value of each extension, by object identifier."""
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
            start, at = enter(der, at, end)  # `at` is now the end of this extension, and the start of the next
            tag, oid_start, after = element(der, start, at)
            oid = der[oid_start:after]
            tag, start, after = element(der, after, at)
            if tag == BOOLEAN:
                if any(der[start:after]):
                    self.critical.add(oid)
                start, after = enter(der, after, at, OCTET_STRING)
            self.has_duplicate_extension |= oid in self.extensions
            self.extensions[oid] = der[start:after]

    def signed_part_and_signature(self) -> tuple[bytes, bytes]:
        """Return the bytes that the issuer has signed (TBSCertificate), and the signature."""
        der = self.der
        signed_start, end = enter(der, 0, len(der))
        _, signed_end = enter(der, signed_start, end)
        _, after = enter(der, signed_end, end)  # skips signatureAlgorithm
        start, after = enter(der, after, end, BIT_STRING)
        # The first byte of a BIT STRING counts its unused bits, and is no data.
        return der[signed_start:signed_end], der[start + 1 : after]

    @property
    def rsa_bits(self) -> int:
        """The length of its RSA key; 0 for a key of another kind."""
        # The key is { algorithm, BIT STRING }. For RSA, that string has its first byte, and then { modulus, exponent }.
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
        # Skip the first byte of the BIT STRING, which counts its unused bits.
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
        """Whether it has the obsolete extension nsCertType."""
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
        """Return the subject's last common name, which is the element after its identifier; empty if there is none."""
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
