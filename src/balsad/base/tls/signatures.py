"""Verification of a certificate's signature, for the chains that cannot be left to OpenSSL. It is slow to import."""

from __future__ import annotations

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import load_der_public_key

from balsad.base.tls.algorithms import signature_algorithm
from balsad.base.tls.certificate import Certificate

_DIGESTS = {"SHA1": hashes.SHA1(), "SHA256": hashes.SHA256(), "SHA384": hashes.SHA384(), "SHA512": hashes.SHA512()}


def has_signed(parent: Certificate, child: Certificate) -> bool:
    scheme, digest_name = signature_algorithm(child)
    try:
        signed, signature = child.signed_part_and_signature()
        key = load_der_public_key(parent.public_key)
        if scheme == "ed25519" and isinstance(key, ed25519.Ed25519PublicKey):
            key.verify(signature, signed)
        elif scheme == "ecdsa" and isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(signature, signed, ec.ECDSA(_DIGESTS[digest_name]))
        elif scheme == "rsa" and isinstance(key, rsa.RSAPublicKey):
            key.verify(signature, signed, padding.PKCS1v15(), _DIGESTS[digest_name])
        elif scheme == "pss" and isinstance(key, rsa.RSAPublicKey):
            digest = _DIGESTS[digest_name]
            key.verify(signature, signed, padding.PSS(padding.MGF1(digest), digest.digest_size), digest)
        else:
            return False
    except (InvalidSignature, UnsupportedAlgorithm, ValueError):
        return False
    return True
