"""Diagnoses errors in certificate files, and repairs PEM data that an editor has altered.

If Go has a message for the error it comes first, as operators search for it.
Source: Go crypto/tls X509KeyPair, encoding/pem.
"""

from __future__ import annotations

import binascii
import re
import ssl
from typing import Final, NamedTuple, NoReturn

from balsad.base.small_files import read_small_file
from balsad.base.tls.certificate import Certificate
from balsad.base.tls.der import DerError
from balsad.base.tls.files import TlsFileError, as_file, lower_security_level
from balsad.base.typed_text import is_wide

_BLOCK: Final = re.compile(rb"^-----BEGIN ([^\n]*?)-----\n(.*?)^-----END \1-----", re.DOTALL | re.MULTILINE)
_CERTIFICATES: Final = ("CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE")
_REQUESTS: Final = ("CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST")
_WEAK: Final = {
    "EE_KEY_TOO_SMALL": "its key is too short to be safe (RSA needs 2048 bits)",
    "CA_KEY_TOO_SMALL": "the key of one of its CAs is too short to be safe (RSA needs 2048 bits)",
    "CA_MD_TOO_WEAK": "it is signed with an insecure digest, such as SHA-1 or MD5",
}


class Block(NamedTuple):
    """A PEM block: the label after BEGIN, its first line's number in the cleaned file, and its base64 text."""

    label: str
    line: int
    body: bytes

    @property
    def is_encrypted(self) -> bool:
        return self.label == "ENCRYPTED PRIVATE KEY" or b"4,ENCRYPTED" in self.body

    @property
    def is_key(self) -> bool:
        return self.label.endswith("PRIVATE KEY")


def clean(data: bytes) -> bytes:
    """The text without byte order marks, indentation and the like."""
    lines = data.removeprefix(b"\xef\xbb\xbf").replace(b"\r", b"\n").split(b"\n")
    return b"\n".join([line.strip() for line in lines if line.strip()]) + b"\n"


def load_repaired_pair(context: ssl.SSLContext, cert_file: str, key_file: str) -> None:
    """Load certificate and key from files that OpenSSL cannot read directly. Raises: OSError, TlsFileError."""
    cert, key = read_small_file(cert_file), read_small_file(key_file)
    cleaned = clean(cert), clean(key)
    _check_certificates(cert_file, key_file, cleaned[0], cert)
    _check_key(key_file, cleaned[1], key)
    with as_file(cleaned[0]) as cert_path, as_file(cleaned[1]) as key_path:
        try:
            _load_even_if_weak(context, cert_path, key_path)
        except (OSError, ValueError) as again:
            reason = getattr(again, "reason", None) or ""
            if reason == "KEY_VALUES_MISMATCH":
                _fail(f"tls: private key does not match public key: {key_file}, {cert_file}", again, reason)
            _fail(f"tls: failed to parse {cert_file} and {key_file}: {_words(again)}", again, reason)


def _load_even_if_weak(context: ssl.SSLContext, cert_path: str, key_path: str) -> None:
    """Lower OpenSSL's security level as far as our own certificate needs. As in Go, the peer decides on it."""
    for level in range(context.security_level, -1, -1):
        lower_security_level(context, level)
        try:
            context.load_cert_chain(cert_path, key_path, "")
        except ssl.SSLError as error:
            if error.reason not in _WEAK or level == 0:
                raise
        else:
            return


def weakness(cert_file: str, key_file: str) -> str:
    """Why OpenSSL would refuse a certificate that can be read; empty if it accepts it."""
    data, key = clean(read_small_file(cert_file)), clean(read_small_file(key_file))
    with as_file(data) as cert_path, as_file(key) as key_path:
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(cert_path, key_path, "")
        except ssl.SSLError as error:
            return _WEAK.get(error.reason or "", "")
    return ""


def load_repaired_cas(context: ssl.SSLContext, path: str, error: Exception) -> None:
    """Trust the certificates of a file that OpenSSL cannot read directly. Raises: OSError, TlsFileError."""
    raw = read_small_file(path)
    data = clean(raw)
    pem_blocks = blocks(data)
    if not pem_blocks:
        _fail(
            f"no certificate found: {path}{_describe_non_pem(raw) or ' is not in PEM format'}",
            error,
            "NO_CERTIFICATE_OR_CRL_FOUND",
        )
    for block in pem_blocks:
        if block.label not in _CERTIFICATES:
            label = _describe_block(block)
            _fail(f"{path}, line {block.line}: {label} in a CA file: remove it", error)
        _check_body(path, block)
    try:
        with as_file(data) as clean_path:
            context.load_verify_locations(clean_path)
    except (OSError, ValueError) as again:
        _fail(f"cannot read the CA certificates in {path}: {_words(again)}", again)


def blocks(data: bytes) -> list[Block]:
    """The PEM blocks of a cleaned file."""
    return [
        Block(match[1].decode("latin-1"), data.count(b"\n", 0, match.start()) + 1, match[2])
        for match in _BLOCK.finditer(data)
    ]


def _check_certificates(path: str, key_path: str, data: bytes, raw: bytes) -> None:
    """Raise TlsFileError if a file has no certificate, or a damaged one. `data` is the cleaned form of `raw`."""
    pem_blocks = blocks(data)
    if not pem_blocks:
        _fail(f"tls: failed to find any PEM data in certificate input: {path}{_describe_non_pem(raw)}")
    certificates = [block for block in pem_blocks if block.label in _CERTIFICATES]
    if not certificates and any(block.is_key for block in pem_blocks):
        _fail(
            "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may "
            f"have been switched: {path}, {key_path}"
        )
    if not certificates:
        hint = ": have a CA sign the request" if pem_blocks[0].label in _REQUESTS else ""
        _fail(
            'tls: failed to find "CERTIFICATE" PEM block in certificate input after skipping PEM blocks of the '
            f"following types: [{' '.join([block.label for block in pem_blocks])}]: {path}{hint}"
        )
    for block in certificates:
        _check_body(path, block)


def _check_key(path: str, data: bytes, raw: bytes) -> None:
    """Raise TlsFileError if a file has no private key, or an encrypted one. `data` is the cleaned form of `raw`."""
    pem_blocks = blocks(data)
    if not pem_blocks:
        _fail(f"tls: failed to find any PEM data in key input: {path}{_describe_non_pem(raw)}")
    keys = [block for block in pem_blocks if block.is_key]
    if not keys and any(block.label in _CERTIFICATES for block in pem_blocks):
        _fail(f"tls: found a certificate rather than a key in the PEM for the private key: {path}")
    if not keys:
        _fail(
            'tls: failed to find PEM block with type ending in "PRIVATE KEY" in key input after skipping PEM blocks of '
            f"the following types: [{' '.join([block.label for block in pem_blocks])}]: {path}"
        )
    if keys[0].is_encrypted:
        _fail(
            f"tls: failed to parse private key: {path} is encrypted, and passphrases are not supported: "
            f"decrypt it with `openssl pkey -in {path} -out NEW`"
        )


def _check_body(path: str, block: Block) -> None:
    try:
        Certificate(binascii.a2b_base64(block.body))
    except (binascii.Error, DerError) as error:
        _fail(f"{path}, line {block.line}: the certificate that begins there is damaged ({error})", error)


def _describe_block(block: Block) -> str:
    if block.is_key:
        return "a private key"
    if block.label in _REQUESTS:
        return "a certificate request"
    return f'a block "{block.label}"'


def _describe_non_pem(data: bytes) -> str:
    """The probable content of a file without PEM blocks."""
    if not data.strip():
        return " is empty"
    if data[:1] == b"0" and data[1:2] > b"\x7f":
        return " is in binary form (DER or PKCS#12): convert it to PEM with openssl"
    if is_wide(data):
        return " is not UTF-8: save the file as UTF-8"
    if b"-----BEGIN" in data:
        return ": its last block has no end"
    return ""


def _words(error: Exception) -> str:
    """Return OpenSSL's reason code as lower-case words, or else the error's text."""
    reason = getattr(error, "reason", None)
    return reason.lower().replace("_", " ") if reason else str(error)


def _fail(text: str, error: Exception | None = None, reason: str = "") -> NoReturn:
    raise TlsFileError(text, reason) from error
