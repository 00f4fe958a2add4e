"""Private keys. A key is only ever read by `openssl` on the host that stores it."""

from __future__ import annotations

import base64
import os
import shlex
from dataclasses import dataclass
from typing import Final

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.files import run_with_input
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.operations.certs.pem import key_der

# An empty pass phrase keeps openssl from prompting for that of an encrypted key.
_PUBLIC_KEY: Final = """if ! command -v openssl > /dev/null; then echo no-openssl
else openssl pkey -passin pass: -in {path} -pubout 2> /dev/null || true; fi"""
_SIGN: Final = """set -e; t=$(mktemp); trap 'rm -f "$t" "$t.sig"' EXIT; cat > "$t"
{command}
openssl base64 -in "$t.sig"
"""
_SIGN_DIGEST: Final = 'openssl dgst -sha256 -passin pass: -sign {path} -out "$t.sig" "$t"'
_SIGN_RAW: Final = 'openssl pkeyutl -sign -rawin -passin pass: -inkey {path} -out "$t.sig" -in "$t"'
_GENERATE: Final = """set -e; path={path}
if [ ! -e "$path" ]; then
    mkdir -p "${{path%/*}}"
    (umask 077; openssl genpkey {algorithm} -out "$path.new" 2> /dev/null)
    {chown}
    mv "$path.new" "$path"
fi"""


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
        printed = self._machine.run(_PUBLIC_KEY.format(path=shlex.quote(self.path)))
        if printed == "no-openssl":
            raise Problem("no-openssl", code=REFUSED, host=self._machine.place)
        return load_pem_public_key(printed.encode()) if printed else None

    def matches(self, key: PublicKeyTypes) -> bool:
        own = self.public_key()
        return own is not None and key_der(own) == key_der(key)

    def sign(self, data: bytes, public_key: PublicKeyTypes) -> bytes:
        """A signature with SHA-256, or with Ed25519."""
        command = _SIGN_RAW if isinstance(public_key, ed25519.Ed25519PublicKey) else _SIGN_DIGEST
        script = _SIGN.format(command=command.format(path=shlex.quote(self.path)))
        return base64.b64decode(run_with_input(self._machine, script, data))

    def generate(self, *, owner: str = "", like: PublicKeyTypes | None = None) -> PublicKeyTypes:
        """Create a key of the type of `like` with mode 0600 unless the file exists, and return its public key."""
        chown = f'chown {shlex.quote(owner)} "$path.new"' if owner else ""
        self.public_key()  # reports a missing openssl
        self._machine.run(_GENERATE.format(path=shlex.quote(self.path), chown=chown, algorithm=_algorithm(like)))
        key = self.public_key()
        if key is None:
            raise Problem("key-unusable", code=REFUSED, key=str(self))
        return key


def _algorithm(like: PublicKeyTypes | None) -> str:
    """The options of `openssl genpkey`. A server's cipher suites may permit only one type of key."""
    if isinstance(like, ec.EllipticCurvePublicKey):
        return f"-algorithm EC -pkeyopt ec_paramgen_curve:P-{max(256, like.key_size)}"
    if isinstance(like, ed25519.Ed25519PublicKey):
        return "-algorithm ED25519"
    bits = like.key_size if isinstance(like, rsa.RSAPublicKey) else 0
    return f"-algorithm RSA -pkeyopt rsa_keygen_bits:{max(2048, bits)}"


def parse_key_file(text: str) -> KeyFile:
    """`PATH` or `HOST:/PATH`."""
    host, separator, path = text.partition(":/")
    return KeyFile(ssh_to(host), f"/{path}") if separator else KeyFile("", os.path.abspath(text))
