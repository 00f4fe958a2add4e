"""Snapshot files as other tools keep them: a db file of etcd, packed once or several times.

    k3s, RKE2          etcd-snapshot-NAME.zip           zip
    etcd-backup-restore Full-0-1234-1766000000.gz       gzip, zlib, zstd; Incr-... has changes only
    scripts            snapshot.db.xz, snapshot.tar.gz   xz, bzip2, tar

A file is recognized by its first bytes, never by its name. An archive may also hold a whole data dir, whose WAL is then
applied.

In this module, `given` is the path as the user wrote it. It appears in messages in place of temporary files.
"""

from __future__ import annotations

import bz2
import gzip
import hashlib
import lzma
import os
import posixpath
import re
import struct
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import chain, islice
from typing import IO, Any, Final

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.files import private_opener
from balsad.balsadm.base.problem import FAILED, REFUSED, USAGE, Problem, extra_package, os_errors_as
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.opening.data_dir import db_of_data_dir
from balsad.balsadm.output.progress import counted_file, stage
from balsad.base.go.errors import reason
from balsad.server.storage.bolt.meta import Meta, decode_meta

LAYERS_MAX: Final = 4
_HEAD_BYTES: Final = 512
_PIECE_BYTES: Final = 64 << 10
"""Small, because compressed zeros expand a thousandfold."""
_HASH_PIECE_BYTES: Final = 1 << 20
_PIECES_AFTER_HEAD: Final = 16
_SPACE_STEP_BYTES: Final = 16 << 20
_UNPACK_ERRORS: Final = (
    *(EOFError, ValueError, OverflowError, struct.error),
    *(lzma.LZMAError, zlib.error, zipfile.BadZipFile, tarfile.TarError),
    RuntimeError,  # zipfile: an unsupported compression method or version
)
_BOLT_MAGIC: Final = bytes.fromhex("edda0ced")
_BOLT_AT: Final = 16
_TAR_AT: Final = 257
_HASH_BYTES: Final = 32
_ARCHIVES: Final = ("zip", "tar")
_MEMBER_FILE: Final = re.compile(r"snap/db|snap/[0-9a-f-]+\.snap(\.db)?|wal/[0-9a-f-]+\.wal")
_STREAMS: Final = {
    b"\x1f\x8b": "gzip",
    b"\x28\xb5\x2f\xfd": "zstd",
    b"\xfd7zXZ\x00": "xz",
    b"BZh": "bzip2",
    b"\x78\x01": "zlib",
    b"\x78\x9c": "zlib",
    b"\x78\xda": "zlib",
}
# Files that are recognized only to be refused, each kind with the message `snapshot-KIND`.
_REFUSED_KINDS: Final = {
    b"age-encryption.org/": "age",
    b"-----BEGIN AGE ENC": "age",
    b"SQLite format 3\x00": "sqlite",
    b"-----BEGIN PGP": "pgp",
    b"Salted__": "openssl",
    b'[{"etcdEvent":': "changes",
}


class SnapshotDamaged(Problem):
    """A snapshot file does not match its checksum."""


@contextmanager
def opened_snapshot(path: str) -> Iterator[str]:
    """The db file in a snapshot file: the file itself, or a temporary copy. Raises Problem."""
    if _kind_of(path) == "db":
        yield path
        return
    with scratch_dir(os.environ, "unpacked") as scratch:
        plain = _unpack(path, scratch)
        if os.path.isdir(plain):
            with db_of_data_dir(plain, path) as whole:
                yield whole
        else:
            check_hash(plain, path)
            yield plain


def check_hash(path: str, given: str, *, code: int = FAILED) -> None:
    """Compare a db file with the SHA-256 that `snapshot save` appends. Raises Problem.

    Only a file of whole pages has no checksum: anything after the last page must begin with the right one.
    """
    if _kind_of(path) != "db":
        return
    with open(path, "rb") as file:
        meta = decode_meta(file.read(_HEAD_BYTES))
        page_size = meta.page_size if isinstance(meta, Meta) and meta.page_size else _HEAD_BYTES
        size = os.path.getsize(path)
        if not (trailer := size % page_size):
            return
        file.seek(0)
        digest, left = hashlib.sha256(), size - trailer
        with stage("progress.checksum", size) as advance:
            while left and (piece := file.read(min(_HASH_PIECE_BYTES, left))):
                digest.update(piece)
                left -= len(piece)
                advance(len(piece))
        if file.read(_HASH_BYTES) == digest.digest():
            return
    if trailer == _HASH_BYTES:
        raise SnapshotDamaged("snapshot-damaged", code=code, path=given)
    raise Problem("snapshot-length", code=REFUSED, path=given, page_size=page_size)


def _unpack(path: str, scratch: str) -> str:
    """The db file or data dir inside, layer by layer. A file of unknown kind is returned as it is. Raises Problem."""
    current = path
    for layer in range(LAYERS_MAX):
        kind = _kind_of(current)
        if kind in _REFUSED_KINDS.values():
            raise Problem(f"snapshot-{kind}", code=USAGE, path=path)
        if not os.path.getsize(current):
            raise Problem("no-db-file", code=USAGE, path=path, reason="it is empty")
        if kind in ("db", ""):
            break
        unpacked = os.path.join(scratch, f"{layer}")
        try:
            if kind in _ARCHIVES:
                with _reported(current) as packed:
                    _extract(packed, kind, unpacked, path)
            else:
                with _reported(current) as packed:
                    _write_layer(_decompressed(packed, kind, path), unpacked, path)
        except OSError as error:
            # gzip and bz2 raise it, too, and then without a number.
            raise Problem("snapshot-unpack", path=path, kind=kind, reason=reason(error) or str(error)) from error
        except _UNPACK_ERRORS as error:
            raise Problem("snapshot-unpack", path=path, kind=kind, reason=str(error)) from error
        if current != path:
            os.unlink(current)
        current = unpacked
        if os.path.isdir(current):
            break
    return current


@contextmanager
def _reported(path: str) -> Iterator[IO[bytes]]:
    """A packed file whose reading shows as progress. The unpacked size is unknown."""
    with stage("progress.unpack", os.path.getsize(path)) as advance, counted_file(path, advance) as file:
        yield file


def _write_layer(pieces: Iterator[bytes], target: str, given: str) -> None:
    """Write unpacked content. Raises Problem as soon as it proves to be no snapshot, or too large for the disk."""
    head = b""
    while len(head) < _HEAD_BYTES and (piece := next(pieces, None)) is not None:
        head += piece
    if head and not _kind(head):
        # A little more is read, because a truncated archive is the more helpful diagnosis.
        for _ in islice(pieces, _PIECES_AFTER_HEAD):
            pass
        raise Problem("no-db-file", code=USAGE, path=given, reason="invalid database")
    _write(chain((head,), pieces), target)


def _write(pieces: Iterator[bytes], target: str) -> None:
    """Raises Problem before the disk is full."""
    with open(target, "wb", opener=private_opener) as file:
        checked_until = 0
        for piece in pieces:
            if file.tell() + len(piece) > checked_until:
                require_space(os.path.dirname(target), len(piece) + _SPACE_STEP_BYTES)
                checked_until = file.tell() + len(piece) + _SPACE_STEP_BYTES
            file.write(piece)


def _kind_of(path: str) -> str:
    """The kind of a file; empty for an unknown one. Raises Problem."""
    with os_errors_as("unreadable", code=USAGE, path=path), open(path, "rb") as file:
        return _kind(file.read(_HEAD_BYTES))


def may_be_snapshot(head: bytes) -> bool:
    """Whether a file that begins with these bytes is a db file, or something that may contain one."""
    return _kind(head) not in ("", "sqlite", "changes")


def _kind(head: bytes) -> str:
    """Return the kind of a file from its first bytes: `db`, an archive, a compression, a refused kind, or empty."""
    if head[_BOLT_AT : _BOLT_AT + 4] == _BOLT_MAGIC:
        return "db"
    if head.startswith(b"PK\x03\x04"):
        return "zip"
    if head[_TAR_AT : _TAR_AT + 5] == b"ustar":
        return "tar"
    return next((kind for start, kind in {**_STREAMS, **_REFUSED_KINDS}.items() if head.startswith(start)), "")


def _decompressed(packed: IO[bytes], kind: str, given: str) -> Iterator[bytes]:
    """The file inside, piece by piece. Raises Problem, and one of _UNPACK_ERRORS or OSError for broken files."""
    if kind == "zlib":
        engine = zlib.decompressobj()
        yield from map(engine.decompress, _pieces(packed))
        if not engine.eof:
            raise EOFError("it ends in the middle")
    elif kind == "zstd":
        zstandard = extra_package("zstandard", "backup", given)
        try:
            yield from _pieces(zstandard.ZstdDecompressor().stream_reader(packed, read_across_frames=True))
        except zstandard.ZstdError as error:
            raise ValueError(str(error)) from error
    else:
        streams: dict[str, Any] = {"gzip": gzip.open, "xz": lzma.open, "bzip2": bz2.open}
        with streams[kind](packed) as file:
            yield from _pieces(file)


def _pieces(file: IO[bytes]) -> Iterator[bytes]:
    return iter(lambda: file.read(_PIECE_BYTES), b"")


def _extract(packed: IO[bytes], kind: str, target: str, given: str) -> None:
    """Write the only snapshot of a zip or tar archive to `target`; a data dir becomes a directory. Raises Problem."""
    archive: Any = zipfile.ZipFile(packed) if kind == "zip" else tarfile.TarFile(fileobj=packed)
    with archive:
        if kind == "zip":
            if any(entry.flag_bits & 1 for entry in archive.infolist()):
                raise Problem("snapshot-zip-password", code=USAGE, path=given)
            open_file, names = archive.open, [entry.filename for entry in archive.infolist() if not entry.is_dir()]
        else:
            open_file, names = archive.extractfile, [entry.name for entry in archive if entry.isfile()]
        chosen = _only_snapshot(open_file, list(dict.fromkeys(names)), given)
        # If the db is part of a data dir with a WAL, extract all of the member's files. Otherwise the db is enough.
        member = chosen.removesuffix("snap/db")
        files = [name for name in names if name.startswith(member) and _MEMBER_FILE.fullmatch(name, len(member))]
        if not any(name.endswith(".wal") for name in files):
            with open_file(chosen) as file:
                _write_layer(_pieces(file), target, given)
            return
        for name in files:
            copy = os.path.join(target, name.removeprefix(member))
            os.makedirs(os.path.dirname(copy), exist_ok=True)
            with open_file(name) as file:
                _write(_pieces(file), copy)


def _only_snapshot(open_file: Callable[[str], IO[bytes]], names: list[str], given: str) -> str:
    """The name of the snapshot, or else of the archive that may contain it. Raises Problem unless there is one."""
    kinds = {}
    for name in names:
        with open_file(name) as file:
            kind = _kind(file.read(_HEAD_BYTES))
            if kind in _STREAMS.values():
                file.seek(0)
                kind = _kind(next(_decompressed(file, kind, given), b""))
        # A db that a member received from its leader belongs to that member's data dir.
        if kind and not (name.endswith(".snap.db") and posixpath.join(posixpath.dirname(name), "db") in names):
            kinds[name] = kind
    candidates = [name for name, kind in kinds.items() if kind in ("db", "changes")] or list(kinds)
    if not candidates:
        raise Problem("snapshot-none-inside", code=USAGE, path=given, names=", ".join(names) or "-")
    if len(candidates) > 1:
        raise Problem("snapshot-several-inside", code=REFUSED, path=given, names=", ".join(candidates))
    return candidates[0]
