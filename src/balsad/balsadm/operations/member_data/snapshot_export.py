"""Writes a db file as a standard etcd snapshot, for another tool to restore.

    the pages of the db | their SHA-256

k3s, RKE2, k0s and Talos restore a snapshot at its own revision, so that clients would keep newer data in their caches.
The revision is therefore raised in the file, as in every restore of a cluster.
"""

from __future__ import annotations

import hashlib
import os
from contextlib import closing
from typing import Final

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.files import new_private_file
from balsad.balsadm.base.problem import REFUSED, Problem, os_errors_as
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.operations.member_data.archives import revision_bump
from balsad.balsadm.operations.member_data.db_metadata import lock_leases
from balsad.balsadm.output.progress import stage
from balsad.server.offline.db_file import check_pages, open_view, store_revision
from balsad.server.offline.errors import OpsError
from balsad.server.offline.new_member import raise_revision
from balsad.server.offline.scan_disk import CopyOnWriteDisk
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.errors import StorageError

_CHUNK_BYTES: Final = 1 << 20


def export_snapshot(db: str, name: str, target: str, reached: int) -> int:
    """Write `db`, which messages call `name`, to the snapshot `target`, and return its revision. Raises Problem.

    `reached` is the highest revision that the cluster is known to have had. `db` itself is not changed: the few
    modified pages go to a scratch file.
    """
    require_space(os.path.dirname(target), os.path.getsize(db))
    with (
        os_errors_as("system", path=target),
        scratch_dir(os.environ, "restores") as scratch,
        CopyOnWriteDisk(db, os.path.join(scratch, "db")) as disk,
    ):
        try:
            revision = _prepare(disk, reached)
            with open_view(disk.path, disk) as view:
                size = view.high_water * view.page_size
        except (OpsError, StorageError) as error:
            reason = " ".join(str(error).splitlines()[:2])
            raise Problem("does-not-restore", code=REFUSED, member=name, reason=reason) from error
        _write_with_hash(disk, size, target)
    return revision


def _prepare(disk: CopyOnWriteDisk, reached: int) -> int:
    """Check the db's pages, remove balsadm's locks and raise its revision. Returns the new revision."""
    with open_view(disk.path, disk) as view, stage("progress.check-pages", os.path.getsize(disk.path)) as advance:
        disk.reads.restart(advance)
        check_pages(view)
        disk.reads.restart(lambda _: None)  # later reads are no progress of the check
        if schema.KEY not in view.buckets or schema.META not in view.buckets:
            raise OpsError("it has no keys of etcd v3")
        revision = store_revision(view)
    revision += revision_bump(revision, reached)
    with closing(Backend.open(disk, disk.path, appends=True)) as backend:
        for key in lock_leases(disk.source):
            backend.delete(schema.LEASE, key)
        raise_revision(backend, revision)
        backend.commit()
    return revision


def _write_with_hash(disk: CopyOnWriteDisk, size: int, target: str) -> None:
    """Write the first `size` bytes of the changed db, followed by their SHA-256."""
    digest = hashlib.sha256()
    with new_private_file(target) as file, stage("progress.write", size) as advance:
        for offset in range(0, size, _CHUNK_BYTES):
            chunk = disk.read_changed(min(_CHUNK_BYTES, size - offset), offset)
            digest.update(chunk)
            advance(file.write(chunk))
        file.write(digest.digest())
