"""Reproducible archives: sorted names, one timestamp for all files, owner root."""

from __future__ import annotations

import gzip
import io
import stat
import tarfile
from collections.abc import Container, Iterator
from pathlib import Path
from typing import IO


def mode(st_mode: int) -> int:
    """The normalized permissions of a file or directory; only the owner's execute bit of the original is used."""
    return 0o755 if stat.S_ISDIR(st_mode) or st_mode & 0o100 else 0o644


def names(directory: Path) -> Iterator[Path]:
    """All paths below a directory, relative to it and sorted."""
    yield from sorted(path.relative_to(directory) for path in directory.rglob("*"))


def write_tar(
    target: IO[bytes], directory: Path, *, epoch: int, prefix: str = "", world_writable: Container[str] = ()
) -> None:
    """Write the contents of `directory` as a tar archive, prefixing each name with `prefix`.

    The directories in `world_writable` are world-writable, like /tmp.
    """
    with tarfile.open(fileobj=target, mode="w|", format=tarfile.GNU_FORMAT) as tar:
        for path in names(directory):
            entry = tar.gettarinfo(str(directory / path), arcname=f"{prefix}{path}")
            entry.uid = entry.gid = 0
            entry.uname = entry.gname = "root"
            entry.mtime = epoch
            entry.mode = 0o777 if entry.issym() else mode((directory / path).lstat().st_mode)
            if str(path) in world_writable:
                entry.mode = 0o1777
            if entry.islnk():  # hard links depend on the other files on this disk
                entry.type, entry.linkname, entry.size = tarfile.REGTYPE, "", (directory / path).stat().st_size
            if entry.isreg():
                with (directory / path).open("rb") as file:
                    tar.addfile(entry, file)
            else:
                tar.addfile(entry)


def tar_bytes(directory: Path, *, epoch: int, prefix: str = "", world_writable: Container[str] = ()) -> bytes:
    buffer = io.BytesIO()
    write_tar(buffer, directory, epoch=epoch, prefix=prefix, world_writable=world_writable)
    return buffer.getvalue()


def compress_gzip(data: bytes) -> bytes:
    return gzip.compress(data, 6, mtime=0)


def compress_zstd(data: bytes) -> bytes:
    """Compress with the largest window that `zstd -d` accepts by default, because Python's modules occur twice."""
    import zstandard

    parameters = zstandard.ZstdCompressionParameters.from_level(9, window_log=27, enable_ldm=True)
    compressed: bytes = zstandard.ZstdCompressor(compression_params=parameters).compress(data)
    return compressed
