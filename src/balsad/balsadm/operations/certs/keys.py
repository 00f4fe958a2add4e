"""Private keys. A key is only ever read by `openssl` on the host that stores it."""

from __future__ import annotations

import os
from dataclasses import dataclass

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from balsad.balsadm.base.pem import key_der
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts import pki
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.ssh import ssh_to


@dataclass(frozen=True, slots=True)
class KeyFile:
    """The location of a private key. `ssh` is empty for this machine. All calls raise Problem."""

    ssh: str
    path: str

    def __str__(self) -> str:
        return f"{self._machine.place}:{self.path}"

    @property
    def _machine(self) -> Machine:
        return Machine(self.ssh, "-")

    def public_key(self) -> PublicKeyTypes | None:
        """None if the file is missing, unreadable or encrypted."""
        printed = pki.public_key_pem(self._machine, self.path)
        if printed is None:
            raise Problem("no-openssl", code=REFUSED, host=self._machine.place)
        return load_pem_public_key(printed.encode()) if printed else None

    def matches(self, key: PublicKeyTypes) -> bool:
        own = self.public_key()
        return own is not None and key_der(own) == key_der(key)

    def sign(self, data: bytes, public_key: PublicKeyTypes) -> bytes:
        """A signature with SHA-256, or with Ed25519."""
        return pki.sign(self._machine, self.path, data, is_raw=isinstance(public_key, ed25519.Ed25519PublicKey))

    def generate(self, *, owner: str = "", like: PublicKeyTypes | None = None) -> PublicKeyTypes:
        """Create a key of the type of `like` with mode 0600 unless the file exists, and return its public key."""
        self.public_key()  # reports a missing openssl
        pki.generate_key(self._machine, self.path, owner, _algorithm(like).split())
        key = self.public_key()
        if key is None:
            raise Problem("key-unusable", code=REFUSED, key=str(self))
        return key


def _algorithm(like: PublicKeyTypes | None) -> str:
    """The options of `openssl genpkey`. A server's cipher suites may permit only one type of key."""
    if isinstance(like, ec.EllipticCurvePublicKey):
        # By default, OpenSSL 1.0.2 writes the curve's parameters instead of its name, which etcd cannot read.
        return f"-algorithm EC -pkeyopt ec_paramgen_curve:P-{max(256, like.key_size)} -pkeyopt ec_param_enc:named_curve"
    if isinstance(like, ed25519.Ed25519PublicKey):
        return "-algorithm ED25519"
    bits = like.key_size if isinstance(like, rsa.RSAPublicKey) else 0
    return f"-algorithm RSA -pkeyopt rsa_keygen_bits:{max(2048, bits)}"


def parse_key_file(text: str) -> KeyFile:
    """`PATH` or `HOST:/PATH`."""
    host, separator, path = text.partition(":/")
    return KeyFile(ssh_to(host), f"/{path}") if separator else KeyFile("", os.path.abspath(text))
