"""Transfers segments of a WAL, without the zeros at their end.

A member allocates 64 MB for each segment in advance. Those blocks are not holes, so `tar --sparse` sends them all.

A repair reads the last segment several times. Of a remote one, only the bytes after those that this command already has
are sent, once the host has confirmed their checksum.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import IO, Final, NamedTuple

from balsad.balsadm.base.files import create_private
from balsad.balsadm.hosts.segment_prefixes import keep_prefix, known_prefix
from balsad.balsadm.hosts.transport.connection import BLOCK_BYTES
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "last_segment.sh")
_SEGMENT_NAME: Final = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.wal")


@contextmanager
def fetching_last_segment(machine: Machine, wal_dir: str, local_dir: str) -> Iterator[str]:
    """Yield the name of the segment that the block need not transfer, and copy it afterwards. Raises Problem, OSError.

    The name is empty if the block must transfer all files. The segment is read last, so that it is complete if the
    member has begun another one meanwhile.
    """
    name = read_segments(machine, wal_dir).last_regular
    yield name
    if name:
        _fetch_segment(machine, wal_dir, name, local_dir)


class Segments(NamedTuple):
    names: list[str]
    """The oldest first."""
    last_regular: str
    """The name of the last one; empty unless that is a regular file."""


def read_segments(machine: Machine, wal_dir: str) -> Segments:
    listed, _, last = machine.read(_SCRIPT.call("list_segments", wal_dir), is_live=True).partition("/")
    names = sorted(filter(_SEGMENT_NAME.fullmatch, listed.split()))
    return Segments(names, last if _SEGMENT_NAME.fullmatch(last) else "")


def list_segments(machine: Machine, wal_dir: str) -> list[str]:
    """The names of the segments, oldest first. Raises Problem."""
    return read_segments(machine, wal_dir).names


def fetch_segments_since(machine: Machine, wal_dir: str, index: int, local_dir: str) -> bool:
    """Transfer the segments with the entries from `index` on. Raises Problem, OSError.

    Returns False, and transfers nothing, unless that leaves out a segment.
    """
    names = list_segments(machine, wal_dir)
    first = max((at for at, name in enumerate(names) if _first_index(name) <= index), default=0)
    if first == 0:
        return False
    for name in names[first:]:
        _fetch_segment(machine, wal_dir, name, local_dir)
    return True


def _first_index(name: str) -> int:
    """Return the index of a segment's first entry, from its name `SEQUENCE-INDEX.wal`."""
    return int(name.removesuffix(".wal").partition("-")[2], 16)


def stream_segments(machine: Machine, wal_dir: str, consume: Callable[[IO[bytes]], None]) -> None:
    """Pass each segment to `consume`, oldest first, without storing it. Raises Problem."""
    for name in list_segments(machine, wal_dir):
        _read_segment(machine, wal_dir, name, lambda _size_bytes, _modified_at, stream: consume(stream))


def _fetch_segment(machine: Machine, wal_dir: str, name: str, local_dir: str) -> None:
    """Make a file with the content and the modification time of the original."""
    path = os.path.join(local_dir, name)

    def store(size_bytes: int, modified_at: int, stream: IO[bytes]) -> None:
        with create_private(path) as file:
            shutil.copyfileobj(stream, file, BLOCK_BYTES)
            used_bytes = file.tell()
            file.truncate(max(size_bytes, used_bytes))
        os.utime(path, (modified_at, modified_at))
        if machine.ssh:
            keep_prefix(machine.ssh, wal_dir, name, path, used_bytes)

    os.makedirs(local_dir, mode=0o700, exist_ok=True)
    _read_segment(machine, wal_dir, name, store)


def _read_segment(machine: Machine, wal_dir: str, name: str, consume: Callable[[int, int, IO[bytes]], None]) -> None:
    """Pass a segment's size, its modification time and its used part to `consume`."""
    prefix = known_prefix(machine.ssh, wal_dir, name)

    def receive(stream: IO[bytes]) -> None:
        if header := stream.readline():  # otherwise the script has failed, and `Machine.run` raises its error
            size_bytes, modified_at, skipped_bytes = map(int, header.split())
            consume(size_bytes, modified_at, prefix.followed_by(stream) if prefix and skipped_bytes else stream)

    known = () if prefix is None else (prefix.size_bytes, prefix.checksum)
    machine.run(_SCRIPT.call("print_used_part", f"{wal_dir}/{name}", *known), consume=receive)
