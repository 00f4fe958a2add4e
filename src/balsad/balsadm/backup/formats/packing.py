"""The encoding of parts and segments: one zstd frame (or gzip member) inside one age file.

A backup can therefore be read without balsad: `for p in part-*; do age -d -i KEY "$p"; done | zstd -d > snapshot.db`.

In age's terms, a *recipient* is a public key, and an *identity* is a secret key.
"""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from balsad.balsadm.backup.targets import STORED_BYTES_MAX
from balsad.balsadm.base.problem import USAGE, Problem, extra_package
from balsad.balsadm.base.text_files import read_text

ZSTD: Final = "zstd"
GZIP: Final = "gzip"
AGE: Final = "age"
_GZIP_BITS: Final = 31
_LEVEL: Final = 1
_UNPACKED_BYTES_MAX: Final = 2 << 30
_TOO_LARGE: Final = f"the contents are larger than the limit of {_UNPACKED_BYTES_MAX:,} bytes"


class UnreadableError(Exception):
    """The data is damaged, or encrypted for another key. `str()` says which."""


class OtherKeyError(UnreadableError):
    """None of the secret keys fits."""


def best_compression() -> str:
    """zstd, or gzip where the package zstandard is not installed."""
    try:
        import zstandard  # noqa: F401
    except ImportError:
        return GZIP
    return ZSTD


@dataclass(frozen=True, slots=True)
class Packer:
    """How pieces are packed: `steps` as the manifest names them, in order."""

    steps: tuple[str, ...]
    recipients: tuple[Any, ...] = ()
    public_keys: frozenset[str] = frozenset()
    """`recipients` as the manifest names them."""

    def pack(self, data: bytes) -> bytes:
        """May be called by several threads at once."""
        for step in self.steps:
            if step == ZSTD:
                import zstandard

                data = zstandard.ZstdCompressor(level=_LEVEL, write_checksum=True).compress(data)
            elif step == GZIP:
                data = zlib.compress(data, _LEVEL, wbits=_GZIP_BITS)
            elif step == AGE:
                import pyrage

                data = pyrage.encrypt(data, list(self.recipients))
        return data


def make_packer(recipients: Sequence[str]) -> Packer:
    """`recipients` are public keys of age; without any, nothing is encrypted. Raises Problem."""
    if not recipients:
        return Packer((best_compression(),))
    pyrage = _age()
    keys = []
    for text in recipients:
        try:
            kind = pyrage.ssh if text.startswith("ssh-") else pyrage.x25519
            keys.append(kind.Recipient.from_str(text))
        except pyrage.RecipientError as error:
            raise Problem("recipient", code=USAGE, key=text, reason=str(error)) from error
    return Packer((best_compression(), AGE), tuple(keys), frozenset(recipients))


def read_identity(path: str) -> list[Any]:
    """The secret keys of a file as `age-keygen` writes it, or of an ssh key. Raises Problem."""
    pyrage = _age()
    text = read_text(path)
    try:
        if "PRIVATE KEY-----" in text:
            return [pyrage.ssh.Identity.from_buffer(text.encode())]
        lines = [line.strip() for line in text.splitlines()]
        keys = [pyrage.x25519.Identity.from_str(line) for line in lines if line and not line.startswith("#")]
    except (pyrage.IdentityError, ValueError) as error:
        raise Problem("identity", code=USAGE, path=path, reason=str(error)) from error
    if not keys:
        raise Problem("identity", code=USAGE, path=path, reason="AGE-SECRET-KEY-1...?")
    return keys


def public_keys(path: str) -> list[str]:
    """The public keys of the secret keys in a file; an empty list for an ssh key."""
    return [str(key.to_public()) for key in read_identity(path) if hasattr(key, "to_public")]


def can_decrypt(recipients: Sequence[str], path: str) -> bool:
    """Whether the secret keys in a file can read what is stored for these recipients. Raises Problem."""
    packer = make_packer(recipients)
    try:
        unpack(packer.pack(b"test"), packer.steps, read_identity(path))
    except UnreadableError:
        return False
    return True


def new_identity() -> tuple[str, str]:
    """The text of a new key file, as `age-keygen` writes it, and its public key. Raises Problem."""
    identity = _age().x25519.Identity.generate()
    return f"# public key: {identity.to_public()}\n{identity}\n", str(identity.to_public())


def _age() -> Any:
    return extra_package("pyrage", "backup", AGE)


def unpack(data: bytes, steps: Sequence[str], identities: Sequence[Any]) -> bytes:
    """The inverse of `Packer.pack`. Raises UnreadableError, or Problem where a package is missing."""
    for step in reversed(steps):
        if step == AGE:
            pyrage = _age()
            try:
                data = pyrage.decrypt(data, list(identities))
            except pyrage.DecryptError as error:
                kind = OtherKeyError if "no matching keys" in str(error).lower() else UnreadableError
                raise kind(f"age: {error}") from error
        elif step == ZSTD:
            zstandard = extra_package("zstandard", "backup", ZSTD)
            try:
                if zstandard.frame_content_size(data) > _UNPACKED_BYTES_MAX:
                    raise UnreadableError(f"zstd: {_TOO_LARGE}")
                data = zstandard.ZstdDecompressor().decompress(data)
            except zstandard.ZstdError as error:
                raise UnreadableError(f"zstd: {error}") from error
        elif step == GZIP:
            decompressor = zlib.decompressobj(_GZIP_BITS)
            try:
                data = decompressor.decompress(data, _UNPACKED_BYTES_MAX)
            except zlib.error as error:
                raise UnreadableError(f"gzip: {error}") from error
            if not decompressor.eof:
                reason = _TOO_LARGE if len(data) == _UNPACKED_BYTES_MAX else "incomplete or truncated stream"
                raise UnreadableError(f"gzip: {reason}")
        else:
            raise Problem("packed-how", step=step)
    return data


def outer_step(data: bytes) -> str:
    """The last step with which a file was packed, by its magic number; empty if it is not packed.

    Raises UnreadableError for empty data, which is also what a target returns for an oversized file.
    """
    if not data:
        raise UnreadableError(f"the file is empty, or larger than the limit of {STORED_BYTES_MAX:,} bytes")
    magic_numbers = ((b"age-encryption.org/v1", AGE), (b"\x28\xb5\x2f\xfd", ZSTD), (b"\x1f\x8b", GZIP))
    return next((step for magic, step in magic_numbers if data.startswith(magic)), "")
