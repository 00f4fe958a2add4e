"""Makes a new cluster's data from one snapshot: one db file for all members, and an archive with each one's log.

Revisions continue far above the old ones, which count as compacted. A client that holds an old revision must therefore
read again, and cannot mistake stale data for current data.

The Raft index continues far above the old one too. etcd's default token contains the index of its login, and a member
waits for that index before it rejects the token: a client with an old one would hang instead of logging in again.

A rebuild calls `write_archives`, and `recover member` calls `write_empty_archive`. An *archive* is a tar file of a data
dir's `member` directory, which is unpacked on the host. `packed` makes three kinds:

    db       db_id   the archive has, besides the log
    a path   an ID   a reference to the db, which is *staged*: sent to the host separately
    a path   empty   the db itself
    empty    empty   nothing more than its caller has written
"""

from __future__ import annotations

import os
import shutil
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.files import create_private
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD
from balsad.balsadm.history.opening.verifier import trim
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_origin import RECORD_NAME, SettledRecord
from balsad.balsadm.hosts.db_patch import PatchedDb, write_patch
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.rebuild_record import RebuildRecord
from balsad.balsadm.operations.member_data.db_metadata import lock_leases
from balsad.balsadm.output.progress import counted_file, stage
from balsad.balsadm.survey.member_files.remote_db import applied_index
from balsad.base.go.errors import reason
from balsad.client.messages import KeyValue
from balsad.server.env.protocols import Disk
from balsad.server.membership.versions import Version
from balsad.server.offline.db_file import last_revision, open_view
from balsad.server.offline.errors import OpsError
from balsad.server.offline.new_member import found_cluster, rewrite_db, verify_member, write_log
from balsad.server.offline.restore import RestoreOptions
from balsad.server.offline.scan_disk import SECTOR_BYTES, ScanDisk, ScratchDisk
from balsad.server.offline.seed import seed_empty
from balsad.server.offline.unpublished_dir import UnpublishedDir
from balsad.server.proto import kv_pb2
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError

_HASH_BYTES: Final = 32
NEW_DB: Final = "new.db"
"""The name of the members' db file in the directory of the operation."""
NEW_PATCH: Final = "new.patch"
"""In its place, if the survivor's host makes that file from its own (hosts/db_patch.py)."""


def remove_locks(path: str, disk: Disk | None = None) -> None:
    """Delete the lock that a snapshot has if it was saved during an operation. It would block the restored cluster."""
    if keys := lock_leases(path, disk):
        with closing(Backend.open(disk or ScanDisk(), path, appends=True)) as backend:
            for key in keys:
                backend.delete(schema.LEASE, key)
            backend.commit()


def restore_options(snapshot: str, name: str, members: Mapping[str, Sequence[str]], data_dir: str) -> RestoreOptions:
    """Return the options of a restore for the member `name`. `members` has everyone's peer URLs, by name."""
    return RestoreOptions(
        snapshot_path=snapshot,
        name=name,
        data_dir=data_dir,
        initial_cluster=",".join(f"{member}={url}" for member, urls in members.items() for url in urls),
        initial_advertise_peer_urls=",".join(members[name]),
        # A snapshot ends with a hash. The db file of a data dir does not: all its pages are checked instead.
        skip_hash_check=os.path.getsize(snapshot) % SECTOR_BYTES != _HASH_BYTES,
    )


def revision_bump(revision: int, reached: int) -> int:
    """Return the whole billions to add to a source's revision, at least one.

    The result is over half a billion above `reached`, because the old cluster may have exceeded that unnoticed.

    For example, a source at 500 gets one billion; if the old cluster has reached 1,000,000,900, it gets two.
    """
    missing = reached + REVISIONS_AHEAD // 2 - revision
    billions = max(1, missing // REVISIONS_AHEAD + 1)
    return billions * REVISIONS_AHEAD


def skipped_index(source_index: int, revision: int) -> int:
    """Return the whole billions after which the new log begins: above the new revision, and far above the source's log.

    A backup may be long behind the cluster that it replaces, whose index is then known only to be near its revision.
    """
    return (max(revision, source_index + REVISIONS_AHEAD // 2) // REVISIONS_AHEAD + 1) * REVISIONS_AHEAD


@dataclass(frozen=True, slots=True)
class NewData:
    cluster_id: int
    revision: int
    """The first revision of the new cluster."""
    db_id: str
    """See `staging.identify`; empty if the archives contain the db."""
    record: SettledRecord
    """What each member's data gets, so that later surveys do not report the copies that this rebuild has replaced."""


def write_archives(
    db: str,
    hosts: Sequence[MemberHost],
    directory: str,
    token: str,
    reached: int = 0,
    *,
    includes_db: bool,
    v2_tree: bytes = b"",
    earlier_marks: tuple[str, ...] = (),
    source_index: int = 0,
    patched: PatchedDb | None = None,
    rebuild: RebuildRecord | None = None,
    skipped_billions: int = 0,
    added: Sequence[KeyValue] = (),
) -> NewData:
    """Rewrite a verified db file in place for a new cluster, and write an archive for each host. Raises Problem.

    `reached` is the highest revision that the old cluster is known to have had. etcd derives the new IDs from `token`.
    Without `includes_db`, the archives only refer to the db, which the caller sends to the hosts separately.
    `v2_tree` has the serialized keys of the v2 API, and is empty if there are none.
    `source_index` is the last index of the source's log, if `db` does not show it.
    With `patched`, `db` exists only as changes to the file on the only member's host, and the caller sends those.
    `rebuild` is stored in the new data, with the new cluster's ID and revision.
    `skipped_billions` are left to the rebuilds whose revisions are unknown.
    `added` are keys that `db` lacks, and whose leases it has.
    """
    members = {host.name: host.peer_urls for host in hosts}
    disk = ScratchDisk() if patched is None else patched.disk
    remove_locks(db, disk)
    require_space(directory, len(hosts) * os.path.getsize(db) if includes_db else 0)
    try:
        with open_view(db, disk) as view:
            bump = revision_bump(last_revision(view), reached) + skipped_billions * REVISIONS_AHEAD
            skipped = skipped_index(max(source_index, applied_index(view)), last_revision(view) + bump)
        # Each member has its own view of the cluster. The IDs are the same in all, so one db serves every member.
        options = [replace(restore_options(db, name, members, ""), initial_cluster_token=token) for name in members]
        clusters = [found_cluster(member_options, None) for member_options in options]
        revision = rewrite_db(disk, clusters[0], db, bump, check_it=None, skipped_index=skipped)
        if added:
            _add_keys(disk, db, added, revision)
        if patched is None:
            trim(db)
            db_id = "" if includes_db else staging.identify(db)
        else:
            db_id = write_patch(patched, os.path.join(directory, NEW_PATCH))
        record = SettledRecord(
            revision=revision,
            rebuilt_at=revision,
            source_revision=revision - bump,
            earlier_marks=earlier_marks,
            rebuild=rebuild and replace(rebuild, cluster_id=f"{clusters[0].cluster_id:x}", revision=revision),
        )
        for name, cluster in zip(members, clusters, strict=True):
            with packed(os.path.join(directory, archive_name(name)), db, db_id) as place:
                files = UnpublishedDir(place.snap, db, place.wal)
                write_log(disk, cluster, files, v2_tree, skipped)
                verify_member(disk, files, skipped + len(members))
                Path(place.member, RECORD_NAME).write_bytes(record.encode())
    except OSError as error:
        raise Problem("system", path=error.filename or directory, reason=reason(error)) from error
    except (OpsError, StorageError) as error:
        raise Problem("does-not-restore", member=db, reason=str(error)) from error
    return NewData(clusters[0].cluster_id, revision, db_id, record)


def _add_keys(disk: Disk, db: str, added: Sequence[KeyValue], revision: int) -> None:
    """Write keys at the new cluster's first revision. They keep their create revisions, by which locks are ordered.

    With their own mod revisions, they would suggest that the new cluster shares the old one's history up to then.
    """
    with closing(Backend.open(disk, db, appends=True)) as backend:
        for sub_revision, kv in enumerate(added, 1):
            row = kv_pb2.KeyValue(key=kv.key, value=kv.value, lease=kv.lease, version=kv.version)
            row.create_revision, row.mod_revision = kv.create_revision or revision, revision
            backend.put(schema.KEY, schema.encode_revision(revision, sub_revision), row.SerializeToString())
        backend.commit()


def write_empty_archive(archive: str, member_id: int, cluster_id: int, series: str, record: bytes = b"") -> None:
    """Pack the data dir of a member that gets all its data from the leader. Raises Problem, OSError.

    `series` is the cluster version. Without one, the files get the format of 3.5, which every release opens.
    `record` is an encoded `SettledRecord`, if the member gets one.
    """
    with packed(archive, db="", db_id="") as place:
        try:
            seed_empty(ScratchDisk(), place, member_id, cluster_id, Version.parse(f"{series or '3.5'}.0"))
        except StorageError as error:
            raise Problem("system", path=archive, reason=str(error)) from error
        if record:
            Path(place.member, RECORD_NAME).write_bytes(record)


@contextmanager
def packed(archive: str, db: str, db_id: str) -> Iterator[DataDir]:
    """Yield a temporary data dir, in which the block writes all but the db, and then pack it into `archive`.

    With a `db_id`, the archive refers to the db that is staged on the host. Otherwise it contains `db`, if given.
    """
    place = DataDir(f"{archive}.data")
    shutil.rmtree(place.path, ignore_errors=True)  # of a run that was killed
    try:
        ScratchDisk().makedirs(place.snap)
        yield place
        if db_id:
            staging.refer_to_staged(place.member, db_id)
        pack(place.path, archive, "" if db_id else db)
    finally:
        shutil.rmtree(place.path, ignore_errors=True)


def pack(data_dir: str, path: str, db: str = "") -> None:
    """Pack a data dir into the archive `path`, with the db file or snapshot `db` if one is given.

    The files belong to root. The host's script gives them to the owner of the old data.
    """

    def anonymous(info: tarfile.TarInfo) -> tarfile.TarInfo:
        info.uid = info.gid = 0
        info.uname = info.gname = "root"
        return info

    with (
        create_private(path) as file,
        tarfile.open(fileobj=file, mode="w:gz", compresslevel=1) as archive,
    ):
        archive.add(os.path.join(data_dir, "member"), ".", filter=anonymous)
        if db:
            info = anonymous(archive.gettarinfo(db, "./snap/db"))
            info.size -= info.size % SECTOR_BYTES  # leaves out the hash at the end of a snapshot
            info.mode = 0o600
            with stage("progress.pack", info.size) as advance, counted_file(db, advance) as source:
                archive.addfile(info, source)
