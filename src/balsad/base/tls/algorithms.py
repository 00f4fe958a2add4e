"""The public keys and signature algorithms of certificates that Go supports.

Source: Go crypto/x509 (parsePublicKey, getSignatureAlgorithmFromAI); RFC 4055, 5480 and 8410.
"""

from __future__ import annotations

from typing import Final

from balsad.base.tls.certificate import Certificate
from balsad.base.tls.der import children, content

_NULL: Final = (0x05, b"")
# Object identifiers, and their common prefixes, as the content of their DER elements.
_PKCS1: Final = bytes.fromhex("2a864886f70d0101")
_X962: Final = bytes.fromhex("2a8648ce3d")
_SHA2: Final = bytes.fromhex("6086480165030402")
_RSA: Final = _PKCS1 + b"\x01"
_MGF1: Final = _PKCS1 + b"\x08"
_PSS: Final = _PKCS1 + b"\x0a"
_EC: Final = _X962 + b"\x02\x01"
_ED25519: Final = bytes.fromhex("2b6570")
_NIST_CURVES: Final = tuple(map(bytes.fromhex, ("2b81040021", "2a8648ce3d030107", "2b81040022", "2b81040023")))
_UNCOMPRESSED_POINT: Final = b"\x00\x04"
_EXPONENT_MAX: Final = (1 << 31) - 1
_SIGNATURES: Final = {
    _PKCS1 + b"\x05": ("rsa", "SHA1"),
    _PKCS1 + b"\x0b": ("rsa", "SHA256"),
    _PKCS1 + b"\x0c": ("rsa", "SHA384"),
    _PKCS1 + b"\x0d": ("rsa", "SHA512"),
    _X962 + b"\x04\x01": ("ecdsa", "SHA1"),
    _X962 + b"\x04\x03\x02": ("ecdsa", "SHA256"),
    _X962 + b"\x04\x03\x03": ("ecdsa", "SHA384"),
    _X962 + b"\x04\x03\x04": ("ecdsa", "SHA512"),
    _ED25519: ("ed25519", ""),
}
_PSS_DIGESTS: Final = {
    (_SHA2 + b"\x01", 32): "SHA256",
    (_SHA2 + b"\x02", 48): "SHA384",
    (_SHA2 + b"\x03", 64): "SHA512",
}
"""By digest and salt length."""
_PSS_HASH, _PSS_MASK, _PSS_SALT = 0xA0, 0xA1, 0xA2
UNSUPPORTED: Final = ("", "")


def has_supported_key(certificate: Certificate) -> bool:
    """Whether Go can verify signatures with its key. Raises ValueError for a key that Go cannot even parse."""
    (_, algorithm), (_, key) = children(content(certificate.public_key))
    (_, kind), *parameters = children(algorithm)
    if kind == _RSA:
        modulus, exponent = (int.from_bytes(number, signed=True) for _, number in children(content(key[1:])))
        if parameters != [_NULL] or modulus <= 0 or exponent <= 0:
            raise ValueError("invalid RSA public key")
        return 1 < exponent <= _EXPONENT_MAX
    if kind == _EC:
        curve = parameters[0][1] if parameters else b""
        if curve not in _NIST_CURVES or not key.startswith(_UNCOMPRESSED_POINT):
            raise ValueError("unsupported elliptic curve")
        return True
    return kind == _ED25519


def signature_algorithm(certificate: Certificate) -> tuple[str, str]:
    """The scheme and the digest with which it is signed, or UNSUPPORTED."""
    try:
        (_, kind), *parameters = children(certificate.algorithm)
        if kind != _PSS:
            return _SIGNATURES.get(kind, UNSUPPORTED)
        # RSA-PSS has parameters. Go requires the mask MGF1 with the same digest, and a salt as long as that digest.
        # `children` returns (tag, content) pairs, so [0][1] is the content of the first element.
        fields = dict(children(parameters[0][1]))
        digest = children(content(fields[_PSS_HASH]))[0][1]
        (_, mask), (_, mask_digest) = children(content(fields[_PSS_MASK]))
        if mask != _MGF1 or children(mask_digest)[0][1] != digest:
            return UNSUPPORTED
        return "pss", _PSS_DIGESTS[digest, int.from_bytes(content(fields[_PSS_SALT]))]
    except (ValueError, LookupError):
        return UNSUPPORTED


def relies_on_sha1(chain: list[Certificate]) -> bool:
    """Whether a CA has signed one of these certificates with SHA-1. A root's signature of itself is never checked."""
    return any(link.issuer != link.subject and signature_algorithm(link)[1] == "SHA1" for link in chain)
