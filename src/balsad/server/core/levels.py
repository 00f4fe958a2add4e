"""A member's level: the etcd release that it emulates. `--etcd-level auto` is resolved before the first write.

    data dir with a log   the cluster version in its db; during a downgrade its target; in a restored backup, whose
                          cluster has no version yet, the storage version
    joining a cluster     its cluster version, as its members report it
    founding a cluster    the lowest level

So a restart never raises the cluster version: for that, set a level.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from google.protobuf.message import DecodeError

from balsad.base.wire import WireError
from balsad.server.config.versions import AUTO, level_for
from balsad.server.membership.member import MemberFormatError
from balsad.server.membership.member_stores import VERSION_PATH, read_downgrade, read_version
from balsad.server.membership.versions import Version, check_not_downgraded, parse_cluster_version
from balsad.server.observe.logs import get_logger
from balsad.server.proto import raft_internal_pb2
from balsad.server.raft.messages import EntryType
from balsad.server.storage import schema
from balsad.server.storage.bolt.db import Database
from balsad.server.storage.buckets import ReadableBuckets
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.segments import wal_exists
from balsad.server.v2store.requests import decode_request, is_request

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.env.protocols import Disk
    from balsad.server.membership.cluster import Cluster
    from balsad.server.raft.messages import Entry

log = get_logger(__name__)

_VERSION_ENTRY_BYTES_MAX: Final = 1024
HELD_DOWN_CHECK_S: Final = 60.0


def find_level(config: ServerConfig, disk: Disk) -> ServerConfig:
    """The configuration with the level of the data dir, if there is a data dir, and no level is set or found yet.

    Raises: StorageError.
    """
    if config.etcd_level != AUTO or config.found_level:
        return config
    data_dir = DataDir(config.data_dir, config.wal_dir or None)
    if not wal_exists(disk, data_dir.wal) or not disk.exists(data_dir.db):
        return config
    database = Database.open(disk, data_dir.db, read_only=True)
    try:
        view = database.view
        is_complete = schema.CLUSTER in view.buckets and schema.META in view.buckets
        version = (_read_effective_version(view) or _read_storage_version(view)) if is_complete else None
    except MemberFormatError as error:
        raise StorageError(data_dir.db, str(error)) from error
    finally:
        database.close()
    return at_version(config, version)


def confirm_level(config: ServerConfig, buckets: ReadableBuckets, later: Iterable[Entry]) -> ServerConfig:
    """`find_level` again after reading the log: the last change of the cluster version may be missing in the db.

    `later`: committed entries that are not in the db. Raises: MemberFormatError; IncompatibleVersionError, when the
    cluster version is above the level that was set.
    """
    version = _version_in(later) or _read_effective_version(buckets)
    config = at_version(config, version or _read_storage_version(buckets))
    check_not_downgraded(Version.parse(config.level.release), version, None)
    return config


def at_version(config: ServerConfig, version: Version | None) -> ServerConfig:
    """The configuration with the level of a cluster of `version`, unless a level was set."""
    if config.etcd_level != AUTO or version is None:
        return config
    level = level_for(version.minor)
    if level.name != config.found_level:
        log.info("selected the etcd level", extra={"etcd-level": level.name, "cluster-version": version.short()})
    return config.at_level(level)


def held_down_by(cluster: Cluster, others: Iterable[str | None]) -> str:
    """The level that this member needs before the cluster version can rise; empty if it does not hold it back.

    `others`: the server versions of the other members, None for unknown ones.
    """
    if cluster.version is None or cluster.version != cluster.server_version.minor_only() or cluster.downgrade.enabled:
        return ""
    known = [Version.parse(text).minor_only() for text in others if text is not None]
    newer = [version for version in known if version > cluster.version]
    if not newer or min(known) < cluster.version:
        return ""
    return level_for(min(newer).minor).name


def warn_if_held_down(cluster: Cluster, others: Iterable[str | None]) -> None:
    """Warn that this member holds the cluster version back, and explain how to fix it."""
    level = held_down_by(cluster, others)
    if level:
        log.warning(
            "this member's etcd level prevents the cluster version from rising; to upgrade the cluster, "
            f"restart it with --etcd-level={level}",
            extra={"cluster-version": str(cluster.version), "local-member-version": str(cluster.server_version)},
        )


def _read_effective_version(buckets: ReadableBuckets) -> Version | None:
    return read_downgrade(buckets).target_version or read_version(buckets)


def _read_storage_version(buckets: ReadableBuckets) -> Version | None:
    text = schema.read_storage_version(buckets)
    return parse_cluster_version(text) if text else None


def _version_in(entries: Iterable[Entry]) -> Version | None:
    """The last cluster version that these entries set."""
    text = ""
    for entry in entries:
        if entry.type == EntryType.NORMAL and len(entry.data) < _VERSION_ENTRY_BYTES_MAX:
            text = _version_set_by(entry.data) or text
    return parse_cluster_version(text) if text else None


def _version_set_by(data: bytes) -> str:
    try:
        if is_request(data):
            request = decode_request(data)
            return request.val if (request.method, request.path) == ("PUT", VERSION_PATH) else ""
        return raft_internal_pb2.InternalRaftRequest.FromString(data).cluster_version_set.ver
    except (WireError, DecodeError):
        return ""  # the applier will report the error
