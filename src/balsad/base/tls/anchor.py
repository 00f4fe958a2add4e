"""A trust anchor that makes OpenSSL accept a leaf whose chain has already been verified.

OpenSSL applies its own rules to every CA that it finds, and they differ from Go's: for example, it reads name
constraints differently. It looks no further than a trusted issuer, and does not verify that one's signature. So it
gets an unsigned certificate with only the name and key of the real issuer.
"""

from __future__ import annotations

from typing import Final

from balsad.base.tls.certificate import AUTHORITY_KEY, Certificate
from balsad.base.tls.der import BIT_STRING, INTEGER, SEQUENCE, children, content, encode

_VERSION_3: Final = bytes.fromhex("a003020102")
_ONLY_CA_EXTENSION: Final = bytes.fromhex("a310300e300c0603551d13040530030101ff")
_AUTHORITY_NAMES, _AUTHORITY_SERIAL, _DIRECTORY_NAME = 0xA1, 0x82, 0xA4


def make_anchor(leaf: Certificate, issuer: Certificate) -> bytes:
    """The anchor, as DER. Raises: DerError."""
    # OpenSSL ignores a CA whose issuer or serial number differs from the leaf's authority key identifier.
    identifier = dict(children(content(leaf.extensions.get(AUTHORITY_KEY, encode(SEQUENCE, b"")))))
    names = dict(children(identifier.get(_AUTHORITY_NAMES, b"")))
    algorithm = encode(SEQUENCE, leaf.algorithm)
    fields = (
        _VERSION_3,
        encode(INTEGER, identifier.get(_AUTHORITY_SERIAL, b"\x01")),
        algorithm,
        names.get(_DIRECTORY_NAME, encode(SEQUENCE, issuer.issuer)),
        encode(SEQUENCE, leaf.validity),
        encode(SEQUENCE, leaf.issuer),
        issuer.public_key,
        _ONLY_CA_EXTENSION,
    )
    return encode(SEQUENCE, encode(SEQUENCE, b"".join(fields)) + algorithm + encode(BIT_STRING, b"\0\0"))
