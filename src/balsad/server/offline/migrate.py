"""`etcdutl migrate`: convert the db of a stopped member so that another minor release of etcd can open it.

    3.5 --storageVersion is written--> 3.6 --its value changes--> 3.7, and back in the same steps

Nothing else in the db differs between these releases. The cluster version stays, and a server below it does not start:
a cluster is downgraded with `etcdctl downgrade` first.

Source: etcd etcdutl/etcdutl/migrate_command.go, server/storage/schema of 3.7.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from balsad.base.go.quote import quote_go
from balsad.server.config.versions import LEVEL_3_5, LEVELS
from balsad.server.env.protocols import Disk
from balsad.server.env.real import real_env
from balsad.server.membership.member_stores import read_version
from balsad.server.membership.versions import Version
from balsad.server.observe.logs import get_logger
from balsad.server.offline.errors import OpsError
from balsad.server.offline.v2_content import find_v2_content
from balsad.server.proto.entries import decode_entry
from balsad.server.raft.messages import Entry, EntryType
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.replay import read_log, valid_snapshot_entries

log = get_logger(__name__)

_TEST_TAG: Final = b"\xe2\xea\x04"
"""The tag of downgrade_version_test, the only entry that names the releases that may read it."""


class TargetVersionError(OpsError):
    """The text is not a valid target version."""


@dataclass(frozen=True, slots=True)
class Migrated:
    """The storage version before and after, such as `3.6`, and the unchanged cluster version."""

    before: str
    after: str
    cluster: str

    @property
    def is_below_cluster(self) -> bool:
        """Whether the new version is below the cluster version, so that such an etcd refuses to start."""
        return bool(self.cluster) and Version.parse(f"{self.after}.0") < Version.parse(f"{self.cluster}.0")


def migrate(data_dir: str, target_version: str, *, force: bool = False, disk: Disk | None = None) -> Migrated:
    """Bring the db to `target_version`, given as `3.6`. `force` does so even where the log has newer entries.

    Raises: TargetVersionError; OpsError.
    """
    target = _target(target_version)
    disk = real_env().disk if disk is None else disk
    places = DataDir(data_dir)
    if not disk.exists(places.db):
        raise OpsError(f"stat {places.db}: no such file or directory")
    try:
        with contextlib.closing(Backend.open(disk, places.db)) as backend:
            return _migrate(backend, target, disk, places, force=force)
    except (StorageError, ValueError) as error:
        raise OpsError(str(error)) from error


def _target(text: str) -> Version:
    if text.count(".") != 1:
        raise TargetVersionError(f'wrong target version format, expected "X.Y", got {quote_go(text)}')
    for part in text.split("."):
        if not re.fullmatch("[0-9]+", part):
            raise TargetVersionError(
                f"failed to parse target version: strconv.ParseInt: parsing {quote_go(part)}: invalid syntax"
            )
    target = Version.parse(f"{text}.0")
    if target < Version.parse(LEVEL_3_5.cluster_version):
        raise TargetVersionError(f'target version {quote_go(target.short())} not supported. Minimal "3.5"')
    return target


def _migrate(backend: Backend, target: Version, disk: Disk, places: DataDir, *, force: bool) -> Migrated:
    schema.create_all_buckets(backend)
    written = schema.read_storage_version(backend)
    if not written and not _has_term(backend):
        log.error("failed to detect storage version. Please make sure you are using data dir from etcd v3.5 and older")
        raise OpsError("missing term information")
    before = Version.parse(written or LEVEL_3_5.cluster_version)
    cluster = read_version(backend)
    migrated = Migrated(before.short(), target.short(), "" if cluster is None else cluster.short())
    if before == target:
        log.info("storage version up-to-date", extra={"storage-version": before.short()})
        return migrated
    is_forced = False
    try:
        _check_known(before, target)
        if target < before:
            _check_log(disk, places, target)
    except OpsError as error:
        if not force:
            raise
        log.info("normal migrate failed, trying with force", extra={"error": str(error)})
        is_forced = True
    is_3_5 = target.short() == LEVEL_3_5.name
    schema.write_storage_version(backend, "" if is_3_5 else str(target))
    if before.short() == LEVEL_3_5.name:
        _warn_of_v2_content(disk, places)
    if not is_forced:
        log.info("updated storage version", extra={"new-storage-version": str(target)})
    elif is_3_5:
        log.warning("forcefully cleared storage version")
    else:
        log.warning("forcefully set storage version", extra={"storage-version": target.short()})
    return migrated


def _has_term(backend: Backend) -> bool:
    """Whether the db records the term of its last entry, as etcd does since 3.5."""
    _, term = schema.read_consistent_index(backend)
    return term != 0


def _warn_of_v2_content(disk: Disk, places: DataDir) -> None:
    # Unreadable data is reported when the member starts.
    with contextlib.suppress(OpsError):
        if find_v2_content(places.path, disk=disk).problem:
            log.warning(
                "v2 keys or users exist, so etcd 3.6 and later will not start; to keep them, migrate back to 3.5"
            )


def _check_known(before: Version, target: Version) -> None:
    if before.major != target.major:
        raise OpsError("cannot create migration plan: changing major storage version is not supported")
    for version in (before, target):
        if version.short() not in LEVELS:
            raise OpsError(f"cannot create migration plan: version {quote_go(str(version))} is not supported")


def _check_log(disk: Disk, places: DataDir, target: Version) -> None:
    """Refuse a target version that is too old to read the entries since the last snapshot."""
    newest = max(valid_snapshot_entries(disk, places.wal), key=lambda record: record.index, default=WalSnapshot())
    needed = _needed_by(read_log(disk, places.wal, newest).entries)
    if needed is not None and target < needed:
        raise OpsError(
            f"cannot downgrade storage, WAL contains newer entries, as the target version ({target}) is lower than "
            f"the version ({needed}) detected from WAL logs"
        )


def _needed_by(entries: Iterable[Entry]) -> Version | None:
    """The lowest release that may read these entries; None if they name none."""
    needed = None
    for entry in entries:
        if entry.type == EntryType.NORMAL and _TEST_TAG in entry.data:
            request = decode_entry(entry.data)
            if request.HasField("downgrade_version_test"):
                version = Version.parse(request.downgrade_version_test.ver)
                needed = version if needed is None else max(needed, version)
    return needed
