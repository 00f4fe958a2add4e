"""Makes a new db file on a member's host from the one that it has, so that only the changed pages are sent.

    DATA_DIR/member/snap/db --cp--> DATA_DIR/repair.STAMP/db.ID.BOOT <--dd-- the patch

The result is staged, like a file from staging.py. The member's own file is only read. A patch is a tar.gz file with:

    head      the two meta pages of the file for which it was made. Every commit changes one of them
    extents   lines of `FIRST COUNT`: the places of the changed pages in the file, in blocks of 4 KiB
    pages     their content, in that order

All functions raise Problem, OSError.
"""

from __future__ import annotations

import io
import os
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import IO, Final

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.files import create_private
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.files import file_size
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.connection import BLOCK_BYTES
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, machine_of
from balsad.balsadm.output.progress import stage
from balsad.server.offline.db_file import open_view
from balsad.server.offline.scan_disk import CopyOnWriteDisk
from balsad.server.storage.datadir import DataDir

DD_BYTES: Final = 4096
"""The block size in `patch_db` of staging.sh. A page must be a whole number of them."""


@dataclass(frozen=True, slots=True)
class PatchedDb:
    """A changed view of a member's db file."""

    disk: CopyOnWriteDisk
    head: bytes
    """The meta pages of the member's file, from before it was read."""


@contextmanager
def readable_db(host: MemberHost, scratch: str) -> Iterator[str]:
    """Yield a path on this machine with the member's db file. That of another host is transferred to `scratch`."""
    path = DataDir(host.data_dir).db
    if not host.ssh and os.access(path, os.R_OK):
        yield path
        return
    machine = machine_of(host)
    size_bytes = file_size(machine, path)
    require_space(scratch, size_bytes)
    with tempfile.NamedTemporaryFile(dir=scratch, buffering=0) as copy, stage("progress.fetch", size_bytes) as advance:

        def store(stream: IO[bytes]) -> None:
            while block := stream.read(BLOCK_BYTES):
                advance(copy.write(block))

        machine.run(staging.command(host, "", "print_db"), consume=store, timeout_s=DISK_WORK_S)
        yield copy.name


def write_patch(patched: PatchedDb, path: str) -> str:
    """Write the changes to a file. Returns the ID of the new db file: its size, and the checksum of the patch.

    Both are joined as `SIZE-CHECKSUM`, like the IDs of `staging.identify`.
    """
    disk = patched.disk
    with open_view(disk.path, disk) as view:
        size_bytes = view.high_water * view.page_size
    lines = []
    with tempfile.TemporaryFile(dir=os.path.dirname(path)) as pages:
        for start, end in disk.changed_extents(size_bytes):
            assert not start % DD_BYTES and not end % DD_BYTES, "a db is written in pages"
            lines.append(f"{start // DD_BYTES} {(end - start) // DD_BYTES}\n")
            for offset in range(start, end, BLOCK_BYTES):
                pages.write(disk.read_changed(min(BLOCK_BYTES, end - offset), offset))
        parts = {"head": io.BytesIO(patched.head), "extents": io.BytesIO("".join(lines).encode()), "pages": pages}
        with create_private(path) as file, tarfile.open(fileobj=file, mode="w:gz", compresslevel=1) as archive:
            for name, content in parts.items():
                info = tarfile.TarInfo(name)
                info.size, info.mode = content.seek(0, os.SEEK_END), 0o600
                content.seek(0)
                archive.addfile(info, content)
    return f"{size_bytes}-{staging.identify(path).partition('-')[2]}"


def stage_patched(host: MemberHost, stamp: str, path: str, db_id: str) -> bool:
    """Make the new db file on the host. Returns False, and stages nothing, if the member's own file has changed."""
    _, _, checksum = staging.identify(path).partition("-")
    _, _, expected_checksum = db_id.partition("-")
    if checksum != expected_checksum:
        raise staging.LocalCopyDamaged("local-copy-damaged", path=path)
    return bool(machine_of(host).run(staging.command(host, stamp, "patch_db", db_id), send=path, timeout_s=DISK_WORK_S))
