"""Loading of certificate and key files into an SSL context.

Files are loaded by OpenSSL. Only if that fails `faults` is imported, which finds a form that can be read (without byte
order mark or indentation), or a sentence that describes the error.
"""

from __future__ import annotations

import binascii
import contextlib
import os
import ssl
from collections.abc import Iterator
from typing import Final, NoReturn

from balsad.base.small_files import read_small_file
from balsad.base.tls.certificate import Certificate
from balsad.base.tls.der import DerError

RSA_BITS_MIN: Final = 1024
"""Go's minimum."""
RSA_BITS_SAFE: Final = 2048
"""OpenSSL's minimum at the security level that Python sets."""
_SYSTEM_FILES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
_BEGIN: Final = b"-----BEGIN CERTIFICATE-----"
_END: Final = b"-----END CERTIFICATE-----"


class TlsFileError(ssl.SSLError):
    """An error in a file, described in one sentence that names the file."""

    def __init__(self, text: str, reason: str = "") -> None:
        super().__init__(1, text)
        self.library = "PEM"
        self.reason = reason or "PEM lib"


class _PassPhraseError(Exception):
    """The key is encrypted."""


def load_pair(context: ssl.SSLContext, cert_file: str, key_file: str) -> None:
    """Load certificate and key into a context. Raises: OSError with the file's name, TlsFileError."""
    if not cert_file or not key_file:
        raise TlsFileError(f"KeyFile and CertFile must both be present[key: {key_file}, cert: {cert_file}]")
    _check_sizes(cert_file, key_file)
    try:
        # Without this function OpenSSL would ask for a pass phrase on the terminal, and block the process.
        context.load_cert_chain(cert_file, key_file, _refuse_pass_phrase)
    except (OSError, ValueError, _PassPhraseError):
        from balsad.base.tls import faults

        faults.load_repaired_pair(context, cert_file, key_file)


def load_cas(context: ssl.SSLContext, path: str) -> None:
    """Trust the certificates of a file. Raises: OSError with the file's name, TlsFileError."""
    _check_sizes(path)
    try:
        context.load_verify_locations(path)
    except (OSError, ValueError) as error:
        from balsad.base.tls import faults

        faults.load_repaired_cas(context, path, error)


def _check_sizes(*paths: str) -> None:
    """Refuse a file that is too large, which OpenSSL would search to its end. Raises: OSError."""
    for path in filter(os.path.isfile, paths):  # a pipe can be read only once
        read_small_file(path)


def system_trust_file() -> str:
    """The system's CA bundle; empty if there is none. Source: Go crypto/x509 root_linux.go."""
    own = ssl.get_default_verify_paths().cafile
    return own or next((path for path in _SYSTEM_FILES if os.path.exists(path)), "")


def certificates_in_directories(paths: str) -> list[bytes]:
    """The certificates that OpenSSL finds in these directories, separated as in PATH: their names are HASH.NUMBER."""
    encoded = []
    for directory in paths.split(os.pathsep):
        with contextlib.suppress(OSError):
            for name in os.listdir(directory):
                if name.rpartition(".")[2].isdigit():
                    encoded += certificates_of(os.path.join(directory, name))
    return encoded


def lower_security_level(context: ssl.SSLContext, level: int) -> None:
    """Let OpenSSL use weaker certificates. The cipher suites stay the same, and `chain` decides what is trusted."""
    if context.security_level > level:
        suites = [suite["name"] for suite in context.get_ciphers() if suite["protocol"] != "TLSv1.3"]
        context.set_ciphers(":".join([*suites, f"@SECLEVEL={level}"]))


def certificates_of(path: str) -> list[bytes]:
    """The certificates of a trust file that was loaded before, as DER; empty if it does not exist any more."""
    if not os.path.isfile(path):  # a pipe can be read only once
        return []
    try:
        data = read_small_file(path)
    except OSError:
        return []
    if _BEGIN not in data:
        from balsad.base.tls import faults

        data = faults.clean(data)
    encoded = []
    for block in data.split(_BEGIN)[1:]:
        with contextlib.suppress(binascii.Error):
            encoded.append(binascii.a2b_base64(block.partition(_END)[0]))
    return encoded


def file_error(error: Exception) -> str:
    """The text of an error of this module; like Go's for a file that cannot be opened."""
    if isinstance(error, OSError) and error.filename and error.strerror:
        operation = "read" if isinstance(error, IsADirectoryError) else "open"
        return f"{operation} {os.fsdecode(error.filename)}: {error.strerror[:1].lower()}{error.strerror[1:]}"
    return str(error)


def why_untrusted(trusted_ca_file: str) -> str:
    """The reason why no client can authenticate with a readable trust file; empty if clients can."""
    cas = certificates_of(trusted_ca_file) if trusted_ca_file else []
    short = [bits for bits in map(key_bits, cas) if 0 < bits < RSA_BITS_MIN]
    if not cas or len(short) < len(cas):
        return ""
    return (
        f"{trusted_ca_file}: a CA whose key has {short[0]} bits is not safe, and its certificates are "
        f"rejected: create a CA with an RSA key of {RSA_BITS_SAFE} bits or more"
    )


def key_bits(certificate: bytes) -> int:
    """Return the length of a DER certificate's RSA key; 0 for another kind of key, or if it cannot be parsed."""
    try:
        return Certificate(certificate).rsa_bits
    except DerError:
        return 0


def to_pem(der: bytes, label: str) -> bytes:
    """A PEM block."""
    text = binascii.b2a_base64(der, newline=False)
    lines = [text[at : at + 64] for at in range(0, len(text), 64)]
    return b"\n".join([f"-----BEGIN {label}-----".encode(), *lines, f"-----END {label}-----".encode(), b""])


@contextlib.contextmanager
def as_file(data: bytes) -> Iterator[str]:
    """A path from which OpenSSL can read these bytes: in memory if possible, so that no key is written to a disk."""
    is_in_memory = hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd")
    if is_in_memory:
        fd = os.memfd_create("pem")
        path = f"/proc/self/fd/{fd}"
    else:
        import tempfile

        fd, path = tempfile.mkstemp()
    try:
        os.write(fd, data)
        yield path
    finally:
        os.close(fd)
        if not is_in_memory:
            os.unlink(path)


def _refuse_pass_phrase() -> NoReturn:
    raise _PassPhraseError
