"""The db file on a member's host. Only the pages that are needed are read, because a copy would delay a repair."""

from __future__ import annotations

import math
import struct
from collections.abc import Callable
from typing import Final, TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.files import file_size, read_blocks
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.server.offline.db_file import store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.storage import StorageError, schema
from balsad.server.storage.bolt import View
from balsad.server.storage.bolt.meta import Meta, decode_meta
from balsad.server.storage.bolt.page import DEFAULT_PAGE_SIZE

T = TypeVar("T")
_BLOCK_BYTES: Final = 1024
_HEAD_BLOCKS: Final = 32
"""One call reads both meta pages, and most of a small file."""
_ATTEMPTS: Final = 3
"""A running member may reuse a page between two reads."""
_REVISION_MAX: Final = 1 << 53
"""Pages have no checksums. A higher number is damage, and a cluster that continued from it could overflow."""


class _RemoteFile:
    """A file on a host. A missing file is empty."""

    def __init__(self, machine: Machine, path: str) -> None:
        self._machine = machine
        self._path = path
        self._size = file_size(machine, path)
        self._slices: dict[tuple[int, int], bytes] = {}

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, index: slice, /) -> bytes:
        first, skipped = divmod(index.start, _BLOCK_BYTES)
        end = skipped + index.stop - index.start
        blocks = (first, math.ceil(end / _BLOCK_BYTES))
        if sum(blocks) <= _HEAD_BLOCKS:
            blocks, skipped, end = (0, _HEAD_BLOCKS), index.start, index.stop
        if blocks not in self._slices:
            self._slices[blocks] = read_blocks(self._machine, self._path, _BLOCK_BYTES, *blocks)
        return self._slices[blocks][skipped:end]

    def close(self) -> None:
        self._slices.clear()


def read_db(host: MemberHost, read: Callable[[View], T], path: str = "") -> T | None:
    """What `read` finds in the member's db file, or in another on its host; None if there is none. Raises Problem."""
    path, reason = path or f"{host.data_dir}/member/snap/db", ""
    for _ in range(_ATTEMPTS):
        try:
            file = _RemoteFile(machine_of(host), path)
            if not len(file):
                return None
            view = View(path, _newest_meta(file), file)
            view.load_buckets()
            return read(view)
        except (StorageError, ValueError, LookupError, TypeError, struct.error) as error:
            reason = str(error)
    raise Problem("system", path=path, reason=reason)


def plausible_revision(view: View) -> int:
    """Raises ValueError."""
    revision = store_revision(view)
    if revision > _REVISION_MAX:
        raise ValueError(f"invalid revision {revision}")
    return revision


def applied_index(view: View) -> int:
    return schema.read_consistent_index(FileBuckets("", view))[0]


def _newest_meta(file: _RemoteFile) -> Meta:
    """Raises ValueError."""
    first = decode_meta(file[0:_BLOCK_BYTES])
    offset = first.page_size if isinstance(first, Meta) else DEFAULT_PAGE_SIZE
    valid = [meta for meta in (first, decode_meta(file[offset : offset + _BLOCK_BYTES])) if isinstance(meta, Meta)]
    if not valid:
        raise ValueError(first)
    return max(valid, key=lambda meta: meta.txid)
