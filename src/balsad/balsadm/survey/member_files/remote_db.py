"""The db file on a member's host. Only the pages that are needed are read, because a copy would delay a repair."""

from __future__ import annotations

import math
import struct
from collections.abc import Callable
from functools import lru_cache
from hashlib import blake2b
from typing import Final, TypeVar

from balsad.balsadm.base.problem import SystemFailure
from balsad.balsadm.hosts.files import read_blocks, read_error, read_head
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.server.offline.db_file import store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.storage import schema
from balsad.server.storage.bolt.meta import Meta, decode_meta
from balsad.server.storage.bolt.page import DEFAULT_PAGE_SIZE
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.errors import StorageError

T = TypeVar("T")
_BLOCK_BYTES: Final = 1024
_WINDOW_BYTES: Final = 128 << 10
"""What one call reads. The first has both meta pages, and most of a small file. Pages of one commit are often close."""
_WINDOWS_KEPT: Final = 32
_ATTEMPTS: Final = 3
"""A running member may reuse a page between two reads."""
_REVISION_MAX: Final = 1 << 53
"""Pages have no checksums. A higher number is damage, and a cluster that continued from it could overflow."""


class UnreadableDb(SystemFailure):
    """The host works, but the file has invalid content, or the operating system does not return it."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__("system", path=path, reason=reason)


class DbInUse(UnreadableDb):
    """Its member has reused the pages while they were read, which is no damage."""

    def __init__(self, path: str) -> None:
        super().__init__(path, "the file changed while it was read")


class _RemoteFile:
    """Takes the place of the memory map of a bbolt `View`. A missing file is empty. A read error is a ValueError."""

    def __init__(self, machine: Machine, path: str) -> None:
        self._machine = machine
        self._path = path
        self._head = read_head(machine, path, _BLOCK_BYTES, _WINDOW_BYTES // _BLOCK_BYTES)
        self._version = self._head.status + blake2b(self._head.data).digest()
        if self._head.error:
            raise ValueError(self._head.error)

    def __len__(self) -> int:
        return self._head.size_bytes

    def __getitem__(self, index: slice, /) -> bytes:
        """Return a range of bytes. One that no window has, as beside a bad sector, is read by itself."""
        wanted_bytes = min(index.stop, len(self)) - index.start
        number, offset = divmod(index.start, _WINDOW_BYTES)
        if offset + wanted_bytes <= 2 * _WINDOW_BYTES:
            data = self._window(number)[offset : offset + max(0, wanted_bytes)]
            if offset + len(data) == _WINDOW_BYTES and len(data) < wanted_bytes:
                data += self._window(number + 1)[: wanted_bytes - len(data)]
            if len(data) >= wanted_bytes:
                return data
        first_block, offset = divmod(index.start, _BLOCK_BYTES)
        count = math.ceil(index.stop / _BLOCK_BYTES) - first_block
        data = read_blocks(self._machine, self._path, _BLOCK_BYTES, first_block, count)[offset : offset + wanted_bytes]
        # Bytes may be missing because of an error, and not because the file ends.
        if len(data) < wanted_bytes and (
            error := read_error(self._machine, self._path, _BLOCK_BYTES, first_block, count)
        ):
            raise ValueError(error)
        return data

    def _window(self, number: int) -> bytes:
        return _read_window(self._machine, self._path, self._version, number) if number else self._head.data

    def close(self) -> None:
        """Nothing is open."""


@lru_cache(maxsize=_WINDOWS_KEPT)
def _read_window(machine: Machine, path: str, _version: bytes, number: int) -> bytes:
    """Read a part of a file once for each version of it. Every commit changes a meta page, and so the version."""
    blocks = _WINDOW_BYTES // _BLOCK_BYTES
    return read_blocks(machine, path, _BLOCK_BYTES, number * blocks, blocks)


def read_db(host: MemberHost, read: Callable[[View], T], path: str = "") -> T | None:
    """Call `read` with the member's db file, or with the one at `path` on its host.

    Returns None if the file is missing or empty. Raises UnreadableDb, or another Problem if the host fails.
    """
    path = path or f"{host.data_dir}/member/snap/db"
    reason = ""
    for _ in range(_ATTEMPTS):
        transaction = None
        try:
            file = _RemoteFile(machine_of(host), path)
            if not len(file):
                return None
            meta = _newest_meta(file)
            transaction = meta.txid
            view = View(path, meta, file)
            view.load_buckets()
            return read(view)
        except (StorageError, ValueError, LookupError, TypeError, struct.error) as error:
            reason = str(error)
    if transaction is not None and _has_changed(host, path, transaction):
        raise DbInUse(path)
    raise UnreadableDb(path, reason)


def _has_changed(host: MemberHost, path: str, transaction: int) -> bool:
    try:
        return _newest_meta(_RemoteFile(machine_of(host), path)).txid != transaction
    except ValueError:
        return False


def plausible_revision(view: View) -> int:
    """Return the revision of a db file. Raises ValueError if only damage can explain it."""
    revision = store_revision(view)
    if revision > _REVISION_MAX:
        raise ValueError(f"invalid revision {revision}")
    return revision


def applied_index(view: View) -> int:
    return schema.read_consistent_index(FileBuckets("", view))[0]


def _newest_meta(file: _RemoteFile) -> Meta:
    """Return the newer of bbolt's two meta pages. Raises ValueError if neither is valid."""
    first = decode_meta(file[0:_BLOCK_BYTES])
    offset = first.page_size if isinstance(first, Meta) else DEFAULT_PAGE_SIZE
    second = decode_meta(file[offset : offset + _BLOCK_BYTES])
    valid = [meta for meta in (first, second) if isinstance(meta, Meta)]
    if not valid:
        raise ValueError(first)
    return max(valid, key=lambda meta: meta.txid)
