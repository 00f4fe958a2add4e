"""The storage version: the oldest etcd that can read the db. Each member has its own, from level 3.6 on.

    level 3.5          no such key; one that a later etcd left is deleted
    level 3.6 and up   follows the cluster version: written once that is 3.6 or later, deleted when it falls below

Source: etcd server/etcdserver/version/monitor.go (UpdateStorageVersionIfNeeded), storage/schema/schema.go of 3.6.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.server.config.versions import LEVEL_3_5, LEVEL_3_6
from balsad.server.membership.versions import MIN_CLUSTER_VERSION
from balsad.server.observe.logs import get_logger
from balsad.server.storage import schema

if TYPE_CHECKING:
    from balsad.server.config.versions import Level
    from balsad.server.membership.cluster import Cluster
    from balsad.server.storage.backend import Backend

log = get_logger(__name__)


class StorageVersion:
    def __init__(self, level: Level, backend: Backend, cluster: Cluster) -> None:
        self._level = level
        self._backend = backend
        self._cluster = cluster

    @property
    def written(self) -> str:
        """The storage version in the db; empty if there is none."""
        return schema.read_storage_version(self._backend)

    @property
    def reported(self) -> str | None:
        """The storage version for Status and /version; empty if unknown, None at a level without one."""
        if not self._level.has_storage_version:
            return None
        if text := self.written:
            return text
        # etcd stores the term since 3.5.
        _, term = schema.read_consistent_index(self._backend)
        return LEVEL_3_5.cluster_version if term else ""

    def follow(self) -> bool:
        """Set the db's storage version to the cluster version, to which members may be downgraded.

        Returns whether it was changed.
        """
        version = self._cluster.version
        if version is None or version == MIN_CLUSTER_VERSION:
            return False
        is_written = self._level.has_storage_version and version.minor >= LEVEL_3_6.minor
        wanted = str(version) if is_written else ""
        if wanted == self.written:
            return False
        schema.write_storage_version(self._backend, wanted)
        log.info("updated storage version", extra={"new-storage-version": wanted or LEVEL_3_5.cluster_version})
        return True
