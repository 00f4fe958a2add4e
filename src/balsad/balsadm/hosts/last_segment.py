"""Transfers segments of a WAL, without the zeros at their end.

A member allocates 64 MB for each segment in advance. Those blocks are not holes, so `tar --sparse` sends them all.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import IO, Final

from balsad.balsadm.base.files import create_private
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
    name = machine.run(_SCRIPT.call("name_last_segment", wal_dir))
    if not _SEGMENT_NAME.fullmatch(name):
        yield ""
        return
    yield name
    _fetch_segment(machine, wal_dir, name, local_dir)


def list_segments(machine: Machine, wal_dir: str) -> list[str]:
    """The names of the segments, oldest first. Raises Problem."""
    return sorted(filter(_SEGMENT_NAME.fullmatch, machine.run(_SCRIPT.call("list_segments", wal_dir)).split()))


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

    def skip_header(stream: IO[bytes]) -> None:
        stream.readline()
        consume(stream)

    for name in list_segments(machine, wal_dir):
        machine.run(_SCRIPT.call("print_used_part", f"{wal_dir}/{name}"), consume=skip_header)


def _fetch_segment(machine: Machine, wal_dir: str, name: str, local_dir: str) -> None:
    os.makedirs(local_dir, mode=0o700, exist_ok=True)
    command = _SCRIPT.call("print_used_part", f"{wal_dir}/{name}")
    machine.run(command, consume=partial(_store_segment, os.path.join(local_dir, name)))


def _store_segment(path: str, stream: IO[bytes]) -> None:
    """Write the output of `print_used_part` to a file with the content and the modification time of the original."""
    header = stream.readline()
    if not header:
        return  # the script has failed, and `Machine.run` raises its error
    size_bytes, modified_at = map(int, header.split())
    with create_private(path) as file:
        shutil.copyfileobj(stream, file, BLOCK_BYTES)
        if file.tell() < size_bytes:
            file.truncate(size_bytes)
    os.utime(path, (modified_at, modified_at))
